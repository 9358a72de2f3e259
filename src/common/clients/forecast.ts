/** The parts of an explanation that threads exchange, and the forms of its response. */
import type { QueueLimits } from '../base/queue-limits.js';
import type { QueueBound } from '../base/queue-policy.js';
import type { DropReason } from '../contract/drops.js';
import type { ExplainReason, Forecast, SubscriptionView } from './clients.js';

/** A message that is not published, with what the stores know about its receiver. */
export interface Probe {
  readonly topic: string;
  readonly qos: number;
  readonly payloadBytes: number;
  /** The client's subscriptions that match the topic. A thread that has its connection knows them itself. */
  readonly subscriptions: readonly Pick<SubscriptionView, 'filter' | 'group' | 'qos' | 'subscriptionId'>[];
  readonly queue?: StoredQueue | undefined;
}

/** The queue of a stored session, with its bounds. */
export interface StoredQueue {
  readonly messages: number;
  readonly bytes: number;
  readonly limits: QueueLimits;
  /** It leaves out the tenant's quota. */
  readonly bound?: QueueBound | undefined;
  readonly hasOwnLimits?: boolean | undefined;
  /** The size that it may reach within the budget for connected sessions, if it has a part in that. */
  readonly allowanceBytes?: number | undefined;
  /** The size of the largest entry that it may take beyond those bounds, if it may grow with the disk. */
  readonly growthBytes?: number | undefined;
  /** It is set if the queue takes messages at QoS 0 while its client is away. They may grow less far. */
  readonly qos0?: { readonly growthBytes?: number | undefined } | undefined;
  /** True if the queue may hold messages at QoS 0, which give way to others. */
  readonly mayHaveQos0?: boolean | undefined;
  /** True if its range has no leader, or its disks are full. */
  readonly isUnavailable: boolean;
}

export interface CopyForecast {
  /** For a shared subscription, it holds if the group chooses this client. */
  readonly forecast: Forecast;
  readonly shared?: { readonly filter: string; readonly group: string } | undefined;
  /** The name of the queue from which the client would get this copy. */
  readonly queue?: string | undefined;
}

/** A reason of Explain is the name of the drop with hyphens, except where another name has been released. */
const REASONS = {
  queue_full: 'queue-full',
  queue_quota: 'queue-quota',
  rate_quota: 'rate-quota',
  topic_limit: 'topic-limit',
  delay_invalid: 'delay-invalid',
  read_denied: 'denied',
  slow_consumer: 'slow-subscriber',
  too_large: 'packet-too-large',
} as const satisfies { [Drop in DropReason]?: ExplainReason };

const response =
  (verdict: Forecast['verdict'], word: string) =>
  (reason: ExplainReason, cause: string, remedy?: string): Forecast => ({
    verdict,
    reason,
    summary: `${word}: ${cause}.`,
    remedy,
  });

export const refused = response('no', 'No');
export const later = response('later', 'Later');
export const maybe = response('maybe', 'Maybe');

export function dropped(drop: keyof typeof REASONS, cause: string, remedy: string): Forecast {
  return { ...refused(REASONS[drop], cause, remedy), drop };
}
