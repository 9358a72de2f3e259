import { isRemote } from '../../contract/hosts.js';
import type { Wire } from './caller.js';

/**
 * Other nodes, as this room needs them: each is a peer (contract/hosts.ts). The deliverer is one, `deliverer/deliverer.ts`
 * says what it promises; a node that is in no cluster has none.
 */
export interface Remote {
  /** False: that node is gone. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean;
  /** Names the frame that was sent last to this peer; 0 when there is none. */
  lastFrame(peer: number): number;
  /** Adds to the end of that frame. False: another one follows it, or it is under way already. */
  extend(peer: number, frame: number, bytes: Uint8Array, start: number, end: number): boolean;
  has(peer: number): boolean;
  /** The version of frames that is spoken with it (contract/hosts.ts). */
  levelOf(peer: number): number;
  /** Its link is full: `Shard.onDrained` follows. */
  congested(peer: number): boolean;
  /** Its link is so full that nothing but answers may be added. */
  overfull(peer: number): boolean;
  /** For how long it has been full without any progress, in tenths of a second. */
  stuckTicks(peer: number): number;
  /** Frames from this peer wait until `release`. */
  hold(peer: number): void;
  release(peer: number): void;
}

/** Both the threads of this node and other nodes. */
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

  /** Full links hold only those who send there (egress.ts). */
  get congested(): boolean {
    return this.local.congested;
  }
}
