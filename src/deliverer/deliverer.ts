import type { Env } from '../base/env.js';
import {
  type CounterBlock,
  LINK_BYTES,
  LINK_CONNECTS,
  LINK_FRAMES,
  LINK_PENDING_BYTES,
  LINK_REFUSALS,
  LINK_RESETS,
  LINKS,
} from '../base/metrics.js';
import {
  callerPeer,
  FRAME_VERSION,
  HOST_PEER,
  type HostList,
  portOf,
  type RemoteHost,
} from '../contract/hosts.js';
import { Callers, type CallersOwner } from './callers.js';
import type { Welcome } from './frames.js';
import { type ConnectionHandler, Opener, type OpenerOwner, type Prover } from './greeting.js';
import { type Connection, Link, type LinkOwner } from './link.js';
import { SlabPool } from './outgoing.js';

/**
 * Room `deliverer`: frames between worker threads of different nodes, straight and not by way of the main threads.
 *
 *   deliverer.ts  `Deliverer`: all links of one thread, by peer; who connects to whom.
 *   link.ts       `Link`: one end of two numbered, acknowledged streams of frames.
 *   outgoing.ts, incoming.ts  the streams at their sender and at their receiver.
 *   greeting.ts, frames.ts    how a connection becomes that of a link; all that is written on the wire.
 *   io/           TCP and TLS, and the port that a thread listens on. All else is pure: a simulator runs many in one thread.
 *
 * Each worker thread has one `Deliverer`, and opens one link to each other node: a match thread to the match thread
 * there, a store thread to the store thread, an mqtt thread to one of the mqtt threads there. Both ends may send. To whom is said by a number (`peer`,
 * contract/hosts.ts), as with the threads of one's own node:
 *
 * - HOST_PEER + n is node n, by the link that this thread opened to it.
 * - What a match or store thread sends comes in as from HOST_PEER + n, so that between two such threads there is one peer
 *   and one order each way, whoever opened which link.
 * - What an mqtt thread sends comes in as from `callerPeer(n, shard)`, and an answer to that peer goes back to it.
 *
 * Promises
 * - Frames to one peer arrive in the order of `send`, whole, and once, while the threads at both ends live. A
 *   connection that breaks loses nothing: what was not acknowledged is sent again on the next one.
 * - `onReset(peer)`: the thread at the other end was replaced, or had given this one up. What was sent before and not
 *   answered may be lost, and may have been taken. What is sent from now on arrives, in order.
 * - `onLost(peer)`: the host left the list for good. Nothing more comes, and `send` refuses.
 * - Nothing is dropped silently. A link above its limit is `congested`, and `onDrained` follows; whoever goes on sending
 *   is stopped at 256 MiB: the link is given up, and both ends hear `onReset`.
 * - The handler's methods are called when bytes come, from `tick` and from `hosts`, never from within `send` or `flush`.
 *
 * Frames wait for the end of the turn: `schedule` is called when there is something, `flush` writes it, once for each
 * link.
 *
 * **A broken connection.** Each end of a link has a random number, its life, and remembers that of the other. The greeting
 * says how far each has taken the other's stream; if the acceptor knows the opener's life, all goes on from there. An
 * opener that finds another life than before, or one that has forgotten it, begins a new link and tells its user. An
 * acceptor changes nothing before the opener has shown that it hears it (PROOF), and takes greetings in their order, so
 * what an old connection still brings replaces no newer one. Bytes that came twice are known by their positions.
 *
 * **Time** is counted in ticks, a tenth of a second each, which a thread that stands still does not have: it does not take
 * others for dead when it wakes. A connection that brings nothing for {@link SILENT_TICKS} is closed and opened anew, since
 * TCP would repeat what a cut swallowed only after its own, doubled, pauses.
 *
 * **Limits.** All links of a thread share `bytesMax`: each may hold an equal part of it, {@link LINK_BYTES_MAX} at most and
 * {@link LINK_BYTES_MIN} at least. So no slow node takes from another what that needs. Connections that have not
 * greeted yet: 256, for five seconds each, with 514 bytes at most (callers.ts).
 *
 * **Who may speak.** Whoever connects names its host, which has to be in the list that main has from the underlay, or to
 * come into it in time. That it is that host is shown by TLS with a certificate of the cluster's authority, and by the
 * cluster's key, where there are such; on loopback, and where `cluster.insecure` says so, by nothing.
 */

