import { DELIVERY_EVENT_NAMES, type EventName } from '../base/event-names.js';
import { EVENT_TOPICS } from '../topic/topic.js';

/** An event of a client, as subscribers and the webhook get it. Fields that EMQX has too have its names. */
export interface ClientEvent {
  readonly event: EventName | 'queued';
  readonly node: string;
  readonly tenant: string;
  readonly clientid: string;
  /** Milliseconds since 1970. */
  readonly ts: number;
  /** docs/monitoring.md lists the further fields of each event. */
  readonly [field: string]: unknown;
}

/** The settings under `events` that threads need. */
export interface EventSettings {
  readonly sys: boolean;
  readonly names: readonly EventName[];
  readonly webhook: { readonly url?: string | undefined };
}

/** Returns the events that have to be produced. There are none unless something takes them. */
export function wantedEvents({ sys, names, webhook }: EventSettings): ReadonlySet<string> {
  if (!sys && webhook.url === undefined) return new Set();
  const choosesDeliveries = DELIVERY_EVENT_NAMES.some(name => names.includes(name));
  return new Set(choosesDeliveries ? names : [...names, ...DELIVERY_EVENT_NAMES]);
}

/** A longer name is cut off, which keeps the topic within MQTT's limit. */
const LEVEL_LENGTH_MAX = 1_024;

export function topicOf({ node, clientid, event }: ClientEvent): string {
  return `${EVENT_TOPICS}${levelOf(node)}/clients/${levelOf(clientid)}/${event}`;
}

/** Percent-encodes the characters by which a client id could leave its level, or pose as another id. */
function levelOf(name: string): string {
  return name.slice(0, LEVEL_LENGTH_MAX).replace(/[%/+#]/g, encodeURIComponent);
}

/** A session that has lost messages to its full queue. */
export interface FullQueue {
  readonly tenant: string;
  readonly clientId: string;
  /** The change of settings that would help, as a clause such as "raise limits.queueBytesMax". */
  readonly remedy: string;
  /** True for a client's stored session that has refused a message, of which an MQTT 5 publisher is told. */
  readonly failsPublishers?: boolean;
  /** True if its client has been offline for over seven days. */
  readonly isAbandoned?: boolean;
}

/** A stored queue that will soon be full, or that is full and makes its publishers wait. */
export interface FillingQueue {
  readonly tenant: string;
  readonly clientId: string;
  readonly messages: number;
  /** The time until it is full at its present rate, or 0 if it is full. */
  readonly leftMs: number;
  /** The bound that will end its growth: its limits, its part of the disk, or the length of its client's absence. */
  readonly bound: 'limits' | 'disk' | 'absence';
  /** The change that would help, as in {@link FullQueue}. */
  readonly remedy: string;
  readonly waitsWhenFull: boolean;
}
