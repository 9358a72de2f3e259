import type { TableLog } from '../../../common/topic/filter-table.js';
import { EXACT, type LevelHashes, Shape, shapeOf, TOO_DEEP } from '../../../common/topic/fingerprint.js';
import { type HashKeys, hashBytes, mix } from '../../../common/topic/hash.js';
import { TextScratch } from '../../../common/topic/level-key.js';
import { SharedSlots, sharedSlotsMemory } from '../../../common/topic/shared-slots.js';
import { ValueList } from '../../../common/topic/value-list.js';
import type { Tenant } from '../message/tenant.js';
import type { Topic } from '../message/topic.js';
import type { Links } from '../peers/thread-peers.js';

/** The head has the version in its first row. Each further row lists the codes of shapes, and ends at a 0. */
const VERSION = 0;
const ROWS = 1024; // @tiny 1 2
/** A topic costs a probe for each shape that fits it, and a row has this many shapes with wildcards. */
const ROW_WORDS = 16; // @tiny 2 4
/** A publisher probes a changing table this often for one message, and then sends it to all threads. */
const ATTEMPTS_MAX = 4; // @tiny 1 2
/**
 * This bit of a filter's value says that its subscribers get QoS 1 and 2 from their inboxes, so that the thread needs only
 * QoS 0. It replaces the same bit of the fingerprint.
 */
export const FOR_INBOX = 1;

export interface ThreadFiltersMemory {
  readonly head: SharedArrayBuffer;
  readonly slots: SharedArrayBuffer;
}

export function threadFiltersMemory(): ThreadFiltersMemory {
  const head = new SharedArrayBuffer((1 + ROWS) * ROW_WORDS * Int32Array.BYTES_PER_ELEMENT);
  return { head, slots: sharedSlotsMemory() };
}

/** Removes the filters of an mqtt thread that has died. Call it before its successor starts. */
export function forgetThreadFilters({ head, slots }: ThreadFiltersMemory, shard: number): void {
  new SharedSlots(slots, shard).removeAll();
  advance(new Int32Array(head));
}

/**
 * The ordinary filters of all mqtt threads of a standalone node, as fingerprints in shared memory. A thread writes its own
 * filters and raises the version, and a publisher reads the version before each message. A subscription is therefore in
 * effect at once, and its change wakes no other thread.
 *
 * The shapes with wildcards are listed in rows, to which tenants are hashed. A shape is never removed, so all threads agree
 * for good on which filters the table covers. The others, whose shape is too deep or finds its row full, are registered
 * with the match thread, as shared groups are.
 */
export class ThreadFilters implements TableLog {
  private readonly head: Int32Array;
  private readonly slots: SharedSlots;
  private readonly keys: HashKeys;
  private readonly links: Pick<Links, 'shard' | 'shards'>;
  /** The list of receivers that consists of one thread, by its shard number. */
  private readonly alone: readonly (readonly number[])[];
  private readonly hashes: LevelHashes;
  private readonly foundLive = new ValueList();
  private readonly foundForInbox = new ValueList();

  constructor(
    memory: ThreadFiltersMemory,
    keys: HashKeys,
    hashes: LevelHashes,
    links: Pick<Links, 'shard' | 'shards'>,
  ) {
    this.head = new Int32Array(memory.head);
    this.slots = new SharedSlots(memory.slots, links.shard);
    this.keys = keys;
    this.hashes = hashes;
    this.links = links;
    this.alone = links.shards.map(peer => [peer]);
  }

  // -- This thread's filters -----------------------------------------------------------------------------------

  /** Returns whether publishers find a filter here once this thread has it. The reply never changes. */
  covers(tenant: Tenant, filter: string): boolean {
    const end = TEXT.encode(filter);
    return this.admit(tenant.hash, shapeOf(TEXT.bytes, end));
  }

  /** Returns whether a shape is in a tenant's row, and appends it if there is room. */
  private admit(tenantHash: number, code: number): boolean {
    if (code === EXACT || code === TOO_DEEP) return code === EXACT;
    const { head } = this;
    const row = rowOf(tenantHash);
    for (let at = row; at < row + ROW_WORDS; at++) {
      const seen = head[at] || Atomics.compareExchange(head, at, 0, code);
      if (seen === 0 || seen === code) return true;
    }
    return false;
  }

  setShape(tenant: string, code: number, isPresent: boolean): void {
    if (!isPresent) return;
    const name = Buffer.from(tenant, 'utf8');
    this.admit(hashBytes(this.keys, name, 0, name.length), code);
  }

  setSlot(high: number, low: number, value: number, isPresent: boolean): void {
    const marked = (high & ~FOR_INBOX) | (value & FOR_INBOX);
    if (isPresent) this.slots.add(marked, low);
    else this.slots.remove(marked, low);
    advance(this.head);
  }

