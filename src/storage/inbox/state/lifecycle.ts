import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { DELAYED_ADDRESS } from '../../../common/contract/delayed.js';
import { isNewer } from '../../../common/contract/fence.js';
import {
  ANSWER,
  type Answer,
  type AttachRequest,
  type PassRequest,
  readAttach,
  readDetach,
  readWillDelay,
  WILL,
} from '../../../common/contract/inbox.js';
import { remainingSeconds } from '../../../common/contract/message.js';
import { isOwnedBy, LOCAL, mayTake, withoutOverride } from '../../../common/contract/owner.js';
import { PHASE } from '../../../common/contract/placement.js';
import { QOS0_MODE } from '../../../common/contract/qos0.js';
import { lifetimeOf } from '../../../common/contract/queue-entry.js';
import { REPAIR } from '../../../common/contract/queue-repair.js';
import { STOP_GRACE_MS } from '../../../common/contract/session-dict.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, prefixEnd, readOrdered53 } from '../../kv/keys.js';
import { EXPIRY_LIMIT_VERSION, FENCE_VERSION, OWNER_CHANGE_VERSION } from '../../kv/migrate/old-rules.js';
import { ANSWERS_VERSION } from '../../kv/replicated/records.js';
import {
  DATA,
  instanceOf,
  type KeyKind,
  KIND,
  nameOf,
  PENDING_PUBREL_FROM,
  packetIdOf,
  type SessionAddress,
} from '../format/keys.js';
import { answerOfMark, readProgress } from '../format/progress.js';
import type { Evict } from '../format/queue-commands.js';
import type { ClaimId, DetachLost, DueEntries } from '../format/session-commands.js';
import {
  ATTACH,
  readClaim,
  readDetachStore,
  readPlace,
  readWillDone,
  SEEN_ALL,
  writeAttachDone,
  writeAttachOwned,
  writeNotAttached,
  writeSuperseded,
} from '../format/session-commands.js';
import { deadlineValue, deduplicationIdOfWill, readDeadlineValue, willValue } from '../format/values.js';
import type { SessionEnd } from './apply-listener.js';
import { Garbage } from './garbage.js';
import { isAbandoned } from './growth.js';
import { readmitMember } from './ordered-groups.js';
import type { PublisherDedup } from './publisher-dedup.js';
import type { RangeMeta } from './range-meta.js';
import { NEVER_EXPIRES, type SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

/** One command deletes at most this many sessions of a tenant that has moved out. */
const CLEARED_MAX = 16;
/** An ATTACH looks for expired messages in a queue of at most this length. */
const SCANNED_MAX = 256; // @tiny 1 8

/** Applies the commands that attach, detach and end sessions, and manages their wills. */
export class SessionLifecycle {
  readonly garbage: Garbage;
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly publishers: PublisherDedup;

  constructor(sessions: Sessions, meta: RangeMeta, publishers: PublisherDedup) {
    this.publishers = publishers;
    this.meta = meta;
    this.sessions = sessions;
    this.garbage = new Garbage(sessions, meta);
  }

  // -- Connections ---------------------------------------------------------------------------------------------

  /** Applies an ATTACH. `given` is the gateway's number for the attachment. Without it, the counter gives one. */
  attach(input: ByteReader, writer: KvWriter, output: ByteWriter, given?: number): void {
    const { id: claim, seen } = readClaim(input);
    const request = readAttach(input);
    const { tenant, clientId, nowMs, owner } = request;
    if (this.meta.placements.isMovedOut(tenant)) return writeNotAttached(output, STATUS.NO_QUORUM);
    let session = this.sessions.load(tenant, clientId, writer);
    if (session?.isAttached && isSame(session, claim)) {
      // The same ATTACH was proposed again because its first output was lost.
      this.respond(output, session, !session.isNew, nowMs, nowMs, writer);
      return;
    }
    const isOfOther = session !== undefined && belongsToOther(session, request, this.meta.version);
    if (isOfOther && this.refusesOther(session!, request, output)) return;
    if (session !== undefined && isSuperseded(session, seen, nowMs))
      return writeSuperseded(output, this.meta.newest, session.connectedMs);
    if (session?.isAttached) this.lose(session, nowMs, writer);
    if (session !== undefined) this.sessions.listener?.clientReturned(session.willDueMs, nowMs);
    const end = session && (isOfOther ? 'replaced' : endBy(request, session));
    if (session !== undefined && end !== undefined) {
      this.sessions.listener?.sessionEnded(session, end);
      this.end(session, writer);
      session = undefined;
    }
    if (this.sessions.firedWills.has(nameOf(tenant, clientId))) {
      output.u8(ATTACH.LATER);
      return;
    }
    if (session === undefined && request.expirySeconds === 0) return writeNotAttached(output, STATUS.OK);
    const isPresent = session !== undefined;
    const leftMs = session?.isAttached === false ? session.detachedAtMs : nowMs;
    if (session === undefined) session = this.sessions.create(tenant, clientId, this.meta);
    else this.resume(session, nowMs, writer);
    const lastAttachment = this.meta.nextNumber();
    Object.assign(session, claim, { isNew: !isPresent, attachment: given ?? lastAttachment, lastAttachment });
    if (this.meta.version >= FENCE_VERSION) session.connectedMs = nowMs;
    if (owner !== undefined) session.owner = withoutOverride(owner);
    this.sessions.addAttached(session);
    this.storeRequest(session, request, input, writer);
    this.respond(output, session, isPresent, leftMs, nowMs, writer);
  }

  /** Writes the refusal of another user's request and returns true, unless that request ends an abandoned session. */
  private refusesOther(session: SessionRecord, request: AttachRequest, output: ByteWriter): boolean {
    const mayEnd =
      this.meta.version >= OWNER_CHANGE_VERSION && isAbandoned(session, request.nowMs, this.meta);
    if (mayEnd && request.endsAbandoned) return false;
    writeAttachOwned(output, { owner: session.owner, isAbandoned: mayEnd });
    return true;
  }

  /** Applies PASS. */
  pass({ tenant, clientId, from, to }: PassRequest, writer: KvWriter): Status {
    if (this.meta.placements.isMovedOut(tenant)) return STATUS.NO_QUORUM;
    const session = this.sessions.load(tenant, clientId, writer);
    if (session === undefined || session.isOwn) return STATUS.GONE;
    if (from !== undefined && !isOwnedBy(session.owner, from)) return STATUS.GONE;
    session.owner = to;
    this.sessions.touch(session);
    return STATUS.OK;
  }

  /** Takes a session from a connection that has not detached. */
  private lose(session: SessionRecord, nowMs: number, writer: KvWriter): void {
    this.sessions.listener?.sessionLost(session.attachment);
    this.publishers.fence(session, nowMs, writer);
  }

  private storeRequest(
    session: SessionRecord,
    request: AttachRequest,
    will: ByteReader,
    writer: KvWriter,
  ): void {
    const { hasWill, expirySeconds } = request;
    session.expirySeconds = expirySeconds;
    session.followsLimit = request.followsLimit === true && this.meta.version >= EXPIRY_LIMIT_VERSION;
    session.hasWill = hasWill;
    session.isStalled = false;
    if (session.repair === REPAIR.RUNNING) session.repair = REPAIR.DUE;
    if (session.qos0Mode === QOS0_MODE.LIVE) session.qos0Mode = QOS0_MODE.QUEUED;
    this.sessions.touch(session);
    if (!hasWill) return;
    session.willDelaySeconds = readWillDelay(will);
    writer.put(this.willKey(KIND.WILL, session), willValue(this.sessions.value, session.clientId, will));
  }

  private respond(
    output: ByteWriter,
    session: SessionRecord,
    isPresent: boolean,
    leftMs: number,
    nowMs: number,
    reader: KvReader,
  ): void {
    const { attachment, nextSeq, sentSeq } = session;
    const answers = this.meta.version >= ANSWERS_VERSION ? [] : undefined;
    const receipts = isPresent ? this.receiptsOf(session, reader, answers) : [];
    const received = receipts.filter(receipt => receipt < PENDING_PUBREL_FROM);
    const pendingPubrels = receipts.slice(received.length).map(receipt => receipt - PENDING_PUBREL_FROM);
    const subscriptions = isPresent ? this.sessions.subscriptions(session, reader) : [];
    const attached = {
      attachment,
      sessionPresent: isPresent,
      subscriptions,
      received,
      nextSeq,
      sentSeq,
      pendingPubrels,
      hasQueueLimits: session.queueLimits !== undefined,
    };
    const repair = session.repair === REPAIR.DUE ? { sinceMs: session.repairSinceMs, leftMs } : undefined;
    writeAttachDone(output, attached, session, this.lastQueuedSeq(session, nowMs, reader), answers, repair);
  }

  /** Returns the last message that the dispatcher would push, or 0. The end of a long queue is assumed to be one. */
  private lastQueuedSeq(session: SessionRecord, nowMs: number, reader: KvReader): number {
    if (session.queueMessages === 0) return 0;
    if (session.queueMessages > SCANNED_MAX) return session.nextSeq - 1;
    let last = 0;
    this.sessions.journal.scan(session, 0, reader, (seq, entry) => {
      if (seq <= session.sentSeq || remainingSeconds(lifetimeOf(entry), nowMs) !== 0) last = seq;
      return true;
    });
    return last;
  }

  /** Returns a session's receipts in ascending order, without the partial and the refused marks, and fills `answers`. */
  private receiptsOf(
    session: SessionRecord,
    reader: KvReader,
    answers: [number, Answer][] | undefined,
  ): number[] {
    const { keys, journal } = this.sessions;
    const receipts = [...journal.receiptsOf(session)];
    const marks = keys.data(session).u8(DATA.RECEIVED).copy();
    reader.scan(marks, prefixEnd(marks), (key, mark) => {
      const answer = answers && answerOfMark(readProgress(mark));
      if (answer !== undefined) answers!.push([packetIdOf(key), answer]);
      if (mark.length === 0 || answer === ANSWER.UNTAKEN) receipts.push(packetIdOf(key));
      return true;
    });
    const releases = keys.data(session).u8(DATA.PENDING_PUBREL).copy();
    reader.scan(releases, prefixEnd(releases), key => {
      receipts.push(PENDING_PUBREL_FROM + readOrdered53(key, releases.length));
      return true;
    });
    return receipts.sort((one, other) => one - other);
  }

  /** Prepares an existing session for a new connection by cancelling its expiry and its will. */
  private resume(session: SessionRecord, nowMs: number, writer: KvWriter): void {
    readmitMember(this.sessions, session, nowMs, writer);
    if (session.isAttached) session.sentSeq = session.nextSeq - 1;
    this.sessions.countOffline(session, -1);
    this.sessions.removeAttached(session);
    this.unschedule(session, writer);
    if (!session.hasWill) return;
    this.unscheduleWill(session, writer);
    writer.remove(this.willKey(KIND.WILL, session));
    session.hasWill = session.isWillDeferred = false;
  }

  detach(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { attachment, expirySeconds, nowMs, will, sentSeq } = readDetach(input);
    const session = this.sessions.attachedIn(this.meta, attachment);
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    session.sentSeq = Math.min(Math.max(session.sentSeq, sentSeq), session.nextSeq - 1);
    session.expirySeconds = expirySeconds;
    if (expirySeconds === 0) session.followsLimit = false;
    if (will === WILL.DISCARD && session.hasWill) {
      writer.remove(this.willKey(KIND.WILL, session));
      session.hasWill = false;
    }
    session.isWillDeferred = session.hasWill && will === WILL.DEFER;
    this.detachSession(session, nowMs, session.isWillDeferred ? STOP_GRACE_MS : 0, writer);
  }

  /**
   * Detaches the sessions that were attached through a store which has died or has restarted with a new incarnation.
   */
  detachStore(input: ByteReader, writer: KvWriter): void {
    const { store, incarnation, nowMs, isAlone } = readDetachStore(input);
    const isAffected = (session: SessionRecord) =>
      session.store === store && session.storeIncarnation !== incarnation;
    this.detachAll(isAffected, nowMs, TIMINGS.reconnectGraceMs, writer);
    if (isAlone) this.deferWillsAgain(nowMs, writer);
  }

  detachLost({ nowMs, attachments }: DetachLost, writer: KvWriter): void {
    for (const attachment of attachments) {
      const session = this.sessions.attachedIn(this.meta, attachment);
      if (session !== undefined) this.detachByForce(session, nowMs, TIMINGS.reconnectGraceMs, writer);
    }
  }

  /**
   * Detaches all sessions of a range that has lost writes. A connection may have ended since, or may be ahead of its
   * session's sequence numbers. The clients get the same time to reconnect as after a stop.
   */
  detachRange(nowMs: number, writer: KvWriter): void {
    this.detachAll(() => true, nowMs, STOP_GRACE_MS, writer);
  }

  private detachAll(
    isAffected: (session: SessionRecord) => boolean,
    nowMs: number,
    graceMs: number,
    writer: KvWriter,
  ): void {
    for (const session of [...this.sessions.attached.values()])
      if (isAffected(session) && this.meta.holds(session))
        this.detachByForce(session, nowMs, graceMs, writer);
  }

  /** Detaches a session without a report of its connection, which may thus have sent any of the messages. */
  private detachByForce(session: SessionRecord, nowMs: number, graceMs: number, writer: KvWriter): void {
    session.sentSeq = session.nextSeq - 1;
    this.lose(session, nowMs, writer);
    this.detachSession(session, nowMs, graceMs, writer);
  }

  /** Restarts the grace period of deferred wills, because no client could reconnect while the only node was down. */
  private deferWillsAgain(nowMs: number, writer: KvWriter): void {
    for (const { tenant, clientId } of [...this.sessions.deferredWills.values()].filter(one =>
      this.meta.holds(one),
    )) {
      const session = this.sessions.load(tenant, clientId, writer);
      if (session === undefined || !session.isWillDeferred || session.isAttached) continue;
      this.unscheduleWill(session, writer);
      this.scheduleWill(session, nowMs + STOP_GRACE_MS, writer);
      this.sessions.listener?.graceBegan(session.willDueMs);
    }
  }

  private detachSession(session: SessionRecord, nowMs: number, graceMs: number, writer: KvWriter): void {
    this.sessions.removeAttached(session);
    session.attachment = 0;
    session.detachedAtMs = nowMs;
    this.sessions.countOffline(session, 1);
    if (session.queueMessages === 0) session.hasGroupMessages = false;
    this.sessions.groupMessages.track(session);
    this.sessions.touch(session);
    const { expirySeconds } = session;
    const delayMs = Math.min(session.willDelaySeconds, expirySeconds) * 1000;
    if (expirySeconds === 0 && graceMs === 0) {
      this.sessions.listener?.sessionEnded(session, 'disconnected');
      return this.end(session, writer);
    }
    this.schedule(session, writer);
    if (!session.hasWill) return;
    if (delayMs + graceMs === 0) this.fireWill(session, writer);
    else this.scheduleWill(session, nowMs + Math.max(delayMs, graceMs), writer);
    if (graceMs > 0) this.sessions.listener?.graceBegan(session.willDueMs);
  }

  /** Schedules the expiry of a detached session. */
  schedule(session: SessionRecord, writer: KvWriter): void {
    const { dueMs } = session;
    if (dueMs >= 0) this.putDue(session, KIND.EXPIRY, dueMs, writer);
  }

  private putDue(session: SessionRecord, kind: KeyKind, dueMs: number, writer: KvWriter): void {
    const { keys, value } = this.sessions;
    this.sessions.putDue(keys.due(session, kind, dueMs), deadlineValue(value, session.clientId), writer);
  }

  /** Extends the expiry of a detached session if the expiry interval and detach time in `other` give a later one. */
  prolong(
    session: SessionRecord,
    left: Pick<SessionRecord, 'expirySeconds' | 'detachedAtMs'>,
    writer: KvWriter,
  ): void {
    const { dueMs } = session;
    if (session.isAttached || dueMs < 0) return;
    const isForEver = left.expirySeconds === NEVER_EXPIRES;
    if (!isForEver && left.detachedAtMs + left.expirySeconds * 1000 <= dueMs) return;
    this.unschedule(session, writer);
    this.sessions.countOffline(session, -1);
    Object.assign(session, left);
    this.sessions.countOffline(session, 1);
    this.schedule(session, writer);
    this.sessions.touch(session);
  }

  private unschedule(session: SessionRecord, writer: KvWriter): void {
    const { dueMs } = session;
    if (dueMs >= 0) this.sessions.removeDue(this.sessions.keys.due(session, KIND.EXPIRY, dueMs), writer);
  }

  // -- Wills ---------------------------------------------------------------------------------------------------

  private willKey(kind: KeyKind, address: SessionAddress): Uint8Array {
    return this.sessions.keys.ofInstance(address, kind);
  }

  private scheduleWill(session: SessionRecord, dueMs: number, writer: KvWriter): void {
    session.willDueMs = dueMs;
    this.sessions.touch(session);
    this.putDue(session, KIND.WILL_DUE, dueMs, writer);
    if (session.isWillDeferred)
      this.sessions.deferredWills.set(nameOf(session.tenant, session.clientId), session);
  }

  private unscheduleWill(session: SessionRecord, writer: KvWriter): void {
    const { tenant, clientId, willDueMs } = session;
    this.sessions.deferredWills.delete(nameOf(tenant, clientId));
    if (willDueMs === 0) return;
    this.sessions.removeDue(this.sessions.keys.due(session, KIND.WILL_DUE, willDueMs), writer);
    session.willDueMs = 0;
  }

  /** Stores and schedules the will of an imported session. */
  importWill(
    session: SessionRecord,
    delaySeconds: number,
    dueMs: number,
    value: Uint8Array,
    writer: KvWriter,
  ): void {
    session.hasWill = true;
    session.willDelaySeconds = delaySeconds;
    writer.put(this.willKey(KIND.WILL, session), value);
    this.scheduleWill(session, dueMs, writer);
  }

  /**
   * Separates a will from its session for publication. The client id cannot attach until the will has been published.
   */
  private fireWill(session: SessionRecord, writer: KvWriter): void {
    const { tenant, clientId, instance, isByClient } = session;
    const dueMs = dueMsOfWill(session);
    const will = copyOf(writer.get(this.willKey(KIND.WILL, session))!);
    writer.remove(this.willKey(KIND.WILL, session));
    writer.put(this.willKey(KIND.FIRED_WILL, session), will);
    this.unscheduleWill(session, writer);
    session.hasWill = session.isWillDeferred = false;
    this.sessions.touch(session);
    this.sessions.addFiredWill({ tenant, clientId, instance, isByClient, dueMs });
  }

  /** Applies WILLS_DUE: fires the wills of the listed `v` entries if they are still due, and removes stale entries. */
  willsDue({ nowMs, entries }: DueEntries, writer: KvWriter): void {
    for (const { tenant, key } of entries) {
      if (!this.meta.has(key) || this.meta.placements.isMovedOut(tenant)) continue;
      const clientId = writer.get(key);
      const session = clientId && this.sessions.load(tenant, readDeadlineValue(clientId), writer);
      const isDue = session && session.instance === instanceOf(key) && session.willDueMs > 0;
      if (isDue && session.willDueMs <= nowMs) this.fireWill(session, writer);
      else if (!isDue) this.sessions.removeDue(key, writer);
    }
  }

  willDone(input: ByteReader, writer: KvWriter): void {
    const { tenant, clientId, instance, deduplicationId } = readWillDone(input);
    const will = this.sessions.firedWills.get(nameOf(tenant, clientId))?.get(instance);
    if (will === undefined) return;
    const key = this.willKey(KIND.FIRED_WILL, will);
    // A previous leader may report an earlier will of the same session, so compare the deduplication ids.
    const id = this.meta.earlyRules?.ignoresDeduplicationIds ? 0 : deduplicationId;
    if (id !== 0 && id !== deduplicationIdOfWill(writer.get(key)!)) return;
    writer.remove(key);
    this.sessions.dropFiredWill(will);
  }

  // -- Ending sessions -----------------------------------------------------------------------------------------

  /** Ends a session. A pending will fires at once, because the session's end cuts the will delay short. */
  private end(session: SessionRecord, writer: KvWriter, hasMoved = false): void {
    this.unschedule(session, writer);
    if (session.hasWill) this.fireWill(session, writer);
    // A connection that loses its session to a clean start may have sent any of the messages.
    if (session.isAttached) session.sentSeq = session.nextSeq - 1;
    this.sessions.remove(session, writer);
    this.garbage.add(session, hasMoved, writer);
  }

  /** Applies EXPIRE: ends the sessions of the listed `x` entries if they are still expired under the limit. */
  expire({ nowMs, entries, limitSeconds = 0 }: DueEntries, writer: KvWriter): void {
    for (const { tenant, key } of entries) {
      const clientId = this.meta.has(key) ? writer.get(key) : undefined;
      if (clientId === undefined || this.meta.placements.isMovedOut(tenant)) continue;
      const session = this.sessions.load(tenant, readDeadlineValue(clientId), writer);
      if (session?.instance !== instanceOf(key)) continue;
      const { detachedAtMs } = session;
      this.prolong(session, { detachedAtMs, expirySeconds: session.expiryUnder(limitSeconds) }, writer);
      if (!session.isExpired(nowMs, limitSeconds)) continue;
      this.sessions.listener?.sessionEnded(session, 'expired');
      this.end(session, writer);
    }
  }

  /** Applies EVICT: ends the listed sessions if they are still abandoned. */
  evict({ nowMs, kind, clients }: Evict, writer: KvWriter): void {
    for (const client of clients) {
      if (!this.meta.holds(client) || this.meta.placements.isMovedOut(client.tenant)) continue;
      const session = this.sessions.load(client.tenant, client.clientId, writer);
      if (session === undefined || !isAbandoned(session, nowMs, this.meta)) continue;
      if (kind === undefined) this.sessions.listener?.sessionEnded(session, 'discarded');
      else this.sessions.listener?.sessionEvicted(session, kind);
      this.end(session, writer);
    }
  }

  // -- Moving a tenant to another group ------------------------------------------------------------------------

  /**
   * Applies one step of a tenant's move. The GONE step must be repeated until all the tenant's sessions are deleted.
   */
  applyPlacement(input: ByteReader, writer: KvWriter): void {
    const { placement, nowMs } = readPlace(input);
    const { tenant, phase } = placement;
    if (!this.meta.placements.isNext(placement)) return;
    if (phase === PHASE.LEAVING) this.detachTenant(tenant, nowMs, writer);
    if (phase === PHASE.GONE && !this.clear(tenant, writer)) return;
    this.meta.placements.set(placement, writer);
  }

  /**
   * Detaches all sessions of a tenant that is moving out. Its clients cannot reconnect before the copy is complete, so
   * the grace period of their wills starts in the new store group.
   */
  private detachTenant(tenant: string, nowMs: number, writer: KvWriter): void {
    const isAffected = (session: SessionRecord) => session.tenant === tenant && this.meta.holds(session);
    for (const session of this.sessions.attached.values())
      if (isAffected(session)) session.isWillDeferred = session.hasWill;
    this.detachAll(isAffected, nowMs, STOP_GRACE_MS, writer);
  }

  /** Ends some of a tenant's sessions without firing their wills, and deletes some delayed messages. Returns true when none is left. */
  private clear(tenant: string, writer: KvWriter): boolean {
    const some = this.sessions.someOf(tenant, this.meta.boundary, CLEARED_MAX, writer);
    for (const session of some) {
      this.unscheduleWill(session, writer);
      writer.remove(this.willKey(KIND.WILL, session));
      session.hasWill = false;
      this.end(session, writer, true);
    }
    const hasDelayed = this.meta.holds({ tenant, clientId: DELAYED_ADDRESS });
    return (!hasDelayed || this.sessions.delayed.clear(tenant, writer)) && some.length < CLEARED_MAX;
  }
}

/** Returns undefined for a will that is due now. */
function dueMsOfWill({ isAttached, willDueMs, detachedAtMs }: SessionRecord): number | undefined {
  return isAttached ? undefined : willDueMs || detachedAtMs;
}

function belongsToOther(session: SessionRecord, { owner, nowMs }: AttachRequest, version: number): boolean {
  if (session.owner === LOCAL && version < OWNER_CHANGE_VERSION) return false;
  if (owner === undefined || mayTake(owner, session.owner)) return false;
  // Another user's request does not say whether a raised limit extends the expiry, so the sweeper decides that.
  return session.followsLimit || !session.isExpired(nowMs, 0);
}

/** Returns why a request that may take a session ends it, or undefined if it resumes it. */
function endBy(request: AttachRequest, session: SessionRecord): SessionEnd | undefined {
  if (session.isExpired(request.nowMs, request.expirySeconds)) return 'expired';
  return request.cleanStart ? 'discarded' : undefined;
}

function isSuperseded(session: SessionRecord, seen: number, connectedMs: number): boolean {
  return seen !== SEEN_ALL && (session.lastAttachment > seen || isNewer(session.connectedMs, connectedMs));
}

function isSame(session: SessionRecord, id: ClaimId): boolean {
  return (
    session.store === id.store &&
    session.storeIncarnation === id.storeIncarnation &&
    session.claim === id.claim
  );
}
