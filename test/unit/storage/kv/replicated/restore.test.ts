import { describe, expect, it } from 'vitest';
import { VarintWriter } from '../../../../../src/common/base/varint.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { ROLE } from '../../../../../src/storage/kv/replicated/descriptor.js';
import { RunHistory } from '../../../../../src/storage/kv/replicated/run-history.js';
import { RECOVERY_STEP } from '../../../../../src/storage/kv/replicated/transitions.js';
import { copyInto } from '../../../../support/sim/ranges/disk.js';
import {
  Cluster,
  type Host,
  put,
  registerKey,
} from '../../../../support/unit/storage/kv/replicated/cluster.js';

const RANGE = 5;

function copyOf({ engine }: Host): MemoryEngine {
  return copyInto(new MemoryEngine(), engine);
}

/** Returns a cluster with one range, and the indexes of its leader a and its followers b and c. */
function founded(options: ConstructorParameters<typeof Cluster>[0] = {}) {
  const cluster = new Cluster(options);
  cluster.found(RANGE);
  write(cluster, 'first');
  const a = cluster.hosts.indexOf(cluster.leaderOf(RANGE)!);
  return { cluster, a, b: (a + 1) % 3, c: (a + 2) % 3 };
}

/** Writes a key, and lets the stores report their checkpoints. */
function write(cluster: Cluster, key: string, range = RANGE): void {
  cluster.put(range, key, 'x');
  cluster.run(600);
}

function isRestored(cluster: Cluster, index: number): boolean {
  return cluster.hosts[index]!.store.restoredRanges.size > 0;
}

function expectAllToHold(cluster: Cluster, ...keys: string[]): void {
  cluster.run(5_000);
  for (const [index, host] of cluster.hosts.entries()) {
    expect(cluster.held(host)).toEqual(keys.map(key => `${key}=x`).sort());
    expect(isRestored(cluster, index)).toBe(false);
  }
}

function configure(cluster: Cluster, roles: readonly number[]): void {
  const places = roles.map((role, at) => ({ store: cluster.hosts[at]!.store.id, role }));
  cluster.leaderOf(RANGE)!.store.configure(RANGE, 1, ++cluster.sequence, places);
  cluster.run(3_000);
}

