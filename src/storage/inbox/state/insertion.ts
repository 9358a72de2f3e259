import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import { DELAYED_ADDRESS } from '../../../common/contract/delayed.js';
import {
  ANSWER,
  type Answer,
  higherAnswer,
  INSERT_RESULT,
  type InsertResult,
} from '../../../common/contract/inbox.js';
import {
  InsertOutcome,
  InsertReader,
  type InsertTarget,
  isToBeDrawn,
} from '../../../common/contract/inbox-messages.js';
import type { Target } from '../../../common/contract/queue-entry.js';
import { isReturnedId } from '../../../common/contract/will.js';
import { isOrderedKey } from '../../../common/topic/topic.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { type Boundary, contains, intersection, overlap } from '../../kv/kv.js';
import {
  DELAYED_VERSION,
  RETURNS_VERSION,
  RUNS_VERSION,
  SOURCES_VERSION,
  STORING_MEMBER_VERSION,
  YIELD_VERSION,
} from '../../kv/migrate/old-rules.js';
import { ANSWERS_VERSION, ORDERED_GROUPS_VERSION } from '../../kv/replicated/records.js';
import {
  type DeliveredSet,
  hasServed,
  join,
  memberName,
  NO_RECEIVERS,
  unserved,
} from '../format/delivered-set.js';
import type { Chunk } from '../format/message-commands.js';
import {
  EVERYBODY,
  readBegin,
  readBeginWill,
  readPartHead,
  readPartProgress,
} from '../format/message-commands.js';
import {
  addMembers,
  deliveredIn,
  markBytes,
  NO_PROGRESS,
  type Progress,
  progressBytes,
  readPartialMark,
  readProgress,
} from '../format/progress.js';
import { EntryBuilder, isSameTarget } from './entry-builder.js';
import { RunMessages } from './entry-run.js';
import { drawYounger } from './group-draw.js';
import type { PublisherDedup } from './publisher-dedup.js';
import type { Queue } from './queue.js';
import type { RangeMeta } from './range-meta.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';
import { clientsIn, keysOfChunk } from './subscriber-chunks.js';
import type { ClientTest, MatchedSession } from './subscribers.js';

/** A run with larger entries would save nothing, and would need a buffer of its own. */
const RUN_BYTES_MAX = 24 * 1024; // @tiny 512 8192

type Receivers = readonly (Target & { readonly clientId: string; readonly group?: string })[];
/** A target that `hasLeft` its ordered group, or no longer stores such messages, returns them to the group. */
type CheckedTarget = InsertTarget & { readonly hasLeft?: true };
/** Returns the current message's receivers. With No Local it makes a new list, so `gather` needs no publisher. */
type Match = () => Receivers;

/** Puts a message into the queue of every matching session that has not received it before (delivered-set.ts). */
export class Insertion {
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly publishers: PublisherDedup;
  private readonly queue: Queue;
  private readonly request = new InsertReader();
  private readonly entries: EntryBuilder;
  private readonly outcome = new InsertOutcome();
  private readonly adjacent = new RunMessages();

  constructor(sessions: Sessions, meta: RangeMeta, publishers: PublisherDedup, queue: Queue) {
    this.sessions = sessions;
    this.meta = meta;
    this.publishers = publishers;
    this.queue = queue;
    this.entries = new EntryBuilder(this.request, meta, sessions);
  }

  /**
   * Applies an INSERT for the subscribers within `chunk`. The first chunk of a message also serves its targets, and
   * the last one marks its QoS 2 packet id as received. If the range holds only a part of the tenant, the message has
   * neither targets nor chunks.
   */
  insert(input: ByteReader, writer: KvWriter, output: ByteWriter, chunk = EVERYBODY): void {
    const { source, hasSources, tenant, packetId, deduplicationId } = this.request
      .over(input)
      .readTargets(!this.meta.earlyRules?.ignoresDeduplicationIds);
    const outcome = this.outcome.begin(output);
    const session = source === 0 ? undefined : this.sessions.attachedIn(this.meta, source);
    if (source !== 0 && session === undefined) return outcome.end(STATUS.GONE);
    if (hasSources && this.meta.version < SOURCES_VERSION) return outcome.end(STATUS.GONE);
    if (this.meta.placements.isMovedOut(tenant)) return outcome.end(STATUS.NO_QUORUM);
    if (this.request.hasMarks) this.insertEachAndMark(tenant, writer);
    else if (session !== undefined && packetId !== 0) this.insertAndMark(session, chunk, writer);
    else if (deduplicationId === 0) this.deliver(tenant, chunk, NO_RECEIVERS, writer);
    else {
      const before = readProgress(this.meta.seenIds.get(deduplicationId, writer));
      const served = this.deliver(tenant, chunk, before.delivered, writer);
      this.noteSeen(before, this.deliveredOf(chunk, served), writer);
    }
    outcome.end(STATUS.OK);
  }

