import type { Rings } from '../../kv/propose/write-barrier.js';
import { AsyncBell } from '../../shard/io/async-bell.js';
import { Mesh } from '../../shard/mesh.js';
import { type MeshPart, type PeerFrameHandler, POLL_BYTES_MAX, RING_BYTES } from '../../shard/shard.js';

/** Takes frames in only while the store keeps up with them. */
export class StoreMesh extends Mesh implements Rings {
  polls = 0;
  private readonly isBehind: () => boolean;

  /** `pollFramesMax`: of one poll. `isHeld`: another store is behind, so that there is nothing to be done meanwhile. */
  constructor(
    part: MeshPart,
    pollFramesMax: number,
    onFrame: PeerFrameHandler,
    isBehind: () => boolean,
    isHeld: () => boolean,
  ) {
    super(part, new AsyncBell(part), onFrame, { holdCongested: true, pollFramesMax, isHeld });
    this.isBehind = isBehind;
  }

  /** Each gives every ring its share. */
  get pollsMax(): number {
    return 1 + this.shardCount * Math.ceil(RING_BYTES / POLL_BYTES_MAX);
  }

  override poll(): number {
    if (!this.isBehind()) {
      this.polls++;
      return super.poll();
    }
    this.wake();
    this.more = true;
    return 0;
  }
}
