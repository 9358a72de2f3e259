import { describe, expect, it } from 'vitest';
import { CounterBlock, UNDELETED_BYTES, UNDELETED_ENTRIES } from '../../../../src/common/base/metrics.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { WILL, writeDetach } from '../../../../src/common/contract/inbox.js';
import { localKindOf, SERVICE } from '../../../../src/storage/kv/keys.js';
import {
  type Attach,
  attach,
  attachRequest,
  detach,
  insertRequest,
  readAttachReply,
  subscribe,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { serveOldFormats } from '../../../support/unit/storage/kv/old-formats.js';
import { message, StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';

const WILL_IN_A_SECOND = { delaySeconds: 1, message: message('will', 'gone') };

function attachMany(store: StoreHarness, count: number, more: (at: number) => Partial<Attach>): number[] {
  const calls = Array.from({ length: count }, (_, at) =>
    store.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: `c${at}`, nowMs: store.nowMs, ...more(at) })),
  );
  store.settle();
  return calls.map(call => readAttachReply(store.reply(call)).attachment);
}

function leave(store: StoreHarness, attachments: readonly number[], expirySeconds: number): void {
  const left = { expirySeconds, nowMs: store.nowMs, will: WILL.KEEP, sentSeq: 0 };
  for (const attachment of attachments)
    store.ask(1, OP.INBOX_DETACH, writer => writeDetach(writer, { ...left, attachment }));
  store.settle();
  store.sent.length = 0;
}

function undeleted({ ranges }: StoreHarness, gauge = UNDELETED_ENTRIES): number {
  const counters = new CounterBlock();
  ranges.inbox.measure(counters);
  return counters.values[gauge];
}

describe('the second in which much is due', () => {
  it('fires all delayed wills', () => {
    const store = new StoreHarness();
    leave(
      store,
      attachMany(store, 1_200, () => ({ will: WILL_IN_A_SECOND })),
      100,
    );
    store.pass(1_000);
    expect(store.ranges.inbox.memory.firedWills.size).toBe(1_200);
  });

  it('ends the expired sessions of all tenants', () => {
    const store = new StoreHarness();
    leave(
      store,
      attachMany(store, 600, at => ({ tenant: `t${at}` })),
      1,
    );
    store.pass(1_000);
    expect(store.ranges.inbox.storedCount).toBe(0);
  });

  it('deletes all backlogs of ended sessions, which a gauge shows until then', () => {
    const store = new StoreHarness();
    const attachments = attachMany(store, 12, () => ({}));
    for (const attachment of attachments) subscribe(store, attachment, to('a'));
    for (let at = 0; at < 300; at++) store.ask(2, OP.INBOX_INSERT, insertRequest(message('a', 'x')));
    store.settle();
    store.checkpoint();
    const bytesEach = store.ranges.inbox.memory.attached.get(attachments[0]!)!.queueBytes / 300;
    leave(store, attachments, 0);
    const left = 12 * (300 - 64);
    expect(undeleted(store)).toBeGreaterThanOrEqual(left);
    const restarted = store.restarted();
    restarted.settle();
    expect(undeleted(restarted)).toBeGreaterThanOrEqual(left);
    expect(undeleted(restarted)).toBeLessThanOrEqual(left + 12);
    for (const one of [store, restarted])
      expect(undeleted(one, UNDELETED_BYTES) / undeleted(one)).toBe(bytesEach);
    restarted.tick(1_000);
    // One step deletes thousands of entries, because a slow disk allows only a few steps a second.
    for (let turns = 0; turns < 5 && undeleted(restarted) >= left; turns++) restarted.turn();
    expect(undeleted(restarted)).toBeLessThan(left / 2);
    restarted.settle();
    expect([undeleted(restarted), restarted.ranges.inbox.memory.tenantStates.size]).toEqual([0, 0]);
    expect(undeleted(restarted, UNDELETED_BYTES)).toBe(0);
  });

  it.each([12, 13])('deletes large messages in steps of 8 MiB from range version 13 on: %i', version => {
    const store = new StoreHarness({ inbox: { queueBytesMax: 2 ** 24 } });
    const attachments = attachMany(store, 1, () => ({}));
    subscribe(store, attachments[0]!, to('a'));
    for (let at = 0; at < 64 + 12; at++) {
      store.ask(2, OP.INBOX_INSERT, insertRequest(message('a', 'x'.repeat(at < 64 ? 1 : 2 ** 20))));
      store.settle();
    }
    leave(store, attachments, 0);
    // A standalone store would raise the version again.
    store.ranges.convert = () => undefined;
    serveOldFormats(store.ranges);
    for (const { state } of store.ranges.raft.replicas) state!.change({ version });
    const before = undeleted(store);
    expect(before).toBeGreaterThanOrEqual(12);
    store.tick(1_000);
    for (let turns = 0; turns < 5 && undeleted(store) === before; turns++) store.turn();
    // Four messages are left, but the estimate has also subtracted the session's other key.
    expect(undeleted(store)).toBe(version === 12 ? 0 : 3);
    store.settle();
    expect(undeleted(store)).toBe(0);
  });

  it('forgets all expired stamps of publishers', () => {
    const store = new StoreHarness();
    const stamps = () => {
      let count = 0;
      store.engine.scan(Uint8Array.of(0), Uint8Array.of(0xff), key => {
        if (localKindOf(key, SERVICE.SESSIONS) === 0x70) count++;
        return true;
      });
      return count;
    };
    // Each takeover leaves a stamp.
    for (const _ of [0, 1]) attachMany(store, 900, () => ({}));
    expect(stamps()).toBe(900);
    store.nowMs += 3_600_000;
    store.pass(1_000);
    expect(stamps()).toBe(0);
  });

  it('takes short steps, and lets tenants take turns', { tags: 'long' }, () => {
    const store = new StoreHarness();
    const { inbox } = store.ranges;
    leave(
      store,
      attachMany(store, 2_500, () => ({})),
      1,
    );
    detach(store, attach(store, { tenant: 'other', clientId: 'c' }).attachment, { expirySeconds: 1 });
    store.tick(1_000);
    const counts = [inbox.storedCount];
    while (inbox.memory.tenantStates.has('other')) {
      store.turn();
      counts.push(inbox.storedCount);
    }
    expect(inbox.storedCount).toBeGreaterThan(400);
    expect(Math.max(...counts.slice(1).map((count, at) => counts[at] - count))).toBe(1_024);
  });
});
