/** The connections of this node by client id, and their claims. session-dict.ts describes the protocol. */
import type { ByteReader } from '../../common/base/bytes.js';
import { renewedMap } from '../../common/base/renewed-map.js';
import { TIMINGS } from '../../common/base/timings.js';
import { STATUS, type Status } from '../../common/contract/contract.js';
import { isNewer } from '../../common/contract/fence.js';
import { mayTake, prevails, UNCHECKED, type Owner as User } from '../../common/contract/owner.js';
import { KICK, type readOwnership } from '../../common/contract/session-dict.js';
import { type Closer, Evictions } from './evictions.js';
import type { OutboundLink } from './links.js';
import { type ClaimMessage, MESSAGE } from './messages.js';
import type { OwnWills } from './own-wills.js';
import { WILL_PEER } from './pending-wills.js';
import { RecentClaims } from './recent-claims.js';
import type { Registrars } from './registrars.js';
import type { ThreadCalls } from './thread-calls.js';
import type { WillChecks } from './will-checks.js';

/** A connection that owns its client id. */
export class Owner {
  /** The mesh peer of the connection's thread. */
  readonly peer: number;
  readonly connection: number;
  readonly claim: number;
  readonly sinceMs: number;
  readonly user: User;
  /** The link to the registrar with which the connection is registered. It is null without a cluster. */
  registeredAt: OutboundLink | null = null;
  /** True once the claim has been granted. */
  isOpen = false;

  constructor(peer: number, connection: number, claim: number, sinceMs: number, user: User) {
    this.peer = peer;
    this.connection = connection;
    this.claim = claim;
    this.sinceMs = sinceMs;
    this.user = user;
  }
}

/** A claim that has not been answered yet. */
interface PendingClaim {
  readonly key: string;
  readonly owner: Owner;
  readonly callId: number;
  /** The cluster time of the CONNECT. A will has none. */
  readonly connectedMs?: number;
  /** The connection's will for its backup, or '' if it has none. */
  readonly will?: string;
  readonly dueMs: number;
  /** True if the wait is longer than `TIMINGS.claimWaitMs`, so that later claims may be due earlier. */
  readonly waitsLonger: boolean;
  /** True while the claim waits for the registrar's grant. */
  awaitsRegistrar: boolean;
}

/** A kicked connection of this node may wait for a majority. An overdue claim gives it this much longer. */
const EVICTION_WAIT_MS = 2 * TIMINGS.claimWaitMs;
export const ENTRIES_PER_TURN = 1_000; // @tiny 1 2
/** The age with which a will backup claims a client id, so that it loses to every real connection. */
export const LONG_AGO_MS = 1e12;

export class Claims {
  /** The number of claims that have stopped waiting for their registrar, or have skipped a silent one. */
  timeouts = 0;
  /** True from a change of registrars until every entry has been checked for a new registrar. */
  isMoving = false;
  readonly evictions = new Evictions((key, closers) => this.onEvicted(key, closers));
  readonly recentClaims = new RecentClaims();
  private entries = new Map<string, Owner>();
  /** Unanswered claims by claim number, and therefore oldest first. */
  private waiting = new Map<number, PendingClaim>();
  private readonly threads: ThreadCalls;
  private readonly onWillClaimed: (callId: number, status: Status) => void;
  /** These two exist while the node is in a cluster. */
  private registrars: Registrars | undefined;
  private wills: OwnWills | undefined;
  private lastClaim = 0;
  private cursor: Iterator<[string, Owner]> | undefined;

  constructor(threads: ThreadCalls, onWillClaimed: Claims['onWillClaimed']) {
    this.threads = threads;
    this.onWillClaimed = onWillClaimed;
  }

  get size(): number {
    return this.entries.size;
  }

  counts(): Readonly<Record<string, number>> {
    return { entries: this.entries.size, waiting: this.waiting.size, ...this.evictions.counts() };
  }

  ownerOf(key: string): Owner | undefined {
    return this.entries.get(key);
  }

  /** Returns the entry of a client id if this connection still owns it. */
  ownerAt(key: string, peer: number, connection: number): Owner | undefined {
    const owner = this.entries.get(key);
    return owner?.peer === peer && owner.connection === connection ? owner : undefined;
  }

