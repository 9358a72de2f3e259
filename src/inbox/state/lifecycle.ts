import { ByteReader, type ByteWriter, NO_BYTES } from '../../base/bytes.js';
import { readUtf8 } from '../../base/short-text.js';
import { STATUS } from '../../contract/contract.js';
import {
  type AttachRequest,
  NOT_ATTACHED,
  readAttach,
  readDetach,
  readWillDelay,
  WILL,
  writeAttached,
} from '../../contract/inbox.js';
import { Message, readMessage } from '../../contract/message.js';
import { PHASE, readPlacement } from '../../contract/placement.js';
import { readWillNumber } from '../../contract/will.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, prefixEnd, rawText, readOrdered53 } from '../../kv/keys.js';
import { DATA, KIND, type SessionAddress } from './keys.js';
import type { RangeMeta } from './range-meta.js';
import { NEVER_EXPIRES, type Session } from './session.js';
import { nameOf, type Sessions } from './sessions.js';

/** Entries of an ended session deleted in one command. */
export const COLLECT_MAX = 64;
/** Sessions of a tenant that one command clears away. */
const CLEARED_MAX = 16;
/** After a node or its store has died, clients have this long to come back before wills without delay are due. */
export const REATTACH_GRACE_MS = 3000;
/** After an orderly stop, and again after the start of a node that is alone, they have this long. */
export const STOP_GRACE_MS = 60_000;

/** What ATTACH says first. */
export const ATTACH = {
  DONE: 0,
  /** A former session of the client has a will that is not published yet: to be asked again when it is. */
  LATER: 1,
  /** Another connection has had the session since this was asked: who still waits is to ask again. */
  OUTRUN: 2,
} as const;

/** How sessions begin, are left, and end; their wills. */
export class SessionLifecycle {
  private readonly sessions: Sessions;
  private readonly own: RangeMeta;
  private readonly taken: (attachment: number) => void;

  /** `taken`: hears of each connection that has lost its session by what others have said. */
  constructor(sessions: Sessions, own: RangeMeta, taken: (attachment: number) => void) {
    this.own = own;
    this.sessions = sessions;
    this.taken = taken;
  }

  // -- Connections ---------------------------------------------------------------------------------------------

  /** `given`: the attachment, where this range does not hand them out. */
  attach(input: ByteReader, writer: KvWriter, output: ByteWriter, given?: number): void {
    const owner = { store: input.u53(), lane: input.u53(), claim: input.u32() };
    const seen = input.u53();
    const request = readAttach(input);
    const { tenant, clientId, cleanStart, nowMs } = request;
    if (this.own.placements.isMovedOut(tenant)) {
      writeAttached(output.u8(ATTACH.DONE).u8(STATUS.NO_QUORUM), NOT_ATTACHED);
      return;
    }
    let session = this.sessions.load(tenant, clientId, writer);
    if (session?.isAttached && isSame(session, owner)) {
      // Asked again, since the first answer was lost.
      this.answer(output.u8(ATTACH.DONE), session, !session.isNew, writer);
      return;
    }
    if (session !== undefined && session.lastAttachment > seen) {
      output.u8(ATTACH.OUTRUN);
      return;
    }
    if (session?.isAttached) this.taken(session.attachment);
    if (session !== undefined && (cleanStart || session.isExpired(nowMs))) {
      this.end(session, writer);
      session = undefined;
    }
    if (this.sessions.leftWills.has(nameOf(tenant, clientId))) {
      output.u8(ATTACH.LATER);
      return;
    }
    output.u8(ATTACH.DONE);
    if (session === undefined && request.expirySeconds === 0) {
      writeAttached(output.u8(STATUS.OK), NOT_ATTACHED);
      return;
    }
    const isPresent = session !== undefined;
    if (session === undefined) session = this.sessions.create(tenant, clientId, this.own);
    else this.resume(session, writer);
    const lastAttachment = this.own.nextNumber();
    Object.assign(session, owner, { isNew: !isPresent, attachment: given ?? lastAttachment, lastAttachment });
    this.sessions.attached.set(session.attachment, session);
    this.take(session, request, input, writer);
    this.answer(output, session, isPresent, writer);
  }

