/** Checks that a batch which is stored as runs has exactly the effects of its single messages. */
import { expect, it, onTestFinished, vi } from 'vitest';
import type { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { STRICT } from '../../../../../src/common/base/queue-limits.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import {
  beginBatch,
  endBatch,
  type InsertTarget,
  insertTarget,
  SEVERAL_PUBLISHERS,
  SEVERAL_SOURCES,
  writeInsertHead,
  writeSeqs,
  writeTargets,
} from '../../../../../src/common/contract/inbox-messages.js';
import { writePull } from '../../../../../src/common/contract/inbox-push.js';
import { type Message, NO_CAPACITY, writeMessage } from '../../../../../src/common/contract/message.js';
import { OPTION } from '../../../../../src/common/contract/subscription.js';
import { applyJournal, QueueJournal } from '../../../../../src/storage/inbox/state/journal.js';
import { KEPT_ENTRIES } from '../../../../../src/storage/inbox/state/kept-entries.js';
import { Queue } from '../../../../../src/storage/inbox/state/queue.js';
import type { KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { latin1, recordSpan, SERVICE } from '../../../../../src/storage/kv/keys.js';
import { entriesIn, wholeService } from '../../../../../src/storage/kv/kv.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';
import { cases, randomFor } from '../../../../support/seed.js';
import type { SeededRandom } from '../../../../support/sim/random.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  acked,
  attach,
  detach,
  payloads,
  pull,
  pushed,
  REFERENCE,
  subscribe,
  to,
  unsubscribe,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { FullEngine } from '../../../../support/unit/storage/kv/full-engine.js';
import { message, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';

const SESSIONS = wholeService(SERVICE.SESSIONS);
const ROOMY = { queueMessagesMax: 100_000, queueBytesMax: 2 ** 27 };

interface Batch {
  readonly sources?: readonly number[] | undefined;
  readonly isMixed?: boolean;
  readonly noCapacity?: readonly number[];
  readonly target?: InsertTarget | undefined;
}

function batch(messages: readonly Message[], { sources, isMixed = true, noCapacity, target }: Batch = {}) {
  return (writer: ByteWriter) => {
    writeInsertHead(writer, TENANT, sources ? SEVERAL_SOURCES : 0, 0, SEVERAL_PUBLISHERS, !target);
    const start = beginBatch(writer, messages[0]!, messages.length, isMixed);
    for (const [at, one] of messages.entries())
      writeMessage(sources ? writer.u53(sources[at]!) : writer, one, noCapacity?.[at]);
    endBatch(writer, start);
    writeTargets(writer, target ? [target] : []);
  };
}

/** Returns messages whose payloads are the numbers from `first` on. */
function numbered(topic: string, first: number, count: number, bytes = 0): Message[] {
  return Array.from({ length: count }, (_, at) => message(topic, `${first + at}`.padEnd(bytes)));
}

function session(store: StoreHarness, clientId: string, filter = clientId): number {
  const { attachment } = attach(store, { clientId });
  subscribe(store, attachment, to(filter));
  return attachment;
}

function spyOn<Owner extends object>(owner: Owner, method: keyof Owner) {
  const spy = vi.spyOn(owner as Record<string, () => unknown>, method as string);
  onTestFinished(() => spy.mockRestore());
  return spy.mock;
}

/** Returns the keys of all sessions as a crash would leave them. */
function recovered({ engine }: StoreHarness): string[] {
  const copy = new MemoryEngine();
  const fill = (writer: KvWriter) => {
    for (const span of [SESSIONS, recordSpan(RECORD.JOURNAL), KEPT_ENTRIES])
      for (const [key, value] of entriesIn(engine, span)) writer.put(key, value);
    applyJournal(writer);
  };
  copy.write(fill, () => undefined);
  return entriesIn(copy, SESSIONS).map(([key, value]) => `${latin1(key)}=${latin1(value)}`);
}

const CLIENTS = ['a', 'b', 'c', 'd'];
const TOPICS = ['x/1/t', 'x/2/t', 'x/3/t', 'y/1/t', 'y/2/t', 'x/watched/t', 'none'];
const FILTERS = ['x/#', 'x/#', 'x/+/t', '+/+/t', 'y/#', 'x/1/t'];
const RARE_OPTIONS = [0, 2, 1 | OPTION.NO_LOCAL, 1 | OPTION.OWN_COPY, 1 | OPTION.RETAIN_AS_PUBLISHED];

/** Gives the same requests to two stores. The second one has a watcher that follows every message, and so forms no runs. */
class Twins {
  private stores: StoreHarness[];
  private readonly random: SeededRandom;
  private readonly attachments = new Map<string, number>();
  /** The offers of the messages that both watchers follow. */
  private readonly watched: string[][] = [[], []];
  private published = 0;

  constructor(random: SeededRandom) {
    this.random = random;
    const inbox = {
      queueMessagesMax: random.pick([10, 40, 1000]),
      queueBytesMax: random.pick([2000, 2 ** 20]),
      queueDropPolicy: random.pick(['newest', 'newest', 'oldest'] as const),
      strictLimits: random.pick([0, 0, STRICT.MESSAGES, STRICT.BYTES]),
      connectedQueuesBytesMax: random.pick([0, 8000, 2 ** 24, 2 ** 24]),
      backlogWhileConnected: random.chance(0.5),
      backlogAwaySecondsMax: random.pick([0, 3600]),
    };
    const small = { recordsBytes: 20_000, tailBytesMax: 3000, readQueueBytesMax: 6000, stepBytes: 1500 };
    this.stores = [random.pick([small, {}]), {}].map(
      journalLimits => new StoreHarness({ inbox, journalLimits }),
    );
    this.start();
  }

  private start(): void {
    for (const [at, store] of this.stores.entries()) {
      store.freeDiskBytes = 2 ** 34;
      store.ranges.inbox.memory.watcher = {
        follows: (bytes, start, end) => at === 1 || latin1(bytes.subarray(start, end)).includes('watched'),
        offered: ({ clientId, nextSeq }, entry, result) => {
          if (latin1(entry).includes('watched')) this.watched[at]!.push(`${clientId} ${nextSeq} ${result}`);
        },
        removed() {},
        skipped() {},
      };
      store.pass(1000);
    }
    for (const clientId of CLIENTS) this.connect(clientId);
  }

  private both<Result>(act: (store: StoreHarness) => Result): Result {
    const [seen, expected] = this.stores.map(act);
    expect(seen).toEqual(expected);
    return seen!;
  }

  private connect(clientId: string): void {
    const { random } = this;
    const cleanStart = random.chance(0.6);
    const { attachment } = this.both(store => attach(store, { clientId, cleanStart }));
    this.attachments.set(clientId, attachment);
    for (let left = random.pick([0, 1, 1, 2]); left > 0; left--) {
      const options = random.chance(0.2) ? random.pick(RARE_OPTIONS) : 1;
      const subscription = to(random.pick(FILTERS), options, random.chance(0.1) ? 7 : 0);
      this.both(store => subscribe(store, attachment, subscription));
    }
    const credit = random.pick([0, 5, 100]);
    this.both(store => pull(store, attachment, 1, credit));
  }

  private nextBatch(): (writer: ByteWriter) => void {
    const { random } = this;
    const draw = <Item>(usual: Item, rare: readonly Item[]) =>
      random.chance(0.07) ? random.pick(rare) : usual;
    const hasSources = random.chance(0.3);
    const common = { qos: hasSources ? 1 : draw(1, [0, 2]), retain: random.chance(0.1) };
    const topics = random.pick([TOPICS.slice(0, 1), TOPICS.slice(0, 3), TOPICS.slice(3, 5)]);
    const bytes = draw(0, [300, 5000]);
    const messages = Array.from({ length: 2 + random.below(12) }, () =>
      message(draw(random.pick(topics), TOPICS), `${++this.published}`.padEnd(draw(bytes, [200, 9000])), {
        ...common,
        publishedAtMs: this.stores[0]!.nowMs,
        expirySeconds: draw(-1, [0, 1, 3]),
      }),
    );
    const noCapacity = draw(0, [NO_CAPACITY.CONNECTED]);
    const member = {
      clientId: random.pick(CLIENTS),
      qos: common.qos,
      group: random.pick(['', '$share/g/#']),
    };
    return batch(messages, {
      sources: hasSources ? messages.map(() => draw(0, [...this.attachments.values(), 999_999])) : undefined,
      noCapacity: messages.map(() => draw(noCapacity, [0, NO_CAPACITY.CONNECTED])),
      target: random.chance(0.25) ? insertTarget(member) : undefined,
    });
  }

  private request(): [op: number, write: (writer: ByteWriter) => void] {
    const { random } = this;
    const kind = random.below(10);
    if (kind < 4) return [OP.INBOX_INSERT, this.nextBatch()];
    const attachment = this.attachments.get(random.pick(CLIENTS))!;
    const credit = 1 + random.below(30);
    if (kind < 6) return [OP.INBOX_PULL, writer => writePull(writer, attachment, 0, credit)];
    const owner = this.stores[1]!.ranges.inbox.localSessions.attached.get(attachment);
    const first = Math.max(
      1,
      (owner?.nextSeq ?? 1) - (owner?.queueMessages ?? 0) - random.pick([0, 0, -3, 20]),
    );
    const seqs = Array.from({ length: random.below(40) }, (_, at) => first + at).filter(() =>
      random.chance(0.97),
    );
    return [kind < 9 ? OP.INBOX_ACKED : OP.INBOX_RECEIVED, writer => writeSeqs(writer, attachment, seqs)];
  }

  private disturb(): void {
    const { random, stores } = this;
    const clientId = random.pick(CLIENTS);
    const fate = random.below(40);
    if (fate < 8) this.connect(clientId);
    else if (fate === 8) this.both(store => detach(store, this.attachments.get(clientId)!));
    else if (fate === 9) stores[0]!.checkpoint();
    else if (fate === 10) for (const store of stores) store.pass(1500);
    else if (fate === 11) {
      this.stores = stores.map(store => store.restarted());
      this.start();
    }
  }

  round(): void {
    this.disturb();
    const requests = Array.from({ length: 1 + this.random.below(5) }, () => this.request());
    this.both(store => {
      for (const [op, write] of requests)
        if (op === OP.INBOX_ACKED || op === OP.INBOX_PULL) store.tell(1, op, write);
        else store.ask(1, op, write);
      store.pass(100);
      const { attached, messages, backlogged } = store.ranges.inbox.localSessions;
      return {
        replies: store.take(OP.REPLY).map(({ body }) => latin1(body)),
        pushed: pushed(store).sort((one, other) => one.attachment - other.attachment),
        counters: [...attached.values()].map(one => [
          one.nextSeq,
          one.queueBytes,
          one.grownFromBytes,
          one.dropped,
        ]),
        totals: [messages, backlogged.size],
        keys: recovered(store),
      };
    });
    expect(this.watched[0]!.splice(0)).toEqual(this.watched[1]!.splice(0));
  }
}

it.for(Array.from({ length: cases(12) }, (_, at) => at))(
  'runs and single entries give the same replies, pushes, counters and keys (case %i)',
  at => {
    const runs = spyOn(Queue.prototype, 'enqueueRun');
    const twins = new Twins(randomFor(`runs ${at}`));
    for (let round = 0; round < 80; round++) twins.round();
    expect(runs.calls.length).toBeGreaterThan(0);
  },
);

it.for([
  ['within its limits', ROOMY],
  ['within the budget', { queueMessagesMax: 32, connectedQueuesBytesMax: 2 ** 20 }],
] as const)('a queue %s takes each batch of many topics as one run, which a push has once', ([, inbox]) => {
  const store = new StoreHarness({ inbox });
  const attachments = ['ann', 'bob'].map(clientId => session(store, clientId, 'devices/#'));
  const [runs, singles] = [
    spyOn(QueueJournal.prototype, 'appendRun'),
    spyOn(QueueJournal.prototype, 'append'),
  ];
  const messages = Array.from({ length: 32 }, (_, at) => message(`devices/${at}`, `<${at}>`));
  for (const attachment of attachments) pull(store, attachment, 1, 64);
  for (let left = 2; left > 0; left--) store.call(2, OP.INBOX_INSERT, batch(messages));
  expect([runs.calls.length, singles.calls.length]).toEqual([4, 0]);
  expect(store.take(OP.INBOX_BATCH).map(({ body }) => latin1(body).split('<7>').length - 1)).toEqual([1, 1]);
});

it('a run does not reach the sessions of neighbouring topics, or one that has just unsubscribed', () => {
  const store = new StoreHarness();
  const clientIds = Array.from({ length: 500 }, (_, at) => `device/${at}`);
  const attachments = clientIds.map(clientId => session(store, clientId));
  for (const attachment of attachments) pull(store, attachment, 1, 10);
  unsubscribe(store, attachments[13]!, clientIds[13]!);
  const messages = clientIds.flatMap(topic => [message(topic, topic), message(topic, topic)]);
  while (messages.length > 0) store.ask(2, OP.INBOX_INSERT, batch(messages.splice(0, 25)));
  store.settle();
  const all = pushed(store);
  expect(all).toHaveLength(2 * 499);
  expect(all.filter(one => attachments[clientIds.indexOf(one.payload)] !== one.attachment)).toEqual([]);
});

it('a session that gets two copies of each message gets them side by side', () => {
  const store = new StoreHarness();
  const attachment = session(store, 't');
  subscribe(store, attachment, to('+', 1 | OPTION.OWN_COPY));
  const messages = numbered('t', 1, 2);
  store.call(2, OP.INBOX_INSERT, batch(messages, { isMixed: false }));
  pull(store, attachment, 1, 100);
  expect(payloads(store)).toEqual(['1:1', '2:1', '3:2', '4:2']);
});

it('a message of a batch still becomes a body for many sessions', () => {
  const store = new StoreHarness();
  const [first] = Array.from({ length: 20 }, (_, at) => session(store, `${at}`, 't'));
  const messages = [...numbered('t', 1, 2), ...numbered('t', 3, 1, 1000)];
  store.call(2, OP.INBOX_INSERT, batch(messages, { isMixed: false }));
  pull(store, first!, 1, 100);
  expect(payloads(store)).toEqual(['1:1', '2:2', `3:${REFERENCE}`]);
});

it('a queue takes runs only as far as its budget reaches', () => {
  const store = new StoreHarness({ inbox: { queueMessagesMax: 4, connectedQueuesBytesMax: 11_000 } });
  const attachment = session(store, 't');
  for (const first of [1, 5, 9, 13]) store.call(2, OP.INBOX_INSERT, batch(numbered('t', first, 4, 1000)));
  const { queueMessages, dropped } = store.ranges.inbox.localSessions.attached.get(attachment)!;
  expect([queueMessages, dropped]).toEqual([10, 6]);
});

it('a run that is too large for a line of the journal is journaled singly', () => {
  const store = new StoreHarness({ inbox: ROOMY });
  session(store, 't');
  const runs = spyOn(QueueJournal.prototype, 'appendRun');
  const target = insertTarget({ clientId: 't', qos: 1, group: `$share/${'g'.repeat(30_000)}/t` });
  store.call(2, OP.INBOX_INSERT, batch(numbered('t', 1, 32), { target }));
  expect(runs.results.map(({ value }) => value)).toEqual([false]);
  const restarted = store.restarted();
  pull(restarted, attach(restarted, { clientId: 't' }).attachment, 1, 1000);
  expect(payloads(restarted)).toEqual(Array.from({ length: 32 }, (_, at) => `${at + 1}:${at + 1}`));
});

it('the rest of a run that is acknowledged out of order keeps its sequence numbers after a crash', () => {
  const store = new StoreHarness();
  const attachment = session(store, 't');
  store.call(2, OP.INBOX_INSERT, batch(numbered('t', 1, 8)));
  acked(store, attachment, 7, 4, 1, 2);
  store.pass(200);
  const rest = ['3:3', '5:5', '6:6', '8:8'];
  pull(store, attachment, 1, 100);
  expect(payloads(store)).toEqual(rest);
  const restarted = store.restarted();
  pull(restarted, attach(restarted, { clientId: 't' }).attachment, 1, 100);
  expect(payloads(restarted)).toEqual(rest);
});

it('a run is pushed once if its transaction fails and is repeated', () => {
  const engine = new FullEngine();
  const store = new StoreHarness({ engine });
  pull(store, session(store, 't'), 1, 100);
  engine.full = true;
  store.ask(2, OP.INBOX_INSERT, batch(numbered('t', 1, 3)));
  store.turn();
  expect(payloads(store)).toEqual([]);
  engine.full = false;
  store.pass(3000);
  expect(payloads(store)).toEqual(['1:1', '2:2', '3:3']);
});

it.for(['queue', 'backup'])('a run that a %s holds outlasts the reuse of memory', holder => {
  const store = new StoreHarness({ inbox: ROOMY });
  const [slow, fast] = ['slow', 'fast'].map(clientId => session(store, clientId));
  store.call(2, OP.INBOX_INSERT, batch(numbered('slow', 1, 3)));
  const frozen = holder === 'backup' ? store.ranges.journal.freeze().get(TENANT)!.get('slow')! : undefined;
  acked(store, slow!, ...(frozen ? [1, 2, 3] : [1]));
  for (let seq = 1; seq < 1000; seq += 4) {
    store.call(2, OP.INBOX_INSERT, batch(numbered('fast', seq, 4, 4000)));
    acked(store, fast!, seq, seq + 1, seq + 2, seq + 3);
  }
  pull(store, slow!, 1, 10);
  if (frozen) expect(frozen.appended.map(entry => latin1(entry!).at(-1))).toEqual(['1', '2', '3']);
  else expect(payloads(store)).toEqual(['2:2', '3:3']);
});

it.for([
  [15, 0],
  [16, 3],
])(
  'the replicas of a range of version %i journal %i runs, and a gateway gets their messages',
  ([version, count]) => {
    const cluster = new GatewayCluster(1, version);
    cluster.connect('ann', 't');
    const runs = spyOn(QueueJournal.prototype, 'appendRun');
    cluster.call(OP.INBOX_INSERT, batch(numbered('t', 1, 3)));
    cluster.pass(500);
    expect(runs.calls).toHaveLength(count!);
    expect(payloads(cluster.gateway)).toEqual(['1:1', '2:2', '3:3']);
  },
);
