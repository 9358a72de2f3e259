/**
 * Component `links` carries frames directly between worker threads of different nodes, bypassing the main threads.
 *
 * A new feature uses these links if its worker threads must reach other nodes, and otherwise control/nodes.ts. Add no further
 * channel. overlay/links.ts and session-dict/links.ts also deliver in order, but are private to their components.
 *
 * | file | purpose |
 * | --- | --- |
 * | links.ts | `LinkSet`: all links of one thread, and the connections that it opens |
 * | callers.ts | the links that other nodes open to this thread |
 * | link.ts | `Link`: one end of two numbered, acknowledged streams of frames |
 * | outgoing.ts, incoming.ts | a stream at its sender and at its receiver |
 * | greeting.ts, frames.ts | the handshake that attaches a connection to a link, and the wire format |
 * | io/ | TCP, TLS and the thread's port. The other files are pure, so a simulator can run many nodes in one thread |
 *
 * Each worker thread has one `LinkSet` and opens one link to each other node: from match thread to match thread, from
 * store thread to store thread, and from an mqtt thread to one of the remote mqtt threads. Both ends may send. A number
 * (`peer`, contract/hosts.ts) addresses the receiver, as it does for local threads:
 *
 * - HOST_PEER + n is node n, over the link that this thread opened to it.
 * - Frames from a match or store thread arrive from HOST_PEER + n. So two such threads see one peer and one order in
 *   each direction, whichever of them opened a link.
 * - Frames from an mqtt thread arrive from `callerPeer(n, shard)`, and a reply to that peer returns to that thread.
 *
 * Guarantees
 * - Frames to one peer arrive whole, once and in the order of `send`, as long as both threads live. A broken connection
 *   loses nothing, because unacknowledged frames are sent again on the next one.
 * - `onReset(peer)` means that the remote thread was replaced or had given up the link. Unanswered frames may or may
 *   not have been handled. Frames sent from now on arrive in order.
 * - `onLost(peer)` means that `send` refuses: the host has left the list for good, or its link has stalled.
 * - Nothing is dropped silently. A link above its limit is `congested`, and `onDrained` follows. If the user keeps
 *   sending up to 256 MiB, the link is given up and both ends get `onReset`.
 * - The handler is called when bytes arrive, from `tick` and from `hosts`, but never from within `send` or `flush`.
 *
 * Frames wait for the end of the turn: the link set calls `schedule`, and `flush` then writes once for each link.
 *
 * **Reconnecting.** Each end of a link has a random incarnation and remembers the other's. The greeting says how much
 * of the other's stream each end has received. If the acceptor knows the opener's incarnation, both streams resume from
 * there. An opener that meets a new incarnation, or an acceptor that has forgotten it, starts a new link and tells its
 * user. An acceptor changes nothing until the opener has answered with PROOF, and it orders greetings, so that an old
 * connection cannot replace a newer one. Duplicate bytes are recognized by their stream positions.
 *
 * **Time** is counted in ticks of 100 ms. A stalled thread misses its ticks, so it does not declare others dead when it
 * resumes. A connection that is silent for {@link SILENT_TICKS} is closed and reopened, because after a partition TCP
 * would retransmit only after its exponential back-off.
 *
 * **Stalls.** A link has stalled when nothing was acknowledged for {@link STALL_TICKS}, or for three times as long if the
 * peer still sends heartbeats. An mqtt thread then gives the peer up, so that no publisher waits for it: the link takes no
 * frames until it makes progress again, and is discarded if it has no connection. Match and store threads have
 * time-outs of their own, and keep their links.
 *
 * **Limits.** The links of a thread share `bytesMax` in equal parts, between {@link LINK_BYTES_MIN} and
 * {@link LINK_BYTES_MAX} each, so a slow node cannot starve the others. At most 256 connections may be waiting for
 * their greeting, each for five seconds and with at most 514 bytes (callers.ts).
 *
 * **Authentication.** A connecting thread names its host, which must be in the list from the underlay or appear there
 * in time. It proves its identity by a TLS certificate of the cluster's authority and by the cluster key, where these
 * are configured. On loopback and with `cluster.insecure` no proof is needed.
 */