  private take(session: Session, request: AttachRequest, will: ByteReader, writer: KvWriter): void {
    const { hasWill, expirySeconds } = request;
    session.expirySeconds = expirySeconds;
    session.hasWill = hasWill;
    this.sessions.touch(session);
    if (!hasWill) return;
    session.willDelaySeconds = readWillDelay(will);
    this.sessions.value.reset().text(session.clientId).raw(will.bytes, will.position, will.end);
    writer.put(this.willKey(KIND.WILL, session), this.sessions.value.view());
  }

  private answer(output: ByteWriter, session: Session, isPresent: boolean, reader: KvReader): void {
    const { attachment, nextSeq, sentSeq } = session;
    const received: number[] = [];
    const owed: number[] = [];
    if (isPresent) {
      const marks = this.sessions.keys.data(session).u8(DATA.RECEIVED).copy();
      reader.scan(marks, prefixEnd(marks), (key, reach) => {
        if (reach.length === 0) received.push((key[key.length - 2]! << 8) | key[key.length - 1]!);
        return true;
      });
      const releases = this.sessions.keys.data(session).u8(DATA.OWED).copy();
      reader.scan(releases, prefixEnd(releases), key => {
        owed.push(readOrdered53(key, releases.length));
        return true;
      });
    }
    const subscriptions = isPresent ? this.sessions.subscriptions(session, reader) : [];
    const attached = {
      attachment,
      sessionPresent: isPresent,
      subscriptions,
      received,
      nextSeq,
      sentSeq,
      owed,
    };
    writeAttached(output.u8(STATUS.OK), attached);
  }

  /** Takes a session that was left, or that another connection still has: it neither expires nor dies now. */
  private resume(session: Session, writer: KvWriter): void {
    if (session.isAttached) session.sentSeq = session.nextSeq - 1;
    this.sessions.attached.delete(session.attachment);
    this.unschedule(session, writer);
    if (!session.hasWill) return;
    this.unscheduleWill(session, writer);
    writer.remove(this.willKey(KIND.WILL, session));
    session.hasWill = session.isWillPutOff = false;
  }

  detach(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { attachment, expirySeconds, nowMs, will, sentSeq } = readDetach(input);
    const session = this.sessions.attachedIn(this.own, attachment);
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    session.sentSeq = Math.min(Math.max(session.sentSeq, sentSeq), session.nextSeq - 1);
    session.expirySeconds = expirySeconds;
    if (will === WILL.DISCARD && session.hasWill) {
      writer.remove(this.willKey(KIND.WILL, session));
      session.hasWill = false;
    }
    session.isWillPutOff = session.hasWill && will === WILL.PUT_OFF;
    this.leave(session, nowMs, session.isWillPutOff ? STOP_GRACE_MS : 0, writer);
  }

  /** The sessions that a store's node has had are left: it died, or this is a new life of it (`lane`). */
  detachStore(input: ByteReader, writer: KvWriter): void {
    const store = input.u53();
    const lane = input.u53();
    const nowMs = input.u53();
    const isAlone = input.u8() === 1;
    const isLeft = (session: Session) => session.store === store && session.lane !== lane;
    this.leaveAll(isLeft, nowMs, REATTACH_GRACE_MS, writer);
    if (isAlone) this.putOffAgain(nowMs, writer);
  }

  private leaveAll(
    isLeft: (session: Session) => boolean,
    nowMs: number,
    graceMs: number,
    writer: KvWriter,
  ): void {
    for (const session of [...this.sessions.attached.values()]) {
      if (!isLeft(session) || !this.own.holds(session)) continue;
      session.sentSeq = session.nextSeq - 1;
      this.taken(session.attachment);
      this.leave(session, nowMs, graceMs, writer);
    }
  }

  /** Nobody could come back while the only node was down. */
  private putOffAgain(nowMs: number, writer: KvWriter): void {
    for (const { tenant, clientId } of [...this.sessions.putOff.values()].filter(one =>
      this.own.holds(one),
    )) {
      const session = this.sessions.load(tenant, clientId, writer);
      if (session === undefined || !session.isWillPutOff || session.isAttached) continue;
      this.unscheduleWill(session, writer);
      this.scheduleWill(session, nowMs + STOP_GRACE_MS, writer);
    }
  }