  /** Each message may be a repeat that some or all of its receivers have, so the batch is not matched as a whole. */
  private insertEachAndMark(tenant: string, writer: KvWriter): void {
    const { request, outcome } = this;
    request.forEachAlone(index => {
      if (index > 0) outcome.next();
      const session = this.sessions.attachedIn(this.meta, request.source);
      request.partPublisher = session?.clientId;
      if (request.source !== 0 && session === undefined) outcome.refuse(STATUS.GONE);
      else if (session !== undefined && request.packetId !== 0)
        this.insertAndMark(session, EVERYBODY, writer);
      else this.deliver(tenant, EVERYBODY, NO_RECEIVERS, writer);
    });
  }

  private insertAndMark(session: SessionRecord, chunk: Chunk, writer: KvWriter): void {
    const { keys, journal } = this.sessions;
    const { packetId } = this.request;
    const stored = journal.getReceipt(session, packetId, writer);
    if (stored?.length === 0) return this.outcome.addEarlier(this.request.answer && ANSWER.TAKEN);
    const mark = readPartialMark(stored);
    const noted = deliveredIn(this.publishers.noteOf(session, packetId, writer), mark.number);
    const before = join(mark.delivered, noted);
    this.outcome.addEarlier(before.answer);
    const served = this.deliver(session.tenant, chunk, before, writer);
    const answer = this.storedAnswer && higherAnswer(this.storedAnswer, this.request.answer);
    if (stored === undefined && chunk.to === '') return this.queue.addMark(session, packetId, answer, writer);
    const value =
      chunk.to === ''
        ? markBytes(answer)
        : progressBytes({ ...mark, delivered: join(before, this.deliveredOf(chunk, served)) });
    writer.put(keys.received(session, packetId), value);
  }

  /** The answer of this range's sessions to the current message, or NONE if it is not to be kept. */
  private get storedAnswer(): Answer {
    const isKept = this.request.answer !== ANSWER.NONE && this.meta.version >= ANSWERS_VERSION;
    return isKept ? this.outcome.answer : ANSWER.NONE;
  }

  /** Applies BEGIN, the first step of a QoS 2 message for several ranges (inbox/insert/delivery.ts). */
  begin(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { sessions, meta } = this;
    const { attachment, packetId, members } = readBegin(input);
    const session = sessions.attachedIn(meta, attachment);
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    const stored = sessions.journal.getReceipt(session, packetId, writer);
    if (stored?.length === 0) return;
    const mark = readPartialMark(stored);
    const number = mark.number || meta.nextNumber();
    const value = progressBytes({ ...mark, number, members: addMembers(mark.members, members) });
    writer.put(sessions.keys.received(session, packetId), value);
    output.raw(value);
  }

  /** Applies BEGIN_WILL, which makes all attempts to publish a will address the same members. */
  beginWill(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { seenIds, placements } = this.meta;
    const { tenant, deduplicationId, nowMs, members } = readBeginWill(input);
    const isMovedOut = placements.isMovedOut(tenant);
    output.u8(isMovedOut ? STATUS.NO_QUORUM : STATUS.OK);
    if (isMovedOut) return;

    const before = readProgress(seenIds.get(deduplicationId, writer));
    const value = progressBytes({ ...before, members: addMembers(before.members, members) });
    seenIds.put(deduplicationId, nowMs, value, writer);
    output.raw(value);
  }

  /** Queues the message for its subscribers and targets, and returns the targets that were served. */
  private deliver(
    tenant: string,
    chunk: Chunk,
    delivered: DeliveredSet,
    writer: KvWriter,
  ): readonly InsertTarget[] {
    const { request } = this;
    const state = this.sessions.tenantStates.get(tenant);
    if (request.isForAll && state !== undefined)
      this.toSubscribers(
        tenant,
        chunk,
        this.clientFilter(tenant, delivered, this.meta.partOf(state.span)),
        writer,
      );
    if (chunk.from !== '' || request.targets.length === 0) return NONE;
    const served = unserved(delivered, request.targets).map(one =>
      isToBeDrawn(one) ? this.withMember(tenant, one, writer) : one,
    );
    this.toTargets(tenant, served, writer);
    return served;
  }

