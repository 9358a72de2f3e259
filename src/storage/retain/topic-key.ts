import type { ByteWriter } from '../../common/base/bytes.js';
import { EVERY_TOPIC, type RetainReader } from '../../common/contract/retain.js';
import { copyOf, KIND_TOPIC, SERVICE, tenantKey } from '../kv/keys.js';

/**
 * Builds a topic's key. Levels are separated by U+0000, which no topic contains and which sorts before every other
 * byte.
 */
export function topicKey(
  writer: ByteWriter,
  service: number,
  tenant: string,
  kind: number,
  topic: Uint8Array,
): ByteWriter {
  return writeLevels(tenantKey(writer, service, tenant, kind), topic);
}

/** Returns the key of a request's topic, which is valid until the writer's next use. */
export function keyOfSet(writer: ByteWriter, request: RetainReader, tenant = request.tenant): Uint8Array {
  const { bytes, head } = request;
  tenantKey(writer, SERVICE.RETAINED, tenant, KIND_TOPIC);
  return writeLevels(writer, bytes, head.topicStart, head.topicEnd).view();
}

export function writeLevels(
  writer: ByteWriter,
  topic: Uint8Array,
  start = 0,
  end = topic.length,
): ByteWriter {
  const at = writer.length;
  writer.raw(topic, start, end);
  const { bytes, length } = writer;
  for (let i = at; i < length; i++) if (bytes[i] === SLASH) bytes[i] = 0;
  return writer;
}

const SLASH = 0x2f;
const PLUS = 0x2b;
const POUND = 0x23;
const DOLLAR = 0x24;
const EVERY_TOPIC_BYTES = Buffer.from(EVERY_TOPIC);

/**
 * Matches a filter against topic keys in key order. For a key that does not match, it reports the lowest key that can
 * match next. Positions are relative to the topic's first byte.
 */
export class FilterWalk {
  private readonly levels: Uint8Array[] = [];
  private readonly kinds: number[] = [];
  /** The offset of each level of the current topic, followed by one more offset for its end. */
  private starts = new Int32Array(64);
  /** The lowest topic that can match next, as set by `matches`. `seekLength` is -1 if no further match is possible. */
  seek: Uint8Array = new Uint8Array(256);
  seekLength = 0;

  private readonly matchesDollar: boolean;

  constructor(given: Uint8Array) {
    this.matchesDollar = Buffer.compare(given, EVERY_TOPIC_BYTES) === 0;
    const filter = this.matchesDollar ? Uint8Array.of(POUND) : given;
    let at = 0;
    for (let i = 0; i <= filter.length; i++) {
      if (i < filter.length && filter[i] !== SLASH) continue;
      const level = copyOf(filter, at, i);
      this.levels.push(level);
      this.kinds.push(level.length === 1 && (level[0] === PLUS || level[0] === POUND) ? level[0]! : LITERAL);
      at = i + 1;
    }
  }

  /** Returns the filter's leading literal levels, with which all matching topics begin. A walk starts there. */
  get start(): Uint8Array {
    const parts: number[] = [];
    for (let i = 0; i < this.levels.length && this.kinds[i] === LITERAL; i++) {
      if (i > 0) parts.push(0);
      parts.push(...this.levels[i]!);
    }
    return Uint8Array.from(parts);
  }

  /** Returns true if the topic at `key[at, end)` matches. Otherwise `seek` holds the lowest later topic that can match. */
  matches(key: Uint8Array, at: number, end: number): boolean {
    if (key[at] === DOLLAR && end > at && this.kinds[0] !== LITERAL && !this.matchesDollar) {
      // Skip all topics whose first level begins with $ [MQTT-4.7.2-1].
      this.seek[0] = DOLLAR + 1;
      this.seekLength = 1;
      return false;
    }
    const count = this.split(key, at, end);
    for (let i = 0; i < this.levels.length; i++) {
      const kind = this.kinds[i]!;
      if (kind === POUND) return true;
      if (i >= count) {
        this.seekBelow(key, at, end, i);
        return false;
      }
      if (kind === PLUS) continue;
      const order = this.compareLevel(key, i);
      if (order === 0) continue;
      if (order > 0) this.skipParent(key, at, i - 1);
      else this.seekLevel(key, at, i);
      return false;
    }
    if (count === this.levels.length) return true;
    this.skipParent(key, at, this.levels.length - 1);
    return false;
  }

  /** Seeks to the first topic below one that has fewer levels than the filter. */
  private seekBelow(key: Uint8Array, at: number, end: number, level: number): void {
    this.setSeek(key, at, end);
    this.append(0);
    if (this.kinds[level] === LITERAL) this.appendAll(this.levels[level]!);
  }

  private split(key: Uint8Array, at: number, end: number): number {
    let count = 1;
    this.starts[0] = at;
    for (let i = at; i < end; i++) {
      if (key[i] !== 0) continue;
      if (count + 1 >= this.starts.length) {
        const grown = new Int32Array(this.starts.length * 2);
        grown.set(this.starts);
        this.starts = grown;
      }
      this.starts[count++] = i + 1;
    }
    this.starts[count] = end + 1;
    return count;
  }

  private compareLevel(key: Uint8Array, level: number): number {
    const wanted = this.levels[level]!;
    const start = this.starts[level]!;
    const length = this.starts[level + 1]! - 1 - start;
    const shared = Math.min(length, wanted.length);
    for (let i = 0; i < shared; i++) {
      const difference = key[start + i]! - wanted[i]!;
      if (difference !== 0) return difference;
    }
    return length - wanted.length;
  }

  /** Seeks to the topic that keeps the levels before `level` and has the filter's literal at `level`. */
  private seekLevel(key: Uint8Array, at: number, level: number): void {
    this.setSeek(key, at, this.starts[level]!);
    this.appendAll(this.levels[level]!);
  }

  /** Seeks to the next sibling of the deepest `+` level at or above `level`, skipping everything below that level. */
  private skipParent(key: Uint8Array, at: number, level: number): void {
    let plus = level;
    while (plus >= 0 && this.kinds[plus] !== PLUS) plus--;
    if (plus < 0) {
      this.seekLength = -1;
      return;
    }
    this.setSeek(key, at, this.starts[plus + 1]! - 1);
    this.append(1);
  }

  private setSeek(key: Uint8Array, at: number, end: number): void {
    const length = end - at;
    // Leave space for the separator that is appended next.
    if (this.seek.length < length + SEEK_SLACK) this.seek = new Uint8Array((length + SEEK_SLACK) * 2);
    // A view would make V8 move a short key off its heap, which costs more than the loop.
    for (let i = 0; i < length; i++) this.seek[i] = key[at + i]!;
    this.seekLength = length;
  }

  private append(byte: number): void {
    this.seek[this.seekLength++] = byte;
  }

  private appendAll(bytes: Uint8Array): void {
    if (this.seekLength + bytes.length > this.seek.length) {
      const grown = new Uint8Array((this.seekLength + bytes.length) * 2);
      grown.set(this.seek.subarray(0, this.seekLength));
      this.seek = grown;
    }
    this.seek.set(bytes, this.seekLength);
    this.seekLength += bytes.length;
  }
}

const LITERAL = 0;
const SEEK_SLACK = 8;
