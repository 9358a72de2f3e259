import { ByteReader, ByteWriter } from '../base/bytes.js';
import { OP } from '../contract/contract.js';
import { HOST_PEER, type HostList } from '../contract/hosts.js';
import { beginStoreFrame, type Marks, readMarks, writeFenced } from '../contract/stores.js';
import type { Deliverer } from '../deliverer/deliverer.js';
import type { WriteBarrier, WriteBarrierWire } from '../kv/propose/write-barrier.js';
import type { StoreSender } from '../kv/replicated/frames.js';
import { StoreProxy } from './proxy/proxy.js';

export interface StoreWireOptions {
  readonly deliverer: Deliverer;
  /** The host on which a store was last, by the underlay's id; 0 if that is not known. */
  readonly hostOf: (store: number) => number;
  /** By way of the main threads: to a node whose store has no links. */
  readonly sendViaMain: StoreSender;
  /** A frame of another store; the bytes are the receiver's. */
  readonly onFrame: (frame: Uint8Array) => void;
  readonly writeBarrier: () => WriteBarrier;
  readonly storeProxy: () => StoreProxy;
  /** Of a store whose node has no mqtt threads: an INBOX_WILL. */
  readonly onWill: (peer: number, callId: number, body: ByteReader) => void;
  /** An answer to what this store has asked of another. */
  readonly onReply: (peer: number, bytes: Uint8Array, start: number, end: number) => void;
}

/** What the store threads of a cluster say to each other, by links of their own. */
export class StoreWire implements WriteBarrierWire {
  private readonly options: StoreWireOptions;
  /** Peers by the underlay's id of their host. */
  private peerOfHost = new Map<number, number>();
  private readonly writer = new ByteWriter(64 * 1024);
  private readonly reader = new ByteReader();
  /** Frames for stores whose link was full. */
  dropped = 0;

  constructor(options: StoreWireOptions) {
    this.options = options;
  }

  hosts({ hosts }: HostList): void {
    const known = hosts.filter(({ storePort }) => storePort > 0);
    this.peerOfHost = new Map(known.map(({ id, number }) => [id, HOST_PEER + number]));
  }

  private send(peer: number): void {
    this.options.deliverer.send(peer, this.writer.bytes, 0, this.writer.length);
  }

  readonly frame: StoreSender = (store, frame) => {
    const { deliverer, hostOf, sendViaMain } = this.options;
    const peer = this.peerOfHost.get(hostOf(store));
    if (peer === undefined) return sendViaMain(store, frame);
    // Whoever sent it sends again what matters.
    if (deliverer.overfull(peer)) {
      this.dropped++;
      return;
    }
    beginStoreFrame(this.writer, OP.STORE_FRAME).raw(frame);
    this.send(peer);
  };

  // -- Fences --------------------------------------------------------------------------------------------------

  peers(): Iterable<number> {
    return this.peerOfHost.values();
  }

  ask(peer: number, round: number): void {
    beginStoreFrame(this.writer, OP.STORE_FENCE).u32(round);
    this.send(peer);
  }

  answer(peer: number, round: number, marks: Marks): void {
    writeFenced(beginStoreFrame(this.writer, OP.STORE_FENCED), round, marks);
    this.send(peer);
  }

  // -- What comes ----------------------------------------------------------------------------------------------

  receive(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = this.reader.over(bytes, start, end);
    const op = reader.u8();
    const callId = reader.u32();
    if (StoreProxy.owns(op)) this.options.storeProxy().receive(peer, op, reader);
    else if (op === OP.INBOX_WILL) this.options.onWill(peer, callId, reader);
    else if (op === OP.REPLY) this.options.onReply(peer, bytes, start, end);
    else if (op === OP.STORE_FRAME) this.options.onFrame(Buffer.from(reader.raw(reader.remaining)));
    else if (op === OP.STORE_FENCE) this.options.fence().asked(peer, reader.u32());
    else if (op === OP.STORE_FENCED) this.fenced(peer, reader.u32(), readMarks(reader));
  }

  private fenced(peer: number, round: number, marks: Marks): void {
    const { storeProxy, writeBarrier } = this.options;
    if (!storeProxy().fenced(round, marks)) fence().answered(peer, round, marks);
  }

  lost(peer: number): void {
    this.options.storeProxy().lost(peer);
    this.options.writeBarrier().lost(peer);
  }
}
