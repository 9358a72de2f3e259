import { assert } from '../base/assert.js';
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES, ByteReader as Reader, ByteWriter as Writer } from '../base/bytes.js';
import type { Clock } from '../base/env.js';
import { STATUS } from '../contract/contract.js';
import { Message, readMessage, remainingSeconds } from '../contract/message.js';
import { PHASE, type Residence, readResidence } from '../contract/residence.js';
import { beginPage, endPage, readLook } from '../contract/retain.js';
import { Adopted, peekSource } from '../kv/adopted.js';
import { DueIndex } from '../kv/due-index.js';
import type { KvReader, KvWriter } from '../kv/engine.js';
import { copyOf, localKey, prefixEnd, SERVICE, tenantKey } from '../kv/keys.js';
import { type Boundary, type Coprocessor, NO_HINTS, type RangeHints } from '../kv/kv.js';
import { Residences } from '../kv/residences.js';
import { FilterWalk, topicKey } from './topic-key.js';

/**
 * Room `retain`: one retained message per tenant and topic.
 *
 * They are the same on all nodes of a cluster: a range of which every store has a replica. service.ts stands before it.
 *
 * Entries: `t tenant 0 t topic` → Message (contract/message), levels of the topic parted by 0x00;
 *          `t tenant 0 x due topic` → nothing: when a message with an expiry is due;
 *          `L t range 0x63` → u53 messages, u53 bytes: what the range holds, written once per transaction.
 *
 * Commands (u8 first; outcome in brackets)
 *   SET     u53 messagesMax, u53 bytesMax, tenant, Message   [u8 STATUS]: takes the place of what was there
 *   ADD     step (kv/adopted.ts), tenant, Message            [u8 STATUS]: stays out where there is a newer one; there is room for it
 *   EXPIRE  u32 n, n × (text tenant, blob key of the `x` entry)   [nothing]
 *   RESIDE  Residence                                        [nothing]: a step of a tenant's move (kv/residences.ts)
 * Query
 *   LOOK    as RETAIN_LOOK                                   [its reply]
 *
 * A scan is a skip-scan: `FilterWalk` says where the next match can be, so `+/status` over a million topics
 * touches one entry per first level and not all that lies below. Near places are stepped to, far ones are sought.
 *
 * Limits: a scan visits at most `SCAN_VISITS_MAX` entries (a seek counts as `SEEK_VISITS`, a find as one more), works
 * for `SCAN_MS_MAX` at most (and for `LOOK_VISITS` more), and answers with at most what was asked for; it then gives a
 * cursor, and whoever asked asks again. 1,000 visits are 0.4 ms in memory (perf/micro/store.bench.ts) and about 2 ms on
 * LMDB with a million retained topics, whatever the filter. retainedMessagesMax and retainedBytesMax hold for the range and
 * are those of the node that sets a message: a replacement that does not grow is always let in. Bytes are those of topic key and message.
 *
 * No Local has no say here: a subscription with it gets what its own client has retained. [MQTT-3.8.3-3] forbids to
 * forward to "the publishing connection"'s client id; what is retained is not forwarded from a connection but sent
 * because of the subscription (hence RETAIN 1; [MQTT-3.3.1-8] of 3.1.1), and [MQTT-3.3.1-9] has it sent always; who
 * does not want it says so by Retain Handling. Nor would a stored client id do: whoever has that id later never saw the
 * value. mosquitto 2.0 does the same. So no publisher is kept with a message.
 *
 * The range is not divided: a look-up, and the order in which a node's messages are kept, are those of one range.
 *
 * Difference from BifroMQ: it asks an index of filters per tenant; here the store's own order is the index.
 */
export const RETAIN_COMMAND = { SET: 1, EXPIRE: 2, ADD: 3, RESIDE: 4 } as const;

export interface RetainLimits {
  readonly messagesMax: number;
  readonly bytesMax: number;
}

export const KIND_TOPIC = 0x74;
const KIND_DUE = 0x78;
const KIND_COUNTS = 0x63;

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

/** Messages of a tenant that one command clears away. */
const CLEARED_MAX = 128;

const NO_LIMITS: RetainLimits = { messagesMax: Number.POSITIVE_INFINITY, bytesMax: Number.POSITIVE_INFINITY };

export class RetainCoprocessor implements Coprocessor {
  private readonly rangeId: number;
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly dueIndex = new DueIndex(SERVICE.RETAINED, KIND_DUE);
  readonly adopted: Adopted;
  readonly residences: Residences;
  messages = 0;
  bytes = 0;
  private countsDirty = false;
  private told = NO_HINTS;
  private readonly key = new Writer(256);
  private readonly value = new Writer(1024);
  private readonly reader = new Reader();
  private readonly message = new Message();

