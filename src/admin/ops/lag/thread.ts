import { groupParts } from '../../../broker/mqtt/operator/group-lag.js';
import type { ThreadFeature } from '../../control/worker.js';
import { answerLagRequests } from './thread-messages.js';

export const lagInThread: ThreadFeature = ({ main, shard, env }) => {
  answerLagRequests(main, env.clock, { parts: () => groupParts(shard) });
};
