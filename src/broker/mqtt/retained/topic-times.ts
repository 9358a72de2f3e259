import { type HashKeys, hashBytes, mix } from '../../../common/topic/hash.js';

const CELLS_PER_TOPIC = 3;

/**
 * An upper bound of the latest time of any number of topics, in a fixed memory. Each topic raises several cells, and the lowest
 * of them counts. With a topic for every twelfth cell, one in a hundred seems later than it is.
 */
export class TopicTimes {
  private readonly keys: HashKeys;
  private readonly size: number;
  private cells: Float64Array | null = null;

  /** `size` is the number of cells, and must be a power of two. */
  constructor(keys: HashKeys, size: number) {
    this.keys = keys;
    this.size = size;
  }

  /** Returns the key of the topic at [start, end). `scope` keeps equal topics apart, such as those of two tenants. */
  keyOf(scope: string, bytes: Uint8Array, start = 0, end = bytes.length): number {
    let key = hashBytes(this.keys, bytes, start, end);
    for (let at = 0; at < scope.length; at++) key = Math.imul(key, 31) ^ scope.charCodeAt(at);
    return key;
  }

  raise(key: number, timeMs: number): void {
    const cells = (this.cells ??= new Float64Array(this.size));
    for (let round = 0; round < CELLS_PER_TOPIC; round++) {
      const at = this.cellOf(key, round);
      if (cells[at]! < timeMs) cells[at] = timeMs;
    }
  }

  reaches(key: number, timeMs: number): boolean {
    for (let round = 0; round < CELLS_PER_TOPIC; round++)
      if ((this.cells?.[this.cellOf(key, round)] ?? 0) < timeMs) return false;
    return true;
  }

  private cellOf(key: number, round: number): number {
    return mix(key ^ Math.imul(round, 0x9e3779b9)) & (this.size - 1);
  }
}