  /** Chooses a member of a shared group. If there is none, the client id stays empty and the range reports GONE for it. */
  private withMember(tenant: string, one: InsertTarget, reader: KvReader): InsertTarget {
    const { sessions } = this;
    const { version } = this.meta;
    const { qos, retain, publishedAtMs } = this.request.message;
    const pick = (isMeant?: ClientTest) =>
      sessions
        .subscribersOf(tenant)
        ?.pick(one.group, one.draw, qos, retain, version >= STORING_MEMBER_VERSION, isMeant);
    const member =
      version >= YIELD_VERSION ? drawYounger(sessions, reader, tenant, publishedAtMs, pick) : pick();
    return { ...one, qos, ...member };
  }

  /**
   * Applies an INSERT_PART, which serves some clients of a tenant that spans several ranges (inbox/insert/delivery.ts).
   */
  insertPart(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { publishers, meta, sessions } = this;
    const { scope, stamp, chunk } = readPartHead(input);
    const { tenant, packetId, isForAll, deduplicationId, targets } = this.request
      .over(input)
      .readTargets(!meta.earlyRules?.ignoresDeduplicationIds);
    const outcome = this.outcome.begin(output);
    if (stamp !== undefined && !publishers.admits(stamp, writer)) return outcome.end(STATUS.GONE);
    if (meta.placements.isMovedOut(tenant)) return outcome.end(STATUS.NO_QUORUM);
    const isMarked = stamp !== undefined && packetId !== 0;
    const before = isMarked
      ? readPartProgress(input)
      : readProgress(deduplicationId === 0 ? undefined : meta.seenIds.get(deduplicationId, writer));
    const { number } = before;
    // A QoS 2 message without a number would leave a note that no PUBREL removes.
    if (isMarked && number === 0 && !meta.earlyRules) return outcome.end(STATUS.UNAVAILABLE);
    const note = isMarked ? publishers.noteOf(stamp, packetId, writer) : NO_PROGRESS;
    if (note.number > number) return outcome.end(STATUS.GONE);
    const delivered = join(before.delivered, deliveredIn(note, number));
    outcome.addEarlier(delivered.answer);
    if (isForAll) this.toSubscribers(tenant, chunk, this.clientFilter(tenant, delivered, scope), writer);
    const served = targets.filter(
      one => contains(scope, sessions.keys.client(tenant, one.clientId)) && !hasServed(delivered, one),
    );
    this.toTargets(tenant, served, writer);
    if (isMarked)
      publishers.addNote(
        stamp,
        packetId,
        { number, delivered: this.deliveredOf(chunk, served, scope) },
        writer,
      );
    else if (deduplicationId !== 0) this.noteSeen(before, this.deliveredOf(chunk, served, scope), writer);
    outcome.end(STATUS.OK);
  }

  /**
   * Returns a predicate for the clients that are in `scope` and do not have the message, or undefined if all qualify.
   */
  private clientFilter(tenant: string, { spans }: DeliveredSet, scope?: Boundary): ClientFilter {
    const isInScope = scope && clientsIn(tenant, scope);
    if (spans.length === 0) return isInScope;
    return clientId => {
      if (isInScope?.(clientId) === false) return false;
      const key = this.sessions.keys.client(tenant, clientId);
      return !spans.some(span => contains(span, key));
    };
  }

  private toSubscribers(tenant: string, chunk: Chunk, clientFilter: ClientFilter, writer: KvWriter): void {
    const { request } = this;
    const hasCopies = !this.meta.earlyRules;
    const subscribers = this.sessions.subscribersOf(tenant);
    if (subscribers === undefined) return;
    const isWhole = chunk.from === '' && chunk.to === '';
    let last: readonly MatchedSession[] | undefined;
    const match = (): readonly MatchedSession[] => {
      if (last === undefined || (request.isMixed && !(isWhole && subscribers.matchesAsLast(request))))
        last = subscribers.match(request, chunk, hasCopies, clientFilter);
      return last;
    };
    let mayRun = isWhole;
    for (let at = 0; at < request.count; at++) {
      if (!this.moveTo(at)) continue;
      const matched = match();
      if (matched.length === 0) continue;
      const count: number = mayRun ? this.insertRun(tenant, at, matched, match, writer) : 0;
      mayRun = count > 0;
      if (mayRun) {
        at += count - 1;
        continue;
      }
      // A chunk may be small, but its message has many receivers.
      this.entries.begin(isWhole ? matched : undefined, writer);
      this.toMatched(tenant, matched, writer);
    }
  }

