import { describe, expect, it } from 'vitest';
import { namedStore, rangesReport } from '../../../../../src/admin/ops/storage/ranges.js';
import { kvFindings } from '../../../../../src/admin/ops/storage/ranges-doctor.js';
import type { ClusterView, ReplicaStatus } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import { NOW_MS, pictureOf, type RangeSpec } from '../../../../support/unit/admin/ops/storage/stores.js';

const RANGE: RangeSpec = { id: 1, stores: [1, 2, 3] };
const RESTORED = { restored: true, catchingUp: true };

function findings(view: ClusterView): string[] {
  const input = { view, rules: DEFAULT_RULES, stopped: [], bootstrapped: new Set<number>(), nowMs: NOW_MS };
  return kvFindings({ ...input, probes: [] }).map(
    ({ severity, what, remedy }) => `${severity}: ${what} ${remedy}`,
  );
}

function withReplicas({ stores }: ClusterView, store: number, more: Partial<ReplicaStatus>): ClusterView {
  const change = (replicas: readonly ReplicaStatus[]) => replicas.map(replica => ({ ...replica, ...more }));
  return {
    stores: stores.map(one => (one.store === store ? { ...one, replicas: change(one.replicas) } : one)),
  };
}

describe('the doctor', () => {
  it('reports a restored store, whose ranges are degraded', () => {
    const view = withReplicas(pictureOf(3, [RANGE]), 3, RESTORED);
    expect(findings(view)).toEqual([
      expect.stringMatching(/^wrong: .*@c was put back .* catches up by itself/),
    ]);
    expect(rangesReport(view).ranges[0]!.state).toBe('degraded');
  });

  it('names the replica with the newer data if a restore has left a range without a leader', () => {
    const sole = withReplicas(pictureOf(2, [{ id: 1, stores: [1], learners: [2], leader: 0 }]), 1, RESTORED);
    expect(findings(sole).join()).toContain('No voter has the newer data');
    const down = withReplicas(pictureOf(3, [{ ...RANGE, leader: 0 }], { 1: { alive: false } }), 3, RESTORED);
    expect(findings(down).join()).toContain('Start the voters that are down');
    for (const view of [sole, down]) {
      const all = kvFindings({
        view,
        rules: DEFAULT_RULES,
        stopped: [],
        bootstrapped: new Set(),
        nowMs: 0,
        probes: [],
      });
      expect(JSON.stringify(all).match(/shoalmq kv recover [^\\]+/g)).toEqual([
        'shoalmq kv recover 1 apply-0@b',
      ]);
    }
  });

  it('notes a store that is catching up after a start', () => {
    expect(findings(withReplicas(pictureOf(3, [RANGE]), 3, { catchingUp: true }))).toEqual([
      expect.stringMatching(/^note: .*@c has started, and is still catching up in one range/),
    ]);
  });

  it('reports a replaced disk, with a name that finds the old store', () => {
    const returned = { 3: { alive: false }, 4: { name: 'apply-0@c' } };
    expect(findings(pictureOf(4, [RANGE], returned))).toEqual([
      expect.stringMatching(/^wrong: .*empty disk, and one range still counts .* Stop no other node/),
    ]);
    const replaced = pictureOf(4, [{ id: 1, stores: [1, 2, 4] }], returned);
    expect(findings(replaced)).toEqual([expect.stringMatching(/^note: .*"shoalmq kv forget apply-0@c"/)]);
    expect(namedStore(replaced, 'apply-0@c', 'lost')).toMatchObject({ value: { store: 3 } });
    expect(namedStore(replaced, 'apply-0@c', 'alive')).toMatchObject({ value: { store: 4 } });
    const twice = pictureOf(5, [{ id: 1, stores: [1, 2, 4] }], {
      ...returned,
      5: { name: 'apply-0@c', alive: false },
    });
    expect(findings(twice).map(text => /forget (\w+)"/.exec(text)?.[1])).toEqual(['3', '5']);
  });

  it('warns if the drained nodes cannot all be stopped', () => {
    expect(findings(pictureOf(3, [RANGE], { 2: { draining: true }, 3: { draining: true } }))).toContainEqual(
      expect.stringMatching(/^wrong: Without the drained apply-0@b, apply-0@c there is no majority/),
    );
    expect(findings(pictureOf(3, [RANGE], { 3: { draining: true } })).join()).not.toContain('wrong');
  });
});
