import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { INSERT_RESULT } from '../../../../src/common/contract/inbox.js';
import { ordered53, SERVICE, tenantKey } from '../../../../src/storage/kv/keys.js';
import {
  acked,
  attach,
  detach,
  insert,
  insertRequest,
  payloads,
  pull,
  pushed,
  readInsertReply,
  received,
  released,
  subscribe,
  subscribeRequest,
  to,
  unsubscribe,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

const C = { targets: [{ clientId: 'c' }] };

/** Counts the stored entries of all sessions, after a checkpoint. */
function entries(store: StoreHarness): number {
  const { engine } = store;
  store.checkpoint();
  let count = 0;
  engine.scan(Uint8Array.of(SERVICE.SESSIONS), Uint8Array.of(SERVICE.SESSIONS + 1), () => {
    count++;
    return true;
  });
  return count;
}

describe('inbox sessions', () => {
  it('creates a session and resumes it with its subscriptions, its queue and its in-flight state', () => {
    const store = new StoreHarness();
    const first = attach(store, { clientId: 'c' });
    expect(first).toMatchObject({ status: STATUS.OK, sessionPresent: false, nextSeq: 1, sentSeq: 0 });
    expect(subscribe(store, first.attachment, to('a/#', 2, 7), to('x'))).toBe(STATUS.OK);
    expect(unsubscribe(store, first.attachment, 'x', 'never')).toBe(STATUS.OK);
    for (const payload of ['one', 'two', 'three']) insert(store, message('a/b', payload, { qos: 2 }));
    received(store, first.attachment, 1);
    insert(store, 'x', { targets: [], source: first.attachment, packetId: 9 });
    detach(store, first.attachment, { sentSeq: 2 });
    for (const isRestarted of [false, true]) {
      const store2 = isRestarted ? store.restarted() : store;
      const again = attach(store2, { clientId: 'c' });
      expect(again).toMatchObject({ sessionPresent: true, subscriptions: [to('a/#', 2, 7)] });
      expect(again).toMatchObject({ nextSeq: 4, sentSeq: 2, pendingPubrels: [1], received: [9] });
      pull(store2, again.attachment, 1, 10);
      expect(payloads(store2)).toEqual(['2:two', '3:three']);
      detach(store2, again.attachment);
    }
  });

  it('opens data that still has the obsolete index of instances', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c' });
    subscribe(store, attachment, to('a'));
    const indexed = (tenant: string, instance: number) =>
      ordered53(tenantKey(new ByteWriter(32), SERVICE.SESSIONS, tenant, 0x6e), instance).copy();
    store.engine.write(
      writer => {
        writer.put(indexed(TENANT, 1), Buffer.from('c'));
        writer.put(indexed('with nothing else', 2), Buffer.from('d'));
      },
      () => undefined,
    );
    const next = store.restarted();
    expect(attach(next, { clientId: 'c' })).toMatchObject({ sessionPresent: true, subscriptions: [to('a')] });
    expect(attach(next, { clientId: 'c', cleanStart: true }).sessionPresent).toBe(false);
    expect(attach(next.restarted(), { clientId: 'c' })).toMatchObject({
      sessionPresent: true,
      subscriptions: [],
    });
  });

  it('ends a session and discards its state at a clean start', () => {
    const store = new StoreHarness();
    const first = attach(store, { clientId: 'c' });
    subscribe(store, first.attachment, to('a/#'));
    insert(store, 'old');
    detach(store, first.attachment);
    const clean = attach(store, { clientId: 'c', cleanStart: true });
    expect(clean).toMatchObject({ sessionPresent: false, subscriptions: [], nextSeq: 1 });
    expect(insert(store, 'late').receivers).toBe(0);
    pull(store, clean.attachment, 1, 10);
    expect(payloads(store)).toEqual([]);
  });

  it('stores nothing for a client without expiry, and attaches it to a session that is there', () => {
    const store = new StoreHarness();
    expect(attach(store, { clientId: 'c', expirySeconds: 0 })).toMatchObject({
      attachment: 0,
      sessionPresent: false,
    });
    expect(entries(store)).toBe(0);
    detach(store, attach(store, { clientId: 'c' }).attachment);
    const short = attach(store, { clientId: 'c', expirySeconds: 0 });
    expect(short.sessionPresent).toBe(true);
    detach(store, short.attachment, { expirySeconds: 0 });
    expect(entries(store)).toBe(0);
  });

  it('counts a session as absent once it has expired', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c', expirySeconds: 5 });
    detach(store, attachment, { expirySeconds: 5 });
    store.nowMs += 4999;
    const again = attach(store, { clientId: 'c', expirySeconds: 5 });
    expect(again.sessionPresent).toBe(true);
    detach(store, again.attachment, { expirySeconds: 5 });
    store.nowMs += 5000;
    expect(attach(store, { clientId: 'c' }).sessionPresent).toBe(false);
  });

  it('deletes all entries of an expired session, however many there are', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c', expirySeconds: 5 });
    subscribe(store, attachment, to('a/#'));
    for (let i = 0; i < 300; i++) insert(store, `${i}`);
    detach(store, attachment, { expirySeconds: 5 });
    store.pass(4900);
    expect(insert(store, 'in time').receivers).toBe(1);
    store.pass(10_000);
    expect(insert(store, 'late').receivers).toBe(0);
    expect(entries(store)).toBe(0);
  });

  it('ignores all requests of a connection that has lost its session', () => {
    const store = new StoreHarness();
    const previous = attach(store, { clientId: 'c' }).attachment;
    subscribe(store, previous, to('a/#', 2));
    const { attachment } = attach(store, { clientId: 'c' }, 2);
    insert(store, message('a/b', 'x', { qos: 2 }));
    expect([
      subscribe(store, previous, to('b')),
      unsubscribe(store, previous, 'a/#'),
      received(store, previous, 1),
      released(store, previous, 9),
      insert(store, 'y', { source: previous, packetId: 9 }).status,
      detach(store, previous, { expirySeconds: 0 }),
    ]).toEqual(Array.from({ length: 6 }, () => STATUS.GONE));
    acked(store, previous, 1);
    pull(store, previous, 1, 10);
    expect(payloads(store)).toEqual([]);
    pull(store, attachment, 1, 10, 2);
    expect(payloads(store)).toEqual(['1:x']);
    expect(attach(store, { clientId: 'c' })).toMatchObject({
      subscriptions: [to('a/#', 2)],
      received: [],
      pendingPubrels: [],
      nextSeq: 2,
    });
  });

  it('returns the same attachment when the first output of an ATTACH was lost', () => {
    const store = new StoreHarness();
    const inbox = store.ranges.inbox.requests;
    const applied = inbox.applied.bind(inbox);
    let lost = 0;
    const lose = (): void => {
      inbox.applied = (peer, callId, command, output) => {
        if (callId === 0) return applied(peer, callId, command, output);
        lost++;
        inbox.applied = applied;
        applied(peer, callId, command, undefined);
      };
    };
    lose();
    const first = attach(store, { clientId: 'c' });
    expect(first).toMatchObject({ status: STATUS.OK, sessionPresent: false, attachment: 2 });
    subscribe(store, first.attachment, to('a/#'));
    pull(store, first.attachment, 1, 10);
    insert(store, 'x');
    expect(payloads(store)).toEqual(['1:x']);
    lose();
    // It is the session's third number: the second attachment is not replaced by a third.
    expect(attach(store, { clientId: 'c' })).toMatchObject({ sessionPresent: true, attachment: 3 });
    expect(lost).toBe(2);
  });

  it('detaches the sessions of a dead thread and of a dead process', () => {
    const store = new StoreHarness();
    attach(store, { clientId: 'c', expirySeconds: 5 });
    attach(store, { clientId: 'd', expirySeconds: 5 }, 2);
    for (const clientId of ['c', 'd']) insert(store, 'x', { targets: [{ clientId }] });
    store.ranges.peerLost(1);
    store.pass(6000);
    expect(attach(store, { clientId: 'c' }).sessionPresent).toBe(false);
    const next = store.restarted();
    next.pass(3000);
    // The store does not know what it pushed before the crash, so every message counts as sent.
    expect(attach(next, { clientId: 'd', expirySeconds: 5 })).toMatchObject({
      sessionPresent: true,
      sentSeq: 1,
    });
    const last = next.restarted();
    last.pass(6000);
    expect(attach(last, { clientId: 'd' }).sessionPresent).toBe(false);
  });
});

