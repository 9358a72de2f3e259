import { describe, expect, it } from 'vitest';
import { recordSpan } from '../../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import type { Lag } from '../../../../../src/storage/kv/replicated/lag.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';
import {
  Cluster,
  CutEngine,
  type Host,
  put,
  QUIET_LOG,
} from '../../../../support/unit/storage/kv/replicated/cluster.js';
import { delay } from '../../../../support/unit/storage/kv/replicated/delays.js';

const RANGE = 5;
const MIB = 2 ** 20;
const LOG_BYTES = 1000;
const VALUE = 'x'.repeat(200);
const KEYS = 60;
const ABSENT_MS = 10_000;

class Disk extends CutEngine {
  free = 1024 * MIB;
  fileBytes = 0;
  snapshots = 0;

  freeBytes = () => this.free;
  fileSizes = () => ({ fileBytes: this.fileBytes, unusedBytes: 0 });

  override snapshot() {
    this.snapshots++;
    return super.snapshot();
  }
}

const diskOf = ({ engine }: Host) => engine as Disk;
const replicaOf = ({ store }: Host) => store.replica(RANGE)!;
const stagedOf = ({ engine }: Host) => entriesIn(engine, recordSpan(RECORD.STAGE)).length;
const isKept = (host: Host) => replicaOf(host).log.diskBytes > LOG_BYTES;

/** Three stores, of which one has missed `KEYS` writes. The range counts as `rangeBytes` large meanwhile. */
function afterAbsence(rangeBytes: number, windowChunksMax = 1) {
  const cluster = new Cluster({
    engines: () => new Disk(),
    store: {
      limits: { logBytesMax: LOG_BYTES, logBehindBytesMax: 2000, lagBytesMin: 2000, absentMsMax: ABSENT_MS },
      snapshots: { chunkBytesMax: 200, windowChunksMax, noRoomPauseMs: 3000, silenceMsMax: 3000 },
    },
  });
  const reasons: unknown[] = [];
  const warn = ({ reason }: { reason?: string }) => reasons.push(reason);
  Object.assign(cluster.env, { log: { ...QUIET_LOG, warn } });
  const setSize = (bytes: number) => {
    for (const { store } of cluster.hosts) store.sizesOf = () => ({ bytes, ownBytes: 0 });
  };
  setSize(rangeBytes);
  cluster.found(RANGE);
  const leader = cluster.leaderOf(RANGE)!;
  const [other, absent] = cluster.hosts.filter(host => host !== leader) as [Host, Host];
  const index = cluster.hosts.indexOf(absent);
  cluster.cut(index);
  for (let at = 0; at < KEYS; at++) cluster.put(RANGE, `key${at}`, VALUE);
  cluster.run(500);
  setSize(Math.max(rangeBytes, KEYS * VALUE.length));
  const reconnect = () => {
    cluster.cuts.clear();
    delay(cluster, 50);
  };
  const expectHealed = () => {
    const isCurrent = (host: Host) =>
      replicaOf(host).appliedIndex === replicaOf(leader).raft.lastIndex && replicaOf(host).canSleep;
    cluster.until(() => cluster.hosts.every(isCurrent));
    expect(cluster.held(absent)).toEqual(cluster.held(leader));
    expect([stagedOf(absent), cluster.hosts.filter(isKept).length]).toEqual([0, 0]);
  };
  return { cluster, leader, other, absent, index, reasons, reconnect, expectHealed };
}