  claim(
    key: string,
    peer: number,
    { connection, connectedMs, owner: user }: ReturnType<typeof readOwnership>,
    callId: number,
    rest: ByteReader,
  ): void {
    const { registrars } = this;
    const queuesQos0 = rest.remaining === 1;
    const sinceMs = registrars?.sinceMsOf(connectedMs) ?? 0;
    const previous = this.entries.get(key);
    if (previous !== undefined && !mayTake(user, previous.user))
      return this.probeThread(previous, 0, isOpen =>
        this.threads.refuse(peer, callId, previous.user, isOpen),
      );
    if (previous !== undefined && !prevails(user, previous.user, !isNewer(previous.sinceMs, sinceMs)))
      return this.threads.reply(peer, callId, STATUS.GONE);
    const owner = new Owner(peer, connection, ++this.lastClaim, sinceMs, user);
    if (this.cursor === undefined) this.entries = renewedMap(this.entries, owner.claim);
    this.waiting = renewedMap(this.waiting, owner.claim);
    this.entries.set(key, owner);
    this.wills?.remove(key);
    const will = queuesQos0 ? '' : readWill(rest);
    if (previous !== undefined) this.displace(key, previous);
    const registrar = registrars?.registrarOf(key) ?? null;
    if (previous !== undefined && previous.registeredAt !== registrar)
      this.notify(key, previous, MESSAGE.RELEASE);
    const awaitsRegistrar = registrar !== null && !registrars!.isSilent(registrar.host);
    if (registrar !== null && !awaitsRegistrar) this.countTimeout();
    const dueMs = (registrars?.nowMs ?? 0) + (queuesQos0 ? TIMINGS.refuseAfterMs : TIMINGS.claimWaitMs);
    this.grantOrQueue(
      { key, owner, callId, connectedMs, will, dueMs, waitsLonger: queuesQos0, awaitsRegistrar },
      registrar,
    );
  }

  /** Claims a free id for a will, whose answer goes to `onWillClaimed`. */
  claimForWill(key: string, callId: number): void {
    const { nowMs } = this.registrars!;
    const owner = new Owner(WILL_PEER, callId, ++this.lastClaim, nowMs - LONG_AGO_MS, UNCHECKED);
    this.entries.set(key, owner);
    const registrar = this.registrars!.registrarOf(key);
    const dueMs = nowMs + TIMINGS.refuseAfterMs;
    this.grantOrQueue(
      { key, owner, callId, dueMs, waitsLonger: true, awaitsRegistrar: registrar !== null },
      registrar,
    );
  }

  /** Grants the claim at once if possible, and otherwise queues it until no other connection has the id. */
  private grantOrQueue(waiting: PendingClaim, registrar: OutboundLink | null): void {
    const { key, owner, awaitsRegistrar } = waiting;
    if (registrar === null && !this.evictions.has(key)) return this.grant(waiting);
    this.waiting.set(owner.claim, waiting);
    owner.registeredAt = registrar;
    this.notify(key, owner, MESSAGE.CLAIM);
    if (!awaitsRegistrar) this.settle(owner);
  }

  private grant({ key, owner, callId, connectedMs, will }: PendingClaim): void {
    if (will !== undefined) {
      this.registrars?.onConnectedHere(key, owner.sinceMs);
      this.wills?.set(key, will);
    }
    if (connectedMs !== undefined) this.recentClaims.onGranted(key, connectedMs, owner.sinceMs);
    this.response(owner, callId, STATUS.OK);
  }

  private countTimeout(): void {
    this.timeouts++;
    this.recentClaims.onMissed(this.registrars!.nowMs);
  }

  private response(owner: Owner, callId: number, status: Status): void {
    owner.isOpen = status === STATUS.OK;
    if (owner.peer === WILL_PEER) this.onWillClaimed(callId, status);
    else this.threads.reply(owner.peer, callId, status);
  }

  /** Grants a waiting claim if neither the registrar nor a kicked connection holds it up any longer. */
  private settle(owner: Owner, awaitsEviction = true): void {
    const waiting = this.waiting.get(owner.claim);
    if (
      waiting === undefined ||
      waiting.awaitsRegistrar ||
      (awaitsEviction && this.evictions.has(waiting.key))
    )
      return;
    this.waiting.delete(owner.claim);
    this.grant(waiting);
  }

