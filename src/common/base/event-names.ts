/** The names of the events of clients, which the configuration and the threads share. */

export const DEFAULT_EVENT_NAMES = [
  'connected',
  'disconnected',
  'subscribed',
  'unsubscribed',
  'session_ended',
  'dropped',
  'overdue',
  'returned',
] as const;

/** `events.deliveryTopics` turns these on. */
export const DELIVERY_EVENT_NAMES = ['delivered', 'undelivered'] as const;

export const EVENT_NAMES = [...DEFAULT_EVENT_NAMES, ...DELIVERY_EVENT_NAMES] as const;

export type EventName = (typeof EVENT_NAMES)[number];

/** An archive with this filter records the connections of its tenant's clients, and the events of followed messages. */
export const EVENTS_FILTER = '$SYS/brokers/#';
