import { PIECE_BYTES_MAX } from '../../../admin/ops/backups/commands.js';

const QUICK_MS = 1000;

/** The size of the next piece of a stream. It grows only while requests are quick, so none times out on a slow link. */
export class PieceSize {
  bytes = PIECE_BYTES_MAX;
  bytesMax: number;

  constructor(bytesMax = PIECE_BYTES_MAX) {
    this.bytesMax = bytesMax;
  }

  async adaptTo<T>(request: Promise<T>): Promise<T> {
    const beganMs = performance.now();
    const result = await request;
    const isQuick = performance.now() - beganMs < QUICK_MS;
    this.bytes = isQuick ? Math.min(2 * this.bytes, this.bytesMax) : PIECE_BYTES_MAX;
    return result;
  }
}
