import type { DeliveryEvent } from '../../../common/contract/deliveries.js';
import type { DropReason } from '../../../common/contract/drops.js';
import type { ClientEvent } from '../../../common/contract/events.js';
import { threadMessage } from '../../control/worker.js';

/** A worker reports its events with this. The main thread hands those of the stores to an mqtt thread, for `$SYS`. */
export const CLIENT_EVENTS = threadMessage<readonly ClientEvent[]>('client-events');

export interface Following {
  /** The filters of `events.deliveryTopics`. */
  readonly filters: readonly string[];
  /** False before the node serves clients, and once it stops. */
  readonly isServing: boolean;
  /** True if the event `session_ended` is wanted. */
  readonly reportsSessionEnds: boolean;
}

export const FOLLOWING = threadMessage<Following>('following');

/** Messages that a stored queue has lost. The topic is that of the first, or empty if the store has not read it. */
export interface StoreDrop {
  readonly tenant: string;
  readonly clientId: string;
  readonly topic: string;
  readonly reason: DropReason;
  readonly count: number;
}

export interface StoreReport {
  readonly events: readonly DeliveryEvent[];
  readonly drops: readonly StoreDrop[];
  /** The number of each tenant's events that were left out. */
  readonly losses: readonly (readonly [tenant: string, events: number])[];
  /** True if the archive of the store's node has the events and the losses already. */
  readonly isRecorded?: true;
  /** The store has reported all events before this date. Such a report is otherwise empty, and ends in the main thread. */
  readonly untilMs?: number;
}

/** Goes from a store through the main thread to an mqtt thread, which treats its contents like its own. */
export const STORE_REPORT = threadMessage<StoreReport>('store-report');