describe('the log for an absent replica', () => {
  it('is kept by every voter, so that the next leader sends no snapshot', () => {
    const { cluster, leader, other, reconnect, expectHealed } = afterAbsence(MIB);
    cluster.run(5000);
    leader.store.transfer(RANGE, other.store.id);
    cluster.run(5000);
    expect(cluster.leaderOf(RANGE)).toBe(other);
    reconnect();
    expectHealed();
    expect(cluster.hosts.map(host => diskOf(host).snapshots)).toEqual([0, 0, 0]);
  });

  it('is dropped once it is larger than the range', () => {
    const { leader, other } = afterAbsence(5000);
    expect([leader, other].map(isKept)).toEqual([false, false]);
  });

  it('is dropped after a long absence, also in an idle range', () => {
    const { cluster, leader, other } = afterAbsence(MIB);
    expect([leader, other].map(isKept)).toEqual([true, true]);
    cluster.run(ABSENT_MS + 2000);
    expect([leader, other].map(isKept)).toEqual([false, false]);
  });

  it("is dropped once the slack of all its node's stores is a quarter of the space", () => {
    const { cluster, leader } = afterAbsence(MIB);
    diskOf(leader).free = (16 + 300) * MIB;
    const keepsBeside = (mib: number) => {
      leader.store.othersSlackBytes = mib * MIB;
      cluster.run(200);
      return isKept(leader);
    };
    expect([99, 100].map(keepsBeside)).toEqual([true, false]);
  });

  it('is dropped by each store whose disk gets tight', () => {
    const { cluster, leader, other } = afterAbsence(MIB);
    for (const host of [other, leader]) {
      expect(host.store.keptLogBytes).toBeGreaterThan(KEYS * VALUE.length);
      diskOf(host).free = 16 * MIB + 5000;
      cluster.run(200);
      expect(host.store.keptLogBytes).toBe(0);
    }
  });
});

