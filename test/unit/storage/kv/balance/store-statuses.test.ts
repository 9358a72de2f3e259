import { describe, expect, it } from 'vitest';
import type { ReplicaStatus } from '../../../../../src/storage/kv/balance/cluster-view.js';
import {
  encodeReplica,
  encodeStore,
  NO_HOST,
  replicaKey,
  storeKey,
} from '../../../../../src/storage/kv/balance/status-codec.js';
import {
  LOAD_PUBLISH_MS,
  RETURN_MS,
  StoreStatuses,
} from '../../../../../src/storage/kv/balance/store-statuses.js';
import { Model } from '../../../../support/unit/storage/kv/balance/model.js';

const STORE = {
  host: 71,
  node: 71,
  thread: 0,
  zone: '',
  name: 'n1',
  cores: 2,
  draining: false,
  services: [0x61],
  version: 2,
};

class Fixture {
  wall = 1_700_000_000_000;
  mono = 5000;
  readonly clock = { wallMs: () => this.wall, monotonicMs: () => this.mono };
  readonly map = new Map<string, Uint8Array>();

  pass(ms: number): void {
    this.wall += ms;
    this.mono += ms;
  }

  publish(statuses: StoreStatuses): string[] {
    const changes = statuses.publications();
    for (const { key, bytes } of changes)
      if (bytes === undefined) this.map.delete(key);
      else this.map.set(key, bytes);
    return changes.map(({ key }) => key);
  }
}

function replicaOf(more: Partial<ReplicaStatus> = {}): ReplicaStatus {
  const model = new Model(3);
  const range = model.addRange('a', 'b', [1, 2, 3], { bytes: 1000, epochSinceMs: 4000 });
  return { ...model.replica(range, 1), ...more };
}

