import { describe, expect, it } from 'vitest';
import { DEFAULT_NAME_MAX } from '../../../../../src/cluster/underlay/admission/data-identity.js';
import { StoredData } from '../../../../../src/program/node/cluster/stored-data.js';
import type { ClusterView } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { pictureOf, type RangeSpec } from '../../../../support/unit/admin/ops/storage/stores.js';

const EMPTY: ClusterView = { stores: [] };

/** A node with the default group and the group `eu`. Store n runs on host 100 + n. */
function node(view = EMPTY) {
  const statusesOf = (of: () => ClusterView) => ({
    statuses: {
      view: of,
      hostOf: (id: number) => (of().stores.some(({ store }) => store === id) ? 100 + id : 0),
    },
  });
  const state = { view };
  const groups = new Map([
    ['', statusesOf(() => state.view)],
    ['eu', statusesOf(() => EMPTY)],
  ]);
  return { state, data: new StoredData(groups) };
}

describe('the data of a node', () => {
  it('is known from the disk before any status, also if the node keeps only a named group', () => {
    const { data } = node();
    expect([data.store, data.holdsData]).toEqual([0, false]);
    data.opened(1, { store: 5, keySpaces: [{ service: SERVICE.SESSIONS, keySpaceId: 8, isWritten: true }] });
    expect([data.store, data.holdsData]).toEqual([5, true]);
    expect(data.keySpaces()[0]!.name).toBeGreaterThan(DEFAULT_NAME_MAX);
  });

  it('lists the key spaces of live stores first, and follows the statuses', () => {
    const { state, data } = node();
    expect(data.keySpaces()).toBe(data.keySpaces());
    const ranges = [
      { id: 1, stores: [1], more: { keySpaceId: 3 } },
      { id: 2, to: 'k', stores: [2], more: { isEmpty: true } },
      { id: 3, from: 'k', stores: [2] },
    ];
    state.view = pictureOf(2, ranges, { 1: { alive: false } });
    expect(data.keySpaces()).toEqual([
      { name: SERVICE.MAP, keySpaceId: 7, isWritten: true, isOwn: false },
      { name: SERVICE.MAP, keySpaceId: 3, isWritten: true, isOwn: false },
    ]);
  });

  it('misses the hosts of members that are down or unknown, but not of other lost stores', () => {
    const down = { alive: false };
    const { data } = node(pictureOf(3, [{ id: 1, stores: [1, 2, 9] }], { 2: down, 3: down }));
    expect(data.missingHosts()).toEqual([102, 0]);
  });

  it('is replicated as its disk says, until its status is known', () => {
    const { state, data } = node();
    data.opened(0, { store: 1, keySpaces: [], isReplicated: true });
    const isReplicatedWith = (ranges: RangeSpec[]) => {
      state.view = pictureOf(2, ranges);
      return data.isReplicated;
    };
    expect(isReplicatedWith([])).toBe(true);
    expect(isReplicatedWith([{ id: 1, stores: [1] }])).toBe(false);
    expect(isReplicatedWith([{ id: 1, stores: [1], learners: [2] }])).toBe(true);
    expect(isReplicatedWith([{ id: 1, stores: [1, 2], more: { isEmpty: true } }])).toBe(false);
  });
});
