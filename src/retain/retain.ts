import { assert } from '../base/assert.js';
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { NO_BYTES, ByteReader as Reader, ByteWriter as Writer } from '../base/bytes.js';
import type { Clock } from '../base/env.js';
import { STATUS } from '../contract/contract.js';
import { Message, readMessage } from '../contract/message.js';
import { PHASE, type Placement, readPlacement } from '../contract/placement.js';
import { beginPage, readLook } from '../contract/retain.js';
import { readWillNumber } from '../contract/will.js';
import { ImportProgress, peekSource } from '../kv/coprocessor/import-progress.js';
import { BY_KEY, BY_TENANT, KeySample } from '../kv/coprocessor/key-sample.js';
import { Placements } from '../kv/coprocessor/placements.js';
import { SeenWills } from '../kv/coprocessor/will-dedup.js';
import type { KvReader, KvWriter } from '../kv/engine/engine.js';
import {
  compareKeys,
  copyOf,
  KIND_TOPIC,
  kindAt,
  localKey,
  ordered53,
  prefixEnd,
  SERVICE,
  tenantKey,
} from '../kv/keys.js';
import {
  type Boundary,
  type Coprocessor,
  contains,
  intersection,
  overlap,
  type RangeHints,
  type RangeSplit,
  wholeService,
} from '../kv/kv.js';
import { SPLIT_NEEDS_UPGRADE, ONCE_VERSION, SPLIT_VERSION } from '../kv/replicated/records.js';
import { Scan } from './scan.js';
import { FilterWalk, topicKey, writeLevels } from './topic-key.js';

/**
 * Room `retain`: one retained message per tenant and topic.
 *
 * They are the same on all nodes of a cluster: ranges of which every store has a replica, divided between any two topics.
 * service.ts stands before them.
 *
 * Entries: `t tenant 0 t topic` → Message (contract/message), levels of the topic parted by 0x00;
 *          `t tenant 0 x due topic` → nothing: when a message with an expiry is due, if its range has that key (else: expiry.ts);
 *          `L t range 0x63` → u53 messages, u53 bytes: what the range holds, written once per transaction.
 *
 * Commands (u8 first; outcome in brackets)
 *   SET     u53 messagesMax, u53 bytesMax, as RETAIN_SET     [u8 STATUS]: takes the place of what was there
 *   ADD     step (kv/coprocessor/import-progress.ts), tenant, Message            [u8 STATUS]: stays out where there is a newer one; there is room for it
 *                                                            A range that does not have the topic gets the step alone.
 *   EXPIRE  u32 n, n × (text tenant, blob key of the `x` entry)   [nothing]
 *   PLACE  Placement                                        [nothing]: a step of a tenant's move (kv/coprocessor/placements.ts)
 * Query
 *   LOOK    as RETAIN_LOOK                                   [its reply]
 *
 * A scan (scan.ts) is a skip-scan: `FilterWalk` says where the next match can be, so `+/status` over a million topics
 * touches one entry per first level and not all that lies below. Near places are stepped to, far ones are sought.
 *
 * Limits: a scan visits at most `SCAN_VISITS_MAX` entries (a seek counts as `SEEK_VISITS`, a find as one more), works
 * for `SCAN_MS_MAX` at most (and for `LOOK_VISITS` more), and answers with at most what was asked for; it then gives a
 * cursor, and whoever asked asks again. 1,000 visits are 0.4 ms in memory (perf/micro/store.bench.ts) and about 2 ms on
 * LMDB with a million retained topics, whatever the filter. retainedMessagesMax and retainedBytesMax come with a SET, less what the
 * other ranges hold as far as its node knows: a replacement that does not grow is always let in. Bytes are those of topic key and message.
 *
 * No Local has no say here: a subscription with it gets what its own client has retained. [MQTT-3.8.3-3] forbids to
 * forward to "the publishing connection"'s client id; what is retained is not forwarded from a connection but sent
 * because of the subscription (hence RETAIN 1; [MQTT-3.3.1-8] of 3.1.1), and [MQTT-3.3.1-9] has it sent always; who
 * does not want it says so by Retain Handling. Nor would a stored client id do: whoever has that id later never saw the
 * value. mosquitto 2.0 does the same. So no publisher is kept with a message.
 *
 * A look-up reads on from one range into the next: they are all in the engine here.
 *
 * Difference from BifroMQ: it asks an index of filters per tenant; here the store's own order is the index.
 */
export const RETAIN_COMMAND = { SET: 1, EXPIRE: 2, ADD: 3, PLACE: 4 } as const;

