import { isRemote, type LinkIdentity } from '../../../common/contract/hosts.js';
import type { Wire } from './caller.js';

/**
 * The links to other nodes, each of which is a peer (contract/hosts.ts). `links/links.ts` implements this
 * interface and states its guarantees. A node outside a cluster has no `Remote`.
 */
export interface Remote {
  /** The id of this node's process. */
  readonly selfId: number;
  /** Sends a frame. Returns false if the node is gone. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean;
  /** Returns the id of the last frame sent to this peer, or 0 if there is none. */
  lastFrame(peer: number): number;
  /** Appends bytes to a frame. Returns false if another frame follows it or it is already being transmitted. */
  extend(peer: number, frame: number, bytes: Uint8Array, start: number, end: number): boolean;
  /** Returns false if the node is gone, or while its link is given up. */
  has(peer: number): boolean;
  /** Returns whether the peer has taken nothing from its link for a second and a half. */
  isLate(peer: number): boolean;
  /** Returns the peers of the other nodes that have mqtt threads and a connected link. */
  mqttPeers(): number[];
  /** Returns the links to the listed nodes that have mqtt threads, whether they are connected or not. */
  identities(): LinkIdentity[];
  /** Returns whether the peer's link is full. `Shard.onLinkDrained` is called when it has drained. */
  congested(peer: number): boolean;
  /** Returns whether the peer's link holds twice its limit. */
  overfull(peer: number): boolean;
  /** Returns how long the peer's link has been full without progress, in tenths of a second. */
  stuckTicks(peer: number): number;
  /** Returns how long the peer's link has been full, in tenths of a second. */
  congestedTicks(peer: number): number;
  /** These two return the bytes beyond the limit, of the peer's link and of the links to all nodes. */
  excessBytes(peer: number): number;
  totalExcessBytes(): number;
  /** Pauses the frames from this peer until `release`. */
  hold(peer: number): void;
  release(peer: number): void;
}

/** A `Wire` that reaches both the threads of this node and other nodes. */
export class JoinedWire implements Wire {
  private readonly local: Wire;
  private readonly remote: Remote;

  constructor(local: Wire, remote: Remote) {
    this.local = local;
    this.remote = remote;
  }

  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    return isRemote(peer)
      ? this.remote.send(peer, bytes, start, end)
      : this.local.send(peer, bytes, start, end);
  }

  publish(peer: number): void {
    this.local.publish(peer);
  }

  isPeerBehind(peer: number): boolean {
    return this.local.isPeerBehind?.(peer) === true;
  }

  /** Reports only the rings, because a full link pauses only the clients that send to it (egress.ts). */
  get congested(): boolean {
    return this.local.congested;
  }
}
