import { assert } from '../../common/base/assert.js';
import type { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { NO_BYTES, ByteReader as Reader, ByteWriter as Writer } from '../../common/base/bytes.js';
import type { MonotonicClock } from '../../common/base/env.js';
import { STATUS } from '../../common/contract/contract.js';
import { Message, MessageHead, readMessage } from '../../common/contract/message.js';
import { PHASE, type Placement, readPlacement } from '../../common/contract/placement.js';
import {
  beginPage,
  endPage,
  forEachSet,
  isDeparture,
  isPlain,
  LOOKUP,
  type RetainFence,
  RetainReader,
  readLookup,
  readLookupKind,
} from '../../common/contract/retain.js';
import type { RetainedPrefixes } from '../../common/contract/retained-prefixes.js';
import { ImportProgress, peekSource, peekStepBody } from '../kv/coprocessor/import-progress.js';
import { BY_KEY, BY_TENANT, KeySample } from '../kv/coprocessor/key-sample.js';
import { Placements } from '../kv/coprocessor/placements.js';
import { SeenIds } from '../kv/coprocessor/seen-ids.js';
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
import {
  DUE_ORDER_VERSION,
  type EarlyRules,
  earlyRulesOf,
  FENCE_VERSION,
  FIRST_ATTEMPT_VERSION,
  PLAIN_ORDER_VERSION,
  STATUS_WILL_VERSION,
  SUCCESSOR_VERSION,
  UNCERTAIN_WILL_VERSION,
} from '../kv/migrate/old-rules.js';
import { WILL_ORDER_VERSION } from '../kv/replicated/records.js';
import type { RetainLimits } from './commands.js';
import { RETAIN_COMMAND, readExpire, readSetLimits, SET_HEAD_BYTES } from './commands.js';
import { CLUSTER_CLOCKS, type ClockBounds, decide, LONE_CLOCK, precedesStored } from './fence.js';
import { LateWills } from './late-wills.js';
import { OpenWills } from './open-wills.js';
import { OvertakenNotes } from './overtaken-notes.js';
import { Scan } from './scan.js';
import { messageBytesOf, type Setter, setterOf, willBytesOf, writeSetter } from './setter.js';
import { TenantTotals } from './tenant-totals.js';
import { FilterWalk, keyOfSet, topicKey, writeLevels } from './topic-key.js';
import { WillHosts } from './will-hosts.js';
import { WillOrder } from './will-order.js';

/**
 * Component `retain` keeps the last retained message of each topic of a tenant, and finds those that match a new
 * subscription.
 *
 * All nodes of a cluster see the same messages. They live in ranges of which every store has a replica, and a range can
 * be split between any two topics. This file is the replicated state machine, and service.ts serves the requests of
 * mqtt threads.
 *
 * | key | value |
 * | --- | --- |
 * | `t tenant 0 t topic` | Message (contract/message.ts), [its connection and that one's will (setter.ts)]; 0x00 separates the levels of the topic in the key |
 * | `t tenant 0 x due topic` | empty; marks an expiry time, if the key lies in the message's range (otherwise see expiry.ts) |
 * | `L t range 0x63` | u53 messages, u53 bytes: the range's totals, written once per transaction |
 * | `L t range 0x77 id` | the retained will of a standalone node's open connection (open-wills.ts) |
 *
 * commands.ts encodes the commands. The only query has the body and the reply of RETAIN_LOOKUP. A lookup continues from
 * one range into the next, because all of them are in the local engine.
 *
 * A scan (scan.ts) is a skip-scan. `FilterWalk` computes where the next match can be, so `+/status` over a million
 * topics touches one entry per first level and nothing below it. The scan steps to near keys and seeks to far ones.
 *
 * Limits: a scan visits at most `SCAN_VISITS_MAX` entries, where a seek counts as `SEEK_VISITS` and a match as one
 * more. It runs for at most `SCAN_MS_MAX` plus `CLOCK_CHECK_VISITS` visits, and returns no more than was requested. It
 * then returns a cursor with which the caller continues. These limits keep a lookup from delaying the store's turn.
 * Each SET carries retainedMessagesMax and
 * retainedBytesMax, minus what the other ranges hold as far as the proposing node knows. A replacement that does not
 * grow is always accepted, and admission.ts clears the topic of one that is refused. The size of a message includes its key.
 *
 * No Local does not apply here: a subscription with that option receives the messages that its own client has retained.
 * [MQTT-3.8.3-3] forbids forwarding to the client id of "the publishing connection". A retained message is not
 * forwarded from a connection but sent because of the subscription (hence RETAIN 1; [MQTT-3.3.1-8] of 3.1.1), and
 * [MQTT-3.3.1-9] requires it to be sent. A client that does not want it uses Retain Handling. mosquitto 2.0 behaves
 * in the same way. The mqtt thread keeps a client's later messages from it, for which some are stored with an origin
 * (mqtt/retained/feed-output.ts).
 *
 * Difference from BifroMQ: BifroMQ consults an index per tenant, whereas here the store's key order is the index.
 */

export const KIND_DUE = 0x78;
const KIND_COUNTS = 0x63;

/** One command deletes at most this many messages of a tenant that has moved out. */
const CLEARED_MAX = 128;
/** A lookup with this many filters first checks whether the tenant has any retained message. */
const MANY_FILTERS = 8;

const NO_LIMITS: RetainLimits = { messagesMax: Number.POSITIVE_INFINITY, bytesMax: Number.POSITIVE_INFINITY };

export class RetainCoprocessor implements Coprocessor {
  private readonly rangeId: number;
  private readonly clock: MonotonicClock;
  private readonly isLone: boolean;
  readonly importProgress: ImportProgress;
  readonly placements: Placements;
  readonly openWills: OpenWills;
  private readonly seenIds: SeenIds;
  private readonly willOrder: WillOrder;
  /** All ranges of a store share these, because a lookup continues from one range into the next. */
  private readonly lateWills: LateWills;
  private readonly overtaken: OvertakenNotes;
  messages = 0;
  bytes = 0;
  readonly tenants: TenantTotals;
  /** A reset replaces the object, which ends a search of the range. */
  willHosts = new WillHosts();
  private countsDirty = false;
  private boundary = wholeService(SERVICE.RETAINED);
  private earlyRules: EarlyRules | undefined;
  private version = 0;
  private readonly sample = new KeySample([BY_TENANT, BY_KEY]);
  private readonly due = new Writer(256);
  private readonly key = new Writer(256);
  private readonly value = new Writer(1024);
  private readonly reader = new Reader();
  private readonly request = new RetainReader();

  /** Only scans read `clock`, and they change nothing, so replicas stay deterministic. */
  constructor(
    rangeId: number,
    clock: MonotonicClock,
    prefixes?: RetainedPrefixes,
    isLone = false,
    lateWills = new LateWills(),
    overtaken = new OvertakenNotes(),
  ) {
    this.overtaken = overtaken;
    this.lateWills = lateWills;
    this.isLone = isLone;
    this.rangeId = rangeId;
    this.tenants = new TenantTotals(prefixes);
    this.importProgress = new ImportProgress(SERVICE.RETAINED, rangeId);
    this.placements = new Placements(SERVICE.RETAINED, rangeId);
    this.openWills = new OpenWills(rangeId);
    this.seenIds = new SeenIds(SERVICE.RETAINED, rangeId);
    this.willOrder = new WillOrder(this.seenIds);
    this.clock = clock;
  }

  /** The bytes that count towards `limits.retainedBytesMax`, which stored wills do not. */
  get limitedBytes(): number {
    return this.bytes - this.tenants.willBytes;
  }

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const command = input.u8();
    if (command === RETAIN_COMMAND.SET) this.applySet(readSetLimits(input), input, writer, output);
    else if (command === RETAIN_COMMAND.SET_BATCH) {
      const limits = readSetLimits(input);
      forEachSet(input, set => this.applySet(limits, set, writer, output));
    } else if (command === RETAIN_COMMAND.ADD) output.u8(this.add(input, writer));
    else if (command === RETAIN_COMMAND.PLACE) this.applyPlacement(readPlacement(input), writer);
    else if (command === RETAIN_COMMAND.WILL) this.openWills.apply(input, writer);
    else for (const { tenant, key } of readExpire(input)) this.expire(tenant, key, writer);
  }

  private applySet(limits: RetainLimits, input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { tenant, deduplicationId } = this.request.over(input);
    const firstAttempt = deduplicationId === 0 ? undefined : this.seenIds.get(deduplicationId, writer);
    const firstMs = firstAttempt?.length ? this.reader.over(firstAttempt).u53() : undefined;
    const status = this.placements.isMovedOut(tenant) ? STATUS.NO_QUORUM : this.set(limits, tenant, writer);
    output.u8(status);
    if (status === STATUS.OK && firstMs !== undefined) output.u53(firstMs);
  }

  /** A message at QoS 0 gets no acknowledgement. An operator waits for a deletion, and a store for its will. */
  needsFlush(command: ByteReader): boolean {
    const kind = command.u8();
    const isBatch = kind === RETAIN_COMMAND.SET_BATCH;
    if (kind !== RETAIN_COMMAND.SET && !isBatch) return kind !== RETAIN_COMMAND.WILL;
    command.skip(SET_HEAD_BYTES - 1);
    // The first message of a batch stands for all (contract/retain.ts).
    const request = isBatch ? this.request.overFirst(command) : this.request.over(command);
    return request.head.qos > 0 || request.isDeletion || request.deduplicationId !== 0;
  }

  private add(input: ByteReader, writer: KvWriter): number {
    const source = peekSource(input);
    const tenant = peekStepBody(input, body => this.request.over(body).tenant);
    if (!this.importProgress.acceptStep(input, writer) || tenant === undefined) return STATUS.OK;
    return this.placements.admits(tenant, source) ? this.set(undefined, tenant, writer) : STATUS.OK;
  }

  /** Applies `request` to its topic. Without `limits` it is an import, which never replaces a newer message. */
  private set(limits: RetainLimits | undefined, tenant: string, writer: KvWriter): number {
    const request = this.request.readRest();
    const { head, isDeletion } = request;
    const fence = this.supported(request.fence);
    const key = keyOfSet(this.key, request, tenant);
    const isRepeated = this.isRepeated(request, writer);
    const previous = writer.get(key);
    if (fence !== undefined && isDeparture(fence)) return this.depart(tenant, key, fence, writer);
    let decision = fence && decide(fence, request.message, previous, isRepeated, this.clocks);
    if (decision !== undefined && !this.isLone && this.version >= WILL_ORDER_VERSION)
      decision = this.willOrder.amend(decision, fence!, request, previous, writer);
    if (isRepeated || (decision !== undefined && decision.verdict !== 'replace')) {
      if (decision?.setter === undefined) this.noteLateWills(key, head, fence, undefined);
      else if (this.knows(SUCCESSOR_VERSION))
        this.replaceSetter(tenant, key, previous!, decision.setter, writer);
      if (!isRepeated && decision?.verdict === 'keep') this.overtaken.add(request);
      return decision?.verdict === 'superseded' ? STATUS.GONE : STATUS.OK;
    }
    if (previous !== undefined && this.isOutdated(request, previous, limits === undefined)) {
      this.overtaken.add(request);
      return STATUS.OK;
    }
    if (fence === undefined || isDeletion) this.noteLateWills(key, head, fence, previous);
    if (isDeletion) {
      if (previous === undefined) return STATUS.OK;
      const due = this.dueOf(previous);
      this.countTopic(tenant, key, previous, undefined);
      this.remove(key, writer);
      if (due >= 0) this.remove(this.dueKey(tenant, due, request.message.topic), writer);
      return STATUS.OK;
    }
    this.value.reset().raw(request.bytes, request.messageAt, head.payloadEnd);
    const grows = previous === undefined || this.value.length > messageBytesOf(previous);
    if (decision !== undefined)
      writeSetter(
        this.value,
        this.storable(decision.setter!, limits === undefined ? fence!.sentMs : undefined),
      );
    const growth = this.value.length + (previous === undefined ? key.length : -previous.length);
    const { messagesMax, bytesMax } = limits ?? NO_LIMITS;
    if (previous === undefined && this.messages >= messagesMax) return STATUS.LIMIT;
    if (grows && this.bytes + growth > bytesMax) return STATUS.LIMIT;
    const previousDue = previous === undefined ? -1 : this.dueOf(previous);
    const due = dueOf(head);
    const value = this.value.view();
    this.countTopic(tenant, key, previous, value);
    this.put(key, value, writer);
    this.tenants.noteTime(head.publishedAtMs);
    if (fence !== undefined) this.tenants.addStatus(tenant, key);
    if (fence?.will !== undefined) this.willHosts.add(fence.will.host, decision!.replaced?.will?.host);
    if (previousDue >= 0 && previousDue !== due)
      this.remove(this.dueKey(tenant, previousDue, request.message.topic), writer);
    if (due >= 0 && previousDue !== due)
      this.put(this.dueKey(tenant, due, request.message.topic), NO_BYTES, writer);
    return STATUS.OK;
  }

  /** Call it for a message that leaves its topic without a setter, with the value that it replaces. */
  private noteLateWills(
    key: Uint8Array,
    { publishedAtMs }: MessageHead,
    fence: RetainFence | undefined,
    replaced: Uint8Array | undefined,
  ): void {
    const decidedMs = Math.max(publishedAtMs, (replaced && setterOf(replaced)?.decidedMs) ?? 0);
    this.lateWills.note(key, fence?.dueMs ?? publishedAtMs, decidedMs);
  }

  private get clocks(): ClockBounds {
    return this.isLone ? LONE_CLOCK : CLUSTER_CLOCKS;
  }

  /** Returns true if an import, or a message that is no status, must leave the stored value as it is. */
  private isOutdated({ head, fence }: RetainReader, previous: Uint8Array, isImport: boolean): boolean {
    if (isImport) return this.read(previous).publishedAtMs >= head.publishedAtMs;
    if (!isPlain(fence) || this.version < PLAIN_ORDER_VERSION) return false;
    return precedesStored(head, fence?.sentMs ?? head.publishedAtMs, previous, this.clocks);
  }

  /** A lone node has applied these rules in every storage format, because no other replica could decide otherwise. */
  private knows(version: number): boolean {
    return this.isLone || this.version >= version;
  }

  /** Returns the part of a fence that all replicas understand. */
  private supported(fence: RetainFence | undefined): RetainFence | undefined {
    if (fence === undefined || isPlain(fence) || this.version < FENCE_VERSION) return undefined;
    if (fence.will !== undefined && this.version < STATUS_WILL_VERSION)
      return this.supported({ ...fence, will: undefined });
    if (this.knows(UNCERTAIN_WILL_VERSION)) return fence;
    if (this.knows(DUE_ORDER_VERSION)) return { ...fence, uncertaintyMs: undefined };
    return { ...fence, aliveMs: this.knows(SUCCESSOR_VERSION) ? fence.aliveMs : undefined, dueMs: undefined };
  }

  /** Returns the part of a setter that the range's storage format can store. An import brings its own time of decision. */
  private storable(setter: Setter, importedMs: number | undefined): Setter {
    const decidedMs = importedMs ?? (this.knows(SUCCESSOR_VERSION) ? setter.decidedMs : 0);
    return { ...setter, decidedMs, dueMs: this.version >= DUE_ORDER_VERSION ? setter.dueMs : undefined };
  }

  /** Records that a connection has ended without its will, so that no other will yields to it, and its own is not published. */
  private depart(tenant: string, key: Uint8Array, { stamp }: RetainFence, writer: KvWriter): number {
    const stored = writer.get(key);
    const setter = stored && setterOf(stored);
    if (setter?.stamp.client === stamp.client && setter.stamp.nonce === stamp.nonce)
      this.replaceSetter(tenant, key, stored!, { ...setter, hasLeft: true, will: undefined }, writer);
    return STATUS.OK;
  }

  private replaceSetter(
    tenant: string,
    key: Uint8Array,
    stored: Uint8Array,
    setter: Setter,
    writer: KvWriter,
  ): void {
    const value = writeSetter(this.value.reset().raw(stored, 0, messageBytesOf(stored)), setter).view();
    if (compareKeys(value, stored) === 0) return;
    this.countTopic(tenant, key, stored, value);
    this.put(key, value, writer);
  }

  /**
   * Returns true for a will that was retained before. Retaining it again could overwrite a message from the returned
   * client.
   */
  private isRepeated({ deduplicationId, head, fence }: RetainReader, writer: KvWriter): boolean {
    if (deduplicationId === 0 || this.earlyRules?.ignoresDeduplicationIds) return false;
    if (this.seenIds.get(deduplicationId, writer) !== undefined) return true;
    const keepsTime = fence?.dueMs !== undefined && this.version >= FIRST_ATTEMPT_VERSION;
    const note = keepsTime ? this.value.reset().u53(head.publishedAtMs).view() : NO_BYTES;
    this.seenIds.put(deduplicationId, head.publishedAtMs, note, writer);
    return false;
  }

  /** Writes an entry. Like `remove`, it ignores a key that belongs to another range. */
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

  /** Deletes an expired message, given its `x` key. The key is stale if the topic has been set again since. */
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
    const topic = copyOf(kept, prefix + 7);
    const due = this.dueOf(value);
    if (due < 0 || compareKeys(this.dueKey(tenant, due, topic), kept) !== 0) return;
    this.countTopic(tenant, key, value, undefined);
    this.remove(key, writer);
  }

  /**
   * Applies one step of a tenant's move. The GONE step must be repeated until all the tenant's messages are deleted.
   */
  private applyPlacement(placement: Placement, writer: KvWriter): void {
    if (!this.placements.isNext(placement)) return;
    if (placement.phase !== PHASE.GONE || this.clear(placement.tenant, writer))
      this.placements.set(placement, writer);
  }

  /** Deletes some of a tenant's messages. Returns true when none is left. */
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
      this.countTopic(tenant, key, value, undefined);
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
    STORED_HEAD.read(this.reader.over(value));
    return dueOf(STORED_HEAD);
  }

  private dueKey(tenant: string, dueMs: number, topic: Uint8Array): Uint8Array {
    return dueKey(this.due, tenant, dueMs, topic).view();
  }

  /** Counts the change of a topic's value. Call it before the write, which may end the life of `before`. */
  private countTopic(
    tenant: string,
    key: Uint8Array,
    before: Uint8Array | undefined,
    after: Uint8Array | undefined,
  ): void {
    const messages = Number(after !== undefined) - Number(before !== undefined);
    const bytes = messages * key.length + (after?.length ?? 0) - (before?.length ?? 0);
    const willBytes = willBytesOf(after && setterOf(after)) - willBytesOf(before && setterOf(before));
    if (messages === 0 && bytes === 0 && willBytes === 0) return;
    this.count(messages, bytes);
    this.tenants.change(tenant, key, messages, bytes, willBytes);
  }

  private count(messages: number, bytes: number): void {
    this.messages += messages;
    this.bytes += bytes;
    this.countsDirty = true;
    assert(this.messages >= 0 && this.bytes >= 0, 'the totals of a range are never negative');
  }

  finish(writer: KvWriter): void {
    this.importProgress.finish(writer);
    if (!this.countsDirty) return;
    this.countsDirty = false;
    this.writeCounts(this.rangeId, this, writer);
  }

  countByTenant(): (readonly [tenant: string, count: number])[] {
    return Array.from(this.tenants.byTenant, ([tenant, { messages }]) => [tenant, messages]);
  }

  reset(boundary: Boundary, reader: KvReader): void {
    this.countsDirty = false;
    const { messages, bytes } = this.readCounts(this.rangeId, reader);
    this.messages = messages;
    this.bytes = bytes;
    this.boundary = boundary;
    this.sample.reset(boundary);
    this.willHosts = new WillHosts();
    this.tenants.reset(boundary, this.willHosts);
    this.importProgress.reset();
    this.seenIds.reset();
    this.placements.reset(reader);
  }

  setVersion(version: number): void {
    this.earlyRules = earlyRulesOf(version);
    this.version = version;
  }

  hints(reader: KvReader): RangeHints {
    return this.sample.hints(reader, this.bytes);
  }

  mergeFingerprint(reader: KvReader): number {
    return (this.importProgress.digest(reader) ^ this.placements.digest) >>> 0;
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
    this.openWills.split(child, writer);
    this.count(-taken.messages, -taken.bytes);
    this.finish(writer);
  }

  absorb(_boundary: Boundary, absorbed: number, writer: KvWriter): void {
    const { messages, bytes } = this.readCounts(absorbed, writer);
    this.count(messages, bytes);
    this.seenIds.absorb(absorbed, writer);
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

  /** Answers a RETAIN_LOOKUP for as many of its filters as the budget of one scan allows. */
  query(input: ByteReader, reader: KvReader, output: ByteWriter): void {
    const { tenant, filters, nowMs, messagesMax, bytesMax, cursor } = readLookup(input);
    if (this.placements.isMovedOut(tenant)) return void output.u8(STATUS.NO_QUORUM);
    const prefix = tenantKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC).copy();
    const scan = new Scan(prefix, nowMs, messagesMax, bytesMax, output, this.clock);
    const doneAt = beginPage(output, STATUS.OK);
    const kind = readLookupKind(input);
    scan.marksWills = kind === LOOKUP.MARKED_WILLS;
    if (kind === LOOKUP.STATUSES) {
      for (let at = 0; at < filters.length && (at === 0 || scan.goesOn); at++)
        scan.findStatus(
          reader,
          topicKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC, filters[at]!).view(),
          this.lateWills,
        );
      return;
    }
    let done = 0;
    if (filters.length >= MANY_FILTERS && !scan.hasAny(reader))
      for (; done < filters.length; done++) endPage(output, beginPage(output, STATUS.OK), 0, undefined);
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

/** A reusable object for the message that was last read from storage. */
const STORED = new Message();
const STORED_HEAD = new MessageHead();

function hasWildcard(filter: Uint8Array): boolean {
  return filter.includes(0x2b) || filter.includes(0x23);
}

export function dueKey(writer: ByteWriter, tenant: string, dueMs: number, topic: Uint8Array): ByteWriter {
  return writeLevels(ordered53(tenantKey(writer, SERVICE.RETAINED, tenant, KIND_DUE), dueMs), topic);
}

/** Returns the time at which a message expires, or -1 if it never does. */
export function dueOf(message: Pick<Message, 'publishedAtMs' | 'expirySeconds'>): number {
  return message.expirySeconds < 0 ? -1 : message.publishedAtMs + message.expirySeconds * 1000;
}
