import { type ByteReader, ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { FRONTEND_PEER } from '../../contract/hosts.js';
import { beginProxyFrame, readThreads } from '../../contract/store-proxy.js';
import type { Deliverer } from '../../deliverer/deliverer.js';
import { ProxyCredit } from './credit.js';

export interface StoreProxyServerOptions {
  readonly wire: Pick<Deliverer, 'send' | 'congested'>;
  /** Whether the store here has what that module keeps. */
  has(module: number): boolean;
  /** Bits of BACKEND_STATE. */
  stateOf(module: number): number;
  /** A match thread is to be told what is stored. */
  joins(peer: number): void;
  leaves(peer: number): void;
  /** A frame of a guest's thread, as if that were one of this node. */
  handle(peer: number, bytes: Uint8Array, start: number, end: number): void;
  /** A thread of a guest died, or is served elsewhere. */
  lost(peer: number): void;
  /** More has come in than the store keeps up with. */
  isBehind(): boolean;
}

/** One life of a node that lacks a module. */
class Frontend {
  readonly host: number;
  readonly module: number;
  readonly epoch: number;
  /** Of its match thread; 0 for none. */
  readonly match: number;
  /** Peers of its threads. */
  readonly peers: ReadonlyMap<number, number>;
  readonly flow = new ProxyCredit();
  toldState = -1;

  /** `threads` by their mesh index, with their peers; the first is the match thread's, 0 if that is told nothing. */
  constructor(host: number, module: number, epoch: number, threads: readonly (readonly [number, number])[]) {
    this.host = host;
    this.module = module;
    this.epoch = epoch;
    this.peers = new Map(threads.filter(([thread]) => thread > 0));
    this.match = this.peers.get(threads[0]?.[0] ?? 0) ?? 0;
  }
}

/**
 * Nodes that lack a module and have this one as their home: their threads are served as those of this node are, each under a
 * number of its own. Whoever is not known is told so, and comes again.
 */
export class StoreProxyServer {
  private readonly options: StoreProxyServerOptions;
  private readonly frontends = new Map<string, Frontend>();
  private readonly byPeer = new Map<number, { readonly frontend: Frontend; readonly thread: number }>();
  /** Connections of guests that have gone elsewhere, until their threads have said there what becomes of them. */
  private parting: { readonly peer: number; ticks: number }[] = [];
  /** No number is given twice. */
  private newest = FRONTEND_PEER;
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(options: StoreProxyServerOptions) {
    this.options = options;
  }

  get size(): number {
    return this.frontends.size;
  }

  /** To a guest's thread. False: it is none any more. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const seat = this.byPeer.get(peer);
    if (seat === undefined) return false;
    const { frontend, thread } = seat;
    this.begin(OP.PROXY_FRAME, frontend).u16(thread).raw(bytes, start, end);
    frontend.flow.sends(end - start);
    this.post(frontend.host);
    return true;
  }

  congested(peer: number): boolean {
    const frontend = this.byPeer.get(peer)?.frontend;
    return frontend !== undefined && (frontend.flow.isFull || this.options.wire.congested(frontend.host));
  }

  private begin(op: number, { module }: Pick<Frontend, 'module'>): ByteWriter {
    return beginProxyFrame(this.writer, op, module);
  }

  private post(host: number): void {
    this.options.wire.send(host, this.writer.bytes, 0, this.writer.length);
  }

  // -- What guests say -----------------------------------------------------------------------------------------

  /** A frame of a guest, from behind its head. */
  receive(host: number, op: number, module: number, body: ByteReader): void {
    if (op === OP.PROXY_OPEN) return this.come(host, module, body.u32(), readThreads(body));
    const frontend = this.frontends.get(keyOf(host, module));
    if (frontend === undefined) {
      if (op === OP.PROXY_FRAME) this.refuse(host, module, 0);
    } else if (op === OP.PROXY_FRAME) this.handle(frontend, body);
    else if (op === OP.PROXY_ACK) frontend.flow.hears(body.u53());
    else if (op === OP.PROXY_LOST) this.threadLost(frontend, body.u16());
    else if (op === OP.PROXY_CLOSE && body.u32() === frontend.epoch) this.remove(frontend, true);
  }

  private come(host: number, module: number, epoch: number, threads: readonly number[]): void {
    const former = this.frontends.get(keyOf(host, module));
    if (former !== undefined) this.remove(former, false);
    if (!this.options.has(module)) return this.refuse(host, module, epoch);
    const frontend = new Frontend(
      ...([host, module, epoch] as const),
      threads.map(thread => [thread, this.newest++] as const),
    );
    this.frontends.set(keyOf(host, module), frontend);
    for (const [thread, peer] of frontend.peers) this.byPeer.set(peer, { frontend, thread });
    this.tellState(frontend);
    if (frontend.match !== 0) this.options.joins(frontend.match);
  }

  private refuse(host: number, module: number, epoch: number): void {
    this.begin(OP.PROXY_CLOSE, { module }).u32(epoch);
    this.post(host);
  }

  private handle(frontend: Frontend, body: ByteReader): void {
    const peer = frontend.peers.get(body.u16());
    frontend.flow.takes(body.remaining);
    if (peer !== undefined) this.options.handle(peer, body.bytes, body.position, body.end);
  }

  private threadLost(frontend: Frontend, thread: number): void {
    const peer = frontend.peers.get(thread);
    if (peer !== undefined) this.options.lost(peer);
  }

  /** Nothing more is heard of that host's store thread. */
  lost(host: number): void {
    for (const frontend of [...this.frontends.values()])
      if (frontend.host === host) this.remove(frontend, false);
  }

  /** This node is about to go: its guests are to find another home while it can still be heard. */
  closeAll(): void {
    for (const frontend of [...this.frontends.values()]) {
      this.refuse(frontend.host, frontend.module, frontend.epoch);
      this.remove(frontend, true);
    }
  }

  /** `incarnations`: its threads say themselves, by their next home, what becomes of their connections. */
  private remove(frontend: Frontend, incarnations: boolean): void {
    this.frontends.delete(keyOf(frontend.host, frontend.module));
    if (frontend.match !== 0) this.options.leaves(frontend.match);
    for (const peer of frontend.peers.values()) {
      this.byPeer.delete(peer);
      if (peer === frontend.match) continue;
      if (incarnations) this.parting.push({ peer, ticks: PARTING_TICKS });
      else this.options.lost(peer);
    }
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  /** The store has had its turn. */
  turned(): void {
    if (this.frontends.size === 0 || this.options.isBehind()) return;
    for (const frontend of this.frontends.values())
      if (frontend.flow.tell(this.writer, frontend.module)) this.post(frontend.host);
  }

  /** Some times a second. */
  tick(): void {
    for (const frontend of this.frontends.values()) this.tellState(frontend);
    if (this.parting.length === 0) return;
    for (const one of this.parting) if (--one.ticks === 0) this.options.lost(one.peer);
    this.parting = this.parting.filter(({ ticks }) => ticks > 0);
  }

  private tellState(frontend: Frontend): void {
    const state = this.options.stateOf(frontend.module);
    if (state === frontend.toldState) return;
    frontend.toldState = state;
    this.begin(OP.PROXY_STATE, frontend).u32(frontend.epoch).u8(state);
    this.post(frontend.host);
  }
}

/** Ten seconds. */
const PARTING_TICKS = 100;

function keyOf(host: number, module: number): string {
  return `${host} ${module}`;
}