describe('a copy', { tags: 'slow' }, () => {
  it('reports its progress, and the replica serves no gateway meanwhile', () => {
    const { cluster, absent, reconnect, expectHealed } = afterAbsence(0);
    reconnect();
    const { lag } = replicaOf(absent);
    cluster.until(() => (lag.report?.doneBytes ?? 0) > 5000);
    const { step, doneBytes, leftBytes, bytesPerSecond, restarts } = lag.report as Lag;
    expect([step, doneBytes + leftBytes, restarts]).toEqual(['copy', KEYS * VALUE.length, 0]);
    // One chunk makes a round trip in 100 ms.
    expect(bytesPerSecond).toBeCloseTo(2100, -3);
    expect(replicaOf(absent).isCatchingUp).toBe(true);
    expectHealed();
    expect(lag.report).toBeUndefined();
  });

  it('is counted and logged with its reason when it starts over', () => {
    const { cluster, leader, other, absent, reasons, reconnect, expectHealed } = afterAbsence(0);
    reconnect();
    cluster.until(() => stagedOf(absent) > 10);
    leader.store.transfer(RANGE, other.store.id);
    cluster.until(() => replicaOf(absent).lag.report?.restarts === 1);
    expect(reasons).toEqual(['this store no longer leads the range', 'the range has another leader']);
    expectHealed();
  });

  it('is not reported as given up if it is installed within one turn', () => {
    const cluster = new Cluster({ stores: 2, store: { snapshots: { chunkBytesMax: 400 } } });
    const warnings: object[] = [];
    Object.assign(cluster.env, { log: { ...QUIET_LOG, warn: (fields: object) => warnings.push(fields) } });
    const [first, second] = cluster.hosts as [Host, Host];
    cluster.found(RANGE, '', '\x7f', [first]);
    for (const key of 'abcd') cluster.put(RANGE, key, VALUE);
    first.store.configure(
      RANGE,
      9,
      1,
      cluster.hosts.map(({ store }) => ({ store: store.id, role: 0 })),
    );
    cluster.run(3000);
    expect([cluster.held(second).length, warnings]).toEqual([4, []]);
  });

  it('sends twice as much in a turn as the traffic has added', () => {
    const { cluster, leader, absent, index, reconnect } = afterAbsence(0, 24);
    reconnect();
    cluster.until(() => stagedOf(absent) === 1);
    leader.store.propose(RANGE, 1, 9, 1, put('large', 'y'.repeat(1000)));
    cluster.settle();
    const { filter } = cluster;
    const chunksOfTurns: number[] = [];
    const turn = leader.store.turn.bind(leader.store);
    leader.store.turn = () => void (chunksOfTurns.unshift(0) && turn());
    cluster.filter = (from, to, frame) => {
      if (to === index && Buffer.from(frame).includes(VALUE)) chunksOfTurns[0]!++;
      return filter(from, to, frame);
    };
    cluster.run(50);
    expect(chunksOfTurns.filter(Boolean).reverse()).toEqual([11, 2, 2, 2, 2, 2, 2, 1]);
  });

  it('is refused before its first chunk without room, and begins when there is some', () => {
    const { cluster, absent, reconnect, expectHealed } = afterAbsence(0);
    diskOf(absent).free = 12_350;
    reconnect();
    cluster.until(() => replicaOf(absent).lag.report?.step === 'no-room');
    expect([replicaOf(absent).lag.report?.leftBytes, stagedOf(absent)]).toEqual([1000, 0]);
    diskOf(absent).free += 1000;
    expectHealed();
  });

  it('needs as much room as the range takes at its sender', () => {
    const { cluster, leader, absent, reconnect, expectHealed } = afterAbsence(0);
    leader.store.sizesOf = () => ({ bytes: 12_000, ownBytes: 12_000 });
    diskOf(leader).fileSizes = () => ({
      fileBytes: 30_000 + replicaOf(leader).log.diskBytes,
      unusedBytes: 6000,
    });
    diskOf(absent).free = 24_000;
    reconnect();
    cluster.until(() => replicaOf(absent).lag.report?.step === 'no-room');
    expect([replicaOf(absent).lag.report?.leftBytes, stagedOf(absent)]).toEqual([750, 0]);
    diskOf(absent).free += 750;
    expectHealed();
  });

  it('is deleted when the room runs out, and is not resumed after a crash within that deletion', () => {
    const { cluster, absent, index, reconnect, expectHealed } = afterAbsence(0);
    const disk = diskOf(absent);
    reconnect();
    cluster.until(() => stagedOf(absent) > 40);
    disk.free = 0;
    disk.cutAt = disk.writes + 1;
    cluster.until(() => cluster.hosts[index] !== absent);
    cluster.run(50);
    expect(stagedOf(absent)).toBe(0);
    disk.free = 1024 * MIB;
    expectHealed();
  });

  it('is given up on both sides when they no longer hear each other', () => {
    const { cluster, absent, index, reasons, reconnect } = afterAbsence(0);
    reconnect();
    cluster.until(() => stagedOf(absent) > 10);
    cluster.cut(index);
    cluster.until(() => stagedOf(absent) === 0);
    expect(reasons).toEqual(['the receiver does not answer']);
  });

  it("is given up before the writes beside it fill the sender's disk", () => {
    const { cluster, leader, absent, reasons, reconnect, expectHealed } = afterAbsence(0);
    reconnect();
    cluster.until(() => stagedOf(absent) > 10);
    Object.assign(diskOf(leader), { fileBytes: 900 * MIB, free: 124 * MIB });
    expectHealed();
    expect(reasons[0]).toBe('this store has no room for the writes during the copy');
  });

  it('is left to the next start by a store that stops while it installs', () => {
    const { cluster, absent, index, reconnect, expectHealed } = afterAbsence(0, 24);
    const turn = absent.store.turn.bind(absent.store);
    absent.store.turn = () => {
      turn();
      if (replicaOf(absent).install?.isCommitted) absent.store.close();
    };
    reconnect();
    cluster.until(() => absent.store.isClosing);
    expect([absent.store.pending, replicaOf(absent).state]).toEqual([false, undefined]);
    cluster.restart(index);
    expectHealed();
  });

  it('makes a replica that is elected while it installs pass the leadership on', () => {
    const { cluster, leader, absent, reconnect } = afterAbsence(0, 24);
    const endless = { load: () => false, release: () => true, failed: () => undefined };
    Object.assign(absent.store.parts, { cache: endless });
    // The installation always has work, so the store gets only a few turns at a time.
    let asked = 0;
    Object.defineProperty(absent.store, 'pending', { get: () => ++asked % 5 !== 0 });
    reconnect();
    cluster.until(() => replicaOf(absent).lag.report?.step === 'install');
    leader.store.transfer(RANGE, absent.store.id);
    cluster.until(() => replicaOf(absent).isLeader);
    cluster.until(() => cluster.leaderOf(RANGE) !== undefined);
    expect(replicaOf(absent).state).toBeUndefined();
  });
});
