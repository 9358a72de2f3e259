import { describe, expect, it } from 'vitest';
import { keyOf, keyWords } from '../../../../src/admin/ops/storage/ranges.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { WILL, writeDetach } from '../../../../src/common/contract/inbox.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../src/storage/kv/kv.js';
import { localSpan } from '../../../../src/storage/kv/replicated/spans.js';
import { CURRENT_LAYOUT, StoredState } from '../../../../src/storage/store/transfer/reader.js';
import {
  attach,
  attachRequest,
  detach,
  FOREVER,
  insert,
  insertRequest,
  payloads,
  pull,
  readAttachReply,
  received,
  released,
  subscribe,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';

const { SESSIONS } = SERVICE;
const GROUP = '$share/g/a/b';

function split(store, ...places) {
  for (const words of places) {
    store.split(SESSIONS, words);
    store.pass(200);
  }
}

function merge(store) {
  store.merge(SESSIONS);
  store.pass(1000);
}

/** Ann and Zoe subscribe in two ranges. */
function begin(filter = 'a/b') {
  const store = new StoreHarness();
  split(store, 'acme/m');
  for (const clientId of ['ann', 'zoe'])
    subscribe(store, attach(store, { clientId }).attachment, to(filter, 2));
  return store;
}

function waiting(store, clientId) {
  pull(store, attach(store, { clientId }).attachment, 1, 100);
  return payloads(store);
}

const once = (text: string) => message('a/b', text, { qos: 2 });

/** Drops all proposals to the range at index `at` until the returned function is called. */
function dropProposals(store, at) {
  const range = store.ranges.inbox.proposer.ranges[at];
  range.proposeInOrder = () => undefined;
  return () => delete range.proposeInOrder;
}

/** The node dies when Ann has a QoS 2 message of Bob's, and Zoe has not. */
function halfDelivered() {
  const store = begin();
  const source = attach(store, { clientId: 'bob' }).attachment;
  dropProposals(store, 1);
  const call = store.ask(1, OP.INBOX_INSERT, insertRequest(once('x'), { source, packetId: 7 }));
  store.settle();
  expect([store.reply(call), store.ranges.inbox.memory.messages]).toEqual([undefined, 1]);
  return store.restarted();
}

describe('a tenant in several ranges', () => {
  it('receives messages that were in flight during a split once and in order, without reconnecting', () => {
    const store = new StoreHarness();
    for (const clientId of ['ann', 'zoe']) {
      const { attachment } = attach(store, { clientId });
      subscribe(store, attachment, to('a/b'));
      pull(store, attachment, 1, 100);
    }
    store.split(SESSIONS, 'acme/m');
    store.ask(1, OP.INBOX_INSERT, insertRequest(message('a/b', 'x')));
    store.turn();
    expect(insert(store, 'y')).toMatchObject({ status: STATUS.OK, receivers: 2 });
    expect(store.starts(SESSIONS)).toEqual(['', 'acme/m']);
    expect(payloads(store).sort()).toEqual(['1:x', '1:x', '2:y', '2:y']);
  });

  it.each([
    ['unchanged', () => undefined],
    ['merged', merge],
    ['split elsewhere', store => [merge(store), split(store, 'acme/b', 'acme/x')]],
  ])('gets QoS 2 once though its node died half-way, with the ranges %s', (_, reshape) => {
    const store = halfDelivered();
    reshape(store);
    const bob = attach(store, { clientId: 'bob' });
    expect(bob.received).toEqual([]);
    expect(insert(store, once('x'), { source: bob.attachment, packetId: 7 }).receivers).toBe(1);
    const again = attach(store, { clientId: 'bob' });
    expect(again.received).toEqual([7]);
    expect(released(store, again.attachment, 7)).toBe(STATUS.OK);
    insert(store, once('y'), { source: again.attachment, packetId: 7 });
    for (const clientId of ['ann', 'zoe']) expect(waiting(store, clientId)).toEqual(['1:x', '2:y']);
  });

  it('forgets a released packet id even if a split left a copy in a range outside the tenant', () => {
    const store = begin();
    const from = { source: attach(store, { clientId: 'bob' }).attachment, packetId: 7 };
    insert(store, once('x'), from);
    split(store, 'acme');
    released(store, from.source, 7);
    merge(store);
    expect(insert(store, once('y'), from).receivers).toBe(2);
  });

  it('refuses a delayed message from the previous connection of a publisher in all ranges', {
    tags: 'long',
  }, () => {
    const cluster = new StoreCluster(3);
    const [old, young] = cluster.stores;
    for (const store of [old, young]) {
      store.call = (...request) => {
        const callId = store.ask(...request);
        cluster.pass(200);
        return store.reply(callId);
      };
    }
    young.split(SESSIONS, 'acme/m');
    cluster.pass(3000);
    subscribe(young, attach(young, { clientId: 'zoe' }).attachment, to('a/b', 2));
    const previous = attach(old, { clientId: 'bob' }).attachment;
    const restore = dropProposals(old, 1);
    const late = old.ask(1, OP.INBOX_INSERT, insertRequest(once('x'), { source: previous, packetId: 7 }));
    const source = attach(young, { clientId: 'bob' }).attachment;
    insert(young, once('x'), { source, packetId: 7 });
    released(young, source, 7);
    restore();
    cluster.pass(3000);
    expect(old.reply(late).u8()).toBe(STATUS.GONE);
    expect(waiting(young, 'zoe')).toEqual(['1:x']);
  });

  it('serves a shared group once, even if a retransmission would choose another member', () => {
    const store = begin(GROUP);
    const source = attach(store, { clientId: 'bob' }).attachment;
    for (let packetId = 1; packetId <= 20; packetId++)
      for (const draw of [packetId, packetId + 100])
        insert(store, once(`${packetId}`), { source, packetId, groups: [[GROUP, draw]] });
    const counts = ['ann', 'zoe'].map(clientId => waiting(store, clientId).length);
    expect([counts[0] + counts[1], Math.min(...counts) > 0]).toEqual([20, true]);
    expect(insert(store, 'x', { groups: [['$share/none/a', 1]] })).toMatchObject({
      receivers: 0,
      dropped: 1,
    });
    expect(insert(store, 'x', { targets: [{ clientId: 'zoe' }] })).toMatchObject({
      receivers: 1,
      dropped: 0,
    });
  });

  it('never lets a will overtake the messages of its client', () => {
    const store = begin();
    const { attachment } = attach(store, {
      clientId: 'bob',
      will: { delaySeconds: 0, message: once('gone') },
    });
    const restore = dropProposals(store, 1);
    store.ask(1, OP.INBOX_INSERT, insertRequest(once('x'), { source: attachment, packetId: 7 }));
    const left = { attachment, expirySeconds: FOREVER, nowMs: store.nowMs, will: WILL.KEEP, sentSeq: 0 };
    store.ask(1, OP.INBOX_DETACH, writer => writeDetach(writer, left));
    store.pass(500);
    expect(store.take(OP.INBOX_WILL)).toHaveLength(0);
    restore();
    store.pass(2000);
    expect(store.take(OP.INBOX_WILL)).toHaveLength(1);
  });

  it('refuses a message once after ten seconds if one range is stalled, and serves other tenants', () => {
    const store = begin();
    dropProposals(store, 1);
    const call = store.ask(1, OP.INBOX_INSERT, insertRequest(message('a/b', 'x')));
    expect(insert(store, 'y', { tenant: 'abc' }).status).toBe(STATUS.OK);
    store.pass(10_200);
    expect([store.reply(call).u8(), store.reply(call)]).toEqual([STATUS.NO_QUORUM, undefined]);
  });

  it('forgets a publisher when its session is over, and not before', () => {
    const store = halfDelivered();
    const [{ rangeId }] = store.ranges.inbox.proposer.ranges;
    const { start, end } = localSpan(SESSIONS, rangeId);
    const notes = () =>
      entriesIn(store.engine, { start, end }).filter(([key]) => key[start.length] === 0x70).length;
    expect(notes()).toBe(2);
    store.settle();
    store.nowMs += 3_600_000;
    store.pass(2000);
    expect(notes()).toBe(1);
    attach(store, { clientId: 'bob', cleanStart: true });
    store.pass(2000);
    // The stamp of the later connection takes the place of the note for an hour.
    expect(notes()).toBe(1);
    store.nowMs += 3_600_000;
    store.pass(2000);
    expect(notes()).toBe(0);
  });

  it('expires its sessions in all ranges, also after a restart', () => {
    const first = begin();
    for (const clientId of ['ann', 'zoe'])
      detach(first, attach(first, { clientId }).attachment, { expirySeconds: 5 });
    const store = first.restarted();
    store.pass(4000);
    expect(store.ranges.inbox.storedCount).toBe(2);
    store.pass(2000);
    expect([store.ranges.inbox.storedCount, store.ranges.inbox.memory.tenantStates.size]).toEqual([0, 0]);
  });
});

describe('a range of sessions', () => {
  it('proposes splits between tenants or at the median client, and refuses to split within a client', () => {
    const store = new StoreHarness();
    const [range] = store.ranges.inbox.proposer.coprocessors;
    for (const clientId of 'abcd') attach(store, { clientId });
    expect([range.hints().sessions, keyWords(range.hints().splitKey)]).toEqual([4, 'acme/c']);
    for (const tenant of 'wxyz') attach(store, { clientId: 'a', tenant });
    expect(keyWords(range.hints().splitKey)).toBe('w');
    split(store, 'acme/b\0s', 'acme\0s');
    expect(store.starts(SESSIONS)).toEqual(['']);
  });

  it('converts the keys of an older release without loss, and splits only afterwards', {
    tags: 'long',
  }, () => {
    const cluster = new StoreCluster(1, 2);
    let [store] = cluster.stores;
    for (let at = 100; at < 200; at++) {
      const { attachment } = attach(store, {
        clientId: `c${at}`,
        will: { delaySeconds: 20, message: once('gone') },
      });
      subscribe(store, attachment, to('a/b', 2, at));
      insert(store, once(`${at}`), { source: attachment, packetId: at });
      received(store, attachment, 1);
      detach(store, attachment, { expirySeconds: 30 });
    }
    const all = () =>
      [...new StoredState(store.engine, CURRENT_LAYOUT).sessions(0)].map(({ session }) => session);
    store.checkpoint();
    const before = all();
    cluster.restart(0);
    cluster.pass(2000);
    [store] = cluster.stores;
    const { coprocessors } = store.ranges.inbox.proposer;
    const objection = () => coprocessors[0].checkSplit(keyOf(SESSIONS, 'acme/c150'), store.engine);
    cluster.convert();
    expect(objection()).toMatch(/try again later/);
    store.pass(15_000);
    split(store, 'acme/c150');
    expect(store.starts(SESSIONS)).toEqual(['', 'acme/c150']);
    expect(all()).toEqual(before);
    store.pass(15_000);
    expect([store.take(OP.INBOX_WILL).length, store.ranges.inbox.storedCount]).toEqual([100, 0]);
  });

  it('publishes a will once although its leader changes meanwhile', () => {
    const cluster = new StoreCluster(3);
    const leader = cluster.stores.find(({ ranges }) => ranges.inbox.proposer.leadsFirst);
    const heir = cluster.stores.find(store => store !== leader);
    const call = leader.ask(
      1,
      OP.INBOX_ATTACH,
      attachRequest({ clientId: 'c', will: { delaySeconds: 0, message: once('gone') } }),
    );
    cluster.pass(2000);
    expect(readAttachReply(leader.reply(call)).status).toBe(STATUS.OK);
    leader.ranges.peerLost(1);
    cluster.settle();
    const [will] = leader.take(OP.INBOX_WILL);
    leader.ranges.raft.transfer(leader.ranges.inbox.proposer.ranges[0].rangeId, heir.ranges.raft.id);
    cluster.pass(500);
    expect(heir.ranges.inbox.proposer.leadsFirst).toBe(true);
    leader.answer(will);
    cluster.pass(5000);
    expect(cluster.stores.flatMap(store => store.take(OP.INBOX_WILL))).toEqual([]);
  });
});
