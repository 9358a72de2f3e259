import type { LinkSet } from '../../../cluster/links/links.js';
import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { OP, type Op } from '../../../common/contract/contract.js';
import { FRONTEND_PEER } from '../../../common/contract/hosts.js';
import { beginProxyFrame, readThreads } from '../../../common/contract/store-proxy.js';
import { ProxyCredit } from './credit.js';

export interface StoreProxyServerOptions {
  readonly wire: Pick<LinkSet, 'send' | 'congested'>;
  /** Returns true if the local store holds the data of the module. */
  has(module: number): boolean;
  /** Returns the module's state as bits of BACKEND_STATE. */
  stateOf(module: number): number;
  /** Registers a frontend's match thread, which must be told the key space of the sessions. */
  joins(peer: number): void;
  leaves(peer: number): void;
  /** Handles a frame from a frontend's thread as if that thread were local. */
  handle(peer: number, bytes: Uint8Array, start: number, end: number): void;
  /** Reports that a frontend's thread has died or is now served by another backend. */
  lost(peer: number): void;
  /** Returns true if the store cannot keep up with its requests. */
  isBehind(): boolean;
}

/** A node that lacks a module, for one epoch of its connection to this backend. */
class Frontend {
  readonly host: number;
  readonly module: number;
  readonly epoch: number;
  /** The peer number of the frontend's match thread, or 0 if there is none. */
  readonly match: number;
  /** The local peer number of each of the frontend's threads, by mesh index. */
  readonly peers: ReadonlyMap<number, number>;
  readonly flow = new ProxyCredit();
  reportedState = -1;

  /**
   * `threads` pairs each mesh index with a peer number. The first pair is the match thread, with index 0 if it needs no
   * filters.
   */
  constructor(host: number, module: number, epoch: number, threads: readonly (readonly [number, number])[]) {
    this.host = host;
    this.module = module;
    this.epoch = epoch;
    this.peers = new Map(threads.filter(([thread]) => thread > 0));
    this.match = this.peers.get(threads[0]?.[0] ?? 0) ?? 0;
  }
}

/**
 * Serves the nodes that lack a module and use this node as their backend. Each of their threads gets its own peer
 * number and is served like a local thread. An unknown frontend gets PROXY_CLOSE, and then opens a new epoch.
 */
export class StoreProxyServer {
  private readonly options: StoreProxyServerOptions;
  private readonly frontends = new Map<string, Frontend>();
  private readonly byPeer = new Map<number, { readonly frontend: Frontend; readonly thread: number }>();
  /**
   * The threads of frontends that have switched backends. Their sessions stay attached until the threads have had time
   * to detach them through the new backend.
   */
  private departed: { readonly peer: number; ticks: number }[] = [];
  /** The next peer number for a frontend's thread. Numbers are never reused. */
  private nextPeer = FRONTEND_PEER;
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(options: StoreProxyServerOptions) {
    this.options = options;
  }

  get size(): number {
    return this.frontends.size;
  }

  /** Sends a frame to a frontend's thread. Returns false if this backend no longer serves the thread. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const entry = this.byPeer.get(peer);
    if (entry === undefined) return false;
    const { frontend, thread } = entry;
    this.begin(OP.PROXY_FRAME, frontend).u16(thread).raw(bytes, start, end);
    frontend.flow.countSent(end - start);
    this.post(frontend.host);
    return true;
  }

  congested(peer: number): boolean {
    const frontend = this.byPeer.get(peer)?.frontend;
    return frontend !== undefined && (frontend.flow.isFull || this.options.wire.congested(frontend.host));
  }

  private begin(op: Op, { module }: Pick<Frontend, 'module'>): ByteWriter {
    return beginProxyFrame(this.writer, op, module);
  }

  private post(host: number): void {
    this.options.wire.send(host, this.writer.bytes, 0, this.writer.length);
    this.writer.reset();
  }

  // -- Frames from frontends -----------------------------------------------------------------------------------

  /** Handles a frame from a frontend. `body` is positioned after the frame's header. */
  receive(host: number, op: Op, module: number, body: ByteReader): void {
    if (op === OP.PROXY_OPEN) return this.open(host, module, body.u32(), readThreads(body));
    const frontend = this.frontends.get(keyOf(host, module));
    if (frontend === undefined) {
      if (op === OP.PROXY_FRAME) this.refuse(host, module, 0);
    } else if (op === OP.PROXY_FRAME) this.handle(frontend, body);
    else if (op === OP.PROXY_ACK) frontend.flow.acknowledged(body.u53());
    else if (op === OP.PROXY_LOST) this.threadLost(frontend, body.u16());
    else if (op === OP.PROXY_CLOSE && body.u32() === frontend.epoch) this.remove(frontend, true);
  }

