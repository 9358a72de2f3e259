/** The messages with which the main thread records a stop in its workers, and finishes the previous one. */

import { threadMessage } from '../../../admin/control/worker.js';
import type { NodeStop, StopReport } from '../../../common/contract/stop.js';

/** A store publishes the stop, and responds whether the sessions that are attached through it may stay so. */
export const ANNOUNCE_STOP = threadMessage<NodeStop, boolean>('announce-stop');
/** An mqtt thread lists the wills that the stop is about to make due, and that only it has. */
export const LIST_WILLS = threadMessage<undefined, Uint8Array>('list-wills');
/** An mqtt thread reports the sessions that it has not ended. */
export const REPORT_STOP = threadMessage<undefined, StopReport>('report-stop');
/** A store holds the deferred wills for this many milliseconds, because their clients cannot connect yet. */
export const HOLD_WILLS = threadMessage<number>('hold-wills');
/** A store lists the wills of the connections that were open at a crash, and deletes them when they are published. */
export const LIST_OPEN_WILLS = threadMessage<undefined, Uint8Array>('list-open-wills');
export const DELETE_LISTED_WILLS = threadMessage<undefined>('delete-listed-wills');
/** A store responds whether it has detached the sessions that the previous stop has left. */
export const HAS_DETACHED_LEFT = threadMessage<undefined, boolean>('has-detached-left');