/** Unacknowledged bytes from which on a link takes no more messages: 4 MiB, or less where there are many hosts. */
const LINK_BYTES_MAX = 4 * 1024 * 1024;
const LINK_BYTES_MIN = 64 * 1024;
const SILENT_TICKS = 30;
/** A connection that is being opened: TCP tries again after one second, so that more than two are waste. */
const OPENING_TICKS = 20;
const RETRY_TICKS_MAX = 10;
/** Refusals are counted each, and logged once in so many ticks. */
const REFUSAL_LOG_TICKS = 100;

/** What a thread does with what comes from other nodes. */
export interface DelivererHandler {
  /** One frame; `bytes` from `start` to `end` are valid during the call only. */
  onFrame(peer: number, bytes: Buffer, start: number, end: number): void;
  /** That process left the view for good. */
  onLost(peer: number): void;
  /** The thread at the other end is another one. */
  onReset(peer: number): void;
  /** The link is below its limit again. */
  onDrained(peer: number): void;
}

/** How connections are opened: by `io/`, or by a simulator. */
export interface Dialer {
  /** Connects; `handler.onOpen` when the connection stands, `onClose` when it does not come about. Never at once. */
  dial(address: string, port: number, handler: Opener): Connection;
}

export interface DelivererOptions {
  readonly env: Env;
  /** One of SOLE_THREAD, or the number of the mqtt thread. */
  readonly shard: number;
  readonly hosts: HostList;
  readonly handler: DelivererHandler;
  readonly dialer: Dialer;
  readonly prover: Prover;
  readonly counters: CounterBlock;
  /** Asks for `flush` at the end of the turn; called when there is something new to write. */
  readonly schedule: () => void;
  /** What all links of this thread together may hold unacknowledged, in bytes. */
  readonly bytesMax: number;
}

/** How this thread reaches one other node; for the doctor. */
export interface LinkState {
  readonly host: string;
  readonly isUp: boolean;
  /** For how long it has been so, milliseconds. */
  readonly forMs: number;
  /** Why it is down, in the words of the system; '' while it is up or was never tried. */
  readonly why: string;
  readonly pendingBytes: number;
}

/** One life of another node's process, with all links to and from it. */
class Host {
  readonly number: number;
  /** Null: its number was heard before the list that names it. */
  remote: RemoteHost | null = null;
  /** The link that this thread opens. */
  own: Link;
  opener: Opener | null = null;
  retryTicks = 0;
  failures = 0;
  sinceMs: number;
  why = '';

  constructor(number: number, own: Link, nowMs: number) {
    this.number = number;
    this.own = own;
    this.sinceMs = nowMs;
  }
}

/** The frames of one worker thread from and to other nodes: see the head of this file. */
export class Deliverer implements LinkOwner, OpenerOwner, CallersOwner {
  readonly pool = new SlabPool();
  readonly prover: Prover;
  readonly shard: number;
  private readonly options: DelivererOptions;
  private readonly handler: DelivererHandler;
  private readonly byNumber = new Map<number, Host>();
  private readonly byPeer = new Map<number, Link>();
  private readonly callers: Callers;
  private list: HostList;
  private dirty: Link[] = [];
  private linkBytesMax = LINK_BYTES_MAX;
  private refusalTicks = 0;
  private framesSent = 0;

  constructor(options: DelivererOptions) {
    this.options = options;
    this.prover = options.prover;
    this.handler = options.handler;
    this.shard = options.shard;
    this.callers = new Callers(this);
    this.list = { ...options.hosts, newest: 0, hosts: [] };
    this.hosts(options.hosts);
  }

