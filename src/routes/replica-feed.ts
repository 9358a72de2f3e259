import { type ByteReader, ByteWriter } from '../base/bytes.js';
import type { RemoteHost } from '../contract/hosts.js';
import { beginIndexChange, beginRelay, INDEX_CHANGE } from '../contract/match-replica.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';

/**
 * The primary match thread's side of its replicas (replica.ts). It sends them every change of the index, and sends
 * frames for an mqtt thread through the replica that serves it. Without replicas it copies nothing.
 */
export class ReplicaFeed {
  private readonly replicaOf: ReadonlyMap<number, number>;
  private readonly replicas: readonly number[];
  private readonly sendDirectly: FrameSender;
  private readonly frame = new ByteWriter(1024);

  /** `replicaOf` has the mesh peer of the replica for each mqtt thread that the primary does not serve itself. */
  constructor(replicaOf: ReadonlyMap<number, number>, send: FrameSender) {
    this.replicaOf = replicaOf;
    this.replicas = [...new Set(replicaOf.values())];
    this.sendDirectly = send;
  }

  /** Returns whether a replica serves the mqtt thread `peer`. */
  serves(peer: number): boolean {
    return this.replicaOf.has(peer);
  }

  /** Sends a frame to an mqtt thread. It arrives after all earlier changes have reached the index that the thread asks. */
  readonly send: FrameSender = (peer, bytes, start, end) => {
    const replica = this.replicaOf.get(peer);
    if (replica === undefined) return this.sendDirectly(peer, bytes, start, end);
    const frame = beginRelay(this.frame, peer).raw(bytes, start, end);
    return this.sendDirectly(replica, frame.bytes, 0, frame.length);
  };

  routesChanged(isAdding: boolean, body: ByteReader): void {
    if (this.begin(isAdding ? INDEX_CHANGE.ADD : INDEX_CHANGE.REMOVE)) this.broadcast(body);
  }

  storedChanged(store: number, body: ByteReader): void {
    if (this.begin(INDEX_CHANGE.STORED)?.u16(store)) this.broadcast(body);
  }

  peerLost(peer: number): void {
    if (this.begin(INDEX_CHANGE.PEER_LOST)?.u16(peer)) this.broadcast();
  }

  hostChanged({ number, name }: RemoteHost, place: number, changes: ByteReader): void {
    if (this.begin(INDEX_CHANGE.HOST_FILTERS)?.u32(number).text(name).u8(place)) this.broadcast(changes);
  }

  hostGone(number: number): void {
    if (this.begin(INDEX_CHANGE.HOST_GONE)?.u32(number)) this.broadcast();
  }

  rangeChanged(source: number, part: ByteReader): void {
    if (this.begin(INDEX_CHANGE.RANGE)?.u32(source)) this.broadcast(part);
  }

  rangesEnded(host: number): void {
    if (this.begin(INDEX_CHANGE.RANGES_ENDED)?.u32(host)) this.broadcast();
  }

  open(): void {
    if (this.begin(INDEX_CHANGE.OPEN)) this.broadcast();
  }

  /** Starts a frame, or returns undefined if there is no replica. */
  private begin(change: number): ByteWriter | undefined {
    return this.replicas.length === 0 ? undefined : beginIndexChange(this.frame, change);
  }

  /** Appends the unread bytes of `rest`, which stay unread, and sends the frame to all replicas. */
  private broadcast(rest?: ByteReader): void {
    const { frame } = this;
    if (rest !== undefined) frame.raw(rest.bytes, rest.position, rest.end);
    for (const replica of this.replicas) this.sendDirectly(replica, frame.bytes, 0, frame.length);
  }
}