  /** Removes the entry of a connection that has ended. With `willWaitMs`, its will is deferred for that time. */
  release(key: string, owner: Owner, willWaitMs?: number): void {
    const will = willWaitMs === undefined ? undefined : this.wills?.get(key);
    if (will !== undefined) {
      const { deferredWills, nowMs } = this.registrars!;
      deferredWills.keep(
        key,
        { message: will.message, sinceMs: will.sinceMs, dueMs: nowMs + willWaitMs! },
        false,
      );
    }
    this.waiting.delete(owner.claim);
    this.entries.delete(key);
    this.wills?.remove(key);
    this.notify(key, owner, MESSAGE.RELEASE);
  }

  /** Kicks an owner that has lost its client id, or answers GONE if its claim was still waiting. */
  private displace(key: string, owner: Owner, reason: number = KICK.TAKEN_OVER): void {
    const waiting = this.waiting.get(owner.claim);
    if (waiting === undefined) this.kick(key, owner, reason);
    else {
      this.waiting.delete(owner.claim);
      this.response(owner, waiting.callId, STATUS.GONE);
    }
  }

  private kick(key: string, owner: Owner, reason: number): void {
    // A will that is being published needs no kick: the reply to its INBOX_WILL call releases the id.
    if (owner.peer === WILL_PEER) return this.evictions.add(key, owner.peer, owner.connection);
    const callId = this.threads.nextCall();
    this.evictions.add(key, owner.peer, callId);
    this.threads.kick(owner, callId, reason);
  }

  /** Answers the waiting registrars and the waiting claim once every kicked connection of the id has ended. */
  private onEvicted(key: string, closers: readonly Closer[]): void {
    for (const { host, closeId } of closers) this.sendClosed(host, closeId);
    const owner = this.entries.get(key);
    if (owner !== undefined) this.settle(owner);
  }

  /** Asks the thread of an open connection whether that is newer than `connectedMs`. */
  probeThread(owner: Owner | undefined, connectedMs: number, done: (isNewer: boolean) => void): void {
    if (!owner?.isOpen || owner.peer === WILL_PEER) return done(false);
    this.threads.probe(owner, connectedMs, done);
  }

  /** Removes the entries of an mqtt thread that has died. */
  peerLost(peer: number): void {
    for (const [key, owner] of this.entries) if (owner.peer === peer) this.release(key, owner);
    this.evictions.peerLost(peer);
  }

  // -- the cluster -------------------------------------------------------------------------------------------

  join(registrars: Registrars, wills: OwnWills): void {
    this.registrars = registrars;
    this.wills = wills;
  }

  /** From now on, claims are decided on this node alone. */
  part(): void {
    for (const owner of this.entries.values()) owner.registeredAt = null;
    this.registrars = this.wills = undefined;
    for (const waiting of this.waiting.values()) {
      waiting.awaitsRegistrar = false;
      this.settle(waiting.owner);
    }
  }

  private notify(key: string, owner: Owner, kind: ClaimMessage['kind']): void {
    const { registeredAt, claim, sinceMs } = owner;
    const user = kind === MESSAGE.RELEASE || owner.user === UNCHECKED ? undefined : owner.user;
    if (registeredAt !== null) this.registrars!.enqueue(registeredAt, { kind, key, claim, sinceMs, user });
  }

  onGranted(claim: number): void {
    const waiting = this.waiting.get(claim);
    if (waiting === undefined) return;
    waiting.awaitsRegistrar = false;
    this.settle(waiting.owner);
  }

  /** Handles REFUSED. The registrar hears late that a connection has closed, so `checks` asks all hosts whether it is open. */
  onRefused(key: string, claim: number, holder: User, host: number, checks: WillChecks): void {
    const owner = this.entries.get(key);
    if (owner?.claim !== claim) return;
    const waiting = this.waiting.get(claim);
    this.waiting.delete(claim);
    this.entries.delete(key);
    this.wills!.remove(key);
    if (owner.registeredAt?.host !== host) this.notify(key, owner, MESSAGE.RELEASE);
    // The claim has not waited for a registrar that was silent.
    if (waiting === undefined) return this.kick(key, owner, KICK.TAKEN_OVER);
    const done = (isOpen: boolean) => this.threads.refuse(owner.peer, waiting.callId, holder, isOpen);
    checks.add({ key, connectedMs: 0, done });
    this.registrars!.wake();
  }

