import { assert } from '../../common/base/assert.js';
import type { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { STATUS } from '../../common/contract/contract.js';
import { readAttachment, readPass, readQueueReport, withQueueFlags } from '../../common/contract/inbox.js';
import { readQos0Change } from '../../common/contract/qos0.js';
import { readRepair } from '../../common/contract/queue-repair.js';
import {
  OPTION,
  readCursors,
  readFilters,
  readSubscriptions,
  writeCursors,
} from '../../common/contract/subscription.js';
import { ImportProgress } from '../kv/coprocessor/import-progress.js';
import type { Placements } from '../kv/coprocessor/placements.js';
import type { KvReader, KvWriter } from '../kv/engine/engine.js';
import { compareKeys, kindAt, SERVICE, tenantOf } from '../kv/keys.js';
import {
  type Boundary,
  type Coprocessor,
  counterAfterLoss,
  isEmpty,
  NO_HINTS,
  type RangeHints,
  type RangeSplit,
} from '../kv/kv.js';
import {
  BACKLOG_VERSION,
  CAPACITY_VERSION,
  earlyRulesOf,
  POLICY_VERSION,
  QOS0_VERSION,
  RETAINED_CURSOR_VERSION,
} from '../kv/migrate/old-rules.js';
import { INBOX_COMMAND } from './format/commands.js';
import { readPin } from './format/import-commands.js';
import { KIND } from './format/keys.js';
import { readChunk } from './format/message-commands.js';
import { readEvict, readLimits } from './format/queue-commands.js';
import { readAlive, readDetachLost, readDue, readNumbers, readRekey } from './format/session-commands.js';
import { readSubscriptionCursor, readSubscriptionValue, subscriptionValue } from './format/values.js';
import { rekey } from './migrate/rekey.js';
import { BodyPins } from './state/body-pins.js';
import { limitsAt } from './state/growth.js';
import { SessionImporter } from './state/import.js';
import { Insertion } from './state/insertion.js';
import { SessionLifecycle } from './state/lifecycle.js';
import { skipMember } from './state/ordered-groups.js';
import { PublisherDedup } from './state/publisher-dedup.js';
import { optionsIn } from './state/qos0-queues.js';
import { Queue } from './state/queue.js';
import { hintsOf } from './state/range-hints.js';
import { RangeMeta } from './state/range-meta.js';
import { exchangeCursors } from './state/retained-cursors.js';
import type { Sessions } from './state/sessions.js';
import { RangeTally } from './state/tallies.js';

/**
 * Component `inbox` stores persistent sessions, their subscriptions and their queued messages. contract/inbox.ts
 * defines the requests. Sessions belong to the whole cluster: they live in replicated ranges (kv/replicated), and a
 * range can be split between any two clients. Each folder imports only those above it, and this coprocessor stands behind
 * `state/`. The two are the state machine that all replicas run alike. The later folders are the work of one store, as
 * the gateway of its connections and as the server of its replicas.
 *
 * | folder | purpose | start at |
 * | --- | --- | --- |
 * | format/ | the layouts of keys, values, commands and reads, each writer beside its reader | format/keys.ts, format/commands.ts |
 * | state/ | sessions, queues and their journal, subscriptions, and the effect of each command | state/lifecycle.ts, state/insertion.ts, state/journal.ts |
 * | push/ | bringing queued messages to the connections of this gateway and of others | push/dispatcher.ts, push/attachments.ts |
 * | announce/ | telling other threads the filters and the keys of this store's ranges | announce/range-filters.ts |
 * | backlog/ | the limits of queues, and the disk space and budget into which they may grow | backlog/capacity-grants.ts |
 * | background/ | a leader's work: expiry, evictions, wills, and returned and delayed messages | background/sweeper.ts |
 * | operator/ | what operators see of sessions and delayed messages | operator/session-reader.ts |
 * | attach/ | giving a session to a connection, and detaching those of an earlier incarnation | attach/claims.ts |
 * | insert/ | routing commands to ranges; messages for several ranges or very many sessions | insert/range-router.ts |
 * | service/ | the requests of mqtt threads, and the order of all parts in a turn | service/service.ts |
 *
 * Invariants
 * - A message is one command per range for up to a thousand matching sessions; each replica finds the sessions when it
 *   applies the command. A subscription or a session's end counts if it precedes the message in the log, and not
 *   otherwise.
 * - A session's sequence numbers rise by one per queued message and are never reused, even after the queue has emptied.
 * - `SessionRecord.attachment` names the connection that owns a session. Commands from any other connection have no effect.
 * - A delayed ATTACH whose client has connected elsewhere in the meantime neither takes over nor ends a session.
 * - A detached session that can expire has exactly one `x` entry, at `SessionRecord.dueMs`. A delayed will has exactly one
 *   `v` entry, at `SessionRecord.willDueMs`. A will that fires is separated from its session, and the client cannot attach
 *   until the will has been published. A client that returns and publishes "online" is thus never contradicted by its
 *   old will.
 * - The effect of a command depends only on its bytes and on the stored entries. Limits and the time travel in the
 *   commands.
 * - All ranges of a store share one in-memory state, so a split or merge rebuilds nothing. Each range ignores the
 *   clients outside its boundary.
 *
 * Limits: base/queue-policy.ts bounds each queue, within the `BacklogCapacity` of its range. An ended session is deleted in
 * steps.
 *
 * A message for many sessions is written once to the journal. From 256 bytes on it also
 * stays single after a checkpoint; a smaller one is then stored once per session, because it costs little more than its
 * key. All subscriptions are held in memory, at about 100 bytes each, and are read at start-up. One thread applies all
 * ranges of a store, so the slowest node bounds the throughput of a store group.
 *
 * Differences from BifroMQ: BifroMQ serves an inbox through its range's leader and queues QoS 0 too. Here a node with a
 * replica serves its clients from that, QoS 0 is queued only on request and for absent clients, and packet ids are
 * derived from sequence numbers.
 */
export class InboxCoprocessor implements Coprocessor {
  readonly meta: RangeMeta;
  readonly placements: Placements;
  readonly publishers: PublisherDedup;
  readonly tally = new RangeTally();
  private readonly sessions: Sessions;
  private readonly lifecycle: SessionLifecycle;
  private readonly queue: Queue;
  private readonly insertion: Insertion;
  readonly importProgress: ImportProgress;
  readonly pins: BodyPins;
  readonly importer: SessionImporter;
  private lastHints = NO_HINTS;

  constructor(rangeId: number, sessions: Sessions) {
    this.sessions = sessions;
    this.meta = new RangeMeta(rangeId);
    this.placements = this.meta.placements;
    this.publishers = new PublisherDedup(sessions, this.meta);
    this.lifecycle = new SessionLifecycle(sessions, this.meta, this.publishers);
    this.queue = new Queue(sessions, this.meta, this.publishers);
    this.insertion = new Insertion(sessions, this.meta, this.publishers, this.queue);
    this.importProgress = new ImportProgress(SERVICE.SESSIONS, rangeId);
    this.pins = new BodyPins(rangeId, sessions.journal.bodies);
    this.importer = new SessionImporter(
      sessions,
      this.meta,
      this.lifecycle,
      this.queue,
      this.importProgress,
      this.pins,
    );
  }

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { sessions } = this;
    sessions.refresh(writer);
    sessions.tallies.current = this.tally;
    this.apply(input, writer, output);
    sessions.tallies.current = undefined;
  }

  /** The loss of an ACKED only repeats a message at QoS 1, or a PUBREL. LIMITS opens every entry. */
  needsFlush(command: ByteReader): boolean {
    const kind = command.u8();
    return kind !== INBOX_COMMAND.ACKED && kind !== INBOX_COMMAND.LIMITS;
  }

  private apply(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { queue, insertion, lifecycle } = this;
    const kind = input.u8();
    switch (kind) {
      case INBOX_COMMAND.INSERT:
        return insertion.insert(input, writer, output);
      case INBOX_COMMAND.INSERT_CHUNK:
        return insertion.insert(input, writer, output, readChunk(input));
      case INBOX_COMMAND.ACKED:
        return queue.acked(input, writer);
      case INBOX_COMMAND.RECEIVED:
        return queue.received(input, writer, output);
      case INBOX_COMMAND.RELEASED:
        return queue.released(input, writer, output);
      case INBOX_COMMAND.LIMITS:
        queue.growth.settings = readLimits(input, this.meta.version);
        return;
      case INBOX_COMMAND.CAPACITY:
        return this.meta.capacity.applyGrant(input);
      case INBOX_COMMAND.ATTACH:
        return lifecycle.attach(input, writer, output);
      case INBOX_COMMAND.DETACH:
        return lifecycle.detach(input, writer, output);
      case INBOX_COMMAND.PASS:
        return void output.u8(lifecycle.pass(readPass(input), writer));
      case INBOX_COMMAND.SUBSCRIBE:
        return this.subscribe(input, writer, output);
      case INBOX_COMMAND.UNSUBSCRIBE:
        return this.unsubscribe(input, writer, output);
      case INBOX_COMMAND.DETACH_STORE:
        return lifecycle.detachStore(input, writer);
      case INBOX_COMMAND.DETACH_LOST:
        return lifecycle.detachLost(readDetachLost(input), writer);
      case INBOX_COMMAND.ALIVE:
        return this.meta.downtime.alive(readAlive(input), writer);
      case INBOX_COMMAND.EXPIRE:
        return lifecycle.expire(readDue(kind, input), writer);
      case INBOX_COMMAND.EVICT:
        return lifecycle.evict(readEvict(input), writer);
      case INBOX_COMMAND.WILLS_DUE:
        return lifecycle.willsDue(readDue(kind, input), writer);
      case INBOX_COMMAND.WILL_DONE:
        return lifecycle.willDone(input, writer);
      case INBOX_COMMAND.COLLECT:
        return lifecycle.garbage.collect(readDue(kind, input), writer);
      case INBOX_COMMAND.PLACE:
        return lifecycle.applyPlacement(input, writer);
      case INBOX_COMMAND.INSERT_PART:
        return insertion.insertPart(input, writer, output);
      case INBOX_COMMAND.BEGIN:
        return insertion.begin(input, writer, output);
      case INBOX_COMMAND.BEGIN_WILL:
        return insertion.beginWill(input, writer, output);
      case INBOX_COMMAND.RELEASE_PART:
        return this.publishers.releasePart(input, writer, output);
      case INBOX_COMMAND.MARK:
        return queue.mark(input, writer, output);
      case INBOX_COMMAND.FORGET:
        return this.publishers.forget(input, writer);
      case INBOX_COMMAND.NUMBERS:
        return void output.u53(this.meta.nextNumber(readNumbers(input)));
      case INBOX_COMMAND.ATTACH_AS:
        return lifecycle.attach(input, writer, output, readAttachment(input));
      default:
        this.applyRemoval(kind, input, writer, output);
    }
  }

  /** Applies the commands that remove messages which no client has acknowledged. */
  private applyRemoval(kind: number, input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { queue } = this;
    switch (kind) {
      case INBOX_COMMAND.RETURN:
        return queue.returnAway(input, writer);
      case INBOX_COMMAND.SKIP_MEMBER:
        return skipMember(this.sessions, this.meta, input, writer);
      case INBOX_COMMAND.EXPIRE_MESSAGES:
        return queue.expireMessages(input, writer);
      case INBOX_COMMAND.RETURN_DONE:
        return this.sessions.groupMessages.done(input, writer);
      case INBOX_COMMAND.DELAYED_DELETE:
        return this.sessions.delayed.delete(input, this.meta, writer, output);
      default:
        this.applyImport(kind, input, writer);
    }
  }

  private applyImport(kind: number, input: ByteReader, writer: KvWriter): void {
    switch (kind) {
      case INBOX_COMMAND.ADD:
        return this.importer.add(input, writer);
      case INBOX_COMMAND.ADD_QUEUED:
        return this.importer.addQueued(input, writer);
      case INBOX_COMMAND.ADD_DELAYED:
        return this.importer.addDelayed(input, writer);
      case INBOX_COMMAND.PIN:
        return this.pins.pin(readPin(input).value, writer);
      case INBOX_COMMAND.UNPIN:
        return this.pins.unpin(writer);
      case INBOX_COMMAND.REKEY:
        return rekey(this.sessions, this.meta, readRekey(input), writer);
      default:
        assert(false, 'an inbox command is one of INBOX_COMMAND');
    }
  }

  private subscribe(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { sessions } = this;
    const session = sessions.attachedIn(this.meta, readAttachment(input));
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    output.u53(session.nextSeq);
    for (const subscription of readSubscriptions(input)) {
      subscription.options = optionsIn(session, subscription.options);
      const { filter, options, subscriptionId } = subscription;
      const key = sessions.keys.filter(session, filter);
      const previous = writer.get(key);
      const replaced = previous && readSubscriptionValue(filter, previous);
      const changed = replaced?.subscriptionId === subscriptionId ? replaced.options ^ options : -1;
      if (changed === 0 && readSubscriptionCursor(previous!).length === 0) continue;
      writer.put(key, subscriptionValue(sessions.value, subscription));
      // The index does not have the mark.
      if ((changed & ~OPTION.AWAITS_RETAINED) === 0) continue;
      if (replaced !== undefined) sessions.unsubscribed(session, replaced);
      sessions.subscribed(session, subscription);
    }
    const report = this.meta.earlyRules ? undefined : readQueueReport(input);
    if (report === undefined) return;
    const { limits, isStalled, flags } = report;
    session.queueLimits = limits;
    if (isStalled !== undefined && this.meta.version >= BACKLOG_VERSION) session.isStalled = isStalled;
    if (flags !== undefined && this.meta.version >= CAPACITY_VERSION) {
      session.queueLimits &&= limitsAt(this.meta.version, withQueueFlags(session.queueLimits, flags));
      output.u8(1);
    }
    const qos0Change = this.meta.version >= QOS0_VERSION ? readQos0Change(input) : undefined;
    if (qos0Change !== undefined) {
      this.queue.qos0.change(session, qos0Change, writer);
      output.u8(1);
    }
    sessions.touch(session);
  }

  private unsubscribe(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { sessions } = this;
    const session = sessions.attachedIn(this.meta, readAttachment(input));
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    for (const filter of readFilters(input)) {
      const key = sessions.keys.filter(session, filter);
      const previous = writer.get(key);
      if (previous === undefined) continue;
      sessions.unsubscribed(session, readSubscriptionValue(filter, previous));
      writer.remove(key);
    }
    if (input.remaining > 0 && this.meta.version >= RETAINED_CURSOR_VERSION)
      writeCursors(output, exchangeCursors(sessions, session, readCursors(input), writer));
    this.queue.repairs.report(session, readRepair(input), writer, output);
  }

  query(_input: ByteReader, _reader: KvReader, _output: ByteWriter): void {
    assert(false, 'the inbox takes no queries, because its service reads the entries directly');
  }

  finish(writer: KvWriter): void {
    this.sessions.finish(writer);
    this.meta.finish(writer);
    this.importProgress.finish(writer);
  }

  reset(boundary: Boundary, reader: KvReader, isReshaped = false): void {
    this.meta.reset(boundary, reader);
    this.publishers.reset(reader);
    this.importProgress.reset();
    this.pins.reset(reader);
    this.sessions.tallies.recount(this.tally, boundary);
    if (isReshaped) return;
    this.sessions.listener?.reset();
    this.sessions.loader.need(boundary);
  }

  recover(nowMs: number, writer: KvWriter): void {
    const { sessions } = this;
    sessions.refresh(writer);
    sessions.tallies.current = this.tally;
    this.meta.advanceTo(counterAfterLoss(nowMs));
    this.lifecycle.detachRange(nowMs, writer);
    sessions.tallies.current = undefined;
  }

  countByTenant(): (readonly [tenant: string, count: number])[] {
    return Array.from(this.tally.byTenant, ([tenant, { sessions }]) => [tenant, sessions]);
  }

  setVersion(version: number): void {
    this.meta.version = version;
    this.meta.earlyRules = earlyRulesOf(version);
  }

  // -- Splits and merges ---------------------------------------------------------------------------------------

  hints(): RangeHints {
    const { tally, lastHints } = this;
    const { sample, listener } = this.sessions;
    const hints = hintsOf(this.meta.boundary, tally, sample, listener?.storedShare() ?? 1);
    const isSame = hints.bytes === lastHints.bytes && hints.sessions === lastHints.sessions;
    // Callers poll until they get the same object twice, so an unfinished count returns a new one.
    if (!tally.isExact || !isSame || compareKeys(lastHints.splitKey, hints.splitKey) !== 0)
      this.lastHints = hints;
    return this.lastHints;
  }

  checkSplit(key: Uint8Array, reader: KvReader): string | undefined {
    const at = kindAt(key);
    if (at === 0 || at === key.length) return undefined;
    if (key[at] !== KIND.CLIENTS || key.includes(0, at)) return 'name a tenant, or TENANT/CLIENT';
    const previous = [KIND.SESSION, KIND.FIRED_WILL, KIND.GARBAGE].map(kind =>
      this.sessions.keys.ofKind(tenantOf(key), kind),
    );
    if (previous.every(span => !this.meta.has(span.start) || isEmpty(reader, span))) return undefined;
    return 'the sessions of that tenant are still being converted to the storage format of this release; try again later';
  }

  mergeFingerprint(reader: KvReader): number {
    return (this.importProgress.digest(reader) ^ this.placements.digest) >>> 0;
  }

  split(split: RangeSplit, writer: KvWriter): void {
    this.publishers.split(split, writer);
    this.pins.split(split.child, writer);
    if (this.meta.version >= POLICY_VERSION) this.meta.capacity.split(split.child, writer);
  }

  absorb(_boundary: Boundary, absorbed: number, writer: KvWriter): void {
    this.meta.absorb(absorbed, writer);
    this.publishers.absorb(absorbed, writer);
    this.pins.absorb(absorbed, writer);
  }
}
