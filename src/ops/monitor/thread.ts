import type { FillingQueue, FullQueue } from '../../contract/events.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

export const FULL_QUEUE = threadMessage<FullQueue>('full-queue');
/** A store sends this once a second while it has such queues. */
export const FILLING_QUEUES = threadMessage<readonly FillingQueue[]>('filling-queues');

export const monitorInThread: ThreadFeature = ({ main, shard }) => {
  shard.dispatcher.dropLog.report = queue => main.report(FULL_QUEUE, queue);
};
