import { describe, expect, it } from 'vitest';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import { TIMINGS } from '../../../../src/common/base/timings.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { WILL } from '../../../../src/common/contract/inbox.js';
import { STOP_GRACE_MS } from '../../../../src/common/contract/session-dict.js';
import {
  attach,
  attachRequest,
  detach,
  readAttachReply,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import {
  message,
  readMessageCopy,
  type Sent,
  StoreHarness,
  TENANT,
} from '../../../support/unit/storage/kv/store-harness.js';

const DELAYED = { delaySeconds: 10, message: message('will', 'gone', { publishedAtMs: 0 }) };
const PROMPT = { ...DELAYED, delaySeconds: 0 };

/** The wills that a thread is asked to publish. */
function asked(store: StoreHarness): Sent[] {
  const wills = store.take(OP.INBOX_WILL);
  for (const { body } of wills) {
    const reader = new ByteReader(body);
    expect([reader.text(), `${readMessageCopy(reader).payload}`]).toEqual([TENANT, 'gone']);
  }
  return wills;
}

/** Lets time pass, and returns the number of wills that were published. */
function published(store: StoreHarness, ms: number): number {
  store.pass(ms);
  const wills = asked(store);
  for (const will of wills) store.answer(will);
  store.settle();
  return wills.length;
}

describe('a will', () => {
  it('is published after its delay, once', () => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will: DELAYED }).attachment);
    expect(published(store, 9900)).toBe(0);
    expect(published(store, 1100)).toBe(1);
    expect(published(store, 100_000)).toBe(0);
    expect(published(store.restarted(), 100_000)).toBe(0);
  });

  it('is handed out again if its thread never answers', () => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will: PROMPT }).attachment);
    expect(asked(store)).toHaveLength(1);
    expect(published(store, 31_000)).toBe(1);
  });

  it('is due at the end of the session if that comes first', () => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will: DELAYED }).attachment, { expirySeconds: 3 });
    expect(published(store, 2900)).toBe(0);
    expect(published(store, 1100)).toBe(1);
    detach(store, attach(store, { clientId: 'd', will: DELAYED }).attachment, { expirySeconds: 0 });
    expect(asked(store)).toHaveLength(1);
  });

  it('is discarded on request, and when the client reconnects in time', () => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will: PROMPT }).attachment, { will: WILL.DISCARD });
    expect(published(store, 100_000)).toBe(0);
    detach(store, attach(store, { clientId: 'c', will: DELAYED }).attachment);
    attach(store, { clientId: 'c' });
    expect(published(store, 100_000)).toBe(0);
  });

  it.each([
    ['is due', PROMPT, false],
    ['is made due by a clean start', DELAYED, true],
  ])('that %s is published before its client is let in again', (_, will, cleanStart) => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will }).attachment);
    const waiting = store.ask(2, OP.INBOX_ATTACH, attachRequest({ clientId: 'c', cleanStart }));
    store.settle();
    const [left] = asked(store);
    store.pass(2000);
    expect(store.reply(waiting)).toBeUndefined();
    store.answer(left!);
    store.settle();
    const attached = readAttachReply(store.reply(waiting)!);
    expect(attached).toMatchObject({ status: STATUS.OK, sessionPresent: !cleanStart });
    expect(published(store, 100_000)).toBe(0);
  });

  it('that cannot be published blocks its client for ten seconds, and is not lost', () => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will: PROMPT }).attachment);
    const waiting = store.ask(2, OP.INBOX_ATTACH, attachRequest({ clientId: 'c' }));
    store.pass(9900);
    expect(store.reply(waiting)).toBeUndefined();
    store.pass(1000);
    expect(store.reply(waiting)!.u8()).toBe(STATUS.UNAVAILABLE);
    expect(published(store.restarted(), 1000)).toBe(1);
  });

  it('is sent to another thread if the first one dies, and is retried after a failure', () => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will: PROMPT }).attachment);
    const [first] = asked(store);
    store.ranges.peerLost(first!.peer);
    store.pass(1000);
    const [second] = asked(store);
    expect(second!.peer).not.toBe(first!.peer);
    store.answer(second!, STATUS.UNAVAILABLE);
    expect(published(store, 3000)).toBe(1);
    expect(published(store, 3000)).toBe(0);
  });

  it('is not retried for a receiver whose queue is full', () => {
    const store = new StoreHarness();
    detach(store, attach(store, { clientId: 'c', will: PROMPT }).attachment);
    store.answer(asked(store)[0]!, STATUS.FULL);
    expect(published(store, 10_000)).toBe(0);
  });

  it('survives the death of a thread or node, and the death of a node starts a grace period', () => {
    const store = new StoreHarness();
    attach(store, { clientId: 'c', will: PROMPT });
    store.ranges.peerLost(1);
    store.settle();
    expect(asked(store)).toHaveLength(1);
    for (const clientId of ['d', 'back']) attach(store, { clientId, will: PROMPT }, 2);
    const next = store.restarted();
    attach(next, { clientId: 'back' });
    // The will of `c` is published again because the first request was never answered.
    expect(published(next, TIMINGS.reconnectGraceMs - 100)).toBe(1);
    expect(published(next, 1100)).toBe(1);
    expect(published(next, 100_000)).toBe(0);
  });

  it('waits for a minute after an orderly stop, and as long after the next start', () => {
    const store = new StoreHarness();
    for (const clientId of ['c', 'back'])
      detach(store, attach(store, { clientId, will: PROMPT }).attachment, { will: WILL.DEFER });
    expect(published(store, STOP_GRACE_MS - 1000)).toBe(0);
    const next = store.restarted();
    attach(next, { clientId: 'back' });
    expect(published(next, STOP_GRACE_MS - 1000)).toBe(0);
    expect(published(next, 2000)).toBe(1);
    expect(published(next, 100_000)).toBe(0);
  });
});

