import { ByteWriter } from '../../common/base/bytes.js';
import { OP } from '../../common/contract/contract.js';
import { beginStoreFrame } from '../../common/contract/stores.js';
import type { Mesh } from '../../common/rings/mesh.js';
import type { StoreStatuses } from '../kv/balance/store-statuses.js';
import type { StoreSender } from '../kv/replicated/frames.js';

/** While more bytes than this are in transit to a store, its frames are dropped. It exceeds a store's send window. */
const DEPTH_BYTES_MAX = 8 * 1024 * 1024;

export interface SiblingOptions {
  readonly mesh: Mesh;
  /** The mesh index of each other store of this node and group, by its number. */
  readonly peers: ReadonlyMap<number, number>;
  /** The id of this node's host. */
  readonly host: number;
  /** Returns undefined while the store is opening. */
  readonly statuses: () => StoreStatuses | undefined;
  /** Sends a frame to any other store. */
  readonly sendElsewhere: StoreSender;
}

/** Sends the frames for the other stores of this node through the rings between their threads. */
export class Siblings {
  /** The number of frames that were dropped because their ring was full. */
  dropped = 0;
  private readonly options: SiblingOptions;
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(options: SiblingOptions) {
    this.options = options;
  }

  readonly frame: StoreSender = (store, frame) => {
    const { mesh, peers, host, sendElsewhere } = this.options;
    const statuses = this.options.statuses();
    const peer = statuses?.hostOf(store) === host ? peers.get(statuses.threadOf(store)) : undefined;
    if (peer === undefined) return sendElsewhere(store, frame);
    // Dropping the frame is safe, because Raft and the gateways repeat everything that matters.
    if ((mesh.port(peer)?.depthBytes ?? 0) > DEPTH_BYTES_MAX) {
      this.dropped++;
      return;
    }
    const { bytes, length } = beginStoreFrame(this.writer, OP.STORE_FRAME).raw(frame);
    mesh.send(peer, bytes, 0, length);
  };

  /** Wakes the siblings for the frames sent so far, before this thread waits for its disk. */
  flush(): void {
    for (const peer of this.options.peers.values()) this.options.mesh.publish(peer);
  }
}

/** The size of a frame header, which consists of the op code and the call id. */
const HEAD_BYTES = 5;

/** Returns a view of the store's frame inside a STORE_FRAME. */
export function frameIn(bytes: Uint8Array, start: number, end: number): Uint8Array {
  return bytes.subarray(start + HEAD_BYTES, end);
}