  private open(host: number, module: number, epoch: number, threads: readonly number[]): void {
    const previous = this.frontends.get(keyOf(host, module));
    if (previous !== undefined) this.remove(previous, false);
    if (!this.options.has(module)) return this.refuse(host, module, epoch);
    const frontend = new Frontend(
      host,
      module,
      epoch,
      threads.map(thread => [thread, this.nextPeer++] as const),
    );
    this.frontends.set(keyOf(host, module), frontend);
    for (const [thread, peer] of frontend.peers) this.byPeer.set(peer, { frontend, thread });
    this.reportState(frontend);
    if (frontend.match !== 0) this.options.joins(frontend.match);
  }

  private refuse(host: number, module: number, epoch: number): void {
    this.begin(OP.PROXY_CLOSE, { module }).u32(epoch);
    this.post(host);
  }

  private handle(frontend: Frontend, body: ByteReader): void {
    const peer = frontend.peers.get(body.u16());
    frontend.flow.countConsumed(body.remaining);
    if (peer !== undefined) this.options.handle(peer, body.bytes, body.position, body.end);
  }

  private threadLost(frontend: Frontend, thread: number): void {
    const peer = frontend.peers.get(thread);
    if (peer !== undefined) this.options.lost(peer);
  }

  /** Removes the frontends of a host whose store thread is gone. */
  lost(host: number): void {
    for (const frontend of [...this.frontends.values()])
      if (frontend.host === host) this.remove(frontend, false);
  }

  /** Tells all frontends to find another backend, while this stopping node can still reach them. */
  closeAll(): void {
    for (const frontend of [...this.frontends.values()]) {
      this.refuse(frontend.host, frontend.module, frontend.epoch);
      this.remove(frontend, true);
    }
  }

  /** Removes a frontend. If `isAlive`, its threads get time to detach their sessions through their next backend. */
  private remove(frontend: Frontend, isAlive: boolean): void {
    this.frontends.delete(keyOf(frontend.host, frontend.module));
    if (frontend.match !== 0) this.options.leaves(frontend.match);
    for (const peer of frontend.peers.values()) {
      this.byPeer.delete(peer);
      if (peer === frontend.match) continue;
      if (isAlive) this.departed.push({ peer, ticks: DEPARTED_TICKS });
      else this.options.lost(peer);
    }
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  /** Grants the frontends credit after each turn, unless the store is behind. */
  turned(): void {
    if (this.frontends.size === 0 || this.options.isBehind()) return;
    for (const frontend of this.frontends.values())
      if (frontend.flow.writeAck(this.writer, frontend.module)) this.post(frontend.host);
  }

  /** Reports state changes to the frontends and gives up on departed threads. Call it several times a second. */
  tick(): void {
    for (const frontend of this.frontends.values()) this.reportState(frontend);
    if (this.departed.length === 0) return;
    for (const one of this.departed) if (--one.ticks === 0) this.options.lost(one.peer);
    this.departed = this.departed.filter(({ ticks }) => ticks > 0);
  }

  private reportState(frontend: Frontend): void {
    const state = this.options.stateOf(frontend.module);
    if (state === frontend.reportedState) return;
    frontend.reportedState = state;
    this.begin(OP.PROXY_STATE, frontend).u32(frontend.epoch).u8(state);
    this.post(frontend.host);
  }
}

/** The threads of a departed frontend have this many ticks, which is ten seconds, to detach their sessions. */
const DEPARTED_TICKS = 100;

function keyOf(host: number, module: number): string {
  return `${host} ${module}`;
}
