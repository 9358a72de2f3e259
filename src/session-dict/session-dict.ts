/**
 * Component `session-dict` knows which connection owns each client id in the cluster.
 *
 * Each (tenant, client id) has at most one live connection. A connection claims its id before its session opens. The
 * current owner is kicked, and the claim is granted once that connection is closed, its will is published and its inbox
 * is detached. A persistent session is therefore never attached twice, and the old connection's acknowledgements are
 * known before the new one is sent anything.
 *
 * A claim that may not take the id from another user (contract/owner.ts) is refused instead, by this node or by the
 * registrar. It has no effect on that user's connection or will, so a claim touches no will before it is granted.
 *
 * | file | contents |
 * | --- | --- |
 * | session-dict.ts | the connections of this node, and their claims |
 * | evictions.ts, thread-calls.ts | its kicked connections; the frames to its mqtt threads |
 * | registrars.ts | picks the registrar of an id, and routes messages to it |
 * | registrar.ts | the ids for which this host is the registrar |
 * | links.ts, messages.ts | messages between hosts, delivered once and in order |
 * | service.ts, streams.ts | the RPC service and the streams that carry those messages |
 * | own-wills.ts, will-backup.ts | wills without a stored session: this node's own, and copies from other nodes |
 * | deferred-wills.ts | such wills of clients that a stop has disconnected, until they had time to return |
 * | will-checks.ts | asks all hosts whether a newer connection has superseded a will |
 * | recent-claims.ts | the connections that a paused host may have missed |
 * | host-stop.ts | leaves this node's wills to the others when it stops |
 * | pending-wills.ts, will-quota.ts | wills of dead nodes that are being published; the memory limit for wills |
 *
 * Within a node, the mqtt threads send these frames (contract/session-dict.ts):
 *
 * | event | effect |
 * | --- | --- |
 * | DICT_CLAIM | Kicks the previous owner, or answers its waiting claim GONE. Is answered OK when they are gone. |
 * | DICT_RELEASE | Removes the entry if the connection still owns it. |
 * | DICT_WILL_DUE | Dates the connection's will, here and on its backup. |
 * | reply to DICT_KICK | Confirms that the kicked connection has ended. |
 * | DICT_CHECK | Is answered GONE if a host has accepted a newer connection, which it learns by DICT_PROBE. |
 * | a thread dies | Removes the entries of that thread. |
 *
 * Between nodes, each id has a *registrar*: the host of the membership view that rendezvous hashing picks for it. The
 * registrar must grant a claim too, and first has any connection on another node closed. A claim usually waits at most
 * `TIMINGS.claimWaitMs` for the cluster, and not at all for a registrar that has been silent that long. No quorum is
 * needed. When the view changes, each node registers its connections with their new registrars, `ENTRIES_PER_TURN` at a
 * time. It sends their age and never a timestamp. The youngest connection of an id stays, and the others are closed.
 * contract/fence.ts describes what stops the late effects of a connection for which a claim has not waited.
 *
 * A will without a stored session is copied to another host, its *backup*, within a tick or two. When the client's node
 * dies, the backup waits (base/reconnect-grace.ts), claims the client id as if it were the oldest possible connection,
 * and has the will published. A client that has reconnected therefore keeps its id, and a client that reconnects
 * meanwhile waits. The backup does this only while at least half of the hosts answer. A host that was wrongly declared
 * dead receives WILLS_PUBLISHED and disconnects those clients. This needs neither a quorum nor a disk.
 *
 * Invariants
 * - On one node, an id has at most one connection that was granted and not kicked.
 * - Two nodes have a connection with the same id only while their views differ, or until the registrar knows of both.
 * - A registrar knows only what a host has sent in its current epoch (links.ts), so a host that left or was cut off
 *   leaves no state behind.
 * - A node that sees no other node sends nothing. A claim then costs one map lookup.
 *
 * Limits: there is one entry per connection (limits.connectionsMax), and links.ts bounds the messages queued for a
 * host.
 *
 * Difference from BifroMQ: its registry is a service over streams, and it sends the kick when the new connection
 * already has its session. Here the new connection waits, so two sessions never overlap.
 */