import type { Env, MonotonicClock } from '../../common/base/env.js';
import {
  type CounterBlock,
  LINK_BYTES,
  LINK_CONNECTS,
  LINK_FRAMES,
  LINK_PENDING_BYTES,
  LINK_REFUSALS,
  LINK_RESETS,
  LINKS,
} from '../../common/base/metrics.js';
import {
  callerPeer,
  FRAME_VERSION,
  HOST_PEER,
  type HostList,
  type LinkIdentity,
  portOf,
  type RemoteHost,
} from '../../common/contract/hosts.js';
import { Callers, type CallersOwner } from './callers.js';
import type { Welcome } from './frames.js';
import { type ConnectionHandler, Opener, type OpenerOwner, type Prover } from './greeting.js';
import { Link, type LinkOwner, type LinkStream, NO_PARTS } from './link.js';

/** A link is congested above this many unacknowledged bytes. The limit is lower when there are many hosts. */
const LINK_BYTES_MAX = 4 * 1024 * 1024; // @tiny 4096 16384
const LINK_BYTES_MIN = 64 * 1024; // @tiny 4096 8192
const LATE_TICKS = 15;
const SILENT_TICKS = 30;
/** The membership protocol needs about as long to declare a host dead. */
export const STALL_TICKS = 80;
/** The time-out for opening a connection. TCP repeats its SYN after one second, so a longer wait gains little. */
const OPENING_TICKS = 20;
const RETRY_TICKS_MAX = 10;
/** Every refusal is counted, but at most one is logged in this many ticks. */
const REFUSAL_LOG_TICKS = 100;

/** Receives a thread's frames and link events from other nodes. */
export interface LinkSetHandler {
  /** One frame; `bytes` from `start` to `end` are valid during the call only. */
  onFrame(peer: number, bytes: Buffer, start: number, end: number): void;
  /** Called when the peer's process has left the view permanently, or is given up until its link makes progress again. */
  onLost(peer: number): void;
  /** The peer's thread was replaced or has given up the link. Unanswered frames may be lost. */
  onReset(peer: number): void;
  /** The link is below its limit again. */
  onDrained(peer: number): void;
  /** Receives each unacknowledged frame of a discarded link that this thread had opened. It must not send. */
  onDiscarded?(bytes: Buffer, start: number, end: number): void;
}

/** Opens connections. `io/` and the simulator implement it. */
export interface Dialer {
  /** Connects, and later calls `handler.onOpen` on success or `onClose` on failure, never synchronously. */
  dial(address: string, port: number, handler: Opener): LinkStream;
}

export interface LinkSetOptions {
  readonly env: Env<MonotonicClock>;
  /** One of SOLE_THREAD, or the number of the mqtt thread. */
  readonly shard: number;
  readonly hosts: HostList;
  readonly handler: LinkSetHandler;
  readonly dialer: Dialer;
  readonly prover: Prover;
  readonly counters: CounterBlock;
  /** Asks for `flush` at the end of the turn; called when there is something new to write. */
  readonly schedule: () => void;
  /** The number of unacknowledged bytes that all links of this thread may hold together. */
  readonly bytesMax: number;
  /** The default is {@link STALL_TICKS}. */
  readonly stallTicks?: number;
}

/** The state of this thread's link to one other node, for `cluster doctor`. */
export interface LinkState {
  readonly host: string;
  readonly id: number;
  /** True if the link has a connection and has not stalled. */
  readonly isUp: boolean;
  readonly isStalled: boolean;
  /** How long the link has been in this state, in milliseconds. */
  readonly forMs: number;
  /** Why the link is down, such as a system error code. Empty while it is up or has never been tried. */
  readonly why: string;
  readonly pendingBytes: number;
}

