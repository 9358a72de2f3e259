import { expect, it, onTestFinished, vi } from 'vitest';
import { QuorumWatch } from '../../../../../src/program/node/cluster/quorum-watch.js';
import { QUIET_LOG } from '../../../../support/unit/storage/kv/replicated/cluster.js';

it.each([true, false])(
  'a slow start counts as a missing majority only in a cluster without leaders: %s',
  async isClustered => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const watch = new QuorumWatch(QUIET_LOG, isClustered);
    const store = { onReport(_: object) {} };
    const waiting = watch.untilStored(store as never);
    vi.runAllTimers();
    await waiting;
    expect(watch.reason, 'while the store opens its files').toBeUndefined();
    store.onReport({ kind: 'starting', isCatchingUp: false });
    expect(watch.reason !== undefined).toBe(isClustered);
    store.onReport({ kind: 'starting', isCatchingUp: true });
    expect(watch.reason, 'while its replicas catch up').toBeUndefined();
  },
);