describe('the grace after a crash', () => {
  function crashed(reconnectGraceMs: number, reconnectGraceMsMax: number, will = PROMPT): StoreHarness {
    const store = new StoreHarness({ grace: { reconnectGraceMs, reconnectGraceMsMax } });
    for (let at = 0; at < 10; at++) attach(store, { clientId: `${at}`, will });
    const next = store.restarted();
    next.settle();
    return next;
  }

  /** Lets a client return every two seconds, and returns the number of wills after each. */
  const whileReturning = (store: StoreHarness, count: number) =>
    Array.from({ length: count }, (_, at) => {
      attach(store, { clientId: `${at}` });
      return published(store, 2000);
    });

  it.each([PROMPT, DELAYED])('lasts while clients return, with a will delay of $delaySeconds s', will => {
    const store = crashed(3000, 60_000, will);
    expect(whileReturning(store, 7)).toEqual([0, 0, 0, 0, 0, 0, 0]);
    expect(published(store, 2000)).toBe(3);
  });

  it('outlasts a pause in a long line of CONNECTs', () => {
    const store = crashed(3000, 60_000);
    const connectedMs = store.nowMs;
    whileReturning(store, 4);
    attach(store, { clientId: '4', nowMs: connectedMs });
    expect([10_000, 2000].map(ms => published(store, ms))).toEqual([0, 5]);
  });

  it('ends at its bound', () => {
    expect(whileReturning(crashed(3000, 7000), 4)).toEqual([0, 0, 0, 6]);
  });

  it('has the configured length, and holds back no other will', () => {
    const store = crashed(20_000, 0);
    detach(store, attach(store, { clientId: 'other', will: DELAYED }).attachment);
    expect([11_000, 8900, 1100].map(ms => published(store, ms))).toEqual([1, 0, 10]);
  });
});

describe('the sessions that a stop has left attached', () => {
  const DOWN_MS = 200_000;

  function startedAgain(store: StoreHarness, defersWills: boolean, atMs = store.nowMs): StoreHarness {
    const next = new StoreHarness(
      { engine: store.engine, previousStop: { atMs, defersWills } },
      store.nowMs + DOWN_MS,
      2,
    );
    next.settle();
    return next;
  }

  function withSessions(...expiries: number[]): StoreHarness {
    const store = new StoreHarness();
    for (const expirySeconds of expiries)
      attach(store, { clientId: `${expirySeconds}`, will: PROMPT, expirySeconds });
    return store;
  }

  it('get their minute at the next start, like those that it has detached', () => {
    const store = withSessions(3600);
    const { attachment } = attach(store, { clientId: 'detached', will: PROMPT });
    detach(store, attachment, { will: WILL.DEFER, expirySeconds: 3600 });
    const next = startedAgain(store, true);
    expect([STOP_GRACE_MS - 1000, 2000].map(ms => published(next, ms))).toEqual([0, 2]);
  });

  it('keep their wills for as long as the start holds them', () => {
    const next = startedAgain(withSessions(3600), true);
    next.ranges.inbox.heldWills.holdUntil(next.nowMs + 3 * STOP_GRACE_MS);
    expect([3 * STOP_GRACE_MS - 1000, 2000].map(ms => published(next, ms))).toEqual([0, 1]);
  });

  it('get no grace if the stop was to publish all wills', () => {
    expect(published(startedAgain(withSessions(3600), false), 100)).toBe(1);
  });

  it('expire as if the stop had detached them', () => {
    const next = startedAgain(withSessions(100, 230), true);
    expect([2000, 27_000, 2000].map(ms => published(next, ms))).toEqual([1, 0, 1]);
  });

  it('do not expire by the record of an earlier stop', () => {
    expect(published(startedAgain(withSessions(100), true, 1), 30_000)).toBe(0);
  });
});