  /** Handles CLOSE: the registrar knows a younger connection elsewhere, so this claim and older ones end. */
  close(key: string, claim: number, host: number, closeId: number): void {
    const owner = this.entries.get(key);
    if (owner !== undefined && owner.claim <= claim) {
      this.entries.delete(key);
      this.wills!.remove(key);
      this.displace(key, owner);
      if (owner.registeredAt?.host !== host) this.notify(key, owner, MESSAGE.RELEASE);
    }
    if (this.evictions.has(key)) this.evictions.addCloser(key, { host, closeId });
    else this.sendClosed(host, closeId);
  }

  private sendClosed(host: number, closeId: number): void {
    this.registrars?.reply(host, { kind: MESSAGE.CLOSED, closeId });
  }

  /** Disconnects a client whose will was published because the other nodes declared this node dead. */
  onPublishedElsewhere(key: string, isCertain: boolean): void {
    const owner = this.entries.get(key)!;
    this.notify(key, owner, MESSAGE.RELEASE);
    this.entries.delete(key);
    this.wills!.remove(key);
    this.displace(key, owner, isCertain ? KICK.HELD_FOR_DEAD : KICK.HELD_FOR_DEAD_KEEP_WILL);
  }

  /** Ends the waits that have lasted too long. */
  settleOverdue(nowMs: number): void {
    for (const waiting of this.waiting.values()) {
      if (waiting.dueMs > nowMs && waiting.waitsLonger) continue;
      if (waiting.dueMs > nowMs) break;
      if (waiting.awaitsRegistrar) this.countTimeout();
      else this.recentClaims.onMissed(nowMs);
      waiting.awaitsRegistrar = false;
      this.settle(waiting.owner, nowMs < waiting.dueMs + EVICTION_WAIT_MS);
    }
  }

  // -- new registrars ----------------------------------------------------------------------------------------

  beginMove(): void {
    this.isMoving = true;
    this.cursor = undefined;
  }

  /** Registers some more connections with their new registrars, the waiting claims first. */
  continueMove(registrars: Registrars): void {
    if (!this.isMoving) return;
    if (this.cursor === undefined)
      for (const { key, owner } of this.waiting.values()) this.moveRegistration(key, owner, registrars);
    if (this.sweep(registrars)) this.isMoving = false;
  }

  /**
   * Checks a bounded number of entries: first this node's connections, then the local registrar's ids. Returns true
   * when a full pass is complete.
   */
  private sweep(registrars: Registrars): boolean {
    this.cursor ??= this.entries.entries();
    for (let left = ENTRIES_PER_TURN; left > 0; left--) {
      const { done, value } = this.cursor.next();
      if (done === true) {
        if (!registrars.sweep(left)) return false;
        this.cursor = undefined;
        return true;
      }
      this.moveRegistration(value[0], value[1], registrars);
    }
    return false;
  }

  /** Moves a connection's registration if its client id has a new registrar. */
  private moveRegistration(key: string, owner: Owner, registrars: Registrars): void {
    const registrar = registrars.registrarOf(key);
    if (registrar === owner.registeredAt) return;
    this.notify(key, owner, MESSAGE.RELEASE);
    owner.registeredAt = registrar;
    this.notify(key, owner, owner.isOpen ? MESSAGE.REGISTER : MESSAGE.CLAIM);
    const waiting = this.waiting.get(owner.claim);
    if (registrar !== null || waiting === undefined) return;
    waiting.awaitsRegistrar = false;
    this.settle(owner);
  }
}

/** Reads the rest of the frame, which is the will, as a latin1 string. Returns '' if there is no will. */
function readWill(reader: ByteReader): string {
  const { bytes, position, remaining } = reader;
  if (remaining === 0) return '';
  return Buffer.from(bytes.buffer, bytes.byteOffset + position, remaining).toString('latin1');
}
