import { describe, expect, it } from 'vitest';
import { SessionReader } from '../../../../src/storage/inbox/operator/session-reader.js';
import { ExpiryLimits } from '../../../../src/storage/inbox/state/expiry-limits.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { attach, detach, insert, subscribe, to } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

function add(store, ...clientIds: string[]) {
  for (const clientId of clientIds) {
    const { attachment } = attach(store, { clientId });
    subscribe(store, attachment, to('a/b', 1));
    detach(store, attachment, { expirySeconds: 30 });
  }
}

const idsOf = ({ items }) => items.map(({ clientId }) => clientId);
const all = { from: '', limit: 100, filter: {} };

describe("a store's answers about sessions", () => {
  it('cover only the ranges of which it has replicas', () => {
    const store = new StoreHarness();
    add(store, 'ann', 'max', 'zoe');
    for (const key of ['acme/m', 'acme/z']) {
      store.split(SERVICE.SESSIONS, key);
      store.pass(200);
    }
    const [first, , last] = store.ranges.inbox.proposer.ranges;
    const options = { engine: store.engine, clock: { monotonicMs: () => 0 }, nowMs: () => store.nowMs };
    const reader = new SessionReader({
      expiryLimits: new ExpiryLimits(),
      ...options,
      journal: store.ranges.journal,
      raft: { replicas: [last, first] },
      memory: () => undefined,
      queueOf: () => undefined,
    } as never);
    expect(idsOf(reader.findClients(all))).toEqual(['ann', 'zoe']);
    expect(idsOf(reader.findSubscriptions({ ...all, filter: { topic: 'a/b' } }))).toEqual(['ann', 'zoe']);
    const clients = ['max', 'zoe'].map(clientId => ({ tenant: TENANT, clientId }));
    expect(idsOf(reader.describe({ clients, seesAllTenants: false }))).toEqual(['zoe']);
  });

  it('name the longest queues, also after a session has ended and after a restart', () => {
    const store = new StoreHarness();
    for (const clientId of ['m', 'b', 'x', 'a', 'y', 'c']) {
      add(store, clientId);
      insert(store, message('a/b', 'text', { qos: 1 }));
    }
    const longest = ({ ranges }) =>
      ranges.sessionReader.findClients({ ...all, limit: 2, measure: { of: 'queuedMessages', min: 1 } }).items;
    expect(longest(store)).toMatchObject([
      { clientId: 'b', measure: 5 },
      { clientId: 'm', measure: 6 },
    ]);
    attach(store, { clientId: 'm', cleanStart: true });
    for (const one of [store, store.restarted()]) expect(idsOf({ items: longest(one) })).toEqual(['b', 'x']);
  });

  it('join the key layouts of two releases in one order, and leave out expired sessions', () => {
    const cluster = new StoreCluster(1, 2);
    const [store] = cluster.stores;
    add(store, 'ann', 'max');
    cluster.convert();
    add(store, 'bob', 'zoe');
    expect(store.ranges.inbox.memory.tenantStates.get(TENANT).byInstance).toBe(2);
    const reader = store.ranges.sessionReader;
    expect(idsOf(reader.findClients(all))).toEqual(['ann', 'bob', 'max', 'zoe']);
    expect(idsOf(reader.findSubscriptions(all))).toEqual(['ann', 'bob', 'max', 'zoe']);
    store.nowMs += 60_000;
    expect(idsOf(reader.findClients(all))).toEqual([]);
  });
});