  private leave(session: Session, nowMs: number, graceMs: number, writer: KvWriter): void {
    this.sessions.attached.delete(session.attachment);
    session.attachment = 0;
    session.detachedAtMs = nowMs;
    this.sessions.touch(session);
    const { expirySeconds } = session;
    const delayMs = Math.min(session.willDelaySeconds, expirySeconds) * 1000;
    if (expirySeconds === 0 && graceMs === 0) return this.end(session, writer);
    this.schedule(session, writer);
    if (!session.hasWill) return;
    if (delayMs + graceMs === 0) this.letGoWill(session, writer);
    else this.scheduleWill(session, nowMs + Math.max(delayMs, graceMs), writer);
  }

  /** When nobody comes back in time it ends. */
  schedule(session: Session, writer: KvWriter): void {
    const { dueMs } = session;
    if (dueMs >= 0) this.putDue(session, KIND.EXPIRY, dueMs, writer);
  }

  private putDue(session: Session, kind: number, dueMs: number, writer: KvWriter): void {
    const { keys, value } = this.sessions;
    this.sessions.putDue(
      keys.due(session, kind, dueMs),
      rawText(value.reset(), session.clientId).view(),
      writer,
    );
  }

  /** Of a session that nobody has: it lives as long as another would that was left at `left`. */
  prolong(session: Session, left: Pick<Session, 'expirySeconds' | 'detachedAtMs'>, writer: KvWriter): void {
    const { dueMs } = session;
    if (session.isAttached || dueMs < 0) return;
    const isForEver = left.expirySeconds === NEVER_EXPIRES;
    if (!isForEver && left.detachedAtMs + left.expirySeconds * 1000 <= dueMs) return;
    this.unschedule(session, writer);
    Object.assign(session, left);
    this.schedule(session, writer);
    this.sessions.touch(session);
  }

  private unschedule(session: Session, writer: KvWriter): void {
    const { dueMs } = session;
    if (dueMs >= 0) this.sessions.removeDue(this.sessions.keys.due(session, KIND.EXPIRY, dueMs), writer);
  }

  // -- Wills ---------------------------------------------------------------------------------------------------

  private willKey(kind: number, home: SessionAddress): Uint8Array {
    return this.sessions.keys.ofInstance(home, kind);
  }

  private scheduleWill(session: Session, dueMs: number, writer: KvWriter): void {
    session.willDueMs = dueMs;
    this.sessions.touch(session);
    this.putDue(session, KIND.WILL_DUE, dueMs, writer);
    if (session.isWillPutOff) this.sessions.putOff.set(nameOf(session.tenant, session.clientId), session);
  }

  private unscheduleWill(session: Session, writer: KvWriter): void {
    const { tenant, clientId, willDueMs } = session;
    this.sessions.putOff.delete(nameOf(tenant, clientId));
    if (willDueMs === 0) return;
    this.sessions.removeDue(this.sessions.keys.due(session, KIND.WILL_DUE, willDueMs), writer);
    session.willDueMs = 0;
  }