describe('a store that is put back to an older copy', () => {
  it('makes its range skip the lost epochs if it is restored together with a majority', () => {
    const { cluster, a, b, c } = founded();
    const copies = [a, b].map(index => copyOf(cluster.hosts[index]!));
    write(cluster, 'second');
    cluster.restart(c);
    cluster.run(5_000);
    write(cluster, 'third');
    expect(cluster.epochOf(RANGE)).toBe(1);
    cluster.restart(a, copies[0]);
    cluster.restart(b, copies[1]);
    cluster.run(10_000);
    expect(cluster.epochOf(RANGE)).toBe(1 + RECOVERY_STEP);
    expectAllToHold(cluster, 'first', 'second', 'third');
  });

  it('replaces a learner that has applied the entries which a restored majority has lost', {
    tags: 'long',
  }, () => {
    const cluster = new Cluster({ stores: 4 });
    cluster.found(RANGE, '', '\x7f', cluster.hosts.slice(0, 3));
    const roles = [ROLE.VOTER, ROLE.VOTER, ROLE.VOTER, ROLE.LEARNER];
    configure(cluster, roles);
    write(cluster, 'first');
    const copies = [0, 1].map(index => copyOf(cluster.hosts[index]!));
    cluster.cut(2);
    cluster.run(5_000);
    write(cluster, 'lost');
    cluster.run(5_000);
    expect(cluster.held(cluster.hosts[3]!)).toContain('lost=x');
    for (const index of [0, 1]) cluster.restart(index, copies[index]);
    cluster.cuts.clear();
    cluster.run(20_000);
    write(cluster, 'second');
    // The balancer of a real store adds the learner again.
    configure(cluster, roles);
    expectAllToHold(cluster, 'first', 'second');
  });

  it.each([
    ['the log', {}],
    ['a snapshot', { limits: { logBytesMax: 100, tailBytesMax: 50 } }],
  ])('gets the lost entries from the same leader, through %s', (_, store) => {
    const { cluster, c } = founded({ store });
    const copy = copyOf(cluster.hosts[c]!);
    // The copy repeats the start count of this run, and the group is quiescent when it returns.
    cluster.restart(c);
    const keys = ['k1', 'k2', 'k3', 'k4', 'k5', 'k6'];
    for (const key of keys) write(cluster, key);
    cluster.run(5_000);
    cluster.restart(c, copy);
    expectAllToHold(cluster, 'first', ...keys);
  });

  it('is noticed by the leader alone if it lost no checkpoint', () => {
    const { cluster, c } = founded();
    cluster.put(RANGE, 'checkpointed', 'x');
    const copy = copyOf(cluster.hosts[c]!);
    cluster.leaderOf(RANGE)!.store.propose(RANGE, 1, 3, 1, put('lost', 'x'));
    cluster.settle();
    cluster.restart(c, copy);
    cluster.until(() => isRestored(cluster, c), 2_000);
    expectAllToHold(cluster, 'first', 'checkpointed', 'lost');
  });

  it('is noticed by its peers if it has lost a run that was too short for a heartbeat', () => {
    const { cluster, a, c } = founded();
    const copy = copyOf(cluster.hosts[c]!);
    cluster.restart(c);
    cluster.hosts[a]!.store.propose(RANGE, 1, 3, 1, put('lost', 'x'));
    cluster.settle();
    expect(cluster.held(cluster.hosts[c]!)).toContain('lost=x');
    cluster.restart(c, copy);
    cluster.cut(a);
    cluster.until(() => isRestored(cluster, c), 2_000);
  });

  it('does not apply old entries that were replaced after the copy', () => {
    const { cluster, a } = founded();
    cluster.cut(a);
    for (const sequence of [1, 2, 3, 4])
      cluster.hosts[a]!.store.propose(RANGE, 1, 3, sequence, put('never', 'x'));
    cluster.run(5_000);
    const copy = copyOf(cluster.hosts[a]!);
    cluster.cuts.clear();
    write(cluster, 'second');
    cluster.restart(a, copy);
    expectAllToHold(cluster, 'first', 'second');
  });

  it('does not help a lagging store to win, even after a restart, and votes again when it has caught up', () => {
    const { cluster, a, b, c } = founded();
    const copy = copyOf(cluster.hosts[c]!);
    write(cluster, 'second');
    cluster.cut(b);
    write(cluster, 'acknowledged');
    cluster.cuts.clear();
    cluster.cut(a);
    cluster.restart(c, copy);
    cluster.run(10_000);
    expect(cluster.leaderOf(RANGE)).toBeUndefined();
    for (const index of [b, c]) cluster.restart(index);
    cluster.run(10_000);
    expect(cluster.leaderOf(RANGE)).toBeUndefined();
    cluster.cuts.clear();
    expectAllToHold(cluster, 'first', 'second', 'acknowledged');
    cluster.restart(c);
    cluster.cut(a);
    cluster.run(5_000);
    expect(cluster.leaderOf(RANGE)).toBeDefined();
  });

  it('does not campaign, although its log is longer than that of the other store', () => {
    const { cluster, a, b, c } = founded();
    // The leader does not reach b, which still hears the checkpoints of c.
    cluster.filter = (from, to) => from !== a || to !== b;
    write(cluster, 'second');
    const copy = copyOf(cluster.hosts[c]!);
    write(cluster, 'acknowledged');
    cluster.cut(a);
    cluster.restart(c, copy);
    cluster.run(10_000);
    expect(cluster.leaderOf(RANGE)).toBeUndefined();
  });

  it('and a second one elect the store that has everything', () => {
    const { cluster, a, b, c } = founded();
    const copies = [a, b].map(index => copyOf(cluster.hosts[index]!));
    write(cluster, 'second');
    for (const [at, index] of [a, b].entries()) cluster.restart(index, copies[at]!);
    expectAllToHold(cluster, 'first', 'second');
    expect(cluster.leaderOf(RANGE)).toBe(cluster.hosts[c]);
  });

  it('passes its state on to a range that it splits off again', () => {
    const { cluster, a, c } = founded();
    const copy = copyOf(cluster.hosts[c]!);
    const child = cluster.hosts[a]!.store.split(RANGE, 1, 3, 1, registerKey('m'));
    write(cluster, 'upper', child);
    cluster.restart(c, copy);
    const replica = () => cluster.hosts[c]!.store.replica(child);
    cluster.until(() => replica()?.state !== undefined);
    expect(replica()!.raft.isRestored).toBe(true);
    expectAllToHold(cluster, 'first', 'upper');
  });

  it('gives up a replica whose merge it cannot repeat, and tells the leader', () => {
    const { cluster, a, c } = founded();
    const child = cluster.hosts[a]!.store.split(RANGE, 1, 3, 1, registerKey('m'));
    write(cluster, 'upper', child);
    const copy = copyOf(cluster.hosts[c]!);
    write(cluster, 'vanished', child);
    cluster.leaderOf(child)!.store.merge(child, RANGE, 3, 2);
    cluster.run(2_000);
    const { id } = cluster.hosts[c]!.store.replica(RANGE)!;
    cluster.restart(c, copy);
    cluster.run(5_000);
    expect(cluster.hosts[c]!.store.replica(RANGE)).toBeUndefined();
    expect(cluster.leaderOf(RANGE)!.store.replica(RANGE)!.raft.progress.get(id)!.match).toBe(0);
  });
});

