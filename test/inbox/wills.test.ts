import { describe, expect, it } from 'vitest';
import { ByteReader } from '../../src/base/bytes.js';
import { TIMINGS } from '../../src/base/timings.js';
import { OP, STATUS } from '../../src/contract/contract.js';
import { WILL } from '../../src/contract/inbox.js';
import { STOP_GRACE_MS } from '../../src/contract/session-dict.js';
import { message, readMessageCopy, type Sent, StoreHarness, TENANT } from '../kv/store-harness.js';
import { attach, attachRequest, detach, readAttachReply } from './inbox-calls.js';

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