import { ByteReader } from '../base/bytes.js';
import { renewedMap } from '../base/renewed-map.js';
import { TIMINGS } from '../base/timings.js';
import { OP, STATUS, type Status } from '../contract/contract.js';
import { isNewer } from '../contract/fence.js';
import { mayTake, prevails, UNCHECKED, type Owner as User } from '../contract/owner.js';
import { KICK, RELEASE, readOwnership, STOP_GRACE_MS } from '../contract/session-dict.js';
import type { LeftWill } from '../contract/stop.js';
import { type Closer, Evictions } from './evictions.js';
import { HostStop } from './host-stop.js';
import type { DictHost, OutboundLink } from './links.js';
import { type ClaimMessage, type DictMessage, MESSAGE } from './messages.js';
import { OwnWills } from './own-wills.js';
import { PendingWills, WILL_PEER } from './pending-wills.js';
import { RecentClaims } from './recent-claims.js';
import { type DictCluster, Registrars } from './registrars.js';
import { type Send, ThreadCalls } from './thread-calls.js';
import { INCLUDES_ENDED, WillChecks } from './will-checks.js';
import { WillQuota } from './will-quota.js';

/** A connection that owns its client id. */
class Owner {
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
const ENTRIES_PER_TURN = 1_000; // @tiny 1 2
/** The age with which a will backup claims a client id, so that it loses to every real connection. */
const LONG_AGO_MS = 1e12;

export class SessionDict {
  /** The number of claims that have stopped waiting for their registrar, or have skipped a silent one. */
  claimTimeouts = 0;
  /** The wills that remained with this host when it left the cluster during its stop. */
  unplacedWills: readonly LeftWill[] = [];
  private stop: HostStop | undefined;
  private entries = new Map<string, Owner>();
  /** Unanswered claims by claim number, and therefore oldest first. */
  private waiting = new Map<number, PendingClaim>();
  private readonly evictions = new Evictions((key, closers) => this.onEvicted(key, closers));
  private readonly threads: ThreadCalls;
  private readonly recentClaims = new RecentClaims();
  private readonly send: Send;
  private willChecks: WillChecks | undefined;
  private registrars: Registrars | undefined;
  private wills: OwnWills | undefined;
  private pendingWills: PendingWills | undefined;
  private readonly reader = new ByteReader();
  private lastClaim = 0;
  private cursor: Iterator<[string, Owner]> | undefined;
  /** True from a change of registrars until every entry has been checked for a new registrar. */
  private isMoving = false;

  constructor(send: Send) {
    this.send = send;
    this.threads = new ThreadCalls(send);
  }

  /** Enables cluster operation. It must be called before the first client connects. */
  join(cluster: DictCluster): void {
    const { clock, log, willBytesMax, publishers } = cluster;
    this.registrars = new Registrars(cluster, {
      isHere: key => this.entries.has(key),
      onControlMessage: (host, message) => this.onControlMessage(host, message),
      onWillUnsent: (link, key) => this.wills?.onUnsent(link, key),
      onWillUnconfirmed: (link, key) => this.wills?.onUnconfirmed(link, key),
      onMoved: () => {
        this.isMoving = true;
        this.cursor = undefined;
        this.wills?.recheckAll();
      },
    });
    const quota = new WillQuota(willBytesMax, clock, log);
    this.wills = new OwnWills(this.registrars, quota, (key, isCertain) =>
      this.onPublishedElsewhere(key, isCertain),
    );
    this.pendingWills = new PendingWills(publishers, this.send);
    this.willChecks = new WillChecks({
      self: cluster.self,
      nowMs: () => clock.monotonicMs(),
      isSilent: host => this.registrars!.isSilent(host),
      request: (host, checkId, { key, connectedMs }) =>
        this.registrars!.reply(host, { kind: MESSAGE.CHECK, key, checkId, connectedMs }),
    });
  }

  /** The number of client ids that have a connection on this node. */
  get size(): number {
    return this.entries.size;
  }

  /** Returns the size of every collection, so that leaks can be detected. */
  counts(): Readonly<Record<string, number>> {
    const { entries, waiting, evictions, registrars, wills, pendingWills } = this;
    const own = {
      entries: entries.size,
      waiting: waiting.size,
      ...evictions.counts(),
      willChecks: (this.willChecks?.size ?? 0) + this.threads.probeCount,
    };
    return {
      ...own,
      wills: wills?.size ?? 0,
      pendingWills: pendingWills?.size ?? 0,
      ...registrars?.counts(),
    };
  }

  // -- threads -----------------------------------------------------------------------------------------------