  // -- who there is ------------------------------------------------------------------------------------------

  /** The list has changed. */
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
      host.own.level = Math.min(FRAME_VERSION, remote.frameVersion);
      host.own.bytesMax = this.linkBytesMax;
      if (isMoved) host.retryTicks = host.failures = 0;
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

  private ownLink(peer: number, level: number): Link {
    const link = new Link(this, peer, this.newIncarnation(), level, this.linkBytesMax);
    this.byPeer.set(peer, link);
    return link;
  }

  newIncarnation(): number {
    return this.options.env.random.u32() || 1;
  }

  /** Somebody else's, to this thread. A match thread answers on its own link. */
  newLink(peer: number, incarnation: number, level: number): Link {
    const link = new Link(this, peer, incarnation, level, this.linkBytesMax);
    if (this.shard >= 0) this.byPeer.set(peer, link);
    return link;
  }

  private lose(host: Host): void {
    this.byNumber.delete(host.number);
    host.opener?.drop();
    host.own.close();
    const peers = new Set([host.own.peer]);
    for (const { peer } of this.callers.lose(host.number)) peers.add(peer);
    for (const peer of peers) this.byPeer.delete(peer);
    for (const peer of peers) this.handler.onLost(peer);
  }

  // -- the user's frames -------------------------------------------------------------------------------------

  /** Copies the frame. False: nobody has that number any more. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    let link = this.byPeer.get(peer);
    if (link === undefined) {
      if (peer - HOST_PEER <= this.list.newest || peer >= callerPeer(0, 0)) return false;
      link = this.hostOf(peer - HOST_PEER).own;
    }
    link.send(bytes, start, end);
    link.lastFrame = ++this.framesSent;
    const { values } = this.options.counters;
    values[LINK_FRAMES]! += 1;
    values[LINK_BYTES]! += end - start;
    return true;
  }

  /** Names the frame that was sent last to this peer, for `extend`. */
  lastFrame(peer: number): number {
    return this.byPeer.get(peer)?.lastFrame ?? 0;
  }

  /** Adds to the end of that frame. False: another one follows it, or it is under way already. */
  extend(peer: number, frame: number, bytes: Uint8Array, start: number, end: number): boolean {
    if (this.byPeer.get(peer)?.extend(frame, bytes, start, end) !== true) return false;
    this.options.counters.values[LINK_BYTES]! += end - start;
    return true;
  }

  /** Whether somebody has that number, or may have: one that the list does not say yet. */
  has(peer: number): boolean {
    return this.byPeer.has(peer) || (peer < callerPeer(0, 0) && peer - HOST_PEER > this.list.newest);
  }

  /** The version of frames that both ends know; the lowest while the other's is not known. */
  levelOf(peer: number): number {
    return this.byPeer.get(peer)?.level ?? 1;
  }

  /** Whether the connection of the link that this thread opened to it stands. */
  isUp(peer: number): boolean {
    const link = this.byPeer.get(peer);
    return link !== undefined && link.connection !== null;
  }

  /** More waits for this peer than its link may hold: `onDrained` will be called. */
  congested(peer: number): boolean {
    return this.byPeer.get(peer)?.congested ?? false;
  }

  /** Twice as much waits for it: nothing should be added that can be left out. */
  overfull(peer: number): boolean {
    const link = this.byPeer.get(peer);
    return link !== undefined && link.outgoing.pendingBytes > 2 * link.bytesMax;
  }

  /** For how long its link has been congested without any progress, in ticks of a tenth of a second. */
  stuckTicks(peer: number): number {
    return this.byPeer.get(peer)?.stuckTicks ?? 0;
  }

  /** Where the stream to this peer ends; compare with `acknowledged`. Begins anew after `onReset`. */
  sent(peer: number): number {
    return this.byPeer.get(peer)?.outgoing.end ?? 0;
  }

