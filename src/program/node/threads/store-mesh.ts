import { AsyncBell } from '../../../common/rings/io/async-bell.js';
import { Mesh } from '../../../common/rings/mesh.js';
import type { MeshPart, PeerFrameHandler } from '../../../common/rings/rings.js';
import type { Rings } from '../../../storage/kv/propose/write-barrier.js';

/** A mesh that reads frames only while the store keeps up with them. */
export class StoreMesh extends Mesh implements Rings {
  private readonly isBehind: () => boolean;
  /** The result of `isBehind` at the last poll or sleep. */
  private isPaused = false;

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
      isHeld: peer =>
        (this.isPaused || isHeld() || this.port(peer)?.congested === true) && !siblings.includes(peer),
    });
    this.isBehind = isBehind;
  }

  override poll(): number {
    this.isPaused = this.isBehind();
    return super.poll();
  }

  /** An overloaded store may sleep although frames are waiting. The commit or tick that lets it catch up ends in a turn. */
  override sleep(): boolean {
    this.isPaused = this.isBehind();
    return super.sleep();
  }

  mark(): () => boolean {
    return markRings(this);
  }
}

/** Implements `Rings.mark` for a mesh. The frames of a thread that has died are not waited for. */
export function markRings(mesh: Mesh): () => boolean {
  const marks = Array.from({ length: mesh.shardCount }, (_, peer) => mesh.port(peer)?.mark() ?? []).flat();
  return () => marks.every(isRead => isRead());
}
