import { describe, expect, it } from 'vitest';
import type { ReplicaStatus } from '../../../src/kv/balance/cluster-view.js';
import {
  encodeReplica,
  encodeStore,
  NO_HOST,
  replicaKey,
  storeKey,
} from '../../../src/kv/balance/status-codec.js';
import { LOAD_PUBLISH_MS, RETURN_MS, StoreStatuses } from '../../../src/kv/balance/store-statuses.js';
import { Model } from './model.js';

const STORE = { host: 71, name: 'n1', cores: 2, draining: false, services: [0x61], level: 2 };

class Desk {
  wall = 1_700_000_000_000;
  mono = 5000;
  readonly clock = { wallMs: () => this.wall, monotonicMs: () => this.mono };
  readonly map = new Map<string, Uint8Array>();

  pass(ms: number): void {
    this.wall += ms;
    this.mono += ms;
  }

  publish(accounts: StoreStatuses): string[] {
    const changes = accounts.publications();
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

describe('Board', () => {
  it('brings an account to others, with times of their own clock', () => {
    const here = new Desk();
    const writer = new StoreStatuses(here.clock, { id: 1, status: STORE });
    const replica = replicaOf({ silent: [{ replica: 3, sinceMs: 1 }] });
    writer.setOwn(STORE, [replica]);
    here.publish(writer);
    const there = new Desk();
    there.mono = 90_000;
    const reader = new StoreStatuses(there.clock, { id: 2, status: { ...STORE, host: 72 } });
    for (const [key, bytes] of here.map) expect(reader.applyEntry(key, bytes)).toBe(true);
    reader.setHosts(new Set([71, 72]));
    const [account] = reader.view().stores;
    // 1,000 ms old there, so here.
    const load = { ...replica.load, epochSinceMs: 89_000 };
    expect(account).toMatchObject({
      store: 1,
      alive: true,
      sinceMs: 90_000,
      cores: 2,
      draining: false,
      services: [0x61],
    });
    const [copy] = account!.replicas;
    expect({ ...copy, boundary: null }).toEqual({ ...replica, boundary: null, load, silent: [] });
    expect(Buffer.compare(copy!.boundary.end, replica.boundary.end)).toBe(0);
  });

  it('counts a store that comes back for a moment only as lost since the first time', () => {
    const desk = new Desk();
    const accounts = new StoreStatuses(desk.clock);
    accounts.setHosts(new Set([71]));
    /** Its thread opens and dies. */
    const is = (alive: boolean) => {
      accounts.applyEntry(storeKey(1), encodeStore({ ...STORE, host: alive ? 71 : NO_HOST }));
      const [account] = accounts.view().stores;
      expect(account!.alive).toBe(alive);
      return desk.mono - account!.sinceMs;
    };
    expect(is(true)).toBe(0);
    desk.pass(10);
    expect(is(false)).toBe(0);
    for (let death = 1; death <= 5; death++) {
      desk.pass(1000);
      expect(is(true)).toBe(0);
      desk.pass(RETURN_MS - 1);
      expect(is(false)).toBe(death * (1000 + RETURN_MS - 1));
    }
    is(true);
    desk.pass(RETURN_MS);
    expect(is(false)).toBe(0);
  });

  it('publishes a change of form at once, figures now and then and when they differ, and nothing twice', () => {
    const desk = new Desk();
    const accounts = new StoreStatuses(desk.clock, { id: 1, status: STORE });
    const replica = replicaOf();
    const key = replicaKey(1, replica.range);
    accounts.setOwn(STORE, [replica]);
    expect(desk.publish(accounts)).toEqual([storeKey(1), key]);
    expect(desk.publish(accounts)).toEqual([]);
    const figures = (bytes: number) => ({ ...replica, load: { ...replica.load, bytes } });
    accounts.setOwn(STORE, [figures(9000)]);
    expect(desk.publish(accounts)).toEqual([]);
    desk.pass(LOAD_PUBLISH_MS);
    expect(desk.publish(accounts)).toEqual([key]);
    desk.pass(LOAD_PUBLISH_MS);
    accounts.setOwn(STORE, [figures(9500)]);
    expect(desk.publish(accounts)).toEqual([]);
    accounts.setOwn(STORE, [{ ...figures(9500), leads: false }]);
    expect(desk.publish(accounts)).toEqual([key]);
    accounts.setOwn({ ...STORE, draining: true }, []);
    expect(desk.publish(accounts)).toEqual([storeKey(1), key]);
    expect(desk.map.has(key)).toBe(false);
  });

  it('takes a store for alive while the underlay has its host, and keeps the account of one that is lost', () => {
    const desk = new Desk();
    const accounts = new StoreStatuses(desk.clock, { id: 1, status: STORE });
    accounts.applyEntry(storeKey(9), encodeStore({ ...STORE, host: 79 }));
    accounts.applyEntry(replicaKey(9, 5), encodeReplica(replicaOf()));
    const account = () => accounts.view().stores[1]!;
    expect(account()).toMatchObject({ store: 9, alive: false });
    accounts.setHosts(new Set([79]));
    expect(account()).toMatchObject({ alive: true, sinceMs: 5000 });
    desk.pass(700);
    accounts.setHosts(new Set());
    expect(account()).toMatchObject({ alive: false, sinceMs: 5700 });
    expect(account().replicas.length).toBe(1);
    // Its node came back as another host.
    accounts.setHosts(new Set([80]));
    accounts.applyEntry(storeKey(9), encodeStore({ ...STORE, host: 80 }));
    expect(account()).toMatchObject({ alive: true });
    accounts.applyEntry(storeKey(9), undefined);
    accounts.applyEntry(replicaKey(9, 5), undefined);
    expect(accounts.view().stores.length).toBe(1);
  });

  it('deletes what an earlier life of its store has left in the map', () => {
    const desk = new Desk();
    const accounts = new StoreStatuses(desk.clock, { id: 1, status: STORE });
    const replica = replicaOf();
    const [held, gone] = [replicaKey(1, replica.range), replicaKey(1, 7)];
    for (const key of [held, gone]) accounts.applyEntry(key, encodeReplica(replica));
    accounts.setOwn(STORE, [replica]);
    expect(accounts.publications()).toMatchObject([
      { key: storeKey(1) },
      { key: held, bytes: expect.any(Uint8Array) },
      { key: gone, bytes: undefined },
    ]);
    expect(accounts.publications()).toEqual([]);
  });

  it('refuses what is no account, and hears nothing of itself from others', () => {
    const desk = new Desk();
    const accounts = new StoreStatuses(desk.clock, { id: 1, status: STORE });
    expect(accounts.applyEntry('x', new Uint8Array(3))).toBe(false);
    expect(accounts.applyEntry(storeKey(2), new Uint8Array(3))).toBe(false);
    expect(accounts.applyEntry(replicaKey(2, 1), new Uint8Array(3))).toBe(false);
    expect(accounts.applyEntry(replicaKey(1, 1), encodeReplica(replicaOf()))).toBe(true);
    const same = accounts.view();
    expect(same.stores.map(({ store }) => store)).toEqual([1]);
    expect(same.stores[0]!.replicas).toEqual([]);
    expect(accounts.view()).toBe(same);
  });
});