  /** Up to where the thread at the other end has handled it; told within a tick. */
  acknowledged(peer: number): number {
    return this.byPeer.get(peer)?.outgoing.acknowledged ?? 0;
  }

  /** Frames from this peer are left where they are until `release`; some that were read already still come. */
  hold(peer: number): void {
    this.byPeer.get(peer)?.hold();
  }

  release(peer: number): void {
    this.byPeer.get(peer)?.release();
  }

  /** The turn's end: one write for each link that has something. */
  flush(): void {
    const { dirty } = this;
    if (dirty.length === 0) return;
    this.dirty = [];
    for (const link of dirty) {
      link.isDirty = false;
      link.flush();
    }
  }

  // -- what links say ----------------------------------------------------------------------------------------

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
      level: FRAME_VERSION,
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
    if (host.why !== '') this.options.env.log.info({ host: host.remote?.name }, 'the link stands again');
    host.sinceMs = this.options.env.clock.monotonicMs();
    host.why = '';
    host.failures = 0;
    this.options.counters.values[LINK_CONNECTS]! += 1;
    return own;
  }

  /** The thread at the other end knows nothing of the link: another one begins. */
  private renew(host: Host): void {
    const { own } = host;
    host.opener?.drop();
    host.opener = null;
    own.close();
    host.own = this.ownLink(own.peer, own.level);
    host.retryTicks = 1;
    this.onReset(own);
  }

  onReset(link: Link): void {
    this.options.counters.values[LINK_RESETS]! += 1;
    this.handler.onReset(link.peer);
  }

  openerClosed(opener: Opener, why: string): void {
    const host = this.hostBy(opener);
    if (host === undefined) return;
    host.opener = null;
    // At once after a connection that stood, then ever later.
    host.retryTicks = Math.min(RETRY_TICKS_MAX, host.failures * 2);
    host.failures++;
    if (host.why !== '') return;
    host.why = why;
    host.sinceMs = this.options.env.clock.monotonicMs();
    this.options.env.log.warn({ host: host.remote?.name, why }, 'a link to another node broke');
  }

  // -- connections that others open --------------------------------------------------------------------------

  /** Somebody has connected; TLS, where there is any, stands. */
  accept(connection: Connection): ConnectionHandler {
    return this.callers.accept(connection);
  }

  onRefused(why: string, from: number | undefined): void {
    this.options.counters.values[LINK_REFUSALS]! += 1;
    if (this.refusalTicks > 0) return;
    this.refusalTicks = REFUSAL_LOG_TICKS;
    this.options.env.log.warn({ why, from }, 'a connection from outside did not become a link');
  }

  // -- time --------------------------------------------------------------------------------------------------

  /** Ten times a second: beats, time limits, connections that are to be tried again, gauges. */
  tick(): void {
    if (this.refusalTicks > 0) this.refusalTicks--;
    for (const host of [...this.byNumber.values()]) this.tickHost(host);
    this.callers.tick(SILENT_TICKS);
    this.count();
  }

  private tickHost(host: Host): void {
    const { own, opener } = host;
    own.tick();
    if (own.isOverfull) return this.renew(host);
    if (opener === null) {
      if (host.retryTicks > 0) host.retryTicks--;
      this.open(host);
    } else if (opener.link === null) {
      if (++opener.ticks > OPENING_TICKS) opener.fail('no answer');
    } else if (own.silentTicks > SILENT_TICKS) opener.fail('it has fallen silent');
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

  /** How this thread reaches each host of the list that has such threads. */
  states(): LinkState[] {
    const states: LinkState[] = [];
    const nowMs = this.options.env.clock.monotonicMs();
    for (const { remote, own, sinceMs, why } of this.byNumber.values()) {
      if (remote === null || portOf(remote, this.shard) === 0) continue;
      const { pendingBytes } = own.outgoing;
      const isUp = own.connection !== null;
      states.push({ host: remote.name, isUp, forMs: nowMs - sinceMs, why, pendingBytes });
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
