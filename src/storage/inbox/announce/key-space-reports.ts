import { ByteWriter } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';
import { writeKeySpace } from '../../../common/contract/routes.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';

/**
 * Tells match threads which key space this store serves, so that they know whose range sets they need (routes/stored.ts).
 * It serves this node's match thread and those of nodes that store no sessions.
 */
export class KeySpaceReports {
  private readonly send: FrameSender;
  /** The key-space id that each match thread has been told, or 0. */
  private readonly told = new Map<number, number>();

  constructor(send: FrameSender) {
    this.send = send;
  }

  /** Registers a match thread that has started or restarted. */
  join(peer: number): void {
    this.told.set(peer, 0);
  }

  has(peer: number): boolean {
    return this.told.has(peer);
  }

  leave(peer: number): void {
    this.told.delete(peer);
  }

  /** Call it after each turn. `keySpaceId` is 0 while the store knows no ranges. */
  flush(keySpaceId: number): void {
    for (const [peer, told] of this.told) {
      if (told === keySpaceId || keySpaceId === 0) continue;
      this.told.set(peer, keySpaceId);
      const { bytes, length } = writeKeySpace(new ByteWriter(16).u8(OP.ROUTES_STORED).u32(0), keySpaceId);
      this.send(peer, bytes, 0, length);
    }
  }
}
