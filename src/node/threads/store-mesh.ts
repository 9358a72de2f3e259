import type { Rings } from '../../kv/propose/write-barrier.js';
import { AsyncBell } from '../../rings/io/async-bell.js';
import { Mesh } from '../../rings/mesh.js';
import {
  type MeshPart,
  type PeerFrameHandler,
  POLL_BYTES_MAX,
  POLL_FRAMES_MAX,
  RING_BYTES,
} from '../../rings/rings.js';

/** A mesh that reads frames only while the store keeps up with them. */
export class StoreMesh extends Mesh implements Rings {
  polls = 0;
  private readonly isBehind: () => boolean;
  private readonly siblings: readonly number[];

  /**
   * `pollFramesMax` limits one poll. `isHeld` returns whether a remote store is behind, so that this thread must wait.
   * The `siblings` are always read, because two stores that waited for each other would never catch up.
   */
  constructor(
    part: MeshPart,
    pollFramesMax: number,
    onFrame: PeerFrameHandler,
    isBehind: () => boolean,
    isHeld: () => boolean,
    siblings: readonly number[],
  ) {
    super(part, new AsyncBell(part), onFrame, {
      pollFramesMax,
      isHeld: peer => (isHeld() || this.port(peer)?.congested === true) && !siblings.includes(peer),
    });
    this.isBehind = isBehind;
    this.siblings = siblings;
  }

  /** The number of polls that empty all rings, since each poll reads only a limited amount. */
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
    let frames = 0;
    for (const peer of this.siblings) frames += this.port(peer)?.drain(POLL_FRAMES_MAX, POLL_BYTES_MAX) ?? 0;
    return frames;
  }
}
