import { describe, expect, it } from 'vitest';
import { Cluster, CutEngine, registerKey } from '../../../../support/unit/storage/kv/replicated/cluster.js';
import { cutPoints } from '../../../../support/unit/storage/kv/replicated/cut-points.js';
import {
  engineOf,
  FIRST_CUT,
  join,
  RANGE,
  rangeOf,
  split,
} from '../../../../support/unit/storage/kv/replicated/splits.js';

const KEYS = ['b0', 'b1', 'm0', 'n0'];

function add(cluster: Cluster, text: string): void {
  for (const key of KEYS) cluster.put(() => rangeOf(cluster, registerKey(key)), key, `+${text}`);
}

/** Splits at m, merges the halves again, and writes before, between and after. */
function story(cluster: Cluster): void {
  cluster.found(RANGE, 'a', 'z');
  add(cluster, '1');
  split(cluster, registerKey('b0'), registerKey('m'));
  add(cluster, '2');
  join(cluster, registerKey('b0'), registerKey('n0'));
  add(cluster, '3');
  cluster.run(3000);
}

function check(cluster: Cluster): void {
  for (const host of cluster.hosts) {
    expect(cluster.held(host)).toEqual(KEYS.map(key => `${key}=123`));
    expect([...host.store.replicas].map(({ rangeId }) => rangeId)).toEqual([RANGE]);
    const { boundary } = host.store.replica(RANGE)!.descriptor!;
    expect(Buffer.from([...boundary.start, ...boundary.end]).toString()).toBe('rarz');
  }
}

describe('a split and a merge', () => {
  const writes = (() => {
    const cluster = new Cluster({ engines: () => new CutEngine() });
    story(cluster);
    check(cluster);
    return cluster.hosts.map(host => engineOf(host).writes);
  })();

  for (const [victim, isDurable] of [
    [0, true],
    [0, false],
    [1, true],
    [2, false],
  ] as const)
    it(`lose and duplicate nothing when store ${victim} crashes at any transaction, ${isDurable ? 'with' : 'without'} it`, {
      tags: 'long',
    }, () => {
      expect(writes[victim]!).toBeGreaterThan(20);
      for (const cutAt of cutPoints(FIRST_CUT, writes[victim]!)) {
        const cluster = new Cluster({ engines: () => new CutEngine() });
        const engine = engineOf(cluster.hosts[victim]!);
        engine.cutAt = cutAt;
        engine.isDurable = isDurable;
        try {
          story(cluster);
          check(cluster);
        } catch (error) {
          throw new Error(`cut at ${cutAt}`, { cause: error });
        }
      }
    });
});