describe('inbox queue', () => {
  it('pushes in order and within the credit, both directly and from storage', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c' });
    subscribe(store, attachment, to('a/#'));
    insert(store, 'one');
    insert(store, 'two');
    expect(payloads(store)).toEqual([]);
    pull(store, attachment, 1, 3);
    expect(payloads(store)).toEqual(['1:one', '2:two']);
    insert(store, 'three');
    insert(store, 'four');
    expect(payloads(store)).toEqual(['3:three']);
    pull(store, attachment, 0, 2);
    expect(payloads(store)).toEqual(['4:four']);
    insert(store, 'five');
    expect(payloads(store)).toEqual(['5:five']);
    acked(store, attachment, 1, 2, 3);
    detach(store, attachment, { sentSeq: 5 });
    const again = attach(store, { clientId: 'c' });
    expect(again).toMatchObject({ nextSeq: 6, sentSeq: 5 });
    pull(store, again.attachment, 1, 10);
    expect(payloads(store)).toEqual(['4:four', '5:five']);
  });

  it('commits all requests of a turn together, and pushes their messages in one frame', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c' });
    pull(store, attachment, 1, 1000);
    const { raft } = store.ranges;
    const commitsOf = (requests: number): number => {
      const before = raft.commits;
      for (let i = 0; i < requests; i++)
        store.ask(2, OP.INBOX_INSERT, insertRequest(message('t', `${i}`), C));
      store.settle();
      expect(store.take(OP.REPLY)).toHaveLength(requests);
      expect(store.sent.filter(({ op }) => op === OP.INBOX_BATCH)).toHaveLength(1);
      expect(payloads(store)).toHaveLength(requests);
      return raft.commits - before;
    };
    expect([commitsOf(1), commitsOf(200)]).toEqual([1, 1]);
  });

  it('defers acknowledgements until another commit or the next tick', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c' });
    for (const payload of ['one', 'two', 'three']) insert(store, payload, C);
    const { raft } = store.ranges;
    const { entries } = raft.applied;
    acked(store, attachment, 1);
    store.settle();
    expect(raft.applied.entries).toBe(entries);
    store.pass(100);
    expect(raft.applied.entries).toBeGreaterThan(entries);
    acked(store, attachment, 2);
    detach(store, attachment);
    pull(store, attach(store, { clientId: 'c' }).attachment, 1, 10);
    expect(payloads(store)).toEqual(['3:three']);
  });

  it('does not read back for a thread whose ring is full', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c' });
    insert(store, 'one', C);
    store.congestedPeers.add(1);
    pull(store, attachment, 1, 3);
    expect([payloads(store), store.ranges.pending]).toEqual([[], false]);
    store.congestedPeers.clear();
    expect(store.ranges.pending).toBe(true);
    store.turn();
    expect(payloads(store)).toEqual(['1:one']);
  });

  it('marks QoS 2 packet ids with the message, so that nothing is inserted twice', () => {
    const store = new StoreHarness();
    const { attachment: source } = attach(store, { clientId: 'p' });
    attach(store, { clientId: 'c' });
    const given = { ...C, source, packetId: 9 };
    expect(insert(store, 'x', given)).toMatchObject({ status: STATUS.OK, receivers: 1 });
    expect(insert(store, 'x', given)).toMatchObject({ status: STATUS.OK, receivers: 0 });
    expect(released(store, source, 9)).toBe(STATUS.OK);
    expect(insert(store, 'y', given).receivers).toBe(1);
    expect(insert(store, 'y', { targets: [], source, packetId: 10 }).status).toBe(STATUS.OK);
    detach(store, source);
    expect(attach(store, { clientId: 'p' }).received).toEqual([9, 10]);
  });

  it('remembers an owed PUBREL until the message is finished', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c' });
    for (const payload of ['x', 'y']) insert(store, payload, { targets: [{ clientId: 'c', qos: 2 }] });
    expect(received(store, attachment, 1)).toBe(STATUS.OK);
    const again = attach(store, { clientId: 'c' });
    expect(again).toMatchObject({ pendingPubrels: [1], nextSeq: 3, sentSeq: 2 });
    pull(store, again.attachment, 1, 10);
    expect(payloads(store)).toEqual(['2:y']);
    acked(store, again.attachment, 1);
    expect(attach(store, { clientId: 'c' }).pendingPubrels).toEqual([]);
  });

  it.each([
    ['newest', INSERT_RESULT.DROPPED_NEWEST, 0, ['1:a', '2:b']],
    ['oldest', INSERT_RESULT.DROPPED_OLDEST, 1, ['2:b', '3:c']],
  ] as const)('drops the %s when the queue is full', (queueDropPolicy, result, receivers, left) => {
    const store = new StoreHarness({ inbox: { queueMessagesMax: 2, queueDropPolicy } });
    const { attachment } = attach(store, { clientId: 'c' });
    insert(store, 'a', C);
    insert(store, 'b', C);
    expect(insert(store, 'c', { targets: [{ clientId: 'c' }, { clientId: 'nobody' }] })).toEqual({
      status: STATUS.OK,
      receivers,
      dropped: 2,
      named: [
        { clientId: 'c', result },
        { clientId: 'nobody', result: INSERT_RESULT.GONE },
      ],
    });
    pull(store, attachment, 1, 10);
    expect(payloads(store)).toEqual(left);
  });

  it('enforces the byte limit, and refuses a message that can never fit', () => {
    const store = new StoreHarness({ inbox: { queueBytesMax: 300, queueDropPolicy: 'oldest' } });
    attach(store, { clientId: 'c' });
    const results = [400, 150, 150].map(length => insert(store, 'x'.repeat(length), C));
    expect(results.map(({ receivers, dropped }) => [receivers, dropped])).toEqual([
      [0, 1],
      [1, 0],
      [1, 1],
    ]);
  });

  it('leaves expired messages out and removes them', () => {
    const store = new StoreHarness();
    const { attachment } = attach(store, { clientId: 'c' });
    insert(store, message('t', 'short', { expirySeconds: 1, publishedAtMs: store.nowMs }), C);
    insert(store, 'stays', C);
    const before = entries(store);
    store.pass(2500);
    pull(store, attachment, 1, 10);
    expect(payloads(store)).toEqual(['2:stays']);
    store.pass(100);
    expect(entries(store)).toBe(before - 1);
  });
});