describe('a sole voter that is put back to an older copy', () => {
  function alone(stores: number): Cluster {
    const cluster = new Cluster({ stores });
    cluster.found(RANGE, '', '\x7f', cluster.hosts.slice(0, 1));
    write(cluster, 'first');
    return cluster;
  }

  it('stops leading, and waits for a forced recovery', () => {
    const cluster = alone(2);
    configure(cluster, [ROLE.VOTER, ROLE.LEARNER]);
    const copy = copyOf(cluster.hosts[0]!);
    write(cluster, 'second');
    cluster.restart(0, copy);
    cluster.run(10_000);
    expect(cluster.leaderOf(RANGE)).toBeUndefined();
    expect(cluster.hosts[0]!.store.recoverAsSoleVoterAndLoseWhatOnlyOthersHave(RANGE)).toBe(true);
    write(cluster, 'third');
    expect(isRestored(cluster, 0)).toBe(false);
  });

  it('gives up its replica if the range has grown since', () => {
    const cluster = alone(3);
    const copy = copyOf(cluster.hosts[0]!);
    configure(cluster, [ROLE.VOTER, ROLE.VOTER, ROLE.VOTER]);
    write(cluster, 'second');
    cluster.restart(0, copy);
    cluster.run(10_000);
    expect(cluster.hosts[0]!.store.replica(RANGE)).toBeUndefined();
    expect(cluster.held(cluster.leaderOf(RANGE)!)).toEqual(['first=x', 'second=x']);
  });
});

describe('a store that was not restored', () => {
  it('is not taken for restored after more restarts than its history holds', () => {
    const { cluster, b, c } = founded();
    const warnings: string[] = [];
    Object.assign(cluster.env, {
      log: { ...cluster.env.log, warn: (_: object, text: string) => warnings.push(text) },
    });
    cluster.cut(b);
    for (let run = 0; run < 20; run++) {
      cluster.restart(c);
      write(cluster, 'first');
    }
    cluster.cuts.clear();
    expectAllToHold(cluster, 'first');
    expect(warnings).toEqual([]);
  });

  it('reports a checkpoint only when it is durable, and ignores a malformed report', () => {
    const engine = new MemoryEngine();
    const history = new RunHistory(engine, { wallMs: () => 7, monotonicMs: () => 0 }, 250);
    engine.write(
      writer => history.write(writer, true),
      () => undefined,
    );
    expect([...history.reportTo(1)]).toEqual([7, 0]);
    history.durable();
    expect([...history.reportTo(1)]).toEqual([7, 1]);
    expect(history.receive(1, new VarintWriter(8).number(1).number(1).number(9).view())).toBe(false);
  });

  it('is catching up after `verify` until it has heard a leader', () => {
    const { cluster, c } = founded();
    cluster.cut(c);
    write(cluster, 'second');
    cluster.restart(c);
    const replica = cluster.hosts[c]!.store.replica(RANGE)!;
    replica.verify();
    cluster.run(3_000);
    expect(replica.isCatchingUp).toBe(true);
    cluster.cuts.clear();
    cluster.until(() => !replica.isCatchingUp);
    expect(cluster.held(cluster.hosts[c]!)).toEqual(['first=x', 'second=x']);
    expect(cluster.hosts[c]!.readable).toEqual([]);
  });
});
