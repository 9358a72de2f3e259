import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { CounterBlock, QUEUED, SESSIONS } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { writeSeqs } from '../../../../../src/common/contract/inbox-messages.js';
import { cases } from '../../../../support/seed.js';
import {
  acked,
  attach,
  detach,
  insertRequest,
  pull,
  pushed,
  readInsertReply,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';

type Step =
  | { kind: 'insert'; count: number }
  | { kind: 'pull'; credit: number }
  | { kind: 'ack' | 'receive'; picks: number[] }
  | { kind: 'reattach'; restart: boolean }
  | { kind: 'congest'; on: boolean }
  | { kind: 'turn' };

const picks = fc.array(fc.nat(20), { maxLength: 5 });
const step: fc.Arbitrary<Step> = fc.oneof(
  fc.record({ kind: fc.constant('insert' as const), count: fc.integer({ min: 1, max: 4 }) }),
  fc.record({ kind: fc.constant('pull' as const), credit: fc.nat(6) }),
  fc.record({ kind: fc.constantFrom('ack' as const, 'receive' as const), picks }),
  fc.record({ kind: fc.constant('reattach' as const), restart: fc.boolean() }),
  fc.record({ kind: fc.constant('congest' as const), on: fc.boolean() }),
  fc.record({ kind: fc.constant('turn' as const) }),
);

const PUSH_DURING_DETACH: Step[] = [
  { kind: 'pull', credit: 1 },
  { kind: 'congest', on: true },
  { kind: 'insert', count: 1 },
  { kind: 'congest', on: false },
  { kind: 'reattach', restart: false },
];

const LIMIT = 12;

/** Compares one session's queue with an array. */
class Model {
  private store = new StoreHarness({ inbox: { queueMessagesMax: LIMIT } });
  private attachment = 0;
  private nextSeq = 1;
  /** The sequence numbers of the queued and in-flight messages. */
  private queue: number[] = [];
  private pendingPubrels: number[] = [];
  private credit = 0;
  /** The next sequence number that may be pushed. */
  private cursor = 1;
  private pushed: number[] = [];

  constructor() {
    this.attach();
  }

  private attach(): void {
    const attached = attach(this.store, { clientId: 'c' });
    expect(attached).toMatchObject({ nextSeq: this.nextSeq, pendingPubrels: this.pendingPubrels });
    expect(attached.attachment).toBeGreaterThan(this.attachment);
    this.attachment = attached.attachment;
    this.credit = 0;
    this.pushed = [];
    // Like a real connection, start again from the oldest message.
    this.cursor = 1;
    pull(this.store, this.attachment, 1, 0);
  }

  run(action: Step): void {
    const { store } = this;
    if (action.kind === 'insert') this.insert(action.count);
    else if (action.kind === 'pull') {
      this.credit += action.credit;
      pull(store, this.attachment, 0, action.credit);
    } else if (action.kind === 'ack' || action.kind === 'receive') this.finish(action.kind, action.picks);
    else if (action.kind === 'reattach') this.reattach(action.restart);
    else if (action.kind === 'congest') {
      if (action.on) store.congestedPeers.add(1);
      else store.congestedPeers.delete(1);
    } else store.turn();
    this.collect();
  }

  private insert(count: number): void {
    const { store } = this;
    const request = { targets: [{ clientId: 'c' }] };
    const calls = Array.from({ length: count }, (_, i) =>
      store.ask(2, OP.INBOX_INSERT, insertRequest(message('t', `${this.nextSeq + i}`), request)),
    );
    // Removals that wait are applied before these, so the model's count is the store's.
    const space = Math.min(count, LIMIT - this.queue.length);
    for (let i = 0; i < space; i++) this.queue.push(this.nextSeq++);
    store.settle();
    const receivers = calls.map(callId => readInsertReply(store.reply(callId)!).receivers);
    expect(receivers).toEqual(calls.map((_, i) => (i < space ? 1 : 0)));
    const counters = new CounterBlock();
    store.ranges.inbox.measure(counters);
    expect([counters.values[SESSIONS + 2], counters.values[QUEUED]]).toEqual([0, this.queue.length]);
  }

  private finish(kind: 'ack' | 'receive', picks: number[]): void {
    const { store, attachment } = this;
    const of = kind === 'ack' ? [...this.pushed, ...this.pendingPubrels] : this.pushed;
    const picked = picks.map(pick => of[pick % Math.max(of.length, 1)]);
    const seqs = [...new Set(picked.filter(seq => seq !== undefined))];
    if (kind === 'ack') acked(store, attachment, ...seqs);
    else store.ask(1, OP.INBOX_RECEIVED, writer => writeSeqs(writer, attachment, seqs));
    this.queue = this.queue.filter(seq => !seqs.includes(seq));
    this.pushed = this.pushed.filter(seq => !seqs.includes(seq));
    if (kind === 'ack') this.pendingPubrels = this.pendingPubrels.filter(seq => !seqs.includes(seq));
    else this.pendingPubrels = [...this.pendingPubrels, ...seqs].sort((a, b) => a - b);
  }

  private reattach(restart: boolean): void {
    if (restart) {
      // Commits what waits, so that the model need not know what a crash would undo.
      this.store.pass(100);
      this.store = this.store.restarted();
    } else detach(this.store, this.attachment);
    // The old connection's credit is valid until its detach is applied.
    this.collect();
    this.attach();
  }

  private collect(): void {
    for (const { attachment, seq, payload } of pushed(this.store)) {
      expect(attachment).toBe(this.attachment);
      const next = this.queue.find(waiting => waiting >= this.cursor);
      expect(seq).toBe(next);
      expect(payload).toMatch(/^\d+$/);
      expect(this.credit).toBeGreaterThan(0);
      this.credit--;
      this.cursor = seq + 1;
      this.pushed.push(seq);
    }
  }

  /** Checks that every queued message arrives once there is credit and no congestion. */
  drain(): void {
    this.store.congestedPeers.clear();
    this.run({ kind: 'pull', credit: 1000 });
    expect(this.queue.filter(seq => seq >= this.cursor)).toEqual([]);
  }
}

describe('an inbox queue', () => {
  it('behaves like an array across turns, reconnects and restarts', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 80 }), steps => {
        const model = new Model();
        for (const action of steps) model.run(action);
        model.drain();
      }),
      { numRuns: cases(100), examples: [[PUSH_DURING_DETACH]] },
    );
  });
});
