import { ByteWriter } from '../../../common/base/bytes.js';
import { isReference, referenceIn, splitBody } from '../../../common/contract/queue-entry.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, localKey, prefixEnd, SERVICE } from '../../kv/keys.js';
import { type Boundary, entriesIn, isEmpty } from '../../kv/kv.js';
import { KIND_PIN } from '../format/keys.js';
import type { Bodies } from './bodies.js';

/** The pins are removed when the range has seen no step of any import for this long. */
export const PINNED_SECONDS = 300;
const UNPINNED_MAX = 1024;

/**
 * Keeps bodies (bodies.ts) in a range while an import brings the queues that refer to them. An export has each body only
 * once, and its first receiver may lie in another range, have expired, or acknowledge it before the others arrive.
 *
 * Entries: `L s range KIND_PIN Reference` → a queue entry with that Reference.
 */
export class BodyPins {
  private readonly rangeId: number;
  private readonly bodies: Bodies;
  private readonly key = new ByteWriter(64);
  private hasAny = false;
  /** No command reads this, because replicas differ in it. */
  private idleSeconds = 0;

  constructor(rangeId: number, bodies: Bodies) {
    this.rangeId = rangeId;
    this.bodies = bodies;
  }

  /** Applies PIN, given an entry that is followed by its body. */
  pin(value: Uint8Array, writer: KvWriter): void {
    const [view, body] = splitBody(value);
    const entry = copyOf(view);
    this.bodies.add(entry, body, writer);
    this.put(entry, writer);
    this.hasAny = true;
    this.renew();
  }

  private put(entry: Uint8Array, writer: KvWriter): void {
    if (this.covers(entry, writer)) return;
    writer.put(this.keyOf(entry), entry);
    this.bodies.count(entry, 1);
  }

  /** Returns true if an entry holds its Message, or its body is pinned. */
  covers(entry: Uint8Array, reader: KvReader): boolean {
    return !isReference(entry) || reader.get(this.keyOf(entry)) !== undefined;
  }

  /** Notes that an import is running. */
  renew(): void {
    this.idleSeconds = 0;
  }

  /** Counts a second, and returns true if the leader should propose UNPIN. */
  second(): boolean {
    return this.hasAny && ++this.idleSeconds > PINNED_SECONDS;
  }

  /** Applies UNPIN. */
  unpin(writer: KvWriter): void {
    for (const [key, entry] of entriesIn(writer, spanOf(this.rangeId), UNPINNED_MAX)) {
      writer.remove(key);
      this.bodies.count(entry, -1);
    }
    this.reset(writer);
  }

  reset(reader: KvReader): void {
    this.hasAny = !isEmpty(reader, spanOf(this.rangeId));
  }

  /** Counts the copies of the pins that a split has given to the new range. */
  split(child: number, reader: KvReader): void {
    for (const [, entry] of entriesIn(reader, spanOf(child))) this.bodies.count(entry, 1);
  }

  absorb(absorbed: number, writer: KvWriter): void {
    for (const [, entry] of entriesIn(writer, spanOf(absorbed))) this.put(entry, writer);
  }

  private keyOf(entry: Uint8Array): Uint8Array {
    return localKey(this.key, SERVICE.SESSIONS, this.rangeId, KIND_PIN).raw(referenceIn(entry)).view();
  }
}

function spanOf(rangeId: number): Boundary {
  const start = localKey(new ByteWriter(16), SERVICE.SESSIONS, rangeId, KIND_PIN).view();
  return { start, end: prefixEnd(start) };
}
