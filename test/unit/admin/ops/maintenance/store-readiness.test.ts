import { describe, expect, it, onTestFinished } from 'vitest';
import { StoreReadiness } from '../../../../../src/admin/ops/maintenance/store-readiness.js';
import type { ClusterView } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { NO_OVERRIDES } from '../../../../../src/storage/kv/balance/rules-entry.js';
import type { Lag } from '../../../../../src/storage/kv/replicated/lag.js';
import { NOW_MS, pictureOf } from '../../../../support/unit/admin/ops/storage/stores.js';

const HOST = 7;
const LED = { id: 1, stores: [1, 2, 3] };
const LEADERLESS = { ...LED, leader: 0 };
const EMPTY = { replicas: [] };
const DOWN = { alive: false };
const COMPLETE = pictureOf(3, [LED]);

const lagging = (step: Lag['step'], range = 1) => ({
  lags: [{ range, step, doneBytes: 0, leftBytes: 1, bytesPerSecond: 0, restarts: 0 }],
});

/** Starts the node of store 3, and returns whether it is ready after a minute with each of the views. */
function readiness(...views: ClusterView[]): boolean[] {
  let nowMs = NOW_MS;
  let view = views[0]!;
  const statuses = { view: () => view, hostOf: () => HOST, overrides: NO_OVERRIDES };
  const env = { clock: { monotonicMs: () => nowMs } };
  const node = new StoreReadiness(env as never, [{ statuses, ownStores: [3] } as never]);
  onTestFinished(() => node.close());
  node.start(HOST);
  const isReadyAfter = (ms: number) => {
    nowMs += ms;
    return node.reason === undefined;
  };
  return views.map(next => {
    view = next;
    isReadyAfter(0);
    return isReadyAfter(60_000);
  });
}

describe('a node that lacks its copy', () => {
  const predecessor = { ...DOWN, name: 'apply-0@c' };

  it.each([
    ['has outdated data', pictureOf(3, [LEADERLESS], { 3: lagging('copy') })],
    ['has no data', pictureOf(3, [LEADERLESS], { 3: EMPTY })],
    ['is not a member yet', pictureOf(4, [{ ...LEADERLESS, stores: [1, 2, 4] }], { 4: predecessor })],
    ['has lost both other nodes', pictureOf(3, [LED], { 1: DOWN, 2: DOWN, 3: EMPTY })],
    ['has restarted alone', pictureOf(3, [], { 3: lagging('waiting') })],
  ])('is not ready without a leader if it %s', (_, view) => {
    expect(readiness(view, COMPLETE)).toEqual([false, true]);
  });

  it('stops being ready if it learns of the range late, and then waits for its vote too', () => {
    const changing = pictureOf(3, [{ ...LED, more: { changing: true } }]);
    const views = [pictureOf(3, []), pictureOf(3, [LED], { 3: EMPTY }), changing, COMPLETE];
    expect(readiness(...views)).toEqual([true, false, false, true]);
  });

  it('stops being ready if its voter has become outdated without a restart', () => {
    const steps = (['copy', 'install'] as const).map(step => pictureOf(3, [LED], { 3: lagging(step) }));
    expect(readiness(COMPLETE, ...steps, COMPLETE)).toEqual([true, false, false, true]);
  });
});

describe('a complete node', () => {
  const alone = pictureOf(3, [{ ...LEADERLESS, more: { catchingUp: true } }], { 1: DOWN, 2: DOWN });

  it('is ready without a majority, and stays so when that returns', () => {
    const confirming = pictureOf(3, [{ ...LED, more: { catchingUp: true } }]);
    expect(readiness(alone, confirming, COMPLETE, alone)).toEqual([true, true, true, true]);
  });

  it('stays ready while the balancers give it another replica', () => {
    const moving = pictureOf(3, [{ ...LED, more: { changing: true } }], {
      3: { ...EMPTY, ...lagging('copy') },
    });
    expect(readiness(pictureOf(4, [{ id: 1, stores: [1, 2, 4] }]), moving)).toEqual([true, true]);
  });

  it('does not wait for a lost range whose keys another one holds', () => {
    const [lost] = pictureOf(1, [{ id: 2, stores: [1, 3] }]).stores;
    const view = pictureOf(4, [LED], { 3: lagging('waiting', 2), 4: { ...DOWN, replicas: lost!.replicas } });
    expect(readiness(view)).toEqual([true]);
  });
});