describe('choosing the receivers of a message', () => {
  const sessions = (...subscriptions: (readonly [clientId: string, ...Parameters<typeof to>])[]) => {
    const store = new StoreHarness();
    const attachments = new Map<string, number>();
    for (const [clientId, ...subscription] of subscriptions) {
      if (!attachments.has(clientId)) {
        attachments.set(clientId, attach(store, { clientId }).attachment);
        pull(store, attachments.get(clientId)!, 1, 100);
      }
      subscribe(store, attachments.get(clientId)!, to(...subscription));
    }
    const got = (): unknown[] => {
      const names = new Map([...attachments].map(([clientId, attachment]) => [attachment, clientId]));
      return pushed(store)
        .map(({ attachment, qos, retain, ids }) => [names.get(attachment), qos, retain, [...ids].sort()])
        .sort();
    };
    return { store, got };
  };

  it('serves each session once, with the highest QoS and all matching subscription identifiers', () => {
    const { store, got } = sessions(
      ['c', 'a/#', 1, 5],
      ['c', 'a/+', 2, 6],
      ['c', 'a/b', 0, 7],
      ['c', 'b', 2, 8],
      ['d', 'a/b', 1],
      ['e', 'a/b', 0],
    );
    expect(insert(store, message('a/b', 'x', { qos: 2 })).receivers).toBe(2);
    expect(got()).toEqual([
      ['c', 2, false, [5, 6, 7]],
      ['d', 1, false, []],
    ]);
    expect(insert(store, message('a/b', 'x', { qos: 1 })).receivers).toBe(2);
    expect(got()[0]).toEqual(['c', 1, false, [5, 6, 7]]);
  });

  it('honours No Local and Retain As Published', () => {
    const [noLocal, asPublished] = [4, 8];
    const { store, got } = sessions(
      ['c', 'a/b', 1 | noLocal, 5],
      ['d', 'a/b', 1 | asPublished],
      ['d', 'a/#', 1],
      ['e', 'a/b', 1 | noLocal],
      ['e', 'a/#', 1, 9],
    );
    const retained = message('a/b', 'x', { retain: true });
    insert(store, retained, { publisher: 'c' });
    expect(got()).toEqual([
      ['d', 1, true, []],
      ['e', 1, false, [9]],
    ]);
    insert(store, message('a/b', 'x'), { publisher: 'e' });
    expect(got()).toEqual([
      ['c', 1, false, [5]],
      ['d', 1, false, []],
      ['e', 1, false, [9]],
    ]);
  });

  it('applies subscriptions and messages in the order of their requests', () => {
    const { store, got } = sessions(['c', 'a/b', 1, 5]);
    const { attachment } = attach(store, { clientId: 'd' });
    pull(store, attachment, 1, 100);
    const calls = [0, 1, 2].map(step => {
      if (step === 1) store.ask(1, OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, to('a/b')));
      return store.ask(2, OP.INBOX_INSERT, insertRequest(message('a/b', `${step}`)));
    });
    store.settle();
    const receivers = calls.map(callId => readInsertReply(store.reply(callId)!).receivers);
    expect(receivers).toEqual([1, 2, 2]);
    got();
    unsubscribe(store, attachment, 'a/b');
    expect(insert(store, 'x').receivers).toBe(1);
  });

  it('picks one member of a shared group, determined by the seed in the request', () => {
    const { store, got } = sessions(
      ['c', '$share/g/a/b', 1, 5],
      ['d', '$share/g/a/b', 1],
      ['e', '$share/h/a/b', 2],
    );
    expect(insert(store, 'x').receivers).toBe(0);
    const drawn = new Set<unknown>();
    for (let draw = 0; draw < 40; draw++) {
      const once = [0, 1].map(() => {
        expect(insert(store, 'x', { groups: [['$share/g/a/b', draw]] }).receivers).toBe(1);
        return got();
      });
      expect(once[1]).toEqual(once[0]);
      drawn.add((once[0]![0] as unknown[])[0]);
    }
    expect([...drawn].sort()).toEqual(['c', 'd']);
    expect(insert(store, 'x', { groups: [['$share/none/a/b', 1]] })).toMatchObject({
      receivers: 0,
      dropped: 1,
    });
  });
});

it('a store without sessions writes nothing at its start, so that its range can still be discarded', () => {
  const store = new StoreHarness();
  store.pass(2000);
  expect(store.ranges.inbox.proposer.ranges.map(({ descriptor }) => descriptor!.isEmpty)).toEqual([true]);
});