  /** `clock` is looked at by scans alone, which change nothing. */
  constructor(rangeId: number, clock: Pick<Clock, 'monotonicMs'>) {
    this.rangeId = rangeId;
    this.adopted = new Adopted(SERVICE.RETAINED, rangeId);
    this.residences = new Residences(SERVICE.RETAINED, rangeId);
    this.clock = clock;
  }

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const command = input.u8();
    if (command === RETAIN_COMMAND.SET) {
      const limits = { messagesMax: input.u53(), bytesMax: input.u53() };
      const tenant = input.text();
      output.u8(this.residences.isAway(tenant) ? STATUS.NO_QUORUM : this.set(limits, tenant, input, writer));
    } else if (command === RETAIN_COMMAND.ADD) output.u8(this.add(input, writer));
    else if (command === RETAIN_COMMAND.RESIDE) this.reside(readResidence(input), writer);
    else for (let left = input.u32(); left > 0; left--) this.expire(input.text(), input.blob(), writer);
  }

  private add(input: ByteReader, writer: KvWriter): number {
    const source = peekSource(input);
    if (!this.adopted.begins(input, writer)) return STATUS.OK;
    const tenant = input.text();
    return this.residences.admits(tenant, source) ? this.set(undefined, tenant, input, writer) : STATUS.OK;
  }

  /** Without limits it stays out where there is a newer one. */
  private set(limits: RetainLimits | undefined, tenant: string, input: ByteReader, writer: KvWriter): number {
    const { message } = this;
    const messageAt = input.position;
    readMessage(input, message);
    const key = topicKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC, message.topic).view();
    const former = writer.get(key);
    if (
      former !== undefined &&
      limits === undefined &&
      this.read(former).publishedAtMs >= message.publishedAtMs
    )
      return STATUS.OK;
    const formerBytes = former === undefined ? 0 : key.length + former.length;
    if (message.payload.length === 0) {
      if (former === undefined) return STATUS.OK;
      const due = this.dueOf(former);
      writer.remove(key);
      if (due >= 0) writer.remove(this.dueKey(tenant, due, message.topic));
      this.count(-1, -formerBytes);
      return STATUS.OK;
    }
    const newBytes = key.length + (input.position - messageAt);
    const grows = newBytes > formerBytes;
    const { messagesMax, bytesMax } = limits ?? NO_LIMITS;
    if (former === undefined && this.messages >= messagesMax) return STATUS.LIMIT;
    if (grows && this.bytes + newBytes - formerBytes > bytesMax) return STATUS.LIMIT;
    const formerDue = former === undefined ? -1 : this.dueOf(former);
    const due = dueOf(message);
    this.value.reset().raw(input.bytes, messageAt, input.position);
    writer.put(key, this.value.view());
    if (formerDue >= 0 && formerDue !== due) writer.remove(this.dueKey(tenant, formerDue, message.topic));
    if (due >= 0 && formerDue !== due) writer.put(this.dueKey(tenant, due, message.topic), NO_BYTES);
    this.count(former === undefined ? 1 : 0, newBytes - formerBytes);
    return STATUS.OK;
  }

  /** Removes a message that is due; the entry is stale if the topic has been set since. */
  private expire(tenant: string, dueKey: Uint8Array, writer: KvWriter): void {
    if (this.residences.isAway(tenant)) return;
    const kept = copyOf(dueKey);
    writer.remove(kept);
    const prefix = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_DUE).length;
    const key = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC)
      .raw(kept, prefix + 7)
      .view();
    const value = writer.get(key);
    if (value === undefined) return;
    const bytes = key.length + value.length;
    const topic = copyOf(kept, prefix + 7);
    const due = this.dueOf(value);
    if (due < 0 || !sameBytes(this.dueKey(tenant, due, topic), kept)) return;
    const gone = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC).raw(topic).view();
    writer.remove(gone);
    this.count(-1, -bytes);
  }

  /** GONE has to be said until all messages are deleted. */
  private reside(residence: Residence, writer: KvWriter): void {
    if (!this.residences.isNext(residence)) return;
    if (residence.phase !== PHASE.GONE || this.clear(residence.tenant, writer))
      this.residences.set(residence, writer);
  }

  /** Deletes some messages; true when none is left. */
  private clear(tenant: string, writer: KvWriter): boolean {
    const prefix = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC).copy();
    const keys: Uint8Array[] = [];
    let left = CLEARED_MAX;
    writer.scan(prefix, prefixEnd(prefix), (key, value) => {
      const message = this.read(value);
      const due = dueOf(message);
      keys.push(copyOf(key));
      if (due >= 0) keys.push(copyOf(this.dueKey(tenant, due, message.topic)));
      this.count(-1, -(key.length + value.length));
      return --left > 0;
    });
    for (const key of keys) writer.remove(key);
    return left > 0;
  }

  private read(value: Uint8Array): Message {
    readMessage(this.reader.over(value), STORED);
    return STORED;
  }

  private dueOf(value: Uint8Array): number {
    return dueOf(this.read(value));
  }

  private dueKey(tenant: string, dueMs: number, topic: Uint8Array): Uint8Array {
    const writer = this.dueIndex.entry(tenant, dueMs);
    const at = writer.length;
    writer.raw(topic);
    for (let i = at; i < writer.length; i++) if (writer.bytes[i] === 0x2f) writer.bytes[i] = 0;
    return writer.view();
  }

  private count(messages: number, bytes: number): void {
    this.messages += messages;
    this.bytes += bytes;
    this.countsDirty = true;
    assert(this.messages >= 0 && this.bytes >= 0, 'what is removed was counted');
  }

  finish(writer: KvWriter): void {
    this.adopted.finish(writer);
    if (!this.countsDirty) return;
    this.countsDirty = false;
    this.writeCounts(this.rangeId, this, writer);
  }

  reset(boundary: Boundary, reader: KvReader): void {
    this.countsDirty = false;
    const { messages, bytes } = this.readCounts(this.rangeId, reader);
    this.messages = messages;
    this.bytes = bytes;
    this.dueIndex.reset(boundary);
    this.adopted.reset();
    this.residences.reset(reader);
  }

  hints(): RangeHints {
    if (this.told.bytes !== this.bytes) this.told = { ...NO_HINTS, bytes: this.bytes };
    return this.told;
  }

  private readCounts(range: number, reader: KvReader): Counts {
    const counts = reader.get(localKey(this.key, SERVICE.RETAINED, range, KIND_COUNTS).view());
    if (counts === undefined) return { messages: 0, bytes: 0 };
    const record = this.reader.over(counts);
    return { messages: record.u53(), bytes: record.u53() };
  }

  private writeCounts(range: number, { messages, bytes }: Counts, writer: KvWriter): void {
    const value = this.value.reset().u53(messages).u53(bytes);
    writer.put(localKey(this.key, SERVICE.RETAINED, range, KIND_COUNTS).view(), value.view());
  }

  /** As many scans as the share of one allows. */
  query(input: ByteReader, reader: KvReader, output: ByteWriter): void {
    const { tenant, filters, nowMs, messagesMax, bytesMax, cursor } = readLook(input);
    if (this.residences.isAway(tenant)) return void output.u8(STATUS.NO_QUORUM);
    const prefix = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC).copy();
    const scan = new Scan(prefix, nowMs, messagesMax, bytesMax, output, this.clock);
    const doneAt = beginPage(output, STATUS.OK);
    let done = 0;
    for (let isWhole = true; isWhole && done < filters.length && (done === 0 || scan.goesOn); done++) {
      const filter = filters[done]!;
      if (!hasWildcard(filter)) {
        scan.find(reader, topicKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC, filter).view());
        continue;
      }
      const walk = new FilterWalk(filter);
      isWhole = scan.run(reader, walk, done === 0 && cursor.length > 0 ? cursor.subarray(1) : walk.start);
    }
    output.bytes.writeUInt32LE(done, doneAt);
  }
}

interface Counts {
  readonly messages: number;
  readonly bytes: number;
}

/** Scans of one call, up to its budget. */
class Scan {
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
/** The last that was read of the store. */
const STORED = new Message();

function hasWildcard(filter: Uint8Array): boolean {
  return filter.includes(0x2b) || filter.includes(0x23);
}

function dueOf(message: Message): number {
  return message.expirySeconds < 0 ? -1 : message.publishedAtMs + message.expirySeconds * 1000;
}

function compareFrom(a: Uint8Array, aAt: number, b: Uint8Array, bAt: number, bEnd: number): number {
  const shared = Math.min(a.length - aAt, bEnd - bAt);
  for (let i = 0; i < shared; i++) {
    const difference = a[aAt + i]! - b[bAt + i]!;
    if (difference !== 0) return difference;
  }
  return a.length - aAt - (bEnd - bAt);
}

function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && compareFrom(a, 0, b, 0, b.length) === 0;
}