  /** Moves to the request's message at `index`, which must be the next one. Returns false if its source is refused. */
  private moveTo(index: number): boolean {
    const { request, outcome } = this;
    if (index > 0) outcome.next();
    if (request.isBatch) request.nextPart();
    if (!request.hasSources) return true;
    request.partPublisher = this.sessions.attachedIn(this.meta, request.partSource)?.clientId;
    if (request.partSource === 0 || request.partPublisher !== undefined) return true;
    outcome.refuse(STATUS.GONE);
    return false;
  }

  private toMatched(tenant: string, matched: readonly MatchedSession[], writer: KvWriter): void {
    this.queue.beginMessage(this.request);
    for (const wanted of matched) {
      if (wanted.session?.isCached !== true)
        wanted.session = this.sessions.load(tenant, wanted.clientId, writer);
      if (wanted.session === undefined || (wanted.qos === 0 && !wanted.session.queuesQos0)) continue;
      const entry = this.entries.entryFor(wanted, writer);
      this.outcome.add(wanted.clientId, this.queue.enqueue(wanted.session, entry, writer));
    }
  }

  private toTargets(tenant: string, named: readonly InsertTarget[], writer: KvWriter): void {
    const all = named.map(one => this.asSubscribed(tenant, one));
    let mayRun =
      all.length === 1 &&
      all[0]!.clientId !== DELAYED_ADDRESS &&
      !all[0]!.hasLeft &&
      this.request.deduplicationId === 0;
    for (let at = 0; at < this.request.count && all.length > 0; at++) {
      if (!this.moveTo(at)) continue;
      const count: number = mayRun ? this.insertRun(tenant, at, all, undefined, writer) : 0;
      mayRun = count > 0;
      if (mayRun) {
        at += count - 1;
        continue;
      }
      this.entries.begin(all, writer);
      this.queue.beginMessage(this.request);
      for (const one of all) this.outcome.add(one.clientId, this.toTarget(tenant, one, writer));
    }
  }

  /** Gives the member of an ordered group its subscription's options. The publisher's thread knows only a recent list. */
  private asSubscribed(tenant: string, one: InsertTarget): CheckedTarget {
    const { clientId, group } = one;
    if (clientId === '' || !isOrderedKey(group) || this.meta.version < ORDERED_GROUPS_VERSION) return one;
    const { qos, retain } = this.request.message;
    const member = this.sessions.subscribersOf(tenant)?.member(group, clientId, qos, retain);
    if (member === undefined) return { ...one, hasLeft: true };
    return { clientId, group, draw: 0, qos: member.qos, retain: member.retain, ids: member.ids };
  }

  private toTarget(tenant: string, one: CheckedTarget, writer: KvWriter): InsertResult {
    const { request } = this;
    if (one.clientId !== DELAYED_ADDRESS || this.meta.version < DELAYED_VERSION)
      return this.toClient(tenant, one, writer);
    const { payloadStart, payloadEnd } = request.message;
    const envelope = request.bytes.subarray(payloadStart, payloadEnd);
    return this.sessions.delayed.insert(tenant, envelope, this.meta, writer);
  }

  private toClient(tenant: string, one: CheckedTarget, writer: KvWriter): InsertResult {
    const { clientId, group } = one;
    const { entries, meta, queue } = this;
    const isMember = group !== '' && clientId !== '' && !meta.earlyRules;
    if (isMember && one.qos > 0 && meta.version >= RETURNS_VERSION) {
      const entry = entries.memberEntryFor(one, group, writer);
      const isReturned = isReturnedId(this.request.deduplicationId);
      if (!one.hasLeft) return queue.enqueueReturnable({ tenant, clientId }, entry, isReturned, writer);
      queue.addReturned({ tenant, clientId }, entry, writer);
      return INSERT_RESULT.QUEUED;
    }
    const session = this.sessions.load(tenant, clientId, writer);
    if (session === undefined || one.hasLeft) return INSERT_RESULT.GONE;
    // A QoS 0 copy never moves, but the member's publishers must if it stays away.
    if (isOrderedKey(group) && meta.version >= ORDERED_GROUPS_VERSION) queue.markGroupMessages(session);
    const entry = isMember ? entries.memberEntryFor(one, '', writer) : entries.entryFor(one, writer);
    return queue.enqueue(session, entry, writer);
  }

