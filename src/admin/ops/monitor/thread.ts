import { type FileState, hungFileStates } from '../../../common/base/io/watched-file.js';
import type { Loss } from '../../../common/contract/drops.js';
import type { FillingQueue, FullQueue } from '../../../common/contract/events.js';
import type { OfflineReport } from '../../../common/contract/shortages.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

export const FULL_QUEUE = threadMessage<FullQueue>('full-queue');
export const LOSS = threadMessage<Loss>('loss');
/** A store sends this once a second while it has such queues. */
export const FILLING_QUEUES = threadMessage<readonly FillingQueue[]>('filling-queues');
export const OFFLINE_SESSIONS = threadMessage<OfflineReport>('offline-sessions');
export const FILE_STATES = threadMessage<undefined, readonly FileState[]>('file-states');

export const monitorInThread: ThreadFeature = ({ main, shard, fileStates }) => {
  main.on(FILE_STATES, () => [...fileStates(), ...hungFileStates()]);
  shard.dispatcher.dropLog.report = queue => main.report(FULL_QUEUE, queue);
  shard.drops.losses.report = loss => main.report(LOSS, loss);
};
