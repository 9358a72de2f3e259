import {
  type CounterBlock,
  DROP,
  DROPS,
  LIMIT_DROP,
  LIMIT_DROPS,
  LINK_DROPS,
} from '../../../common/base/metrics.js';
import type { DropReason } from '../../../common/contract/drops.js';
import type { DeliveryWatcher } from './delivery-watcher.js';
import type { LossLog } from './loss-log.js';
import type { Publication } from './publication.js';
import { Source } from './source.js';

/** Traces and events do not know these two. */
type CountedReason = DropReason | 'superseded' | 'retain_overtaken';

const dropsOf = (drop: number): readonly number[] => [DROPS + drop];
const limitDropsOf = (limit: number): readonly number[] => [DROPS + DROP.LIMIT, LIMIT_DROPS + limit];

/** The counters that a drop raises. */
const COUNTERS: Readonly<Record<CountedReason, readonly number[]>> = {
  queue_full: dropsOf(DROP.QUEUE_FULL),
  displaced: dropsOf(DROP.QUEUE_FULL),
  slow_consumer: dropsOf(DROP.SLOW_CONSUMER),
  expired: dropsOf(DROP.EXPIRED),
  too_large: dropsOf(DROP.TOO_LARGE),
  session_gone: dropsOf(DROP.SESSION_GONE),
  not_authorized: dropsOf(DROP.NOT_AUTHORIZED),
  read_denied: dropsOf(DROP.READ_DENIED),
  no_receiver: dropsOf(DROP.NO_RECEIVER),
  payload_format: dropsOf(DROP.PAYLOAD_FORMAT),
  delay_invalid: dropsOf(DROP.DELAY_INVALID),
  delay_unsupported: dropsOf(DROP.DELAY_UNSUPPORTED),
  store_unavailable: dropsOf(DROP.STORE_UNAVAILABLE),
  store_behind: dropsOf(DROP.STORE_UNAVAILABLE),
  publisher_waiting: dropsOf(DROP.PUBLISHER_WAITING),
  plugin_refused: dropsOf(DROP.PLUGIN_REFUSED),
  plugin_failed: dropsOf(DROP.PLUGIN_FAILED),
  superseded: dropsOf(DROP.SUPERSEDED),
  retain_overtaken: dropsOf(DROP.RETAIN_OVERTAKEN),
  link_lost: dropsOf(DROP.LINK_LOST),
  link_congested: [LINK_DROPS],
  topic_limit: limitDropsOf(LIMIT_DROP.topic_limit),
  retain_limit: limitDropsOf(LIMIT_DROP.retain_limit),
  queue_quota: limitDropsOf(LIMIT_DROP.queue_quota),
  rate_quota: limitDropsOf(LIMIT_DROP.rate_quota),
  delayed_limit: limitDropsOf(LIMIT_DROP.delayed_limit),
};

/** Returns the counter that is most specific to a reason. */
export function counterOf(reason: DropReason): number {
  return COUNTERS[reason].at(-1)!;
}

/** The names of a client, as far as they are known. The `origin` of a session has both. */
interface DropClient {
  readonly tenant?: string | undefined;
  readonly clientId: string | undefined;
}

/**
 * The client under whose name a drop is reported: the connection that misses the message, the client id of the stored
 * session that misses it, or its source if no single receiver is concerned.
 */
export type DropParty = { readonly sentDropped: number; readonly client?: DropClient } | string | Source;

/** Passes drops on to traces, events and the observer. */
export interface DropMonitor {
  onDropped(reason: DropReason, message: Publication, party: DropParty): void;
}

/** Accounts for every message that an mqtt thread drops. */
export class Drops {
  /** Null while nobody watches. */
  monitor: DropMonitor | null = null;
  deliveries: DeliveryWatcher | null = null;
  readonly losses: LossLog;
  private readonly counters: CounterBlock;

  constructor(counters: CounterBlock, losses: LossLog) {
    this.losses = losses;
    this.counters = counters;
  }

  /** Counts a message, or all messages of a batch, and tells the monitor. */
  drop(reason: DropReason, message: Publication, party: DropParty, countedAs: CountedReason = reason): void {
    this.count(countedAs, message.count);
    if (countedAs === reason && reason !== 'no_receiver') this.noteLoss(reason, message, party);
    this.monitor?.onDropped(reason, message, party);
    this.deliveries?.dropped(reason, message);
  }

  private noteLoss(reason: DropReason, { topic }: Publication, party: DropParty): void {
    if (typeof party === 'string') this.losses.note(reason, topic?.tenant.name, party);
    else if (party instanceof Source) this.losses.note(reason, topic?.tenant.name, party.clientId);
    else this.losses.note(reason, party.client?.tenant, party.client?.clientId);
  }

  /** Counts messages without telling the monitor, for example because only their number is known. */
  count(reason: CountedReason, messages = 1, client?: DropClient | null): void {
    const counters = COUNTERS[reason];
    for (let i = 0; i < counters.length; i++) this.counters.values[counters[i]!]! += messages;
    if (client && messages > 0 && reason !== 'superseded' && reason !== 'retain_overtaken')
      this.losses.note(reason, client.tenant, client.clientId);
  }
}