/** One process of another node, and the link that this thread opens to it. */
class Host {
  readonly number: number;
  /** Null if the host's number was used before the list that contains it arrived. */
  remote: RemoteHost | null = null;
  /** The link that this thread opens. */
  own: Link;
  opener: Opener | null = null;
  retryTicks = 0;
  failures = 0;
  sinceMs: number;
  reason = '';
  isStalled = false;

  constructor(number: number, own: Link, nowMs: number) {
    this.number = number;
    this.own = own;
    this.sinceMs = nowMs;
  }
}

/**
 * Sends and receives one worker thread's frames to and from other nodes. The head of this file lists the guarantees.
 */
export class LinkSet implements LinkOwner, OpenerOwner, CallersOwner {
  readonly prover: Prover;
  readonly shard: number;
  private readonly options: LinkSetOptions;
  private readonly handler: LinkSetHandler;
  private readonly byNumber = new Map<number, Host>();
  private readonly byPeer = new Map<number, Link>();
  private readonly callers: Callers;
  private list: HostList;
  private dirty: Link[] = [];
  private linkBytesMax = LINK_BYTES_MAX;
  private refusalTicks = 0;
  private framesSent = 0;

  constructor(options: LinkSetOptions) {
    this.options = options;
    this.prover = options.prover;
    this.handler = options.handler;
    this.shard = options.shard;
    this.callers = new Callers(this);
    this.list = { ...options.hosts, newest: 0, hosts: [] };
    this.hosts(options.hosts);
  }

  // -- hosts -------------------------------------------------------------------------------------------------

  /** Applies a new host list: drops the hosts that are gone and connects to new ones. */
  hosts(list: HostList): void {
    this.list = list;
    const listed = new Set(list.hosts.map(({ number }) => number));
    for (const host of [...this.byNumber.values()])
      if (host.number <= list.newest && !listed.has(host.number)) this.lose(host);
    const share = Math.floor(this.options.bytesMax / Math.max(1, list.hosts.length));
    this.linkBytesMax = Math.max(LINK_BYTES_MIN, Math.min(LINK_BYTES_MAX, share));
    for (const remote of list.hosts) {
      const host = this.hostOf(remote.number);
      const isMoved = host.remote === null || portOf(host.remote, this.shard) !== portOf(remote, this.shard);
      host.remote = remote;
      host.own.frameVersion = Math.min(FRAME_VERSION, remote.frameVersion);
      host.own.bytesMax = this.linkBytesMax;
      if (isMoved) {
        host.retryTicks = host.failures = host.own.unacknowledgedTicks = 0;
        this.resume(host);
      }
      this.open(host);
    }
    this.callers.retry();
  }

  get selfId(): number {
    return this.list.self.id;
  }

  numberOf(id: number): number {
    return this.list.hosts.find(host => host.id === id)?.number ?? 0;
  }

  private hostOf(number: number): Host {
    const known = this.byNumber.get(number);
    if (known !== undefined) return known;
    const host = new Host(number, this.ownLink(HOST_PEER + number, 1), this.options.env.clock.monotonicMs());
    this.byNumber.set(number, host);
    return host;
  }

  private ownLink(peer: number, frameVersion: number): Link {
    const link = new Link(this, peer, this.newIncarnation(), frameVersion, this.linkBytesMax);
    this.byPeer.set(peer, link);
    return link;
  }

  newIncarnation(): number {
    return this.options.env.random.u32() || 1;
  }

  /** Creates a link that another node has opened. Match and store threads answer on their own link instead. */
  newLink(peer: number, incarnation: number, frameVersion: number): Link {
    const link = new Link(this, peer, incarnation, frameVersion, this.linkBytesMax);
    if (this.shard >= 0) this.byPeer.set(peer, link);
    return link;
  }

  private lose(host: Host): void {
    this.byNumber.delete(host.number);
    host.opener?.drop();
    this.discard(host.own);
    const peers = new Set([host.own.peer]);
    for (const { peer } of this.callers.lose(host.number)) peers.add(peer);
    for (const peer of peers) this.byPeer.delete(peer);
    for (const peer of peers) this.handler.onLost(peer);
  }

