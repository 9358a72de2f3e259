import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { WILL, writeDetach } from '../../../../src/common/contract/inbox.js';
import { writeMessage } from '../../../../src/common/contract/message.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../src/storage/kv/kv.js';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { RetainCoprocessor } from '../../../../src/storage/retain/retain.js';
import { cases } from '../../../support/seed.js';
import {
  acked,
  attach,
  insert,
  insertRequest,
  payloads,
  pull,
  pushed,
  readInsertReply,
  subscribe,
  subscribeRequest,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { CrashEngine } from '../../../support/unit/storage/kv/crash-engine.js';
import { FullEngine } from '../../../support/unit/storage/kv/full-engine.js';
import { Cluster, SERVICE as OTHER_SERVICE } from '../../../support/unit/storage/kv/replicated/cluster.js';
import { message, StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';
import { page, set, setRequest } from '../../../support/unit/storage/retain/retain-calls.js';

const NO_CLOCK = { monotonicMs: () => 0 };

type Step =
  | { kind: 'insert'; qos2: boolean }
  | { kind: 'retain' | 'subscribe' | 'ack'; pick: number }
  | { kind: 'turn' | 'flush' | 'crash' };

const plain = (kind: 'turn' | 'flush' | 'crash', weight: number) => ({
  weight,
  arbitrary: fc.record({ kind: fc.constant(kind) }),
});
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 5, arbitrary: fc.record({ kind: fc.constant('insert' as const), qos2: fc.boolean() }) },
  {
    weight: 5,
    arbitrary: fc.record({ kind: fc.constantFrom('retain', 'subscribe', 'ack'), pick: fc.nat(9) }),
  },
  plain('turn', 5),
  plain('flush', 4),
  plain('crash', 1),
);

interface Asked {
  readonly callId: number;
  readonly text: string;
  /** The packet id of a QoS 2 message, or 0. */
  readonly packetId: number;
}

/** A subscriber, a publisher with a session and the store between them, over crashes. */
class World {
  private engine = new CrashEngine();
  private store = new StoreHarness({ engine: this.engine });
  private subscriber = 0;
  private publisher = 0;
  private count = 0;
  private inserts: Asked[] = [];
  private retains: Asked[] = [];
  private subscribes: Asked[] = [];
  /** The writes that the store has acknowledged. */
  private readonly queued = new Set<string>();
  private readonly finished = new Set<string>();
  private readonly retained = new Map<string, number>();
  private readonly subscribed = new Set<string>(['t']);

  constructor() {
    this.begin();
    subscribe(this.store, this.subscriber, to('t'));
  }

  private begin(): void {
    this.subscriber = attach(this.store, { clientId: 'sub' }).attachment;
    this.publisher = attach(this.store, { clientId: 'pub' }).attachment;
  }

  run(action: Step): void {
    const { store } = this;
    if (action.kind === 'insert') {
      const number = ++this.count;
      this.insert(`${number}`, action.qos2 ? number : 0);
    } else if (action.kind === 'retain') {
      const [topic, number] = [`r/${action.pick}`, ++this.count];
      const callId = store.ask(1, OP.RETAIN_SET, setRequest(topic, `${number}`));
      this.retains.push({ callId, text: topic, packetId: number });
    } else if (action.kind === 'subscribe') {
      const text = `f/${action.pick}`;
      const callId = store.ask(1, OP.INBOX_SUBSCRIBE, subscribeRequest(this.subscriber, to(text)));
      this.subscribes.push({ callId, text, packetId: 0 });
    } else if (action.kind === 'ack') this.ack(action.pick);
    else if (action.kind === 'turn') store.turn();
    else if (action.kind === 'flush') this.engine.flush();
    else this.crash();
    this.listen();
  }

  private insert(text: string, packetId: number): void {
    const from = packetId === 0 ? {} : { source: this.publisher, packetId };
    const callId = this.store.ask(2, OP.INBOX_INSERT, insertRequest(message('t', text), from));
    this.inserts.push({ callId, text, packetId });
  }