export interface RetainLimits {
  readonly messagesMax: number;
  readonly bytesMax: number;
}

export const KIND_DUE = 0x78;
const KIND_COUNTS = 0x63;

/** Messages of a tenant that one command clears away. */
const CLEARED_MAX = 128;

const NO_LIMITS: RetainLimits = { messagesMax: Number.POSITIVE_INFINITY, bytesMax: Number.POSITIVE_INFINITY };

export class RetainCoprocessor implements Coprocessor {
  private readonly rangeId: number;
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly adopted: ImportProgress;
  readonly placements: Placements;
  private readonly wills: SeenWills;
  messages = 0;
  bytes = 0;
  private countsDirty = false;
  private boundary = wholeService(SERVICE.RETAINED);
  private level = 0;
  private readonly sample = new KeySample([BY_TENANT, BY_KEY]);
  private readonly due = new Writer(256);
  private readonly key = new Writer(256);
  private readonly value = new Writer(1024);
  private readonly reader = new Reader();
  private readonly message = new Message();

  /** `clock` is looked at by scans alone, which change nothing. */
  constructor(rangeId: number, clock: Pick<Clock, 'monotonicMs'>) {
    this.rangeId = rangeId;
    this.adopted = new ImportProgress(SERVICE.RETAINED, rangeId);
    this.placements = new Placements(SERVICE.RETAINED, rangeId);
    this.wills = new SeenWills(SERVICE.RETAINED, rangeId);
    this.clock = clock;
  }

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const command = input.u8();
    if (command === RETAIN_COMMAND.SET) {
      const limits = { messagesMax: input.u53(), bytesMax: input.u53() };
      const tenant = input.text();
      output.u8(this.placements.isMovedOut(tenant) ? STATUS.NO_QUORUM : this.set(limits, tenant, input, writer));
    } else if (command === RETAIN_COMMAND.ADD) output.u8(this.add(input, writer));
    else if (command === RETAIN_COMMAND.PLACE) this.reside(readPlacement(input), writer);
    else for (let left = input.u32(); left > 0; left--) this.expire(input.text(), input.blob(), writer);
  }

  private add(input: ByteReader, writer: KvWriter): number {
    const source = peekSource(input);
    if (!this.adopted.begins(input, writer) || input.remaining === 0) return STATUS.OK;
    const tenant = input.text();
    return this.placements.admits(tenant, source) ? this.set(undefined, tenant, input, writer) : STATUS.OK;
  }

  /** Without limits it stays out where there is a newer one. */
  private set(limits: RetainLimits | undefined, tenant: string, input: ByteReader, writer: KvWriter): number {
    const { message } = this;
    const messageAt = input.position;
    readMessage(input, message);
    const messageEnd = input.position;
    if (this.isRepeated(readWillNumber(input), message, writer)) return STATUS.OK;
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
      this.remove(key, writer);
      if (due >= 0) this.remove(this.dueKey(tenant, due, message.topic), writer);
      this.count(-1, -formerBytes);
      return STATUS.OK;
    }
    const newBytes = key.length + (messageEnd - messageAt);
    const grows = newBytes > formerBytes;
    const { messagesMax, bytesMax } = limits ?? NO_LIMITS;
    if (former === undefined && this.messages >= messagesMax) return STATUS.LIMIT;
    if (grows && this.bytes + newBytes - formerBytes > bytesMax) return STATUS.LIMIT;
    const formerDue = former === undefined ? -1 : this.dueOf(former);
    const due = dueOf(message);
    this.value.reset().raw(input.bytes, messageAt, messageEnd);
    this.put(key, this.value.view(), writer);
    if (formerDue >= 0 && formerDue !== due)
      this.remove(this.dueKey(tenant, formerDue, message.topic), writer);
    if (due >= 0 && formerDue !== due) this.put(this.dueKey(tenant, due, message.topic), NO_BYTES, writer);
    this.count(former === undefined ? 1 : 0, newBytes - formerBytes);
    return STATUS.OK;
  }

  /** Its client may be back, and have said so. */
  private isRepeated(will: number, { publishedAtMs }: Message, writer: KvWriter): boolean {
    if (will === 0 || this.level < ONCE_VERSION) return false;
    if (this.wills.get(will, writer) !== undefined) return true;
    this.wills.put(will, publishedAtMs, NO_BYTES, writer);
    return false;
  }

  /** This and `remove` leave alone what is another range's. */
  private put(key: Uint8Array, value: Uint8Array, writer: KvWriter): void {
    if (!contains(this.boundary, key)) return;
    writer.put(key, value);
    this.sample.put(key, key.length + value.length);
  }

  private remove(key: Uint8Array, writer: KvWriter): void {
    if (!contains(this.boundary, key)) return;
    writer.remove(key);
    this.sample.remove(key);
  }

  /** Removes a message that is due; the entry is stale if the topic has been set since. */
  private expire(tenant: string, dueKey: Uint8Array, writer: KvWriter): void {
    if (this.placements.isMovedOut(tenant)) return;
    const kept = copyOf(dueKey);
    this.remove(kept, writer);
    const prefix = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_DUE).length;
    const key = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC)
      .raw(kept, prefix + 7)
      .view();
    const value = contains(this.boundary, key) ? writer.get(key) : undefined;
    if (value === undefined) return;
    const bytes = key.length + value.length;
    const topic = copyOf(kept, prefix + 7);
    const due = this.dueOf(value);
    if (due < 0 || compareKeys(this.dueKey(tenant, due, topic), kept) !== 0) return;
    this.remove(key, writer);
    this.count(-1, -bytes);
  }

  /** GONE has to be said until all messages are deleted. */
  private reside(placement: Placement, writer: KvWriter): void {
    if (!this.placements.isNext(placement)) return;
    if (placement.phase !== PHASE.GONE || this.clear(placement.tenant, writer))
      this.placements.set(placement, writer);
  }

  /** Deletes some messages; true when none is left. */
  private clear(tenant: string, writer: KvWriter): boolean {
    const prefix = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC).copy();
    const keys: Uint8Array[] = [];
    let left = CLEARED_MAX;
    const all = { start: prefix, end: prefixEnd(prefix) };
    if (!overlap(all, this.boundary)) return true;
    const { start, end } = intersection(all, this.boundary);
    writer.scan(start, end, (key, value) => {
      const message = this.read(value);
      const due = dueOf(message);
      keys.push(copyOf(key));
      if (due >= 0) keys.push(copyOf(this.dueKey(tenant, due, message.topic)));
      this.count(-1, -(key.length + value.length));
      return --left > 0;
    });
    for (const key of keys) this.remove(key, writer);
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
    return dueKey(this.due, tenant, dueMs, topic).view();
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
    this.boundary = boundary;
    this.sample.reset(boundary);
    this.adopted.reset();
    this.placements.reset(reader);
  }

  setLevel(level: number): void {
    this.level = level;
  }

  hints(reader: KvReader): RangeHints {
    const hints = this.sample.hints(reader, this.bytes);
    return this.level < SPLIT_VERSION ? { ...hints, splitKey: NO_BYTES } : hints;
  }

  checkSplit(): string | undefined {
    return this.level < SPLIT_VERSION ? SPLIT_NEEDS_UPGRADE : undefined;
  }

  mergeFingerprint(reader: KvReader): number {
    return (this.adopted.digest(reader) ^ this.placements.digest) >>> 0;
  }

  split({ upper, child }: RangeSplit, writer: KvWriter): void {
    const taken = { messages: 0, bytes: 0 };
    writer.scan(upper.start, upper.end, (key, value) => {
      if (key[kindAt(key)] !== KIND_TOPIC) return true;
      taken.messages++;
      taken.bytes += key.length + value.length;
      return true;
    });
    this.writeCounts(child, taken, writer);
    this.count(-taken.messages, -taken.bytes);
    this.finish(writer);
  }

  absorb(_boundary: Boundary, absorbed: number, writer: KvWriter): void {
    const { messages, bytes } = this.readCounts(absorbed, writer);
    this.count(messages, bytes);
    this.wills.absorb(absorbed, writer);
    this.finish(writer);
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
    if (this.placements.isMovedOut(tenant)) return void output.u8(STATUS.NO_QUORUM);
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

/** The last that was read of the store. */
const STORED = new Message();

function hasWildcard(filter: Uint8Array): boolean {
  return filter.includes(0x2b) || filter.includes(0x23);
}

export function dueKey(writer: ByteWriter, tenant: string, dueMs: number, topic: Uint8Array): ByteWriter {
  return writeLevels(ordered53(tenantKey(writer, SERVICE.RETAINED, tenant, KIND_DUE), dueMs), topic);
}

/** -1: never. */
export function dueOf(message: Message): number {
  return message.expirySeconds < 0 ? -1 : message.publishedAtMs + message.expirySeconds * 1000;
}