  /** The thread's own table had no room for the filter's shape, but the row may have it. */
  setText(tenant: string, filter: string, value: number, isPresent: boolean): void {
    const bytes = Buffer.from(filter, 'utf8');
    const code = shapeOf(bytes, bytes.length);
    if (code === TOO_DEEP) return;
    const { hashes } = this;
    const shape = new Shape(code, hashes.of(Buffer.from(tenant, 'utf8')));
    hashes.of(bytes).fingerprint(shape);
    this.setShape(tenant, code, isPresent);
    this.setSlot(hashes.high, hashes.low, value, isPresent);
  }

  // -- Topics --------------------------------------------------------------------------------------------------

  /** Brings the threads in the receivers of a routed topic up to date. */
  update(topic: Topic): void {
    const version = Atomics.load(this.head, VERSION);
    if (topic.filtersVersion === version) return;
    this.findConsistently(topic, version);
    this.addFound(topic);
  }

  /** Like `update`, for a topic that stands for the others of a batch. After any change, all threads count as found. */
  widen(topic: Topic): void {
    if (topic.filtersVersion === Atomics.load(this.head, VERSION)) return;
    this.findAll();
    this.addFound(topic);
  }

  private findAll(): void {
    for (let shard = 0; shard < this.links.shards.length; shard++) this.foundLive.push(shard);
  }

  private addFound(topic: Topic): void {
    const { registered, receivers } = topic;
    const liveShards = this.union(registered.liveShards, this.foundLive);
    const shards = this.union(this.union(registered.shards, this.foundLive), this.foundForInbox);
    if (shards === receivers.shards && liveShards === receivers.liveShards) return;
    const { hosts, spans, groups, unknownStores } = receivers;
    topic.receivers = { shards, liveShards, hosts, spans, groups, unknownStores };
  }

  /**
   * Probes the table until no thread has changed it meanwhile. Otherwise the probes could miss both filters of a client
   * that subscribes to one and then unsubscribes from the other. If the table keeps changing, all threads count as
   * found, and the next message probes again.
   */
  private findConsistently(topic: Topic, version: number): void {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      topic.filtersVersion = version;
      const shapes = this.shapesOf(topic.tenant);
      this.find(shapes, this.hashes.of(topic.topicBytes));
      version = Atomics.load(this.head, VERSION);
      if (version === topic.filtersVersion) return;
    }
    this.findAll();
  }

  /**
   * Sets `out` to a list that is equal for two names only if they reach the same threads. Returns false if the table has
   * changed since `topic` was brought up to date.
   */
  findBeside(topic: Topic, name: LevelHashes, out: ValueList): boolean {
    const { foundLive, foundForInbox } = this;
    this.find(this.shapesOf(topic.tenant), name);
    out.count = 0;
    for (let i = 0; i < foundLive.count; i++) out.push(foundLive.values[i]!);
    for (let i = 0; i < foundForInbox.count; i++) out.push(~foundForInbox.values[i]!);
    return Atomics.load(this.head, VERSION) === topic.filtersVersion;
  }

  private find(shapes: readonly Shape[], hashes: LevelHashes): void {
    const { foundLive, foundForInbox, slots } = this;
    foundLive.count = foundForInbox.count = 0;
    for (const shape of shapes) {
      if (!shape.fits(hashes)) continue;
      hashes.fingerprint(shape);
      slots.find(hashes.high & ~FOR_INBOX, hashes.low, foundLive);
      slots.find(hashes.high | FOR_INBOX, hashes.low, foundForInbox);
    }
  }

  /** Returns the mesh peers in `known`, and those of the other shards in `found`. */
  private union(known: readonly number[], found: ValueList): readonly number[] {
    const { links } = this;
    let peers: number[] | undefined;
    for (let i = 0; i < found.count; i++) {
      const shard = found.values[i]!;
      const peer = links.shards[shard]!;
      if (shard === links.shard || (peers ?? known).includes(peer)) continue;
      if (found.count === 1 && known.length === 0) return this.alone[shard]!;
      (peers ??= [...known]).push(peer);
    }
    return peers ?? known;
  }

  /** Returns the exact shape, followed by those of the tenant's row. */
  private shapesOf(tenant: Tenant): readonly Shape[] {
    const { head, hashes } = this;
    const shapes = (tenant.shapes ??= [new Shape(EXACT, hashes.of(tenant.nameBytes))]);
    const row = rowOf(tenant.hash);
    for (let at = row + shapes.length - 1; at < row + ROW_WORDS && head[at] !== 0; at++)
      shapes.push(new Shape(head[at]!, hashes.of(tenant.nameBytes)));
    return shapes;
  }
}

function rowOf(tenantHash: number): number {
  return (1 + (mix(tenantHash) & (ROWS - 1))) * ROW_WORDS;
}

/** Versions are even, so that -1 stands for none even after they have wrapped around. */
function advance(head: Int32Array): void {
  Atomics.add(head, VERSION, 2);
}

/** This scratch memory is used within one synchronous call only. */
const TEXT = new TextScratch();