  /** The sequence number follows from the order, as nothing else is queued. */
  private ack(pick: number): void {
    pull(this.store, this.subscriber, 1, pick);
    const got = pushed(this.store);
    for (const { payload } of got) this.finished.add(payload);
    acked(this.store, this.subscriber, ...got.map(({ seq }) => seq));
  }

  /** Takes note of the answers that came. */
  private listen(): void {
    const { store } = this;
    this.inserts = this.inserts.filter(({ callId, text }) => {
      const reply = store.reply(callId);
      if (reply === undefined) return true;
      expect(readInsertReply(reply)).toMatchObject({ status: STATUS.OK, dropped: 0 });
      this.queued.add(text);
      return false;
    });
    this.retains = this.retains.filter(({ callId, text, packetId }) => {
      const isDone = store.reply(callId)?.u8() === STATUS.OK;
      if (isDone) this.retained.set(text, packetId);
      return !isDone;
    });
    this.subscribes = this.subscribes.filter(({ callId, text }) => {
      const isDone = store.reply(callId)?.u8() === STATUS.OK;
      if (isDone) this.subscribed.add(text);
      return !isDone;
    });
  }

  crash(): void {
    this.engine = this.engine.crashed();
    this.store = this.store.restarted(this.engine);
    const repeated = this.inserts.filter(({ packetId }) => packetId > 0);
    this.inserts = [];
    this.retains = [];
    this.subscribes = [];
    this.begin();
    for (const { text, packetId } of repeated) this.insert(text, packetId);
    this.store.settle();
    this.listen();
    this.check();
  }

  private check(): void {
    const { store } = this;
    const attached = attach(store, { clientId: 'sub' });
    this.subscriber = attached.attachment;
    const filters = attached.subscriptions.map(({ filter }) => filter);
    expect(filters).toEqual(expect.arrayContaining([...this.subscribed]));
    pull(store, this.subscriber, 1, 10_000);
    const found = pushed(store).map(({ payload }) => payload);
    expect(new Set(found).size).toBe(found.length);
    const owed = [...this.queued].filter(text => !this.finished.has(text));
    expect(found).toEqual(expect.arrayContaining(owed));
    for (const [topic, number] of this.retained) {
      // A later one may have become durable without its answer having gone out.
      const [kept] = page(store, topic).messages;
      expect(Number(`${kept?.payload}`)).toBeGreaterThanOrEqual(number);
    }
  }
}

describe('a store and crashes', () => {
  it('loses no acknowledged write, and duplicates no message that is resent with its packet id', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 120 }), steps => {
        const world = new World();
        for (const action of steps) world.run(action);
        world.crash();
      }),
      { numRuns: cases(50) },
    );
  });

  it('answers and pushes nothing before it is durable', () => {
    const engine = new CrashEngine();
    const store = new StoreHarness({ engine });
    const { attachment } = attach(store, { clientId: 'c' });
    subscribe(store, attachment, to('t'));
    pull(store, attachment, 1, 10);
    store.sent.length = 0;
    const insertSoon = (text: string) => store.ask(1, OP.INBOX_INSERT, insertRequest(message('t', text)));
    insertSoon('x');
    store.ask(1, OP.RETAIN_SET, setRequest('t', 'x'));
    store.ask(1, OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, to('u')));
    store.turn();
    // A request that arrives during a commit waits for the next transaction.
    insertSoon('y');
    store.turn();
    expect(store.sent).toEqual([]);
    store.settle();
    expect(store.take(OP.REPLY)).toHaveLength(4);
    expect(payloads(store)).toEqual(['1:x', '2:y']);
  });
});

