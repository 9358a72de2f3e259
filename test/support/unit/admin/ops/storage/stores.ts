import {
  type ClusterView,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
} from '../../../../../../src/storage/kv/balance/cluster-view.js';
import { SERVICE } from '../../../../../../src/storage/kv/keys.js';

/** Builds cluster views for tests. The stores 1, 2, 3 … are called apply-0@a, apply-0@b, apply-0@c …. */
export const NOW_MS = 1_000_000;

export interface RangeSpec {
  readonly id: number;
  readonly from?: string;
  readonly to?: string;
  readonly stores: readonly number[];
  readonly learners?: readonly number[];
  /** 0: nobody. */
  readonly leader?: number;
  readonly more?: Partial<ReplicaStatus>;
}

export function pictureOf(
  stores: number,
  ranges: readonly RangeSpec[],
  more: Readonly<Record<number, Partial<StoreStatus>>> = {},
): ClusterView {
  const ids = Array.from({ length: stores }, (_, index) => index + 1);
  return {
    stores: ids.map(store => ({
      store,
      alive: true,
      sinceMs: NOW_MS - 60_000,
      draining: false,
      cores: 2,
      node: store,
      zone: '',
      name: `apply-0@${'abcdefgh'[store - 1]}`,
      services: [SERVICE.MAP],
      version: 7,
      replicas: ranges
        .filter(range => [...range.stores, ...(range.learners ?? [])].includes(store))
        .map(range => replicaOf(range, store)),
      ...more[store],
    })),
  };
}

export function mapKeyOf(text: string): Uint8Array {
  return Buffer.from(`m${text}`);
}

function replicaOf(range: RangeSpec, store: number): ReplicaStatus {
  const { id, from = '', to, stores, learners = [], leader = stores[0]!, more } = range;
  const leads = leader === store;
  return {
    range: id,
    epoch: 1,
    term: 1,
    membersAt: 1,
    keySpaceId: 7,
    isEmpty: false,
    changing: false,
    catchingUp: false,
    restored: false,
    leads,
    version: 7,
    boundary: {
      start: mapKeyOf(from),
      end: to === undefined ? Uint8Array.of(SERVICE.MAP + 1) : mapKeyOf(to),
    },
    replica: store,
    members: [
      ...stores.map(member => ({ replica: member, store: member, role: MEMBER.VOTER })),
      ...learners.map(member => ({ replica: member, store: member, role: MEMBER.LEARNER })),
    ],
    load: {
      bytes: 2048,
      writesPerSecond: 0,
      queriesPerSecond: 0,
      queryMicros: 0,
      fanOut: 0,
      sessions: 0,
      applyMicros: 0,
      splitKey: new Uint8Array(),
      epochSinceMs: 0,
    },
    silent: [],
    ...more,
  };
}
