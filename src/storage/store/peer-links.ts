import type { LinkSet } from '../../cluster/links/links.js';
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { OP, type Op } from '../../common/contract/contract.js';
import { forStoreLinks, HOST_PEER, type HostList } from '../../common/contract/hosts.js';
import { beginStoreFrame, type Marks, readMarks, writeBarrierDone } from '../../common/contract/stores.js';
import type { WriteBarrier, WriteBarrierWire } from '../kv/propose/write-barrier.js';
import type { PartsSender, StoreSender } from '../kv/replicated/frames.js';
import { StoreProxy } from './proxy/proxy.js';

export interface StoreWireOptions {
  readonly linkSet: LinkSet;
  /** Returns the id under which a store was last seen on links (`linkIdOf`), or 0 if that is unknown. */
  readonly linkIdOf: (store: number) => number;
  /** Sends a frame through the main threads, to a node whose store thread has no direct links. */
  readonly sendViaMain: StoreSender;
  /** Receives a Raft frame from another store. The bytes are valid only during the call. */
  readonly onFrame: (frame: Uint8Array) => void;
  readonly writeBarrier: () => WriteBarrier;
  readonly storeProxy: () => StoreProxy;
  /** Receives a request for an mqtt thread from a store whose node has none. */
  readonly onThreadCall: (peer: number, op: Op, callId: number, body: ByteReader) => void;
  /** Receives the reply to a request that this store sent to another store. */
  readonly onReply: (peer: number, bytes: Uint8Array, start: number, end: number) => void;
}

/** Sends and receives the frames that the store threads of a cluster exchange over their direct links. */
export class StoreWire implements WriteBarrierWire {
  private readonly options: StoreWireOptions;
  /** The peer number of each store thread, by its id on links. */
  private peerOfLinkId = new Map<number, number>();
  /** The peer number of each node's first store, which holds its retained messages. */
  private firstPeers: readonly number[] = [];
  private firstPeerOfHost = new Map<number, number>();
  private readonly writer = new ByteWriter();
  private readonly reader = new ByteReader();
  /** The number of Raft frames that were dropped because their link was full. */
  dropped = 0;

  constructor(options: StoreWireOptions) {
    this.options = options;
  }

  hosts(list: HostList): void {
    const peersOf = ({ hosts }: HostList) =>
      new Map(
        hosts.filter(({ storePort }) => storePort > 0).map(({ id, number }) => [id, HOST_PEER + number]),
      );
    this.peerOfLinkId = peersOf(forStoreLinks(list, 0));
    this.firstPeerOfHost = peersOf(list);
    this.firstPeers = [...this.firstPeerOfHost.values()];
  }

  private send(peer: number, parts?: readonly Uint8Array[]): void {
    this.options.linkSet.send(peer, this.writer.bytes, 0, this.writer.length, parts);
    this.writer.reset();
  }

  readonly frame: StoreSender = (store, frame) => {
    if (!this.parts(store, [frame])) this.options.sendViaMain(store, frame);
  };

  readonly parts: PartsSender = (store, parts) => {
    const { linkSet, linkIdOf } = this.options;
    const peer = this.peerOfLinkId.get(linkIdOf(store));
    if (peer === undefined) return false;
    // Dropping the frame is safe, because Raft retransmits everything that matters.
    if (linkSet.overfull(peer)) this.dropped++;
    else {
      beginStoreFrame(this.writer, OP.STORE_FRAME);
      this.send(peer, parts);
    }
    return true;
  };

  /** Returns whether the link to a store of another node is connected. */
  reaches(store: number): boolean {
    const { linkSet, linkIdOf } = this.options;
    return linkSet.isUp(this.peerOfLinkId.get(linkIdOf(store)) ?? 0);
  }

  /** Returns, by host id, whether the link to each other node is connected. Nodes that store nothing have one too. */
  linkStates(): Map<number, boolean> {
    return new Map([...this.firstPeerOfHost].map(([host, peer]) => [host, this.options.linkSet.isUp(peer)]));
  }

  // -- Write barriers ------------------------------------------------------------------------------------------

  peers(): Iterable<number> {
    return this.firstPeers.filter(peer => !this.options.linkSet.isStalled(peer));
  }

  skipsPeer(): boolean {
    return this.firstPeers.some(peer => this.options.linkSet.isStalled(peer));
  }

  request(peer: number, round: number): void {
    beginStoreFrame(this.writer, OP.STORE_BARRIER).u32(round);
    this.send(peer);
  }

  respond(peer: number, round: number, marks: Marks): void {
    writeBarrierDone(beginStoreFrame(this.writer, OP.STORE_BARRIER_DONE), round, marks);
    this.send(peer);
  }

  // -- Incoming frames -----------------------------------------------------------------------------------------

  receive(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = this.reader.over(bytes, start, end);
    const op = reader.u8() as Op;
    const callId = reader.u32();
    if (StoreProxy.owns(op)) this.options.storeProxy().receive(peer, op, reader);
    else if (op >= OP.INBOX_WILL && op <= OP.INBOX_DELAYED_DUE)
      this.options.onThreadCall(peer, op, callId, reader);
    else if (op === OP.REPLY) this.options.onReply(peer, bytes, start, end);
    else if (op === OP.STORE_FRAME) this.options.onFrame(reader.raw(reader.remaining));
    else if (op === OP.STORE_BARRIER) this.options.writeBarrier().onRequest(peer, reader.u32());
    else if (op === OP.STORE_BARRIER_DONE) this.onBarrierResponse(peer, reader.u32(), readMarks(reader));
  }

  private onBarrierResponse(peer: number, round: number, marks: Marks): void {
    const { storeProxy, writeBarrier } = this.options;
    if (!storeProxy().onBarrierResponse(round, marks)) writeBarrier().onResponse(peer, round, marks);
  }

  lost(peer: number): void {
    this.options.storeProxy().lost(peer);
    this.options.writeBarrier().lost(peer);
  }
}