describe('a store with a full disk', () => {
  const opened = () => {
    const engine = new FullEngine();
    const store = new StoreHarness({ engine });
    const { attachment } = attach(store, { clientId: 'c' });
    subscribe(store, attachment, to('t'));
    pull(store, attachment, 1, 10);
    insert(store, message('t', 'before'));
    expect(payloads(store)).toEqual(['1:before']);
    engine.full = true;
    const calls = [
      store.ask(1, OP.INBOX_INSERT, insertRequest(message('t', 'x'))),
      store.ask(1, OP.RETAIN_SET, setRequest('t', 'x')),
      store.ask(1, OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, to('u'))),
    ];
    const answers = () => calls.map(callId => store.reply(callId)?.u8());
    return { engine, store, attachment, answers };
  };

  it('applies its pending requests once if space is freed soon', () => {
    const { engine, store, answers } = opened();
    store.pass(5000);
    expect([answers(), payloads(store)]).toEqual([[undefined, undefined, undefined], []]);
    engine.full = false;
    store.pass(5000);
    expect(answers()).toEqual([STATUS.OK, STATUS.OK, STATUS.OK]);
    expect(payloads(store)).toEqual(['2:x']);
    expect(attach(store, { clientId: 'c' }).subscriptions).toHaveLength(2);
  });

  it('answers NO_QUORUM after ten seconds, and recovers when space is freed', () => {
    const { engine, store, answers } = opened();
    store.pass(11_000);
    expect(answers()).toEqual([STATUS.NO_QUORUM, STATUS.NO_QUORUM, STATUS.NO_QUORUM]);
    engine.full = false;
    store.pass(5000);
    expect(insert(store, message('t', 'after')).receivers).toBe(1);
    expect(payloads(store).at(-1)).toMatch(/:after$/);
    expect(set(store, 't', 'y')).toBe(STATUS.OK);
    expect(store.restarted().ranges.retain.messages).toBe(1);
  });

  it('records a DETACH even while its backlog is too large for other requests', { tags: 'long' }, () => {
    const { engine, store, attachment } = opened();
    const large = insertRequest(message('nobody', 'x'.repeat(4 * 1024 * 1024)));
    for (let i = 0; i < 20; i++) store.tell(1, OP.INBOX_INSERT, large);
    const ended = { attachment, expirySeconds: 100, nowMs: store.nowMs, will: WILL.KEEP, sentSeq: 0 };
    store.tell(1, OP.INBOX_DETACH, writer => void writeDetach(writer, ended));
    store.pass(11_000);
    engine.full = false;
    store.pass(5000);
    store.pass(100_000);
    expect(attach(store, { clientId: 'c' }).sessionPresent).toBe(false);
  });

  it('keeps an imported retained message pending for as long as the disk is full', { tags: 'long' }, () => {
    const { engine, store } = opened();
    const old = new ByteWriter(64);
    writeMessage(old, message('old', 'x'));
    store.ranges.retain.importMessage(7, 1, 'acme', old.copy());
    store.pass(60_000);
    expect(store.ranges.retain.messages).toBe(0);
    engine.full = false;
    store.pass(5000);
    expect(store.ranges.retain.messages).toBe(1);
  });
});

describe('a store that is opened', () => {
  it('fails and names the service if it holds a range of an unknown service', () => {
    const oldCluster = new Cluster({ stores: 1 });
    oldCluster.found(5);
    expect(() => new StoreHarness({ engine: oldCluster.hosts[0]!.engine })).toThrow(
      expect.objectContaining({
        code: 'SHOAL_STORAGE_VERSION',
        message: expect.stringContaining(`0x${OTHER_SERVICE.toString(16)}`),
      }),
    );
  });

  it.each([2, 10, RANGE_VERSION - 1])(
    'serves a range of version %i only after its upgrade if it has no cluster',
    version => {
      const service = { id: SERVICE.RETAINED, coprocessor: range => new RetainCoprocessor(range, NO_CLOCK) };
      const oldCluster = new Cluster({ stores: 1, service });
      const range = {
        ...oldCluster.descriptor(5, '', '', oldCluster.hosts),
        boundary: wholeService(SERVICE.RETAINED),
      };
      oldCluster.hosts[0].store.bootstrap({ ...range, version });
      oldCluster.run(1000);
      const store = new StoreHarness({ engine: oldCluster.hosts[0].engine });
      expect(store.ranges.raft.replica(5).descriptor.version).toBe(RANGE_VERSION);
    },
  );
});
