import type { ByteWriter } from '../../common/base/bytes.js';
import { ByteReader as Reader, ByteWriter as Writer } from '../../common/base/bytes.js';
import type { MonotonicClock } from '../../common/base/env.js';
import { STATUS } from '../../common/contract/contract.js';
import { MessageHead, remainingSeconds } from '../../common/contract/message.js';
import { beginPage, endPage, FOUND_WILL, SET_BY, writeStatusHead } from '../../common/contract/retain.js';
import type { KvReader } from '../kv/engine/engine.js';
import { prefixEnd } from '../kv/keys.js';
import { dueMsOf } from './fence.js';
import type { LateWills } from './late-wills.js';
import { setterOf } from './setter.js';
import type { FilterWalk } from './topic-key.js';

/** The budget of one scan, in visited entries. */
const SCAN_VISITS_MAX = 1000; // @tiny 8 16
/** The time budget of one scan, in milliseconds. It is needed because a record may be large or its page not cached. */
const SCAN_MS_MAX = 2;
const CLOCK_CHECK_VISITS = 16;
/** The cost of a seek, in visited entries. */
const SEEK_VISITS = 4;
/** The extra cost of a matching message, in visited entries. */
const TAKE_VISITS = 1;
/** After stepping over this many entries, a seek is cheaper than further steps. */
const STEPS_MAX = 6; // @tiny 0 1

/** Scans retained messages for the filters of one lookup, within a shared budget. */
export class Scan {
  marksWills = false;
  private readonly prefix: Uint8Array;
  private readonly nowMs: number;
  private readonly messagesMax: number;
  private readonly bytesMax: number;
  private readonly output: ByteWriter;
  private readonly next = new Writer(256);
  private readonly message = new MessageHead();
  private readonly reader = new Reader();
  private readonly clock: MonotonicClock;
  private readonly lastMs: number;
  private visits = 0;
  private nextClockCheck = CLOCK_CHECK_VISITS;
  private count = 0;
  private bytes = 0;

  constructor(
    prefix: Uint8Array,
    nowMs: number,
    messagesMax: number,
    bytesMax: number,
    output: ByteWriter,
    clock: MonotonicClock,
  ) {
    this.clock = clock;
    this.lastMs = clock.monotonicMs() + SCAN_MS_MAX;
    this.prefix = prefix;
    this.nowMs = nowMs;
    this.messagesMax = messagesMax;
    this.bytesMax = bytesMax;
    this.output = output;
  }

  /** True if the lookup has budget left for another filter. */
  get goesOn(): boolean {
    return !this.spent && this.count < this.messagesMax && this.bytes < this.bytesMax;
  }

  /** Returns whether the tenant has any retained message. */
  hasAny(reader: KvReader): boolean {
    let isEmpty = true;
    reader.scan(this.prefix, prefixEnd(this.prefix), () => (isEmpty = false));
    return !isEmpty;
  }

  /** Looks up a filter without wildcards, which matches at most one message. */
  find(reader: KvReader, key: Uint8Array): void {
    const { output, count } = this;
    this.visits++;
    const countAt = beginPage(output, STATUS.OK);
    const value = reader.get(key);
    if (value !== undefined) this.take(value);
    endPage(output, countAt, this.count - count, undefined);
  }

  findStatus(reader: KvReader, key: Uint8Array, lateWills: LateWills): void {
    this.visits++;
    const value = reader.get(key);
    const setter = value && setterOf(value);
    if (setter === undefined || this.hasExpired(value!)) return writeStatusHead(this.output, null);
    const isConcurrent = setter.isConcurrent === true;
    this.message.read(this.reader.over(value!));
    const decidedMs = Math.max(setter.decidedMs, lateWills.decidedMsFor(key, dueMsOf(setter, this.message)));
    writeStatusHead(this.output, { decidedMs, client: setter.stamp.client, isConcurrent });
    this.take(value!);
  }

  /**
   * Writes the matches from the topic `first` on, and a cursor if the budget runs out. Returns true if the filter is
   * finished.
   */
  run(reader: KvReader, walk: FilterWalk, first: Uint8Array): boolean {
    const { output, next, prefix, count } = this;
    const end = prefixEnd(prefix);
    const countAt = beginPage(output, STATUS.OK);
    next.reset().raw(prefix).raw(first);
    let state = SEEK;
    while (state === SEEK) {
      this.visits += SEEK_VISITS;
      state = this.step(reader, walk, end);
    }
    endPage(output, countAt, this.count - count, state === MORE ? this.cursor : undefined);
    return state !== MORE;
  }

  private get cursor(): Uint8Array {
    const { next, prefix } = this;
    return new Writer(next.length).u8(CURSOR_MARK).raw(next.bytes, prefix.length, next.length).view();
  }

  /** Visits entries from `next` on until the walk ends, needs a seek, or has used up its budget. */
  private step(reader: KvReader, walk: FilterWalk, end: Uint8Array): number {
    const { prefix, next } = this;
    const at = prefix.length;
    let state = DONE;
    let steps = 0;
    reader.scan(next.copy(), end, (key, value) => {
      if (compareFrom(key, at, next.bytes, at, next.length) < 0) {
        this.visits++;
        if (++steps <= STEPS_MAX) return true;
        state = SEEK;
        return false;
      }
      steps = 0;
      this.visits++;
      if (this.spent || this.full(value)) {
        next.reset().raw(key);
        state = MORE;
        return false;
      }
      if (walk.matches(key, at, key.length)) {
        this.take(value);
        return true;
      }
      if (walk.seekLength < 0) return false;
      next.reset().raw(prefix).raw(walk.seek, 0, walk.seekLength);
      return true;
    });
    return state;
  }

  /**
   * True if the lookup has used up its budget. Every lookup advances by at least one entry, so a series of lookups
   * ends.
   */
  private get spent(): boolean {
    if (this.visits > SCAN_VISITS_MAX) return true;
    if (this.visits < this.nextClockCheck) return false;
    this.nextClockCheck = this.visits + CLOCK_CHECK_VISITS;
    return this.clock.monotonicMs() >= this.lastMs;
  }

  /**
   * Returns true if the next message must wait for the next lookup. The first message is accepted whatever its size.
   */
  private full(value: Uint8Array): boolean {
    return this.count >= this.messagesMax || (this.count > 0 && this.bytes + value.length > this.bytesMax);
  }

  /** Also reads the value into `message`. */
  private hasExpired(value: Uint8Array): boolean {
    this.message.read(this.reader.over(value));
    return remainingSeconds(this.message, this.nowMs) === 0;
  }

  private take(value: Uint8Array): void {
    if (this.hasExpired(value)) return;
    const start = this.output.length;
    this.output.raw(value, 0, this.message.payloadEnd);
    if (this.marksWills && (setterOf(value)?.setBy ?? SET_BY.CLIENT) !== SET_BY.CLIENT)
      this.output.bytes[start]! |= FOUND_WILL;
    this.bytes += value.length;
    this.count++;
    this.visits += TAKE_VISITS;
  }
}

const DONE = 0;
const SEEK = 1;
const MORE = 2;
/** A cursor consists of this byte and a topic key, so that it is never empty. */
const CURSOR_MARK = 1;

function compareFrom(a: Uint8Array, aAt: number, b: Uint8Array, bAt: number, bEnd: number): number {
  const shared = Math.min(a.length - aAt, bEnd - bAt);
  for (let i = 0; i < shared; i++) {
    const difference = a[aAt + i]! - b[bAt + i]!;
    if (difference !== 0) return difference;
  }
  return a.length - aAt - (bEnd - bAt);
}
