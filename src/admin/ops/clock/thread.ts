import { isClustered } from '../../../broker/config/cluster.js';
import type { TimeStep } from '../../../common/base/common-time.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

/** A thread asks its node to compare its time with that of all others. It asks again only after the answer. */
export const COMPARE_TIME = threadMessage<undefined>('compare-time');
export const TIME_COMPARED = threadMessage<readonly TimeStep[]>('time-compared');

export const clockInThread: ThreadFeature = ({ main, shard, config }) => {
  if (!isClustered(config)) return undefined;
  const { overtaken } = shard.dispatcher.retains;
  overtaken.compareTime = () => main.report(COMPARE_TIME, undefined);
  main.on(TIME_COMPARED, steps => {
    shard.turns.beginTurn();
    overtaken.onTimeCompared(steps);
    shard.turns.endTurn();
  });
  return undefined;
};
