import { describe, expect, it, vi } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { INSERT_RESULT } from '../../../../../src/common/contract/inbox.js';
import {
  attach,
  detach,
  insertRequest,
  payloads,
  pull,
  readInsertReply,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';

const CLIENTS = 40;

/** Creates a store whose sessions all subscribe to the topic `news`. */
function storeOf(chunkSessions: number, queueMessagesMax = 1000): StoreHarness {
  const store = new StoreHarness({ chunkSessions, inbox: { queueMessagesMax } });
  for (let i = 0; i < CLIENTS; i++) {
    const { attachment } = attach(store, { clientId: `c${i}` });
    subscribe(store, attachment, to('news'));
    if (i % 10 === 0) subscribe(store, attachment, to('#', 2, 7));
    detach(store, attachment);
  }
  return store;
}

function insert(store: StoreHarness, topic: string, payload: string, more = {}): number {
  return store.ask(1, OP.INBOX_INSERT, insertRequest(message(topic, payload), more));
}

/** Returns the queued messages of each client. */
function queues(store: StoreHarness): string[][] {
  return Array.from({ length: CLIENTS }, (_, i) => {
    const { attachment } = attach(store, { clientId: `c${i}` });
    pull(store, attachment, 1, 100);
    store.settle();
    const got = payloads(store);
    detach(store, attachment);
    return got;
  });
}

describe('a message for very many sessions', () => {
  it('reaches each session once and in topic order, while other requests run between its chunks', {
    tags: 'long',
  }, () => {
    const [store, whole] = [storeOf(4), storeOf(1000)];
    for (const each of [store, whole]) {
      const chunked = [insert(each, 'news', 'one'), insert(each, 'news', 'two')];
      each.turn();
      const small = insert(each, 'else', 'other');
      each.settle();
      const order = each.sent.filter(({ op }) => op === OP.REPLY).map(({ callId }) => callId);
      const answers = [...chunked, small].map(callId => readInsertReply(each.reply(callId)!));
      expect(answers.map(({ receivers }) => receivers)).toEqual([CLIENTS, CLIENTS, CLIENTS / 10]);
      expect(order).toEqual(each === store ? [small, ...chunked] : [...chunked, small]);
    }
    const [inChunks, together] = [queues(store), queues(whole)];
    expect(inChunks.map(queue => queue.filter(payload => !payload.endsWith('other')).length)).toEqual(
      Array.from({ length: CLIENTS }, () => 2),
    );
    const news = (queue: string[]) => queue.map(text => text.split(':')[1]).filter(text => text !== 'other');
    expect(inChunks.map(news)).toEqual(together.map(news));
  });

  it('is not overtaken by a message that arrives while a range has no local replica', () => {
    const store = storeOf(3);
    insert(store, 'news', 'one');
    store.turn();
    const missing = vi.spyOn(store.ranges.inbox.proposer, 'ranges', 'get').mockReturnValue([]);
    insert(store, 'news', 'two');
    missing.mockRestore();
    store.settle();
    expect(queues(store)).toEqual(Array.from({ length: CLIENTS }, () => ['1:one', '2:two']));
  });

  it('reports all sessions whose queues were full', () => {
    const store = storeOf(3, 1);
    insert(store, 'news', 'fills');
    const callId = insert(store, 'news', 'too much');
    store.settle();
    const { status, receivers, dropped, named } = readInsertReply(store.reply(callId)!);
    expect([status, receivers, dropped]).toEqual([STATUS.OK, 0, CLIENTS]);
    expect(new Set(named.map(({ clientId }) => clientId)).size).toBe(16);
    expect(named[0]!.result).toBe(INSERT_RESULT.DROPPED_NEWEST);
  });

  it('is finished although the requesting thread died, and the next request is still answered', () => {
    const store = storeOf(3);
    insert(store, 'news', 'one');
    const callId = store.ask(2, OP.INBOX_INSERT, insertRequest(message('news', 'two')));
    store.turn();
    store.ranges.peerLost(1);
    store.settle();
    expect(readInsertReply(store.reply(callId)!).receivers).toBe(CLIENTS);
    expect(queues(store)).toEqual(Array.from({ length: CLIENTS }, () => ['1:one', '2:two']));
  });
});
