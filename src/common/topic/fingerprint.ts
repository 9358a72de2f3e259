import { type HashKeys, mix } from './hash.js';
import { DOLLAR, PLUS, POUND, SEPARATOR } from './level-key.js';

/** The code of the shape of all filters without a wildcard, however many levels they have. */
export const EXACT = 0;
/** Stands for the shape of a filter with wildcards that has too many levels for a code. */
export const TOO_DEEP = -1;
/** The most levels of a shape with wildcards, not counting a final `#`. Its code then fits into 30 bits. */
export const SHAPE_LEVELS_MAX = 28; // @tiny 2 3

/** Each half of a fingerprint uses half of the keys. */
const HALF_KEYS = 128;
const GOLDEN = 0x9e3779b9 | 0;

/**
 * Returns the code of the shape of a valid filter. From the lowest bit up, it has one bit for a final `#`, one bit for
 * each other level, which is set for `+`, and a set bit that marks the end.
 */
export function shapeOf(bytes: Uint8Array, end: number): number {
  const isOpen = bytes[end - 1] === POUND;
  let levels = 0;
  let plus = 0;
  for (let at = 0; at < end; at++) {
    if (bytes[at] === SEPARATOR) levels++;
    else if (bytes[at] === PLUS) plus |= 1 << Math.min(levels, SHAPE_LEVELS_MAX);
  }
  if (!isOpen && plus === 0) return EXACT;
  if (!isOpen) levels++;
  return levels > SHAPE_LEVELS_MAX ? TOO_DEEP : (((1 << levels) | plus) << 1) | (isOpen ? 1 : 0);
}

/** The number of a filter's levels and the positions of its wildcards, within one tenant. */
export class Shape {
  readonly code: number;
  readonly levels: number;
  /** One bit for each level that is `+`. */
  readonly plus: number;
  /** The number of levels up to the last one that is no wildcard. */
  private readonly namedLevels: number;
  /** True if a `#` follows the levels. */
  readonly isOpen: boolean;
  /** The share of the tenant and the shape in the fingerprints. */
  readonly high: number;
  readonly low: number;
  /** The number of values at filters of this shape. A copy of a table does not count them. */
  values = 0;

  /** `tenant` has read the tenant's name. */
  constructor(code: number, tenant: LevelHashes) {
    this.code = code;
    this.levels = code === EXACT ? 0 : 30 - Math.clz32(code);
    this.plus = (code >> 1) & ((1 << this.levels) - 1);
    this.isOpen = (code & 1) === 1;
    this.namedLevels = 32 - Math.clz32(~this.plus & ((1 << this.levels) - 1));
    this.high = mix(tenant.allHigh ^ mix(code + 1));
    this.low = mix(tenant.allLow ^ mix(~code));
  }

  /** Returns whether a filter of this shape can match the topic. */
  fits({ count, isSystem, knownLevels }: LevelHashes): boolean {
    if (this.code === EXACT) return true;
    if (this.namedLevels <= knownLevels) return false;
    // [MQTT-4.7.2-1]: a filter that starts with a wildcard does not match a topic that starts with $.
    if (isSystem && (this.levels === 0 || (this.plus & 1) === 1)) return false;
    return this.isOpen ? count >= this.levels : count === this.levels;
  }
}

/**
 * The keyed hashes of the levels of one topic or filter. One object is reused for topic after topic.
 *
 * A fingerprint has 64 bits, in two halves. It is the sum of the hashes of the shape and of the levels that are no
 * wildcards, so a topic yields the fingerprint of the only filter of each shape that can match it. Each level is hashed
 * as in hash.ts, and mixed with its position.
 */
export class LevelHashes {
  /** The bytes that were read last. */
  bytes: Uint8Array | null = null;
  start = 0;
  end = 0;
  count = 0;
  /** True if the first level begins with `$`. */
  isSystem = false;
  /** Look-ups leave out the shapes that have only wildcards behind so many levels. Each `read` sets it to -1. */
  knownLevels = -1;
  /** The sums over all levels. */
  allHigh = 0;
  allLow = 0;
  /** The result of `fingerprint`. */
  high = 0;
  low = 0;
  private readonly keys: HashKeys;
  /** Both sums over the first n levels, at 2n and 2n + 1. */
  private readonly sums = new Int32Array((SHAPE_LEVELS_MAX + 1) * 2);

  constructor(keys: HashKeys) {
    this.keys = keys;
  }

  /** Reads a whole buffer that never changes, unless it was read last. */
  of(name: Uint8Array): this {
    return this.bytes === name ? this : this.read(name, name.length);
  }

  read(bytes: Uint8Array, end: number, start = 0): this {
    return this.readRest(bytes, start, end, 0, 0);
  }

  /** Reads a name that shares its first `levels` with the one read last. With their separators they take `sharedBytes`. */
  readRest(bytes: Uint8Array, start: number, end: number, levels: number, sharedBytes: number): this {
    const { keys, sums } = this;
    let allHigh = sums[levels * 2]!;
    let allLow = sums[levels * 2 + 1]!;
    let count = levels;
    for (let at = start + sharedBytes; at <= end; at++) {
      let high = 0;
      let low = 0;
      for (let i = 0; at < end; at++) {
        const code = bytes[at]!;
        if (code === SEPARATOR) break;
        high = (high + Math.imul(code, keys[i]!)) | 0;
        low = (low + Math.imul(code, keys[i + HALF_KEYS]!)) | 0;
        if (++i < HALF_KEYS) continue;
        i = 0;
        high = mix(high);
        low = mix(low);
      }
      const position = Math.imul(++count, GOLDEN);
      allHigh = (allHigh + mix((high + position) | 0)) | 0;
      allLow = (allLow + mix((low - position) | 0)) | 0;
      if (count > SHAPE_LEVELS_MAX) continue;
      sums[count * 2] = allHigh;
      sums[count * 2 + 1] = allLow;
    }
    if (this.bytes !== bytes) this.bytes = bytes;
    this.knownLevels = -1;
    this.start = start;
    this.end = end;
    this.count = count;
    this.isSystem = end > start && bytes[start] === DOLLAR;
    this.allHigh = allHigh;
    this.allLow = allLow;
    return this;
  }

  /** Sets `high` and `low` to the fingerprint for a shape that fits. */
  fingerprint(shape: Shape): void {
    const { sums } = this;
    const isExact = shape.code === EXACT;
    let high = (shape.high + (isExact ? this.allHigh : sums[shape.levels * 2]!)) | 0;
    let low = (shape.low + (isExact ? this.allLow : sums[shape.levels * 2 + 1]!)) | 0;
    for (let plus = shape.plus, at = 0; plus !== 0; plus >>= 1, at += 2) {
      if ((plus & 1) === 0) continue;
      high = (high - sums[at + 2]! + sums[at]!) | 0;
      low = (low - sums[at + 3]! + sums[at + 1]!) | 0;
    }
    this.high = high;
    this.low = low;
  }
}
