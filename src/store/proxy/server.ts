import { type ByteReader, ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { GUEST_PEER } from '../../contract/hosts.js';
import { beginGuestFrame, readThreads } from '../../contract/store-proxy.js';
import type { Deliverer } from '../../deliverer/deliverer.js';
import { GuestFlow } from './credit.js';

export interface GuestsOptions {
  readonly wire: Pick<Deliverer, 'send' | 'congested'>;
  /** Whether the store here has what that module keeps. */
  has(module: number): boolean;
  /** Bits of HOME_STATE. */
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
class Guest {
  readonly host: number;
  readonly module: number;
  readonly stay: number;
  /** Of its match thread; 0 for none. */
  readonly match: number;
  /** Peers of its threads. */
  readonly peers: ReadonlyMap<number, number>;
  readonly flow = new GuestFlow();
  toldState = -1;

  /** `threads` by their mesh index, with their peers; the first is the match thread's, 0 if that is told nothing. */
  constructor(host: number, module: number, stay: number, threads: readonly (readonly [number, number])[]) {
    this.host = host;
    this.module = module;
    this.stay = stay;
    this.peers = new Map(threads.filter(([thread]) => thread > 0));
    this.match = this.peers.get(threads[0]?.[0] ?? 0) ?? 0;
  }
}

/**
 * Nodes that lack a module and have this one as their home: their threads are served as those of this node are, each under a
 * number of its own. Whoever is not known is told so, and comes again.
 */
export class Guests {
  private readonly options: GuestsOptions;
  private readonly guests = new Map<string, Guest>();
  private readonly byPeer = new Map<number, { readonly guest: Guest; readonly thread: number }>();
  /** Connections of guests that have gone elsewhere, until their threads have said there what becomes of them. */
  private parting: { readonly peer: number; ticks: number }[] = [];
  /** No number is given twice. */
  private newest = GUEST_PEER;
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(options: GuestsOptions) {
    this.options = options;
  }

  get size(): number {
    return this.guests.size;
  }

  /** To a guest's thread. False: it is none any more. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const seat = this.byPeer.get(peer);
    if (seat === undefined) return false;
    const { guest, thread } = seat;
    this.begin(OP.GUEST_FRAME, guest).u16(thread).raw(bytes, start, end);
    guest.flow.sends(end - start);
    this.post(guest.host);
    return true;
  }

  congested(peer: number): boolean {
    const guest = this.byPeer.get(peer)?.guest;
    return guest !== undefined && (guest.flow.isFull || this.options.wire.congested(guest.host));
  }

  private begin(op: number, { module }: Pick<Guest, 'module'>): ByteWriter {
    return beginGuestFrame(this.writer, op, module);
  }

  private post(host: number): void {
    this.options.wire.send(host, this.writer.bytes, 0, this.writer.length);
  }

  // -- What guests say -----------------------------------------------------------------------------------------

  /** A frame of a guest, from behind its head. */
  receive(host: number, op: number, module: number, body: ByteReader): void {
    if (op === OP.GUEST_COME) return this.come(host, module, body.u32(), readThreads(body));
    const guest = this.guests.get(keyOf(host, module));
    if (guest === undefined) {
      if (op === OP.GUEST_FRAME) this.refuse(host, module, 0);
    } else if (op === OP.GUEST_FRAME) this.handle(guest, body);
    else if (op === OP.GUEST_TAKEN) guest.flow.hears(body.u53());
    else if (op === OP.GUEST_LOST) this.threadLost(guest, body.u16());
    else if (op === OP.GUEST_GONE && body.u32() === guest.stay) this.remove(guest, true);
  }

  private come(host: number, module: number, stay: number, threads: readonly number[]): void {
    const former = this.guests.get(keyOf(host, module));
    if (former !== undefined) this.remove(former, false);
    if (!this.options.has(module)) return this.refuse(host, module, stay);
    const guest = new Guest(
      ...([host, module, stay] as const),
      threads.map(thread => [thread, this.newest++] as const),
    );
    this.guests.set(keyOf(host, module), guest);
    for (const [thread, peer] of guest.peers) this.byPeer.set(peer, { guest, thread });
    this.tellState(guest);
    if (guest.match !== 0) this.options.joins(guest.match);
  }

  private refuse(host: number, module: number, stay: number): void {
    this.begin(OP.GUEST_GONE, { module }).u32(stay);
    this.post(host);
  }

  private handle(guest: Guest, body: ByteReader): void {
    const peer = guest.peers.get(body.u16());
    guest.flow.takes(body.remaining);
    if (peer !== undefined) this.options.handle(peer, body.bytes, body.position, body.end);
  }

  private threadLost(guest: Guest, thread: number): void {
    const peer = guest.peers.get(thread);
    if (peer !== undefined) this.options.lost(peer);
  }

  /** Nothing more is heard of that host's store thread. */
  lost(host: number): void {
    for (const guest of [...this.guests.values()]) if (guest.host === host) this.remove(guest, false);
  }

  /** This node is about to go: its guests are to find another home while it can still be heard. */
  sendAway(): void {
    for (const guest of [...this.guests.values()]) {
      this.refuse(guest.host, guest.module, guest.stay);
      this.remove(guest, true);
    }
  }

  /** `lives`: its threads say themselves, by their next home, what becomes of their connections. */
  private remove(guest: Guest, lives: boolean): void {
    this.guests.delete(keyOf(guest.host, guest.module));
    if (guest.match !== 0) this.options.leaves(guest.match);
    for (const peer of guest.peers.values()) {
      this.byPeer.delete(peer);
      if (peer === guest.match) continue;
      if (lives) this.parting.push({ peer, ticks: PARTING_TICKS });
      else this.options.lost(peer);
    }
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  /** The store has had its turn. */
  turned(): void {
    if (this.guests.size === 0 || this.options.isBehind()) return;
    for (const guest of this.guests.values())
      if (guest.flow.tell(this.writer, guest.module)) this.post(guest.host);
  }

  /** Some times a second. */
  tick(): void {
    for (const guest of this.guests.values()) this.tellState(guest);
    if (this.parting.length === 0) return;
    for (const one of this.parting) if (--one.ticks === 0) this.options.lost(one.peer);
    this.parting = this.parting.filter(({ ticks }) => ticks > 0);
  }

  private tellState(guest: Guest): void {
    const state = this.options.stateOf(guest.module);
    if (state === guest.toldState) return;
    guest.toldState = state;
    this.begin(OP.GUEST_STATE, guest).u32(guest.stay).u8(state);
    this.post(guest.host);
  }
}

/** Ten seconds. */
const PARTING_TICKS = 100;

function keyOf(host: number, module: number): string {
  return `${host} ${module}`;
}
