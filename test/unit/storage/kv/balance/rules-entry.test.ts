import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import {
  decodeOverrides,
  encodeOverrides,
  NO_OVERRIDES,
  RULES_KEY,
  rulesOf,
} from '../../../../../src/storage/kv/balance/rules-entry.js';
import { storeKey } from '../../../../../src/storage/kv/balance/status-codec.js';
import { StoreStatuses } from '../../../../../src/storage/kv/balance/store-statuses.js';
import { StoreManagers } from '../../../../support/unit/storage/kv/balance/store-managers.js';

const OVERRIDES = { changes: { voters: 5 }, stopped: ['merge'], atMs: 7 };

function entry(value: unknown): Uint8Array {
  return Buffer.from(JSON.stringify(value));
}

describe('the entry of rules', () => {
  it('is read as it was written', () => {
    expect(decodeOverrides(encodeOverrides(OVERRIDES))).toEqual(OVERRIDES);
    expect(decodeOverrides(encodeOverrides(NO_OVERRIDES))).toEqual(NO_OVERRIDES);
  });

  it.each([
    ['of a newer release', { version: 2, rules: {}, stopped: [], atMs: 1 }],
    ['with a rule that nobody knows', { version: 1, rules: { speed: 9 }, stopped: [], atMs: 1 }],
    ['with a value out of bounds', { version: 1, rules: { voters: 4 }, stopped: [], atMs: 1 }],
    ['that contradicts itself', { version: 1, rules: { mergeBytes: 2 ** 40 }, stopped: [], atMs: 1 }],
    ['without balancers', { version: 1, rules: {}, atMs: 1 }],
    ['with balancers that are no names', { version: 1, rules: {}, stopped: [7], atMs: 1 }],
    ['with too many of them', { version: 1, rules: {}, stopped: Array(33).fill('merge'), atMs: 1 }],
    ['of no time', { version: 1, rules: {}, stopped: [], atMs: -1 }],
    ['that is a list', []],
    ['that is nothing', null],
  ])('%s is none', (_, value) => {
    expect(decodeOverrides(entry(value))).toBeUndefined();
  });

  it('never throws', async () => {
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.uint8Array(),
          fc.json().map(text => Buffer.from(text)),
        ),
        bytes => {
          decodeOverrides(bytes);
        },
      ),
    );
    expect(decodeOverrides(new Uint8Array(5000).fill(0x20))).toBeUndefined();
  });

  it('gives the effective rules, and is ignored if it contradicts the base rules', () => {
    expect(rulesOf(OVERRIDES)).toEqual({ ...DEFAULT_RULES, voters: 5 });
    const small = { ...DEFAULT_RULES, splitBytes: 2 ** 20, mergeBytes: 0 };
    expect(rulesOf({ changes: { mergeBytes: 2 ** 20 }, stopped: [], atMs: 1 }, small)).toBe(small);
  });

  it('reaches StoreStatuses, which keeps the last readable one', () => {
    const statuses = new StoreStatuses({ wallMs: () => 1, monotonicMs: () => 1 });
    expect(statuses.overrides).toBe(NO_OVERRIDES);
    expect(statuses.applyEntry(RULES_KEY, encodeOverrides(OVERRIDES))).toBe(true);
    expect(statuses.overrides).toEqual(OVERRIDES);
    expect(statuses.applyEntry(RULES_KEY, entry({ version: 2 }))).toBe(false);
    expect(statuses.overrides).toEqual(OVERRIDES);
    expect(statuses.areOverridesUnpublished).toBe(false);
    // All nodes were stopped, or one that slept has told what it knew.
    for (const older of [undefined, encodeOverrides({ ...OVERRIDES, atMs: 6, stopped: [] })]) {
      expect(statuses.applyEntry(RULES_KEY, older)).toBe(false);
      expect([statuses.overrides, statuses.areOverridesUnpublished]).toEqual([OVERRIDES, true]);
    }
    expect(statuses.applyEntry(RULES_KEY, encodeOverrides({ ...NO_OVERRIDES, atMs: 8 }))).toBe(true);
    expect([statuses.overrides.stopped, statuses.areOverridesUnpublished]).toEqual([[], false]);
    expect(statuses.view().stores).toEqual([]);
  });

  it('takes effect at every manager on its next tick', () => {
    const world = new StoreManagers();
    const running = () =>
      world.managers.map(({ balancerLoop }) =>
        balancerLoop.states().flatMap(({ name, running: is }) => (is ? [] : [name])),
      );
    expect(running()).toEqual([[], [], []]);
    world.put(RULES_KEY, encodeOverrides({ changes: {}, stopped: ['merge', 'a-later-one'], atMs: 1 }));
    world.look();
    expect(running()).toEqual([['merge'], ['merge'], ['merge']]);
    world.put(RULES_KEY, encodeOverrides({ changes: { bootstrapAfterMs: 0 }, stopped: [], atMs: 2 }));
    for (const manager of world.managers) manager.isSettled = true;
    world.look();
    expect(running()).toEqual([[], [], []]);
    // The changed rule: a first range without any wait.
    world.cluster.settle();
    expect(world.cluster.hosts.flatMap(({ store }) => [...store.replicas]).length).toBe(1);
  });
});

describe('a store that is forgotten', () => {
  it('leaves the view with its replicas, and republishes them if it is alive', () => {
    const world = new StoreManagers();
    world.cluster.found(40);
    world.look();
    const [first, second] = world.managers;
    const id = world.idOf(1);
    const stores = () => first!.statuses.view().stores.map(({ store }) => store);
    const changes = first!.statuses.deletionsFor(id);
    expect(changes.map(({ key }) => key)).toEqual([storeKey(id), `r/${id.toString(36)}/14`]);
    for (const { key, bytes } of changes) first!.statuses.applyEntry(key, bytes);
    expect(stores()).not.toContain(id);
    for (const { key, bytes } of changes) second!.statuses.applyEntry(key, bytes);
    world.look();
    expect(stores()).toContain(id);
    const status = first!.statuses.view().stores.find(({ store }) => store === id);
    expect(status?.replicas.map(({ range }) => range)).toEqual([40]);
  });
});
