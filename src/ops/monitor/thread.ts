import type { FullQueue } from '../../contract/events.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

export const FULL_QUEUE = threadMessage<FullQueue>('full-queue');

export const monitorInThread: ThreadFeature = ({ main, shard }) => {
  shard.router.dropLog!.report = queue => main.report(FULL_QUEUE, queue);
};