  /** Of a session that is taken over. */
  leaveWill(
    session: Session,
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

  /** It is to be published now: the session does not have it any more, and nobody has the client id until that is done. */
  private letGoWill(session: Session, writer: KvWriter): void {
    const { tenant, clientId, instance, isByClient } = session;
    const will = copyOf(writer.get(this.willKey(KIND.WILL, session))!);
    writer.remove(this.willKey(KIND.WILL, session));
    writer.put(this.willKey(KIND.LEFT_WILL, session), will);
    this.unscheduleWill(session, writer);
    session.hasWill = session.isWillPutOff = false;
    this.sessions.touch(session);
    this.sessions.addLeftWill({ tenant, clientId, instance, isByClient });
  }

  /** `v` entries whose time has come, if they still count. */
  willsDue(input: ByteReader, writer: KvWriter): void {
    const nowMs = input.u53();
    for (let left = input.u32(); left > 0; left--) {
      const tenant = input.text();
      const key = copyOf(input.blob());
      if (!this.own.has(key) || this.own.placements.isMovedOut(tenant)) continue;
      const clientId = writer.get(key);
      const session = clientId && this.sessions.load(tenant, readUtf8(clientId, 0), writer);
      const instance = readOrdered53(key, key.length - 7);
      const isDue = session && session.instance === instance && session.willDueMs > 0;
      if (isDue && session.willDueMs <= nowMs) this.letGoWill(session, writer);
      else if (!isDue) this.sessions.removeDue(key, writer);
    }
  }

  willDone(input: ByteReader, writer: KvWriter): void {
    const will = this.sessions.leftWills.get(nameOf(input.text(), input.text()))?.get(input.u53());
    if (will === undefined) return;
    const key = this.willKey(KIND.LEFT_WILL, will);
    // A former leader may say so of an earlier will of the session.
    const number = this.own.hasOnceLevel ? readWillNumber(input) : 0;
    if (number !== 0 && number !== numberOfWill(writer.get(key)!)) return;
    writer.remove(key);
    this.sessions.dropLeftWill(will);
  }

  // -- The end -------------------------------------------------------------------------------------------------

  /** A will that it still has is due now: the session's end comes before the rest of the delay. */
  private end(session: Session, writer: KvWriter): void {
    this.unschedule(session, writer);
    if (session.hasWill) this.letGoWill(session, writer);
    this.sessions.remove(session, writer);
    const garbage = copyOf(this.sessions.keys.due(session, KIND.GARBAGE, 0));
    if (!this.collect(garbage, writer)) this.sessions.putDue(garbage, NO_BYTES, writer);
  }

  /** Deletes entries of an ended session, by the key of its `g` entry; true when none is left. */
  private collect(garbage: Uint8Array, writer: KvWriter): boolean {
    const { start, end } = this.sessions.keys.dataBeside(garbage);
    const found: Uint8Array[] = [];
    writer.scan(start, end, key => {
      found.push(copyOf(key));
      return found.length < COLLECT_MAX;
    });
    for (const key of found) writer.remove(key);
    return found.length < COLLECT_MAX;
  }

  /** `g` entries. */
  collectMore(input: ByteReader, writer: KvWriter): void {
    for (let left = input.u32(); left > 0; left--) {
      input.text();
      const key = copyOf(input.blob());
      if (this.own.has(key) && this.collect(key, writer)) this.sessions.removeDue(key, writer);
    }
  }

  /** `x` entries whose time has come, if they still count. */
  expire(input: ByteReader, writer: KvWriter): void {
    const nowMs = input.u53();
    for (let left = input.u32(); left > 0; left--) {
      const tenant = input.text();
      const key = copyOf(input.blob());
      const clientId = this.own.has(key) ? writer.get(key) : undefined;
      if (clientId === undefined || this.own.placements.isMovedOut(tenant)) continue;
      const session = this.sessions.load(tenant, readUtf8(clientId, 0), writer);
      const isSameIncarnation = session?.instance === readOrdered53(key, key.length - 7);
      if (isSameIncarnation && session.isExpired(nowMs)) this.end(session, writer);
    }
  }

  // -- Tenants that go to another group ------------------------------------------------------------------------

  /** GONE has to be said until all sessions are deleted. */
  reside(input: ByteReader, writer: KvWriter): void {
    const placement = readPlacement(input);
    const nowMs = input.u53();
    const { tenant, phase } = placement;
    if (!this.own.placements.isNext(placement)) return;
    if (phase === PHASE.LEAVING) this.sendAway(tenant, nowMs, writer);
    if (phase === PHASE.GONE && !this.clear(tenant, writer)) return;
    this.own.placements.set(placement, writer);
    if (this.own.isFirst) this.sessions.tellPlacement(placement);
  }

  /** Its clients cannot come back before all is copied, so their wills wait from their arrival on. */
  private sendAway(tenant: string, nowMs: number, writer: KvWriter): void {
    const isLeft = (session: Session) => session.tenant === tenant && this.own.holds(session);
    for (const session of this.sessions.attached.values())
      if (isLeft(session)) session.isWillPutOff = session.hasWill;
    this.leaveAll(isLeft, nowMs, STOP_GRACE_MS, writer);
  }

  /** Ends some sessions, without their wills; true when none is left. */
  private clear(tenant: string, writer: KvWriter): boolean {
    const some = this.sessions.someOf(tenant, this.own.boundary, CLEARED_MAX, writer);
    for (const session of some) {
      this.unscheduleWill(session, writer);
      writer.remove(this.willKey(KIND.WILL, session));
      session.hasWill = false;
      this.end(session, writer);
    }
    return some.length < CLEARED_MAX;
  }
}

/** Of the value of a `w` or `l` entry. */
export function numberOfWill(stored: Uint8Array): number {
  const reader = new ByteReader(stored);
  reader.text();
  return readMessage(reader, new Message()).publishedAtMs;
}

function isSame(session: Session, owner: Pick<Session, 'store' | 'lane' | 'claim'>): boolean {
  return session.store === owner.store && session.lane === owner.lane && session.claim === owner.claim;
}
