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
 * | session-dict.ts | passes frames, messages and ticks to the parts below |
 * | claims.ts | the connections of this node, and their claims |
 * | evictions.ts, thread-calls.ts | its kicked connections; the frames to its mqtt threads |
 * | registrars.ts | picks the registrar of an id, and routes messages to it |
 * | registrar.ts | the ids for which this host is the registrar |
 * | links.ts, messages.ts | messages between hosts, delivered once and in order |
 * | service.ts, streams.ts | the RPC service and the streams that carry those messages |
 * | own-wills.ts, will-backup.ts | wills without a stored session: this node's own, and copies from other nodes |
 * | deferred-wills.ts | such wills of clients that a stop has disconnected, until they had time to return |
 * | superseded-wills.ts, will-checks.ts | ask all hosts whether a newer connection has superseded a will |
 * | recent-claims.ts | the connections that a paused host may have missed |
 * | host-stop.ts | leaves this node's wills to the others when it stops |
 * | left-wills.ts, pending-wills.ts | publish the wills of dead and stopped nodes |
 * | will-quota.ts | the memory limit for wills |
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

import { ByteReader } from '../../common/base/bytes.js';
import { OP, STATUS, type Status } from '../../common/contract/contract.js';
import { RELEASE, readOwnership, STOP_GRACE_MS } from '../../common/contract/session-dict.js';
import type { LeftWill } from '../../common/contract/stop.js';
import { Claims, ENTRIES_PER_TURN, LONG_AGO_MS } from './claims.js';
import { HostStop } from './host-stop.js';
import { LeftWills } from './left-wills.js';
import type { DictHost } from './links.js';
import { type DictMessage, MESSAGE } from './messages.js';
import { OwnWills } from './own-wills.js';
import { PendingWills } from './pending-wills.js';
import { type DictCluster, Registrars } from './registrars.js';
import { SupersededWills } from './superseded-wills.js';
import { type Send, ThreadCalls } from './thread-calls.js';
import { WillQuota } from './will-quota.js';

export class SessionDict {
  /** The wills that remained with this host when it left the cluster during its stop. */
  unplacedWills: readonly LeftWill[] = [];
  private stop: HostStop | undefined;
  private readonly claims: Claims;
  private readonly threads: ThreadCalls;
  private readonly send: Send;
  /** These three exist while the node is in a cluster. */
  private registrars: Registrars | undefined;
  private wills: OwnWills | undefined;
  private superseded: SupersededWills | undefined;
  /** It outlasts `part`, because wills may still be being published. */
  private leftWills: LeftWills | undefined;
  private readonly reader = new ByteReader();

  constructor(send: Send) {
    this.send = send;
    this.threads = new ThreadCalls(send);
    this.claims = new Claims(this.threads, (callId, status) =>
      this.leftWills!.pending.onClaimed(callId, status),
    );
  }

  /** Enables cluster operation. It must be called before the first client connects. */
  join(cluster: DictCluster): void {
    const { clock, log, willBytesMax, publishers } = cluster;
    const { claims } = this;
    const registrars = new Registrars(cluster, {
      isHere: key => claims.ownerOf(key) !== undefined,
      onControlMessage: (host, message) => this.onControlMessage(host, message),
      onWillUnsent: (link, key) => this.wills?.onUnsent(link, key),
      onWillUnconfirmed: (link, key) => this.wills?.onUnconfirmed(link, key),
      onMoved: () => {
        claims.beginMove();
        this.wills?.recheckAll();
      },
    });
    const quota = new WillQuota(willBytesMax, clock, log);
    this.registrars = registrars;
    this.wills = new OwnWills(registrars, quota, (key, isCertain) =>
      claims.onPublishedElsewhere(key, isCertain),
    );
    this.superseded = new SupersededWills(cluster, claims, registrars, this.wills);
    this.leftWills = new LeftWills(new PendingWills(publishers, this.send), claims, registrars, this.threads);
    claims.join(registrars, this.wills);
  }

  get claimTimeouts(): number {
    return this.claims.timeouts;
  }

  /** The number of client ids that have a connection on this node. */
  get size(): number {
    return this.claims.size;
  }

  /** Returns the size of every collection, so that leaks can be detected. */
  counts(): Readonly<Record<string, number>> {
    return {
      ...this.claims.counts(),
      willChecks: (this.superseded?.checks.size ?? 0) + this.threads.probeCount,
      wills: this.wills?.size ?? 0,
      pendingWills: this.leftWills?.pending.size ?? 0,
      ...this.registrars?.counts(),
    };
  }

  // -- threads -----------------------------------------------------------------------------------------------

