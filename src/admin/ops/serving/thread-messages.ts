import { threadMessage } from '../../control/worker.js';
import type { KeySpan } from './unreached.js';

export interface StoreReach {
  readonly group: string;
  /** True if another node's store serves the sessions, so that this one knows nothing of single ranges. */
  readonly isProxy: boolean;
  /** True if `unreached` also lists the ranges of retained messages. */
  readonly hasRetained: boolean;
  readonly unreached: readonly KeySpan[];
}

/** A store thread of a cluster reports this once a second. */
export const REACH = threadMessage<StoreReach>('reach');
/** Makes the nodes that use a store as their backend choose another one. */
export const CLOSE_FRONTENDS = threadMessage<undefined>('close-frontends');
/** The keys of the sessions that are left to other nodes, by the mesh index of their store. */
export const ABANDONED = threadMessage<ReadonlyMap<number, readonly KeySpan[]>>('abandoned');
/** True while another node reaches a leader that this one does not, so that refused publishers should go there. */
export const REDIRECT_PUBLISHERS = threadMessage<boolean>('redirect-publishers');
/** Clean subscribers may have missed messages until this many milliseconds ago. */
export const GAP = threadMessage<number>('gap');
/** The peer numbers of the nodes whose process is much slower than the others'. */
export const SLOW_PEERS = threadMessage<readonly number[]>('slow-peers');