  private discard(link: Link): void {
    link.outgoing.forEachPending((bytes, start, end) => this.handler.onDiscarded?.(bytes, start, end));
    link.close();
  }

  // -- the user's frames -------------------------------------------------------------------------------------

  /** Copies a frame, which may continue in `parts`, to the link of `peer`. Returns false if that peer no longer exists. */
  send(peer: number, bytes: Uint8Array, start: number, end: number, parts = NO_PARTS): boolean {
    let link = this.byPeer.get(peer);
    if (link === undefined) {
      if (peer - HOST_PEER <= this.list.newest || peer >= callerPeer(0, 0)) return false;
      link = this.hostOf(peer - HOST_PEER).own;
    }
    const length = link.send(bytes, start, end, parts);
    link.lastFrame = ++this.framesSent;
    const { values } = this.options.counters;
    values[LINK_FRAMES]! += 1;
    values[LINK_BYTES]! += length;
    return true;
  }

  /** Returns an id of the last frame sent to this peer, for `extend`. */
  lastFrame(peer: number): number {
    return this.byPeer.get(peer)?.lastFrame ?? 0;
  }

  /** Appends to a frame. Returns false if another frame follows it or it has already been written. */
  extend(peer: number, frame: number, bytes: Uint8Array, start: number, end: number): boolean {
    if (this.byPeer.get(peer)?.extend(frame, bytes, start, end) !== true) return false;
    this.options.counters.values[LINK_BYTES]! += end - start;
    return true;
  }

  /** Returns whether the peer exists, or may exist because it is newer than the current host list. */
  has(peer: number): boolean {
    return this.byPeer.has(peer) || (peer < callerPeer(0, 0) && peer - HOST_PEER > this.list.newest);
  }

  /** Returns the peers of the other nodes that have mqtt threads and a connected link. */
  mqttPeers(): number[] {
    const serving = this.list.hosts.filter(host => host.mqttPorts.length > 0);
    return serving.map(host => HOST_PEER + host.number).filter(peer => this.isUp(peer));
  }

  /** Returns the links to the listed hosts that have a thread of this role. */
  identities(): LinkIdentity[] {
    const links: LinkIdentity[] = [];
    for (const { remote, own } of this.byNumber.values())
      if (remote !== null && portOf(remote, this.shard) !== 0)
        links.push({ id: remote.id, name: remote.name, peer: own.peer, incarnation: own.incarnation });
    return links;
  }

  /** Returns whether the link to this peer is connected. */
  isUp(peer: number): boolean {
    const link = this.byPeer.get(peer);
    return link !== undefined && link.connection !== null;
  }

  /** Returns whether the peer has acknowledged nothing for longer than its heartbeats take. */
  isLate(peer: number): boolean {
    return (this.byPeer.get(peer)?.unacknowledgedTicks ?? 0) > LATE_TICKS;
  }

  /** Returns whether the link that this thread opens to the peer has made no progress for seconds. */
  isStalled(peer: number): boolean {
    return this.byNumber.get(peer - HOST_PEER)?.isStalled === true;
  }

  /** Returns whether the link to this peer is over its limit. If so, `onDrained` will be called. */
  congested(peer: number): boolean {
    return this.byPeer.get(peer)?.congested ?? false;
  }

  /** Returns whether the link holds twice its limit, so that optional frames should be dropped. */
  overfull(peer: number): boolean {
    const link = this.byPeer.get(peer);
    return link !== undefined && link.outgoing.pendingBytes > 2 * link.bytesMax;
  }

  /** Returns for how many ticks of 100 ms the link has been congested without progress. */
  stuckTicks(peer: number): number {
    return this.byPeer.get(peer)?.stuckTicks ?? 0;
  }

  congestedTicks(peer: number): number {
    return this.byPeer.get(peer)?.congestedTicks ?? 0;
  }

  /** Returns the bytes that the link holds beyond its limit. */
  excessBytes(peer: number): number {
    return this.byPeer.get(peer)?.excessBytes ?? 0;
  }