  /** Handles a frame from an mqtt thread: a request of contract/session-dict.ts, or the REPLY to a kick, a probe or a will. */
  onFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const { claims } = this;
    const reader = this.reader.over(bytes, start + 1, end);
    const callId = reader.u32();
    const op = bytes[start];
    if (op === OP.REPLY) {
      const status = reader.u8() as Status;
      this.threads.onProbed(callId, status === STATUS.GONE);
      this.onReply(callId, status);
    } else {
      const ownership = readOwnership(reader);
      const { tenant, clientId, connection } = ownership;
      const key = `${tenant}\0${clientId}`;
      if (op === OP.DICT_CLAIM) claims.claim(key, peer, ownership, callId, reader);
      else if (op === OP.DICT_CHECK) this.check(key, ownership, peer, callId);
      else if (op === OP.DICT_WILL_DUE) {
        if (claims.ownerAt(key, peer, connection)) this.wills?.date(key, reader.u53(), reader.u53());
      } else {
        const kind = reader.remaining > 0 ? reader.u8() : 0;
        if (kind === RELEASE.REFUSED) claims.recentClaims.onRefused(key, ownership.connectedMs);
        const owner = claims.ownerAt(key, peer, connection);
        if (owner) claims.release(key, owner, kind === RELEASE.DEFERS_WILL ? STOP_GRACE_MS : undefined);
      }
    }
    this.registrars?.drainLocal();
  }

  /** Handles the reply to a kick or to a will. */
  private onReply(callId: number, status: Status): void {
    this.leftWills?.onPublished(callId, status);
    this.claims.evictions.onReply(callId);
  }

  private check(
    key: string,
    ownership: ReturnType<typeof readOwnership>,
    peer: number,
    callId: number,
  ): void {
    const reply = (isSuperseded: boolean) =>
      this.threads.reply(peer, callId, isSuperseded ? STATUS.GONE : STATUS.OK);
    if (this.superseded === undefined) reply(false);
    else this.superseded.check(key, ownership, reply);
  }

  /** Drops the connections of an mqtt thread that died. Its replacement must already be reachable. */
  peerLost(peer: number): void {
    this.claims.peerLost(peer);
    this.threads.peerLost(peer);
    for (const callId of this.leftWills?.pending.callsTo(peer) ?? [])
      this.onReply(callId, STATUS.UNAVAILABLE);
    this.registrars?.drainLocal();
  }

  // -- other nodes -------------------------------------------------------------------------------------------

  /** Sets the other hosts of the view that serve session-dict. It is called whenever they change. */
  hosts(others: readonly DictHost[]): void {
    this.registrars?.hosts(others);
    this.superseded?.checks.hosts(others.filter(({ takesWills }) => takesWills).map(({ id }) => id));
  }

  /** Records that a host has left the cluster: by failure if `isDead`, and otherwise gracefully. */
  gone(host: number, isDead: boolean): void {
    this.registrars?.gone(host, isDead);
    if (isDead && this.registrars !== undefined) this.claims.recentClaims.onMissed(this.registrars.nowMs);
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
    return (this.registrars?.deferredWills.size ?? 0) + (this.leftWills?.pending.size ?? 0);
  }

  /** Hands the wills to other hosts, because this one leaves. Call it until it returns true. */
  handOver(): boolean {
    const areOwnPlaced = this.stop?.handOver() ?? true;
    return (this.registrars?.handOver() ?? true) && areOwnPlaced;
  }

  /** Leaves the cluster for good. From now on, claims are decided on this node alone. */
  part(): void {
    if (this.stop !== undefined) this.unplacedWills = this.stop.unplaced(this.leftWills!.pending.all);
    this.stop = undefined;
    this.superseded?.checks.close();
    if (this.registrars !== undefined) this.registrars.hasParted = true;
    this.registrars = this.wills = this.superseded = undefined;
    this.claims.part();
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

  private onControlMessage(host: number, message: DictMessage): void {
    switch (message.kind) {
      case MESSAGE.CHECK:
        return this.superseded!.probe(message.key, message.connectedMs, host, message.checkId);
      case MESSAGE.SUPERSEDED:
      case MESSAGE.NOT_SUPERSEDED:
        return this.superseded!.checks.onResponse(host, message.checkId, message.kind === MESSAGE.SUPERSEDED);
      case MESSAGE.CLOSE:
        return this.claims.close(message.key, message.claim, host, message.closeId);
      case MESSAGE.WILLS_PUBLISHED:
        return this.wills!.onEpochPublished(message.epoch);
      case MESSAGE.GRANTED:
        return this.claims.onGranted(message.claim);
      case MESSAGE.REFUSED:
        return this.claims.onRefused(message.key, message.claim, message.user, host, this.superseded!.checks);
    }
  }

  // -- time --------------------------------------------------------------------------------------------------

  /**
   * Does a bounded amount of background work and sends the queued messages. The caller runs it after `schedule`, and
   * runs {@link tick} ten times a second.
   */
  turn(): void {
    const { registrars, claims } = this;
    if (registrars === undefined) return;
    if (!registrars.isFull) {
      claims.continueMove(registrars);
      this.stop?.turn(ENTRIES_PER_TURN, (key, waitMs) => claims.release(key, claims.ownerOf(key)!, waitMs));
      registrars.placeWills(ENTRIES_PER_TURN);
      const areWillsChecked = this.wills!.turn(ENTRIES_PER_TURN);
      if (claims.isMoving || !areWillsChecked) registrars.wake();
    }
    this.leftWills!.turn(this.stop !== undefined);
    this.superseded!.checks.turn();
    registrars.drainLocal();
    registrars.flush();
  }

  tick(): void {
    const { registrars, claims } = this;
    if (registrars === undefined) return;
    const { nowMs } = registrars;
    registrars.tick();
    this.wills!.tick();
    this.superseded!.checks.tick();
    claims.settleOverdue(nowMs);
    if (!claims.isMoving) registrars.sweep(ENTRIES_PER_TURN);
    registrars.wake();
  }
}