  /**
   * Queues the current message, which has `index`, and the following ones with the same receivers as one run (entry-run.ts).
   * It does so only if that has exactly the effects of queuing them singly. Returns their number, or 0 if it has changed
   * nothing. Without `match`, the request names the receivers of all its messages.
   */
  private insertRun(
    tenant: string,
    index: number,
    receivers: Receivers,
    match: Match | undefined,
    writer: KvWriter,
  ): number {
    const { request, adjacent, queue } = this;
    if (index + 1 === request.count || !request.isPartWhole || this.meta.version < RUNS_VERSION) return 0;
    const sessions = this.sessionsOf(tenant, receivers, writer);
    if (sessions === undefined || queue.follows(request)) return 0;
    this.gather(request.count - index, receivers, match);
    request.moveBackTo(adjacent.starts[0]!);
    const { count } = adjacent;
    if (count === 1 || this.entries.becomesBody(adjacent.largestSize, receivers, writer)) return 0;
    const { group = '' } = receivers[0]!;
    const head = this.entries.headOf(receivers[0]!, group !== '', group).view();
    const bytes = adjacent.size + count * head.length;
    queue.beginMessage(request);
    if (!sessions.every(session => queue.takesRun(session, count, bytes, head.length + request.partBytes)))
      return 0;

    const run = this.sessions.journal.newRun(head, adjacent);
    for (const session of sessions) {
      if (group !== '') queue.markGroupMessages(session);
      queue.enqueueRun(session, run, writer);
    }
    request.moveBackTo(adjacent.starts[count - 1]!);
    this.outcome.addQueued(count, sessions.length);
    return count;
  }

  /** Collects at most `countMax` messages. It leaves the request at the last of them, or at the one behind it. */
  private gather(countMax: number, receivers: Receivers, match: Match | undefined): void {
    const { request, adjacent, sessions, meta } = this;
    const { noCapacity } = request.message;
    adjacent.reset(request.bytes);
    adjacent.add(request);
    while (adjacent.count < countMax) {
      request.nextPart();
      if (
        adjacent.size + request.partBytes > RUN_BYTES_MAX ||
        request.message.noCapacity !== noCapacity ||
        (request.hasSources && request.partSource !== 0 && !sessions.attachedIn(meta, request.partSource)) ||
        this.queue.follows(request) ||
        (match !== undefined && match() !== receivers)
      )
        return;
      adjacent.add(request);
    }
  }

  /** Returns the receivers' sessions, if all are connected and each gets one copy of the same entries. */
  private sessionsOf(tenant: string, receivers: Receivers, writer: KvWriter): SessionRecord[] | undefined {
    const sessions: SessionRecord[] = [];
    for (const one of receivers) {
      if (one.qos === 0 || !isSameTarget(one, receivers[0]!)) return undefined;
      const session = this.sessions.load(tenant, one.clientId, writer);
      if (!session?.isAttached) return undefined;
      sessions.push(session);
    }
    return sessions.length === 1 || new Set(sessions).size === sessions.length ? sessions : undefined;
  }

  /** Returns the set of clients to which the current request has delivered the message. */
  private deliveredOf(chunk: Chunk, served: readonly InsertTarget[], within?: Boundary): DeliveredSet {
    const { tenant, isForAll } = this.request;
    const scope = within ?? this.sessions.keys.ofTenant(tenant);
    const span = keysOfChunk(tenant, chunk, scope);
    const spans = isForAll && overlap(span, scope) ? [intersection(span, scope)] : [];
    return { spans, named: served.map(memberName), answer: this.storedAnswer };
  }

  private noteSeen(before: Progress, now: DeliveredSet, writer: KvWriter): void {
    const { deduplicationId, message } = this.request;
    const value = progressBytes({ ...before, delivered: join(before.delivered, now) });
    this.meta.seenIds.put(deduplicationId, message.publishedAtMs, value, writer);
  }
}

type ClientFilter = ((clientId: string) => boolean) | undefined;

const NONE: readonly never[] = [];