  totalExcessBytes(): number {
    let bytes = 0;
    for (const { own } of this.byNumber.values()) bytes += own.excessBytes;
    return bytes;
  }

  /** Stops reading from this peer until `release`. Frames that have already been read are still delivered. */
  hold(peer: number): void {
    this.byPeer.get(peer)?.hold();
  }

  release(peer: number): void {
    this.byPeer.get(peer)?.release();
  }

  /** Writes each link that has pending frames. Call it at the end of the turn. */
  flush(): void {
    const { dirty } = this;
    if (dirty.length === 0) return;
    this.dirty = [];
    for (const link of dirty) {
      link.isDirty = false;
      link.flush();
    }
  }

  // -- link events -------------------------------------------------------------------------------------------

  onFrame(link: Link, bytes: Buffer, start: number, end: number): void {
    const { values } = this.options.counters;
    values[LINK_FRAMES + 1]! += 1;
    values[LINK_BYTES + 1]! += end - start;
    this.handler.onFrame(link.peer, bytes, start, end);
  }

  onDrained(link: Link): void {
    this.handler.onDrained(link.peer);
  }

  onDirty(link: Link): void {
    link.isDirty = true;
    if (this.dirty.push(link) === 1) this.options.schedule();
  }

  // -- connections that this thread opens --------------------------------------------------------------------

  private open(host: Host): void {
    const { remote, own } = host;
    if (remote === null || host.opener !== null || host.retryTicks > 0) return;
    const port = portOf(remote, this.shard);
    if (port === 0) return;
    const { received } = own.incoming;
    const self = this.list.self.id;
    const hello = {
      frameVersion: FRAME_VERSION,
      from: self,
      to: remote.id,
      shard: this.shard,
      incarnation: own.incarnation,
      received,
    };
    const opener = new Opener(this, host.number, hello);
    host.opener = opener;
    opener.connection = this.options.dialer.dial(remote.address, port, opener);
  }

  private hostBy(opener: Opener): Host | undefined {
    const host = this.byNumber.get(opener.host);
    return host?.opener === opener ? host : undefined;
  }

  welcomed(opener: Opener, welcome: Welcome): Link | null {
    const host = this.hostBy(opener);
    if (host === undefined) return null;
    const { own } = host;
    const isSame = own.otherIncarnation === 0 || own.otherIncarnation === welcome.incarnation;
    if (!isSame || !own.outgoing.has(welcome.received)) {
      this.renew(host);
      return null;
    }
    own.otherIncarnation = welcome.incarnation;
    if (own.outgoing.end === 0) this.resume(host);
    if (host.reason !== '')
      this.options.env.log.info({ host: host.remote?.name }, 'the link to another node is up again');
    host.sinceMs = this.options.env.clock.monotonicMs();
    host.reason = '';
    host.failures = 0;
    this.options.counters.values[LINK_CONNECTS]! += 1;
    return own;
  }

  /** Replaces the link to a host with a new one, because the old streams cannot be resumed. */
  private renew(host: Host): void {
    const { own } = host;
    host.opener?.drop();
    host.opener = null;
    this.discard(own);
    host.own = this.ownLink(own.peer, own.frameVersion);
    if (this.isGivenUp(host)) this.byPeer.delete(own.peer);
    host.retryTicks = 1;
    this.onReset(own);
  }

  onReset(link: Link): void {
    this.options.counters.values[LINK_RESETS]! += 1;
    this.handler.onReset(link.peer);
  }

  openerClosed(opener: Opener, reason: string): void {
    const host = this.hostBy(opener);
    if (host === undefined) return;
    host.opener = null;
    // The first retry is immediate, and later retries back off.
    host.retryTicks = Math.min(RETRY_TICKS_MAX, host.failures * 2);
    host.failures++;
    if (host.reason !== '') return;
    host.reason = reason;
    host.sinceMs = this.options.env.clock.monotonicMs();
    this.options.env.log.warn({ host: host.remote?.name, why: reason }, 'a link to another node broke');
  }

  // -- connections that others open --------------------------------------------------------------------------