describe('StoreStatuses', () => {
  it('publishes everything again after a live host has overwritten its entry', () => {
    const here = new Fixture();
    const statuses = new StoreStatuses(here.clock, { id: 1, status: STORE });
    statuses.setOwn(STORE, [replicaOf()]);
    const all = here.publish(statuses);
    statuses.applyEntry(storeKey(1), encodeStore({ ...STORE, host: 72 }));
    statuses.setHosts(new Set([71]));
    expect(here.publish(statuses)).toEqual([]);
    statuses.setHosts(new Set([71, 72]));
    expect(here.publish(statuses)).toEqual(all);
    statuses.setHosts(new Set([71, 72]));
    expect(here.publish(statuses)).toEqual([]);
  });

  it('does not report a store as gone whose status arrives before its host, also after a restart', () => {
    const statuses = new StoreStatuses(new Fixture().clock, { id: 1, status: STORE });
    for (const host of [79, 80]) {
      statuses.applyEntry(storeKey(9), encodeStore({ ...STORE, host }));
      expect(statuses.isGone(9)).toBe(false);
      statuses.setHosts(new Set([host]));
      expect(statuses.isGone(9)).toBe(false);
      statuses.setHosts(new Set());
      expect(statuses.isGone(9)).toBe(true);
    }
  });

  it('publishes a status to other stores, which convert its times to their own clock', () => {
    const here = new Fixture();
    const writer = new StoreStatuses(here.clock, { id: 1, status: STORE });
    const replica = replicaOf({ silent: [{ replica: 3, sinceMs: 1 }] });
    writer.setOwn({ ...STORE, isFull: true }, [replica]);
    here.publish(writer);
    const there = new Fixture();
    there.mono = 90_000;
    const reader = new StoreStatuses(there.clock, { id: 2, status: { ...STORE, host: 72 } });
    for (const [key, bytes] of here.map) expect(reader.applyEntry(key, bytes)).toBe(true);
    reader.setHosts(new Set([71, 72]));
    const [status] = reader.view().stores;
    // 1,000 ms old there, so here.
    const load = { ...replica.load, epochSinceMs: 89_000 };
    expect(status).toMatchObject({
      store: 1,
      alive: true,
      sinceMs: 90_000,
      cores: 2,
      draining: false,
      isFull: true,
      services: [0x61],
    });
    const [copy] = status!.replicas;
    expect({ ...copy, boundary: null }).toEqual({ ...replica, boundary: null, load, silent: [] });
    expect(Buffer.compare(copy!.boundary.end, replica.boundary.end)).toBe(0);
  });

  it('counts a store that returns only briefly as lost throughout', () => {
    const fixture = new Fixture();
    const statuses = new StoreStatuses(fixture.clock);
    statuses.setHosts(new Set([71]));
    /** Its thread opens and dies. */
    const is = (alive: boolean) => {
      statuses.applyEntry(storeKey(1), encodeStore({ ...STORE, host: alive ? 71 : NO_HOST }));
      const [status] = statuses.view().stores;
      expect(status!.alive).toBe(alive);
      expect(status!.changedMs).toBe(fixture.mono);
      return fixture.mono - status!.sinceMs;
    };
    expect(is(true)).toBe(0);
    fixture.pass(10);
    expect(is(false)).toBe(0);
    for (let death = 1; death <= 5; death++) {
      fixture.pass(1000);
      expect(is(true)).toBe(0);
      fixture.pass(RETURN_MS - 1);
      expect(is(false)).toBe(death * (1000 + RETURN_MS - 1));
    }
    is(true);
    fixture.pass(RETURN_MS);
    expect(is(false)).toBe(0);
  });

  it('publishes structural changes at once, load changes at a limited rate, and nothing twice', () => {
    const fixture = new Fixture();
    const statuses = new StoreStatuses(fixture.clock, { id: 1, status: STORE });
    const replica = replicaOf();
    const key = replicaKey(1, replica.range);
    statuses.setOwn(STORE, [replica]);
    expect(fixture.publish(statuses)).toEqual([storeKey(1), key]);
    expect(fixture.publish(statuses)).toEqual([]);
    const figures = (bytes: number) => ({ ...replica, load: { ...replica.load, bytes } });
    statuses.setOwn(STORE, [figures(9000)]);
    expect(fixture.publish(statuses)).toEqual([]);
    fixture.pass(LOAD_PUBLISH_MS);
    expect(fixture.publish(statuses)).toEqual([key]);
    fixture.pass(LOAD_PUBLISH_MS);
    statuses.setOwn(STORE, [figures(9500)]);
    expect(fixture.publish(statuses)).toEqual([]);
    statuses.setOwn(STORE, [{ ...figures(9500), leads: false }]);
    expect(fixture.publish(statuses)).toEqual([key]);
    statuses.setOwn({ ...STORE, draining: true }, []);
    expect(fixture.publish(statuses)).toEqual([storeKey(1), key]);
    expect(fixture.map.has(key)).toBe(false);
  });

  it('takes a store for alive while the underlay has its host, and keeps the status of one that is lost', () => {
    const fixture = new Fixture();
    const statuses = new StoreStatuses(fixture.clock, { id: 1, status: STORE });
    statuses.applyEntry(storeKey(9), encodeStore({ ...STORE, host: 79 }));
    statuses.applyEntry(replicaKey(9, 5), encodeReplica(replicaOf()));
    const status = () => statuses.view().stores[1]!;
    expect(status()).toMatchObject({ store: 9, alive: false });
    statuses.setHosts(new Set([79]));
    expect(status()).toMatchObject({ alive: true, sinceMs: 5000 });
    fixture.pass(700);
    statuses.setHosts(new Set());
    expect(status()).toMatchObject({ alive: false, sinceMs: 5700 });
    expect(status().replicas.length).toBe(1);
    // Its node came back as another host.
    statuses.setHosts(new Set([80]));
    statuses.applyEntry(storeKey(9), encodeStore({ ...STORE, host: 80 }));
    expect(status()).toMatchObject({ alive: true });
    statuses.applyEntry(storeKey(9), undefined);
    statuses.applyEntry(replicaKey(9, 5), undefined);
    expect(statuses.view().stores.length).toBe(1);
  });

  it('deletes the entries that a previous run of its store left in the map', () => {
    const fixture = new Fixture();
    const statuses = new StoreStatuses(fixture.clock, { id: 1, status: STORE });
    const replica = replicaOf();
    const [held, gone] = [replicaKey(1, replica.range), replicaKey(1, 7)];
    for (const key of [held, gone]) statuses.applyEntry(key, encodeReplica(replica));
    statuses.setOwn(STORE, [replica]);
    expect(statuses.publications()).toMatchObject([
      { key: storeKey(1) },
      { key: held, bytes: expect.any(Uint8Array) },
      { key: gone, bytes: undefined },
    ]);
    expect(statuses.publications()).toEqual([]);
  });

  it('refuses malformed statuses, and ignores what others publish about its own store', () => {
    const fixture = new Fixture();
    const statuses = new StoreStatuses(fixture.clock, { id: 1, status: STORE });
    expect(statuses.applyEntry('x', new Uint8Array(3))).toBe(false);
    expect(statuses.applyEntry(storeKey(2), new Uint8Array(3))).toBe(false);
    expect(statuses.applyEntry(replicaKey(2, 1), new Uint8Array(3))).toBe(false);
    expect(statuses.applyEntry(replicaKey(1, 1), encodeReplica(replicaOf()))).toBe(true);
    const same = statuses.view();
    expect(same.stores.map(({ store }) => store)).toEqual([1]);
    expect(same.stores[0]!.replicas).toEqual([]);
    expect(statuses.view()).toBe(same);
  });
});
