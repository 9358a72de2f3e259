import { expect, it, onTestFinished, vi } from 'vitest';
import { QuorumWatch } from '../../../src/node/cluster/quorum-watch.js';
import { QUIET_LOG } from '../../kv/replicated/cluster.js';

it.each([true, false])(
  'a slow start counts as a missing majority only in a cluster: %s',
  async isClustered => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const watch = new QuorumWatch(QUIET_LOG, isClustered);
    const waiting = watch.untilStored({ onReport() {} } as never);
    vi.runAllTimers();
    await waiting;
    expect(watch.reason !== undefined).toBe(isClustered);
  },
);
