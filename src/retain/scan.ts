import type { ByteWriter } from '../base/bytes.js';
import { ByteReader as Reader, ByteWriter as Writer } from '../base/bytes.js';
import type { Clock } from '../base/env.js';
import { STATUS } from '../contract/contract.js';
import { Message, readMessage, remainingSeconds } from '../contract/message.js';
import { beginPage, endPage } from '../contract/retain.js';
import type { KvReader } from '../kv/engine/engine.js';
import { prefixEnd } from '../kv/keys.js';
import type { FilterWalk } from './topic-key.js';

/** Work of one scan, in visited entries. */
const SCAN_VISITS_MAX = 1000;
/** Time of one scan, in milliseconds, looked at every so many visits: a record may be large, a page far. */
const SCAN_MS_MAX = 2;
const LOOK_VISITS = 16;
/** What a seek costs, in visited entries. */
const SEEK_VISITS = 4;
/** What a found message costs on top of its visit. */
const TAKE_VISITS = 1;
/** Entries stepped over before a seek is cheaper. */
const STEPS_MAX = 6;

/** Scans of one call, up to its budget. */
export class Scan {
  private readonly prefix: Uint8Array;
  private readonly nowMs: number;
  private readonly messagesMax: number;
  private readonly bytesMax: number;
  private readonly output: ByteWriter;
  private readonly next = new Writer(256);
  private readonly message = new Message();
  private readonly reader = new Reader();
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  private readonly lastMs: number;
  private visits = 0;
  private nextLook = LOOK_VISITS;
  private count = 0;
  private bytes = 0;

  constructor(
    prefix: Uint8Array,
    nowMs: number,
    messagesMax: number,
    bytesMax: number,
    output: ByteWriter,
    clock: Pick<Clock, 'monotonicMs'>,
  ) {
    this.clock = clock;
    this.lastMs = clock.monotonicMs() + SCAN_MS_MAX;
    this.prefix = prefix;
    this.nowMs = nowMs;
    this.messagesMax = messagesMax;
    this.bytesMax = bytesMax;
    this.output = output;
  }

  /** Whether the call has room for another filter. */
  get goesOn(): boolean {
    return !this.spent && this.count < this.messagesMax && this.bytes < this.bytesMax;
  }

  /** A filter without wildcards: there is one message at most. */
  find(reader: KvReader, key: Uint8Array): void {
    const { output, count } = this;
    this.visits++;
    const countAt = beginPage(output, STATUS.OK);
    const value = reader.get(key);
    if (value !== undefined) this.take(value);
    endPage(output, countAt, this.count - count, undefined);
  }

  /** Walks from the topic `first` on, and writes what it finds and where to go on; true when that is nowhere. */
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

  /** Visits entries from `next` on until the walk ends, must seek, or has done its share. */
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
      if (walk.matches(key, at, key.length)) this.take(value);
      if (walk.seekLength < 0) return false;
      next.reset().raw(prefix).raw(walk.seek, 0, walk.seekLength);
      return true;
    });
    return state;
  }

  /** Whether the call has done its share. It always gets one entry further, so that calls come to an end. */
  private get spent(): boolean {
    if (this.visits > SCAN_VISITS_MAX) return true;
    if (this.visits < this.nextLook) return false;
    this.nextLook = this.visits + LOOK_VISITS;
    return this.clock.monotonicMs() >= this.lastMs;
  }

  /** Whether another message must wait for the next call. The first is let through whatever its size. */
  private full(value: Uint8Array): boolean {
    return this.count >= this.messagesMax || (this.count > 0 && this.bytes + value.length > this.bytesMax);
  }

  private take(value: Uint8Array): void {
    readMessage(this.reader.over(value), this.message);
    if (remainingSeconds(this.message, this.nowMs) === 0) return;
    this.output.raw(value);
    this.bytes += value.length;
    this.count++;
    this.visits += TAKE_VISITS;
  }
}

const DONE = 0;
const SEEK = 1;
const MORE = 2;
/** A cursor is this and a topic key, so that it is never empty. */
const CURSOR_MARK = 1;

function compareFrom(a: Uint8Array, aAt: number, b: Uint8Array, bAt: number, bEnd: number): number {
  const shared = Math.min(a.length - aAt, bEnd - bAt);
  for (let i = 0; i < shared; i++) {
    const difference = a[aAt + i]! - b[bAt + i]!;
    if (difference !== 0) return difference;
  }
  return a.length - aAt - (bEnd - bAt);
}
