import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ByteReader, type ByteWriter } from '../../../../../src/common/base/bytes.js';
import { ShoalError } from '../../../../../src/common/base/errors.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { WILL, writeDetach } from '../../../../../src/common/contract/inbox.js';
import { writeReleased, writeSeqs } from '../../../../../src/common/contract/inbox-messages.js';
import { writePull } from '../../../../../src/common/contract/inbox-push.js';
import { StoppedNodeDirs } from '../../../../../src/program/offline/offline.js';
import { readSessionExport } from '../../../../../src/storage/inbox/format/import-commands.js';
import { applyJournal, type JournalLimits } from '../../../../../src/storage/inbox/state/journal.js';
import type { KvReader, KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { STORAGE_VERSION } from '../../../../../src/storage/kv/io/data-dir.js';
import { decodeFormat, KEY_FORMAT } from '../../../../../src/storage/kv/io/format.js';
import { LmdbEngine } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { latin1, recordSpan, SERVICE } from '../../../../../src/storage/kv/keys.js';
import { entriesIn, wholeService } from '../../../../../src/storage/kv/kv.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';
import { cases, randomFor } from '../../../../support/seed.js';
import type { SeededRandom } from '../../../../support/sim/random.js';
import {
  acked,
  attach,
  attachRequest,
  FOREVER,
  insert,
  insertRequest,
  payloads,
  pull,
  pushed,
  readAttachReply,
  subscribe,
  subscribeRequest,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../../support/unit/storage/kv/store-cluster.js';
import { message, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';

const SESSIONS = wholeService(SERVICE.SESSIONS);
const JOURNAL = recordSpan(RECORD.JOURNAL);
const WRITE_THROUGH = { recordsBytes: 0 };

/** Returns the entries of all sessions as a crash would leave them, after the journal has been applied. */
function recovered(reader: KvReader): string {
  const copy = new MemoryEngine();
  const fill = (writer: KvWriter) => {
    for (const span of [SESSIONS, JOURNAL, recordSpan(RECORD.KEPT_ENTRY)])
      for (const [key, value] of entriesIn(reader, span)) writer.put(key, value);
    applyJournal(writer);
  };
  copy.write(fill, () => undefined);
  return entriesIn(copy, SESSIONS)
    .map(([key, value]) => `${latin1(key)}=${latin1(value)}`)
    .join('\n');
}

/** Reports each commit, and can run out of space at the end of a transaction. */
class TestEngine extends MemoryEngine {
  /** The number of the transaction that fails, counted from now, or 0. */
  failsIn = 0;
  failures = 0;
  /** The recovered state after each commit. */
  states: string[] = [];

  override write(work: (writer: KvWriter) => void, durable: () => void): void {
    const failing = (writer: KvWriter) => {
      work(writer);
      if (this.failsIn === 0 || --this.failsIn > 0) return;
      this.failures++;
      throw new ShoalError('SHOAL_STORAGE_FULL', 'the disk is full');
    };
    super.write(failing, () => {
      this.states.push(recovered(this));
      durable();
    });
  }

  override writeUnflushed(work: (writer: KvWriter) => void): void {
    this.write(work, () => undefined);
  }
}

const CLIENTS = ['a', 'b', 'c', 'd', 'e'];

/** Gives the same requests to a store with a journal and to one that writes through. */
class Twins {
  stores: StoreHarness[];
  checkpoints = 0;
  private readonly engines = [new TestEngine(), new TestEngine()] as const;
  private readonly random: SeededRandom;
  private readonly attachments = new Map<string, number>();
  private published = 0;

  constructor(random: SeededRandom, limits: Partial<JournalLimits>) {
    this.random = random;
    const inbox = {
      queueMessagesMax: random.pick([6, 20]),
      queueDropPolicy: random.pick(['newest', 'oldest'] as const),
    };
    this.stores = [limits, WRITE_THROUGH].map(
      (journalLimits, at) => new StoreHarness({ engine: this.engines[at]!, inbox, journalLimits }),
    );
    for (const clientId of CLIENTS) this.connect(clientId);
  }

  private ask(op: number, write: (writer: ByteWriter) => void): void {
    for (const store of this.stores) store.ask(1, op, write);
  }

  private connect(clientId: string): void {
    const { random } = this;
    const request = attachRequest({ clientId, cleanStart: random.chance(0.2) });
    const [seen, expected] = this.stores.map(store =>
      readAttachReply(store.call(1, OP.INBOX_ATTACH, request)),
    );
    expect([seen!.received, seen!.pendingPubrels]).toEqual([expected!.received, expected!.pendingPubrels]);
    const { attachment } = seen!;
    this.attachments.set(clientId, attachment);
    const subscription = to(random.pick(['#', 'x', 'y']), random.pick([1, 2]), random.pick([0, 0, 7, 8]));
    this.ask(OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, subscription));
  }

  /** A round has one publisher of QoS 2, because the order of several that lie in different ranges is open. */
  private request(publisher: string): void {
    const { random } = this;
    const clientId = random.pick(CLIENTS);
    const attachment = this.attachments.get(clientId)!;
    const kind = random.below(23);
    const packetId = random.pick([1, 2, 65_535]);
    if (kind < 10) {
      const made = message(random.pick(['x', 'y']), `${++this.published}`, { qos: random.pick([1, 2]) });
      this.ask(
        OP.INBOX_INSERT,
        insertRequest(made, made.qos === 2 ? { source: this.attachments.get(publisher)!, packetId } : {}),
      );
    } else if (kind < 19) {
      const nextSeq = this.stores[1]!.ranges.inbox.localSessions.attached.get(attachment)?.nextSeq ?? 1;
      const seqs = [2, 5, 25].map(back => Math.max(1, nextSeq - random.below(back)));
      this.ask(kind < 17 ? OP.INBOX_ACKED : OP.INBOX_RECEIVED, writer => writeSeqs(writer, attachment, seqs));
    } else if (kind < 22) this.ask(OP.INBOX_RELEASED, writer => writeReleased(writer, attachment, packetId));
    else {
      const detached = { attachment, expirySeconds: FOREVER, nowMs: 1000, will: WILL.KEEP, sentSeq: 0 };
      this.ask(OP.INBOX_DETACH, writer => writeDetach(writer, detached));
    }
  }

  private disturb(): void {
    const { random, stores } = this;
    const fate = random.below(30);
    if (fate < 5) this.connect(random.pick(CLIENTS));
    else if (fate === 5) for (const store of stores) store.pass(4000);
    else if (fate === 6) for (const store of stores) store.merge(SERVICE.SESSIONS);
    else if (fate === 7) for (const store of stores) store.split(SERVICE.SESSIONS, `${TENANT}/c`);
    else if (fate === 8) {
      this.checkpoints += stores[0]!.ranges.journal.checkpoints;
      this.stores = stores.map(store => store.restarted());
      this.run(1000);
      for (const clientId of CLIENTS) this.connect(clientId);
    }
    this.run(fate === 6 || fate === 7 ? 1000 : 100);
  }

  private run(ms: number): void {
    for (const store of this.stores) store.pass(ms);
  }

  round(): void {
    const { random, engines } = this;
    const [journaled, plain] = engines;
    for (const engine of engines) engine.states = engine.states.slice(-1);
    const { failures } = journaled;
    this.disturb();
    if (random.chance(0.1)) journaled.failsIn = 1 + random.below(3);
    const publisher = random.pick(CLIENTS);
    for (let left = random.below(6); left >= 0; left--) this.request(publisher);
    this.run(100);
    journaled.failsIn = 0;
    // A retry may group the commands differently, so only the results are comparable.
    if (journaled.failures > failures) this.run(3000);
    else expect([...new Set(journaled.states)]).toEqual([...new Set(plain.states)]);
    expect(journaled.states.at(-1)).toBe(plain.states.at(-1));
    const [seen, expected] = this.stores.map(store => this.read(store));
    expect(seen).toEqual(expected);
  }

  /** Returns all queues as connections and operators see them. */
  private read(store: StoreHarness) {
    store.sent.length = 0;
    for (const attachment of this.attachments.values())
      store.tell(1, OP.INBOX_PULL, writer => writePull(writer, attachment, 1, 100));
    store.settle();
    const { sessionReader, inbox } = store.ranges;
    const clients = CLIENTS.map(clientId => ({ tenant: TENANT, clientId }));
    return {
      pushed: pushed(store),
      totals: [inbox.localSessions.messages],
      counts: sessionReader
        .describe({ clients })
        .items.map(({ stored }) => [stored?.queuedMessages, stored?.queuedBytes]),
      queues: clients.map(client => sessionReader.queue({ ...client, limit: 4, payloadBytesMax: 9 })),
    };
  }
}

describe('a store with a queue journal', () => {
  it.each(Array.from({ length: cases(1) }, (_, at) => at))(
    'equals one that writes through, and so does a crash after any commit (case %i)',
    { tags: 'long' },
    at => {
      const random = randomFor(`journal ${at}`);
      const twins = new Twins(random, {
        recordsBytes: random.pick([3000, 10_000]),
        tailsBytes: random.pick([4000, 100_000]),
        tailBytesMax: random.pick([1500, 100_000]),
        stepBytes: random.pick([1, 1500]),
      });
      for (let round = 0; round < 120; round++) twins.round();
      for (const store of twins.stores) store.pass(10_000);
      const [journaled, plain] = twins.stores.map(({ engine }) => engine);
      expect(entriesIn(journaled!, JOURNAL)).toEqual([]);
      expect(entriesIn(journaled!, SESSIONS)).toEqual(entriesIn(plain!, SESSIONS));
      expect(twins.checkpoints + twins.stores[0]!.ranges.journal.checkpoints).toBeGreaterThan(1);
    },
  );

  function subscribed(store: StoreHarness, ...clientIds: string[]): number[] {
    return clientIds.map(clientId => {
      const { attachment } = attach(store, { clientId });
      subscribe(store, attachment, to('a/b'));
      return attachment;
    });
  }

  function queueOf(store: StoreHarness, clientId: string): string[] {
    store.sent.length = 0;
    pull(store, attach(store, { clientId }).attachment, 1, 1000);
    return payloads(store);
  }

  function copiesOf(text: string, { engine }: StoreHarness, span = JOURNAL): number {
    return entriesIn(engine, span).reduce((sum, [, value]) => sum + latin1(value).split(text).length - 1, 0);
  }

  it('writes a message once, and gives it no key if it is acknowledged soon', () => {
    const store = new StoreHarness();
    const [first, second] = subscribed(store, 'a', 'b', 'c');
    subscribe(store, second!, to('a/b', 1, 99));
    insert(store, 'the payload');
    expect([copiesOf('the payload', store), copiesOf('the payload', store, SESSIONS)]).toEqual([1, 0]);
    acked(store, first!, 1);
    store.pass(5000);
    expect([copiesOf('the payload', store), copiesOf('the payload', store, SESSIONS)]).toEqual([0, 2]);
  });

  it('gives the steps of QoS 2 no keys, and remembers them after a crash', () => {
    let store = new StoreHarness();
    const [subscriber] = subscribed(store, 'a');
    const source = attach(store, { clientId: 'p' }).attachment;
    const stored = entriesIn(store.engine, SESSIONS);
    for (const packetId of [9, 7, 8, 7])
      store.call(1, OP.INBOX_INSERT, insertRequest(message('a/b', 'x', { qos: 2 }), { source, packetId }));
    store.call(1, OP.INBOX_RECEIVED, writer => writeSeqs(writer, subscriber!, [3, 1, 2, 2]));
    acked(store, subscriber!, 2);
    store.call(1, OP.INBOX_RELEASED, writer => writeReleased(writer, source, 8));
    expect(entriesIn(store.engine, SESSIONS)).toEqual(stored);
    store = store.restarted();
    for (const waitMs of [0, 10_000]) {
      store.pass(waitMs);
      expect(attach(store, { clientId: 'p' }).received).toEqual([7, 9]);
      expect(attach(store, { clientId: 'a' })).toMatchObject({ nextSeq: 4, pendingPubrels: [1, 3] });
    }
    expect(store.ranges.journal.isEmpty).toBe(true);
  });

  it('writes through at twice its limit, and when a message is large', () => {
    const store = new StoreHarness({ journalLimits: { tailsBytes: 1000 } });
    subscribed(store, 'a');
    insert(store, 'large'.padEnd(70_000));
    expect(copiesOf('large', store, SESSIONS)).toBe(1);
    subscribed(store, ...'bcdefghij');
    store.ask(2, OP.INBOX_INSERT, insertRequest(message('a/b', 'wide')));
    while (copiesOf('wide', store) === 0) store.turn();
    expect(copiesOf('wide', store, SESSIONS)).toBe(6);
  });

  it('replays queued and acknowledged messages, and tails that have been written, again and again', () => {
    let store = new StoreHarness();
    const [first] = subscribed(store, 'a', 'b');
    for (const text of ['one', 'two']) insert(store, text);
    acked(store, first!, 1);
    insert(store, 'large'.padEnd(70_000), { targets: [{ clientId: 'b' }] });
    store = store.restarted();
    subscribed(store, 'c');
    insert(store, 'three');
    insert(store, 'four', { targets: [{ clientId: 'a' }] });
    store = store.restarted();
    expect(queueOf(store, 'a')).toEqual(['2:two', '3:three', '4:four']);
    expect(queueOf(store, 'b').map(text => text.trim())).toEqual(['1:one', '2:two', '3:large', '4:three']);
    expect(queueOf(store, 'c')).toEqual(['1:three']);
  });

  it('takes a checkpoint in steps, between which queues change and sessions end', () => {
    const [journaled, plain] = [{ recordsBytes: 2000, stepBytes: 1 }, WRITE_THROUGH].map(journalLimits => {
      const engine = new TestEngine();
      const store = new StoreHarness({ engine, journalLimits });
      subscribed(store, ...'abcdefgh');
      for (const text of ['one', 'two', 'three']) insert(store, text);
      for (const [op, request] of [
        [OP.INBOX_INSERT, insertRequest(message('a/b', 'four'))],
        [OP.INBOX_INSERT, insertRequest(message('a/b', 'five'))],
        [OP.INBOX_ATTACH, attachRequest({ clientId: 'h', cleanStart: true })],
      ] as const) {
        store.ask(1, op, request);
        store.turn();
      }
      store.settle();
      return { states: [...new Set(engine.states)], hasCheckpoint: store.ranges.journal.checkpoints > 0 };
    });
    expect(journaled).toEqual({ states: plain!.states, hasCheckpoint: true });
  });

  it('takes back a message whose transaction has failed, and queues it once when it is repeated', () => {
    const engine = new TestEngine();
    const store = new StoreHarness({ engine });
    subscribed(store, 'a');
    insert(store, 'one');
    engine.failsIn = 1;
    store.ask(2, OP.INBOX_INSERT, insertRequest(message('a/b', 'two')));
    store.pass(2500);
    expect([engine.failures, queueOf(store, 'a')]).toEqual([1, ['1:one', '2:two']]);
  });

  it('deletes a long queue in the same steps as a store without one', () => {
    const [journaled, plain] = [{}, WRITE_THROUGH].map(journalLimits => {
      const store = new StoreHarness({ journalLimits });
      subscribed(store, 'a');
      for (let i = 0; i < 100; i++) insert(store, `${i}`);
      attach(store, { clientId: 'a', cleanStart: true });
      return recovered(store.engine);
    });
    expect(journaled).toBe(plain);
  });

  it('keeps serving while its checkpoints fail for lack of space', () => {
    const engine = new TestEngine();
    const store = new StoreHarness({ engine });
    subscribed(store, 'a');
    insert(store, 'one');
    engine.failsIn = 1;
    store.ranges.journal.drain();
    store.pass(2000);
    expect([engine.failures, store.ranges.journal.isEmpty]).toEqual([1, false]);
    expect(queueOf(store, 'a')).toEqual(['1:one']);
    store.pass(5000);
    expect(copiesOf('one', store, SESSIONS)).toBe(1);
  });

  it('empties the journal when it stops, even directly after a start', () => {
    const crashed = new StoreHarness();
    subscribed(crashed, 'a');
    insert(crashed, 'one');
    const store = crashed.restarted();
    store.ranges.journal.stop();
    insert(store, 'two');
    expect(entriesIn(store.engine, JOURNAL)).toEqual([]);
    expect(queueOf(store, 'a')).toEqual(['1:one', '2:two']);
  });

  it('marks its database for older releases, and is imported whole after a crash', async () => {
    const dataDir = mkdtempSync(join(tmpdir(), 'shoal-journal-'));
    onTestFinished(() => rmSync(dataDir, { recursive: true }));
    writeFileSync(join(dataDir, 'version'), `${STORAGE_VERSION}\n`);
    const open = () => new LmdbEngine({ path: join(dataDir, 'ranges'), durability: 'async' });
    const formatOf = (engine: LmdbEngine) => decodeFormat(engine.physicalGet(KEY_FORMAT), dataDir).version;
    const engine = open();
    const store = new StoreHarness({ engine });
    subscribed(store, 'a');
    expect(formatOf(engine)).toBe(2);
    insert(store, 'one');
    expect(formatOf(engine)).toBe(3);
    await engine.close();

    const file = () => readFileSync(join(dataDir, 'ranges', 'data.mdb'));
    const before = file();
    const stopped = await StoppedNodeDirs.open([dataDir]);
    const [record] = stopped.records();
    expect(readSessionExport(new ByteReader(record!.body))).toMatchObject({
      nextSeq: 2,
      queue: [{ seq: 1 }],
    });
    await stopped.close();
    expect(file().equals(before)).toBe(true);

    const reopened = open();
    expect(formatOf(reopened)).toBe(3);
    store.restarted(reopened).pass(5000);
    expect(formatOf(reopened)).toBe(2);
    await reopened.close();
  });
});

describe('the queue journals of a cluster', () => {
  /** Returns a cluster in which the session `a` has a tail on every store. */
  function clusterWithTails(version?: number) {
    const cluster = new StoreCluster(3, version);
    const replicaOf = ({ ranges }: StoreHarness) => ranges.inbox.proposer.ranges[0]!;
    const leader = cluster.stores.find(store => replicaOf(store).isLeader)!;
    const follower = cluster.stores.findIndex(store => store !== leader);
    const call = (op: number, write: (writer: ByteWriter) => void) => {
      const callId = leader.ask(1, op, write);
      cluster.settle();
      return leader.reply(callId)!;
    };
    const { attachment } = readAttachReply(call(OP.INBOX_ATTACH, attachRequest({ clientId: 'a' })));
    call(OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, to('t')));
    const publish = () => call(OP.INBOX_INSERT, insertRequest(message('t', 'x'.repeat(200))));
    publish();
    /** Lets time pass under a load that keeps the journals from becoming idle. */
    const work = (seconds: number) => {
      for (let left = 2 * seconds; left > 0; left--) {
        publish();
        cluster.pass(500);
      }
    };
    return { cluster, leader, follower, replica: replicaOf(leader), publish, work };
  }

  /** Keeps the tails of an idle store for five seconds, as a failed transaction does. */
  function postponeCheckpoint({ ranges, engine }: StoreHarness): void {
    ranges.journal.replay(engine, true);
  }

  function expectAlike({ stores }: StoreCluster): void {
    const [first, ...others] = stores.map(({ engine }) => recovered(engine));
    for (const other of others) expect(other).toBe(first);
  }

  it('are written before a snapshot is sent, and dropped where it is installed', { tags: 'long' }, () => {
    const { cluster, follower, replica, publish, work } = clusterWithTails();
    const { ranges } = cluster.stores[follower]!;
    postponeCheckpoint(cluster.stores[follower]!);
    cluster.cutOff.add(follower);
    for (let i = 0; i < 30; i++) publish();
    work(3);
    expect(replica.log.snapshot.index).toBeGreaterThan(ranges.raft.replica(replica.rangeId)!.raft.lastIndex);
    cluster.cutOff.clear();
    work(1);
    expectAlike(cluster);
  });

  it('are dropped with a replica that leaves its store', () => {
    const { cluster, leader, follower, replica, work } = clusterWithTails();
    const { ranges, engine } = cluster.stores[follower]!;
    const others = replica.descriptor!.members.filter(({ store }) => store !== ranges.raft.id);
    postponeCheckpoint(cluster.stores[follower]!);
    leader.ranges.raft.configure(replica.rangeId, 77, 1, others);
    work(8);
    expect(ranges.raft.replica(replica.rangeId)).toBeUndefined();
    expect([...entriesIn(engine, SESSIONS), ...entriesIn(engine, JOURNAL)]).toEqual([]);
  });

  it('follow a session whose keys are converted to the current layout', () => {
    const { cluster, leader, follower, work } = clusterWithTails(2);
    cluster.stores[follower]!.ranges.journal.stop();
    cluster.convert();
    work(3);
    expect(leader.ranges.inbox.localSessions.tenantStates.get(TENANT)!.byInstance).toBe(0);
    expectAlike(cluster);
  });
});
