/** A replica returns after a long absence, and its disk cannot hold the copy beside the outdated state. */
import { describe, expect, it } from 'vitest';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import {
  Cluster,
  CutEngine,
  type Host,
  registerKey,
} from '../../../../support/unit/storage/kv/replicated/cluster.js';
import { cutPoints } from '../../../../support/unit/storage/kv/replicated/cut-points.js';
import { delay } from '../../../../support/unit/storage/kv/replicated/delays.js';

const RANGE = 5;
const KEYS = 20;
const VALUE_BYTES = 1000;
const RANGE_BYTES = KEYS * VALUE_BYTES;
const ALL_KEYS = { start: Uint8Array.of(0x10), end: Uint8Array.of(0xff) };

class Disk extends CutEngine {
  bytes = 2 ** 30;

  freeBytes = () => entriesIn(this, ALL_KEYS).reduce((left, [, value]) => left - value.length, this.bytes);
}

/** Every value is replaced during the absence. The absent store's disk holds `times` the range. */
function afterAbsence(times = 1.5, otherLogBytesMax = 1000) {
  const cluster = new Cluster({
    engines: () => new Disk(),
    store: {
      limits: { logBytesMax: 1000, logBehindBytesMax: 2000 },
      snapshots: { chunkBytesMax: 2000, windowChunksMax: 1, noRoomPauseMs: 3000 },
    },
  });
  cluster.found(RANGE);
  const fill = (letter: string) => {
    for (let at = 0; at < KEYS; at++) cluster.put(RANGE, `key${at}`, letter.repeat(VALUE_BYTES));
    cluster.run(500);
  };
  fill('a');
  const leader = cluster.leaderOf(RANGE)!;
  const [other, away] = cluster.hosts.filter(host => host !== leader) as [Host, Host];
  const index = cluster.hosts.indexOf(away);
  const disk = away.engine as Disk;
  cluster.cut(index);
  Object.assign(other.store.limits, { logBytesMax: otherLogBytesMax });
  fill('b');
  disk.bytes = times * RANGE_BYTES;
  cluster.cuts.clear();
  delay(cluster, 50);
  const replica = () => cluster.hosts[index]!.store.replica(RANGE)!;
  const until = (isDone: () => boolean) =>
    cluster.until(() => {
      const ownBytes = replica().state === undefined ? 0 : RANGE_BYTES;
      cluster.hosts[index]!.store.sizesOf = () => ({ bytes: RANGE_BYTES, ownBytes });
      expect(disk.freeBytes()).toBeGreaterThanOrEqual(0);
      return isDone();
    });
  const held = () => cluster.held(away);
  const expectHealed = () => {
    until(() => replica().state !== undefined && held().join() === cluster.held(other).join());
    expect(held()).toHaveLength(KEYS);
  };
  return { cluster, leader, other, index, disk, replica, until, held, expectHealed };
}

describe('an outdated state', { tags: 'slow' }, () => {
  it('stays until the copy is complete if the disk has room for both', () => {
    const { replica, until, held, expectHealed } = afterAbsence(10_000);
    until(() => replica().install?.received === 8);
    expect(held()).toHaveLength(KEYS);
    expectHealed();
  });

  it('stays if the copy would not fit in its place either', () => {
    const { replica, until, held } = afterAbsence(1.1);
    until(() => replica().lag.report?.step === 'no-room');
    expect(held()).toHaveLength(KEYS);
  });

  it.each([true, false])('gives way to the copy, with a crash in any write (durable: %s)', isDurable => {
    for (const write of new Set([1, 2, 3, ...cutPoints(4, 15)])) {
      const { disk, expectHealed } = afterAbsence();
      Object.assign(disk, { cutAt: disk.writes + write, isDurable });
      expectHealed();
      expect(disk.writes).toBeGreaterThanOrEqual(disk.cutAt);
    }
  });

  it('gives way to the copies of both halves of a split range', () => {
    const { expectHealed, cluster, leader } = afterAbsence(2);
    leader.store.split(RANGE, 1, 1, ++cluster.sequence, registerKey('key2'));
    expectHealed();
  });

  it('leaves a voter that forms a majority with the survivor if the leader is lost', () => {
    const { cluster, leader, other, until, held, expectHealed } = afterAbsence();
    until(() => held().length === 0);
    cluster.cut(cluster.hosts.indexOf(leader));
    expectHealed();
    expect(cluster.leaderOf(RANGE)).toBe(other);
    expect(cluster.put(RANGE, 'key0', 'c')).toBe('b'.repeat(VALUE_BYTES));
  });

  it('is replaced by a copy after a restart, even if the next leader has the whole log', () => {
    const { cluster, leader, other, index, replica, until, held, expectHealed } = afterAbsence(1.5, 2 ** 20);
    until(() => held().length === 0);
    cluster.restart(index);
    expect(replica().raft.lastIndex).toBeGreaterThanOrEqual(other.store.replica(RANGE)!.log.snapshot.index);
    cluster.cut(cluster.hosts.indexOf(leader));
    expectHealed();
  });

  it('leaves a replica that does not campaign, and reports its lack without a leader', () => {
    const { cluster, index, replica, until, held } = afterAbsence();
    until(() => held().length === 0);
    cluster.cut(index);
    cluster.restart(index);
    until(() => replica().lag.report?.step === 'waiting');
    cluster.run(5000);
    expect(replica().raft.campaign()).toBe(false);
  });
});
