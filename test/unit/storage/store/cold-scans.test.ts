/** Scans in the background leave a store's clients their turns, also if each entry has to come from the disk. */
import { expect, it } from 'vitest';
import { RecordReader, STATE_REQUEST } from '../../../../src/common/contract/state.js';
import type { KvReader, SnapshotEngine } from '../../../../src/storage/kv/engine/engine.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../src/storage/kv/kv.js';
import { StateExport } from '../../../../src/storage/store/transfer/export.js';
import { Cluster } from '../../../support/unit/storage/kv/replicated/cluster.js';
import { StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';
import { set } from '../../../support/unit/storage/retain/retain-calls.js';

const KEYS = 60;

/** Makes each scanned entry take 3 ms, and records the most entries of one scan. */
class ColdDisk {
  longestScan = 0;
  private readonly time: { nowMs: number };

  constructor(time: { nowMs: number }) {
    this.time = time;
  }

  slowDown<Reader extends KvReader>(reader: Reader): Reader {
    const scan = reader.scan.bind(reader);
    reader.scan = (start, end, visit, reverse) => {
      let count = 0;
      const slowVisit: typeof visit = (key, value) => {
        this.time.nowMs += 3;
        this.longestScan = Math.max(this.longestScan, ++count);
        return visit(key, value);
      };
      scan(start, end, slowVisit, reverse);
    };
    return reader;
  }

  slowDownSnapshots(engine: SnapshotEngine): void {
    const snapshot = engine.snapshot.bind(engine);
    engine.snapshot = () => this.slowDown(snapshot());
  }

  expectShortScans(): void {
    expect(this.longestScan).toBeGreaterThan(1);
    expect(this.longestScan).toBeLessThan(KEYS / 3);
  }
}

function withRetained() {
  const store = new StoreHarness();
  for (let at = 0; at < KEYS; at++) set(store, `topic/${at}`, 'x');
  const tick = () => {
    store.ranges.tick();
    store.ranges.retain.countTenants();
    store.settle();
  };
  return { store, tick, disk: new ColdDisk(store) };
}

it('a backup reads a cold disk in short steps', () => {
  const { store, tick, disk } = withRetained();
  disk.slowDownSnapshots(store.engine);
  const request = { kind: STATE_REQUEST.READ, service: SERVICE.RETAINED, reader: 0 };
  const backup = new StateExport(1, request, store.ranges, { monotonicMs: () => store.nowMs });
  const reader = new RecordReader();
  let records = 0;
  for (let pages = 0; pages < KEYS; pages++, tick())
    records += [...reader.take(Buffer.from(backup.next().piece))].length;
  backup.close();
  expect(records).toBe(KEYS);
  disk.expectShortScans();
});

it('the count of retained messages reads a cold disk in short steps', () => {
  const { store, tick, disk } = withRetained();
  const { tenants } = store.ranges.retain.proposer.coprocessors[0]!;
  tenants.reset(wholeService(SERVICE.RETAINED));
  disk.slowDown(store.engine);
  for (let ticks = 0; ticks < KEYS; ticks++) tick();
  expect([...tenants.byTenant.values()]).toMatchObject([{ messages: KEYS }]);
  disk.expectShortScans();
});

it('the copy of a range reads a cold disk in short steps', () => {
  const cluster = new Cluster({ store: { limits: { logBytesMax: 1000, logBehindBytesMax: 2000 } } });
  cluster.found(1);
  const leader = cluster.leaderOf(1)!;
  const absent = cluster.hosts.find(host => host !== leader)!;
  cluster.cut(cluster.hosts.indexOf(absent));
  for (let at = 0; at < KEYS; at++) cluster.put(1, `key${at}`, 'x'.repeat(200));
  const disk = new ColdDisk(cluster);
  disk.slowDownSnapshots(leader.engine);
  cluster.cuts.clear();
  cluster.run(5000);
  expect(cluster.held(absent)).toEqual(cluster.held(leader));
  disk.expectShortScans();
});