  /** Accepts an incoming connection, after its TLS handshake if there is one. */
  accept(connection: LinkStream): ConnectionHandler {
    return this.callers.accept(connection);
  }

  onRefused(reason: string, from: number | undefined): void {
    this.options.counters.values[LINK_REFUSALS]! += 1;
    if (this.refusalTicks > 0) return;
    this.refusalTicks = REFUSAL_LOG_TICKS;
    this.options.env.log.warn({ why: reason, from }, 'a connection from outside did not become a link');
  }

  // -- time --------------------------------------------------------------------------------------------------

  /** Sends heartbeats, checks time-outs, retries connections and updates gauges. Call it ten times a second. */
  tick(): void {
    if (this.refusalTicks > 0) this.refusalTicks--;
    for (const host of [...this.byNumber.values()]) this.tickHost(host);
    this.callers.tick(SILENT_TICKS);
    this.count();
  }

  private tickHost(host: Host): void {
    const { own, opener } = host;
    own.tick();
    this.checkProgress(host);
    const isAbandoned = this.isGivenUp(host) && own.connection === null && own.outgoing.end > 0;
    if (own.isOverfull || isAbandoned) return this.renew(host);
    if (opener === null) {
      if (host.retryTicks > 0) host.retryTicks--;
      this.open(host);
    } else if (opener.link === null) {
      if (++opener.ticks > OPENING_TICKS) opener.fail('no answer');
    } else if (own.silentTicks > SILENT_TICKS) opener.fail('it has fallen silent');
  }

  private checkProgress(host: Host): void {
    const { own, remote } = host;
    const { env, stallTicks = STALL_TICKS } = this.options;
    if (own.unacknowledgedTicks === 0) this.resume(host);
    if (host.isStalled || remote === null || !own.isStalled(stallTicks)) return;
    // A node without a thread of this role needs no link.
    if (portOf(remote, this.shard) === 0 && own.outgoing.end === 0) return;
    host.isStalled = true;
    if (own.connection !== null) host.sinceMs = env.clock.monotonicMs();
    if (!this.isGivenUp(host)) return;
    env.log.warn(
      { host: remote.name },
      'a link to another node makes no progress: live messages for that node are dropped until it does',
    );
    this.byPeer.delete(own.peer);
    this.handler.onLost(own.peer);
  }

  private isGivenUp({ isStalled }: Host): boolean {
    return isStalled && this.shard >= 0;
  }

  private resume(host: Host): void {
    if (!host.isStalled) return;
    host.isStalled = false;
    this.byPeer.set(host.own.peer, host.own);
  }

  private count(): void {
    const { values } = this.options.counters;
    let up = 0;
    let pendingBytes = 0;
    let all = 0;
    for (const { own, remote } of this.byNumber.values()) {
      if (own.connection !== null) up++;
      if (remote !== null && portOf(remote, this.shard) !== 0) all++;
      pendingBytes += own.outgoing.pendingBytes;
    }
    values[LINKS] = up;
    values[LINKS + 1] = Math.max(0, all - up);
    values[LINK_PENDING_BYTES] = pendingBytes;
  }

  /** Returns the state of the link to each listed host that has a thread of this role. */
  states(): LinkState[] {
    const states: LinkState[] = [];
    const nowMs = this.options.env.clock.monotonicMs();
    for (const { remote, own, sinceMs, reason, isStalled } of this.byNumber.values()) {
      if (remote === null || portOf(remote, this.shard) === 0) continue;
      const { pendingBytes } = own.outgoing;
      const isConnected = own.connection !== null;
      states.push({
        host: remote.name,
        id: remote.id,
        isUp: isConnected && !isStalled,
        isStalled,
        forMs: nowMs - sinceMs,
        why: isConnected && isStalled ? 'it is connected, but reads nothing' : reason,
        pendingBytes,
      });
    }
    return states;
  }

  close(): void {
    for (const { own, opener } of this.byNumber.values()) {
      opener?.drop();
      own.close();
    }
    this.callers.close();
    this.byNumber.clear();
    this.byPeer.clear();
  }
}
