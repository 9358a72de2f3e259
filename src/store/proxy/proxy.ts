import { type ByteReader, ByteReader as Reader } from '../../base/bytes.js';
import type { Env } from '../../base/env.js';
import { OP } from '../../contract/contract.js';
import { GUEST_PEER, HOST_PEER, type HostList, MODULE } from '../../contract/hosts.js';
import { isOf } from '../../contract/store-proxy.js';
import type { Marks } from '../../contract/stores.js';
import type { Deliverer } from '../../deliverer/deliverer.js';
import type { Fenced } from '../../kv/propose/write-barrier.js';
import type { Mesh } from '../../shard/mesh.js';
import { Lodging } from './client.js';
import { Guests, type GuestsOptions } from './server.js';

export interface NeighboursOptions extends Omit<GuestsOptions, 'wire' | 'has'> {
  readonly env: Env;
  readonly deliverer: Deliverer;
  readonly mesh: Mesh;
  /** Bits of MODULE: what this node has. */
  readonly modules: number;
  readonly mqttPeers: readonly number[];
  readonly matchPeer: number;
  /** Whether a request to the module that keeps retained messages is about what each node has for itself. */
  isOwn(op: number, body: ByteReader): boolean;
}

/**
 * What the store thread does for the threads of nodes that lack a module (server.ts), and has other stores do for those of its
 * own node where that lacks one (client.ts).
 */
export class Neighbours implements Fenced {
  /** Who publishes wills: the mqtt threads of this node, or stores of others that have such threads. */
  readonly publishers: number[];
  readonly guests: Guests;
  private readonly lodgings: readonly Lodging[];
  private readonly options: NeighboursOptions;
  private readonly reader = new Reader();

  constructor(options: NeighboursOptions) {
    const { env, deliverer, mesh, modules, mqttPeers, matchPeer } = options;
    this.options = options;
    this.publishers = [...mqttPeers];
    const has = (module: number) => (modules & module) !== 0;
    this.guests = new Guests({ ...options, wire: deliverer, has });
    const lacking = [MODULE.INBOX, MODULE.RETAIN].filter(module => (modules & module) === 0);
    this.lodgings = (mqttPeers.length === 0 ? [] : lacking).map(
      module =>
        new Lodging({
          ...{ module, wire: deliverer, mqttPeers, matchPeer, clock: env.clock, log: env.log },
          send: (peer, bytes, start, end) => void mesh.send(peer, bytes, start, end),
        }),
    );
  }

  hosts(list: HostList): void {
    const { publishers, options, lodgings } = this;
    const wanted = MODULE.MQTT | MODULE.GUESTS;
    if (options.mqttPeers.length === 0) {
      const able = list.hosts.filter(
        ({ modules, storePort }) => (modules & wanted) === wanted && storePort > 0,
      );
      publishers.splice(0, publishers.length, ...able.map(({ number }) => HOST_PEER + number));
    }
    for (const lodging of lodgings) lodging.hosts(list);
  }

  // -- To threads, wherever they are ---------------------------------------------------------------------------

  readonly send = (peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
    const { mesh, deliverer } = this.options;
    if (peer < HOST_PEER) return mesh.send(peer, bytes, start, end);
    return peer < GUEST_PEER
      ? deliverer.send(peer, bytes, start, end)
      : this.guests.send(peer, bytes, start, end);
  };

  readonly congested = (peer: number): boolean => {
    if (peer >= GUEST_PEER) return this.guests.congested(peer);
    return this.options.mesh.port(peer)?.congested ?? false;
  };

  // -- From threads of this node -------------------------------------------------------------------------------

  /** Whether another store is asked, or has to do with it. */
  takes(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { lodgings, reader } = this;
    if (lodgings.length === 0) return false;
    const op = bytes[start]!;
    if (op === OP.REPLY) {
      const callId = reader.over(bytes, start + 1, end).u32();
      return lodgings.some(lodging => lodging.answered(peer, callId));
    }
    const lodging = lodgings.find(({ module }) => isOf(module, op));
    if (lodging === undefined) return false;
    if (
      lodging.module === MODULE.RETAIN &&
      this.options.isOwn(op, reader.over(bytes, start + HEAD_BYTES, end))
    )
      return false;
    lodging.take(peer, bytes, start, end);
    return true;
  }

  threadLost(peer: number): void {
    for (const lodging of this.lodgings) lodging.threadLost(peer);
  }

  // -- From stores of other nodes ------------------------------------------------------------------------------

  static owns(op: number): boolean {
    return op >= OP.GUEST_COME && op <= OP.GUEST_STATE;
  }

  /** A frame from behind its head. */
  receive(host: number, op: number, body: ByteReader): void {
    const module = body.u8();
    // Nobody has a home for what it is a home for.
    if ((this.options.modules & module) !== 0 || op === OP.GUEST_COME)
      this.guests.receive(host, op, module, body);
    else this.lodgings.find(lodging => lodging.module === module)?.receive(host, op, body);
  }

  /** That thread was replaced, or its host is gone. */
  lost(host: number): void {
    this.guests.lost(host);
    for (const lodging of this.lodgings) lodging.lost(host);
  }

  // -- State, turns, time --------------------------------------------------------------------------------------

  get isStored(): boolean {
    return this.lodgings.every(({ isStored }) => isStored);
  }

  get isLed(): boolean {
    return this.lodgings.every(({ isLed }) => isLed);
  }

  /** The threads of this node are to be left alone for a while. */
  get isBehind(): boolean {
    return this.lodgings.some(({ isBehind }) => isBehind);
  }

  turned(): void {
    this.guests.turned();
    for (const lodging of this.lodgings) lodging.turned(this.options.mesh.congested);
  }

  tick(): void {
    this.guests.tick();
    for (const lodging of this.lodgings) lodging.tick();
  }

  // -- Fences --------------------------------------------------------------------------------------------------

  whenDone(run: () => void, timeoutMs: number): void {
    let waits = this.lodgings.length;
    if (waits === 0) return run();
    for (const lodging of this.lodgings)
      lodging.whenDone(() => {
        if (--waits === 0) run();
      }, timeoutMs);
  }

  marks(): Marks {
    return new Map(this.lodgings.flatMap(lodging => [...lodging.marks()]));
  }

  /** False: it is an answer to this node's own store. */
  fenced(round: number, marks: Marks): boolean {
    return this.lodgings.some(lodging => lodging.fenced(round, marks));
  }
}

/** Op and call id. */
const HEAD_BYTES = 5;