  /** Handles a frame from an mqtt thread: a request of contract/session-dict.ts, or the REPLY to a kick, a probe or a will. */
  onFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = this.reader.over(bytes, start + 1, end);
    const callId = reader.u32();
    const op = bytes[start];
    if (op === OP.REPLY) {
      const status = reader.u8() as Status;
      this.threads.onProbed(callId, status === STATUS.GONE);
      this.onPublished(callId, status);
      this.evictions.onReply(callId);
    } else {
      const ownership = readOwnership(reader);
      const { tenant, clientId, connection } = ownership;
      const key = `${tenant}\0${clientId}`;
      if (op === OP.DICT_CLAIM) this.claim(key, peer, ownership, callId, reader);
      else if (op === OP.DICT_CHECK) this.check(key, ownership, peer, callId);
      else if (op === OP.DICT_WILL_DUE) {
        if (this.ownerAt(key, peer, connection)) this.wills?.date(key, reader.u53(), reader.u53());
      } else {
        const kind = reader.remaining > 0 ? reader.u8() : 0;
        if (kind === RELEASE.REFUSED) this.recentClaims.onRefused(key, ownership.connectedMs);
        const owner = this.ownerAt(key, peer, connection);
        if (owner) this.release(key, owner, kind === RELEASE.DEFERS_WILL ? STOP_GRACE_MS : undefined);
      }
    }
    this.registrars?.drainLocal();
  }

  /** Returns the entry of a client id if this connection still owns it. */
  private ownerAt(key: string, peer: number, connection: number): Owner | undefined {
    const owner = this.entries.get(key);
    return owner?.peer === peer && owner.connection === connection ? owner : undefined;
  }

  private claim(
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
    this.claimTimeouts++;
    this.recentClaims.onMissed(this.registrars!.nowMs);
  }

  private response(owner: Owner, callId: number, status: Status): void {
    owner.isOpen = status === STATUS.OK;
    if (owner.peer === WILL_PEER) this.pendingWills!.onClaimed(callId, status);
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
  private release(key: string, owner: Owner, willWaitMs?: number): void {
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

  /** Drops the connections of an mqtt thread that died. Its replacement must already be reachable. */
  peerLost(peer: number): void {
    for (const [key, owner] of this.entries) if (owner.peer === peer) this.release(key, owner);
    this.evictions.peerLost(peer);
    this.threads.peerLost(peer);
    for (const callId of this.pendingWills?.callsTo(peer) ?? []) {
      this.onPublished(callId, STATUS.UNAVAILABLE);
      this.evictions.onReply(callId);
    }
    this.registrars?.drainLocal();
  }

  // -- other nodes -------------------------------------------------------------------------------------------

  /** Sets the other hosts of the view that serve session-dict. It is called whenever they change. */
  hosts(others: readonly DictHost[]): void {
    this.registrars?.hosts(others);
    this.willChecks?.hosts(others.filter(({ takesWills }) => takesWills).map(({ id }) => id));
  }

  /** Records that a host has left the cluster: by failure if `isDead`, and otherwise gracefully. */
  gone(host: number, isDead: boolean): void {
    this.registrars?.gone(host, isDead);
    if (isDead && this.registrars !== undefined) this.recentClaims.onMissed(this.registrars.nowMs);
  }

  /** Announces that this host stops. Returns whether its threads may leave the wills of clean sessions unpublished. */
  announceStop(defersWills: boolean): boolean {
    const { registrars, wills } = this;
    if (registrars === undefined || wills === undefined) return false;
    this.stop = new HostStop(registrars, wills, defersWills);
    return wills.isComplete;
  }

  /** Publishes the wills that this node's previous stop has left, unless their clients connect within `waitMs`. */
  adopt(wills: readonly LeftWill[], waitMs: number): void {
    const { registrars } = this;
    if (registrars === undefined) return;
    const times = { sinceMs: registrars.nowMs - LONG_AGO_MS, dueMs: registrars.nowMs + waitMs };
    for (const { key, message } of wills) registrars.deferredWills.keep(key, { message, ...times }, true);
    registrars.wake();
  }

  /** The number of wills that are deferred or being published. */
  get unpublishedCount(): number {
    return (this.registrars?.deferredWills.size ?? 0) + (this.pendingWills?.size ?? 0);
  }

  /** Hands the wills to other hosts, because this one leaves. Call it until it returns true. */
  handOver(): boolean {
    const areOwnPlaced = this.stop?.handOver() ?? true;
    return (this.registrars?.handOver() ?? true) && areOwnPlaced;
  }

  /** Leaves the cluster for good. From now on, claims are decided on this node alone. */
  part(): void {
    if (this.stop !== undefined) this.unplacedWills = this.stop.unplaced(this.pendingWills!.all);
    this.stop = undefined;
    for (const owner of this.entries.values()) owner.registeredAt = null;
    this.willChecks?.close();
    if (this.registrars !== undefined) this.registrars.hasParted = true;
    this.registrars = this.wills = this.willChecks = undefined;
    for (const waiting of this.waiting.values()) {
      waiting.awaitsRegistrar = false;
      this.settle(waiting.owner);
    }
  }

  /** Applies a batch from another host and returns the response, or undefined if the sender must retry. */
  receive(batch: Uint8Array): Uint8Array | undefined {
    const { registrars } = this;
    if (registrars === undefined) return undefined;
    const response = registrars.receive(batch);
    registrars.drainLocal();
    registrars.wake();
    return response;
  }

  private notify(key: string, owner: Owner, kind: ClaimMessage['kind']): void {
    const { registeredAt, claim, sinceMs } = owner;
    const user = kind === MESSAGE.RELEASE || owner.user === UNCHECKED ? undefined : owner.user;
    if (registeredAt !== null) this.registrars!.enqueue(registeredAt, { kind, key, claim, sinceMs, user });
  }

  private onControlMessage(host: number, message: DictMessage): void {
    switch (message.kind) {
      case MESSAGE.CHECK:
        return this.probe(message.key, message.connectedMs, host, message.checkId);
      case MESSAGE.SUPERSEDED:
      case MESSAGE.NOT_SUPERSEDED:
        return this.willChecks!.onResponse(host, message.checkId, message.kind === MESSAGE.SUPERSEDED);
      case MESSAGE.CLOSE:
        return this.close(message.key, message.claim, host, message.closeId);
      case MESSAGE.WILLS_PUBLISHED:
        return this.wills!.onEpochPublished(message.epoch);
      case MESSAGE.GRANTED:
        return this.onGranted(message.claim);
      case MESSAGE.REFUSED:
        return this.onRefused(message.key, message.claim, message.user, host);
    }
  }

  private onGranted(claim: number): void {
    const waiting = this.waiting.get(claim);
    if (waiting === undefined) return;
    waiting.awaitsRegistrar = false;
    this.settle(waiting.owner);
  }

  /** Handles REFUSED. The registrar hears late that a connection has closed, so all hosts are asked whether it is open. */
  private onRefused(key: string, claim: number, holder: User, host: number): void {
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
    this.willChecks!.add({ key, connectedMs: 0, done });
    this.registrars!.wake();
  }

  /** Handles CLOSE: the registrar knows a younger connection elsewhere, so this claim and older ones end. */
  private close(key: string, claim: number, host: number, closeId: number): void {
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

  // -- superseded wills --------------------------------------------------------------------------------------

  /** Handles DICT_CHECK. */
  private check(
    key: string,
    { connection, connectedMs }: ReturnType<typeof readOwnership>,
    peer: number,
    callId: number,
  ): void {
    const done = (isSuperseded: boolean) => {
      // If another host has published the will, the kick must precede the reply.
      this.wills?.checkPublished(key);
      this.threads.reply(peer, callId, isSuperseded ? STATUS.GONE : STATUS.OK);
    };
    if (this.willChecks === undefined) return done(false);
    // The backup must have the will's date before any subscriber has the will.
    this.wills?.sendDate(key);
    this.willChecks.add({ key, connectedMs, includesEnded: connection !== 0, done });
    this.registrars!.wake();
  }

  /** Handles CHECK. An owner may be waiting for this very will, and only its thread knows whether it has been accepted. */
  private probe(key: string, connectedMs: number, host: number, checkId: number): void {
    if (checkId >= INCLUDES_ENDED && this.recentClaims.hasNewer(key, connectedMs))
      return this.respondToCheck(host, checkId, true);
    const owner = this.entries.get(key);
    this.probeThread(owner, connectedMs, isSuperseded => this.respondToCheck(host, checkId, isSuperseded));
  }

  private probeThread(owner: Owner | undefined, connectedMs: number, done: (isNewer: boolean) => void): void {
    if (!owner?.isOpen || owner.peer === WILL_PEER) return done(false);
    this.threads.probe(owner, connectedMs, done);
  }

  private respondToCheck(host: number, checkId: number, isSuperseded: boolean): void {
    const kind = isSuperseded ? MESSAGE.SUPERSEDED : MESSAGE.NOT_SUPERSEDED;
    this.registrars?.reply(host, { kind, checkId });
  }

  // -- wills of dead nodes -----------------------------------------------------------------------------------

  /**
   * Claims the id of a dead node's client until its will is published, so that a reconnecting client waits. Does
   * nothing if the client is connected to this node.
   */
  private claimForWill(key: string, message: string, isRetry: boolean): void {
    const registrars = this.registrars!;
    if (this.entries.has(key)) return;
    const callId = this.threads.nextCall();
    this.pendingWills!.add(callId, key, message, isRetry);
    const owner = new Owner(WILL_PEER, callId, ++this.lastClaim, registrars.nowMs - LONG_AGO_MS, UNCHECKED);
    this.entries.set(key, owner);
    const registrar = registrars.registrarOf(key);
    this.grantOrQueue(
      {
        key,
        owner,
        callId,
        dueMs: registrars.nowMs + TIMINGS.refuseAfterMs,
        waitsLonger: true,
        awaitsRegistrar: registrar !== null,
      },
      registrar,
    );
  }

  /** Handles the reply to an INBOX_WILL call, and ignores the replies to other calls. */
  private onPublished(callId: number, status: Status): void {
    const pendingWill = this.pendingWills?.end(callId);
    if (pendingWill === undefined) return;
    const { key, message, isRetry } = pendingWill;
    const owner = this.ownerAt(key, WILL_PEER, callId);
    if (owner === undefined) return;
    this.release(key, owner);
    if (status !== STATUS.OK && !isRetry) this.registrars?.willBackup.retryLater(key, message);
    this.registrars?.wake();
  }

  /** Disconnects a client whose will was published because the other nodes declared this node dead. */
  private onPublishedElsewhere(key: string, isCertain: boolean): void {
    const owner = this.entries.get(key)!;
    this.notify(key, owner, MESSAGE.RELEASE);
    this.entries.delete(key);
    this.wills!.remove(key);
    this.displace(key, owner, isCertain ? KICK.HELD_FOR_DEAD : KICK.HELD_FOR_DEAD_KEEP_WILL);
  }

  // -- time --------------------------------------------------------------------------------------------------

  /**
   * Does a bounded amount of background work and sends the queued messages. The caller runs it after `schedule`, and
   * runs {@link tick} ten times a second.
   */
  turn(): void {
    const { registrars } = this;
    if (registrars === undefined) return;
    if (!registrars.isFull) {
      if (this.isMoving && this.cursor === undefined) this.moveWaitingClaims(registrars);
      if (this.isMoving && this.sweep(registrars)) this.isMoving = false;
      this.stop?.turn(ENTRIES_PER_TURN, (key, waitMs) => this.release(key, this.entries.get(key)!, waitMs));
      registrars.placeWills(ENTRIES_PER_TURN);
      const areWillsChecked = this.wills!.turn(ENTRIES_PER_TURN);
      if (this.isMoving || !areWillsChecked) registrars.wake();
    }
    const count = Math.min(ENTRIES_PER_TURN, this.pendingWills!.capacity);
    const isMore = registrars.willBackup.sweep(count, (key, message, isRetry) =>
      this.claimForWill(key, message, isRetry),
    );
    if (isMore && count > 0) registrars.wake();
    if (this.stop === undefined)
      registrars.deferredWills.takeDue(registrars.nowMs, this.pendingWills!.capacity, (key, message) =>
        this.claimForWill(key, message, false),
      );
    this.willChecks!.turn();
    registrars.drainLocal();
    registrars.flush();
  }

  tick(): void {
    const { registrars } = this;
    if (registrars === undefined) return;
    const { nowMs } = registrars;
    registrars.tick();
    this.wills!.tick();
    this.willChecks!.tick();
    for (const waiting of this.waiting.values()) {
      if (waiting.dueMs > nowMs && waiting.waitsLonger) continue;
      if (waiting.dueMs > nowMs) break;
      if (waiting.awaitsRegistrar) this.countTimeout();
      else this.recentClaims.onMissed(nowMs);
      waiting.awaitsRegistrar = false;
      this.settle(waiting.owner, nowMs < waiting.dueMs + EVICTION_WAIT_MS);
    }
    if (!this.isMoving) registrars.sweep(ENTRIES_PER_TURN);
    registrars.wake();
  }

  /** Moves the waiting claims to their new registrars, ahead of the established connections. */
  private moveWaitingClaims(registrars: Registrars): void {
    for (const { key, owner } of this.waiting.values()) this.moveRegistration(key, owner, registrars);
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
