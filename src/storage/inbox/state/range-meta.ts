import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { Placements } from '../../kv/coprocessor/placements.js';
import { SeenIds } from '../../kv/coprocessor/seen-ids.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { localKey, SERVICE } from '../../kv/keys.js';
import { type Boundary, contains, covers, wholeService } from '../../kv/kv.js';
import type { EarlyRules } from '../../kv/migrate/old-rules.js';
import { type Client, InboxKeys } from '../format/keys.js';
import { joinProgress, progressBytes, readProgress } from '../format/progress.js';
import { BacklogCapacity } from './backlog-capacity.js';
import { Downtime } from './downtime.js';

const KIND_COUNTER = 0x6e;
const ALL = wholeService(SERVICE.SESSIONS);

/**
 * Holds the metadata of a session range: its boundary, its version and a counter, stored as `L s range 0x6e` → u53.
 * After a split both halves continue from the same number, and a merge takes the higher one, so a client's numbers only
 * rise. They number its sessions, its connections and its QoS 2 messages, and other ranges remember the highest that they
 * have seen (publisher-dedup.ts).
 */
export class RangeMeta {
  readonly rangeId: number;
  readonly placements: Placements;
  /** The deduplication ids that the range has seen recently, each with its Progress. */
  readonly seenIds: SeenIds;
  readonly capacity: BacklogCapacity;
  readonly downtime: Downtime;
  boundary = ALL;
  version = 0;
  earlyRules: EarlyRules | undefined;
  /** The last number that the counter has allocated. */
  newest = 0;
  private isOnly = true;
  private isDirty = false;
  private readonly keys = new InboxKeys();
  private readonly key = new ByteWriter(32);
  private readonly value = new ByteWriter(8);

  constructor(rangeId: number) {
    this.rangeId = rangeId;
    this.placements = new Placements(SERVICE.SESSIONS, rangeId);
    this.capacity = new BacklogCapacity(rangeId);
    this.downtime = new Downtime(rangeId);
    this.seenIds = new SeenIds(SERVICE.SESSIONS, rangeId);
  }

  get isFirst(): boolean {
    return this.has(ALL.start);
  }

  has(key: Uint8Array): boolean {
    return contains(this.boundary, key);
  }

  holds(client: Client): boolean {
    return this.isOnly || this.has(this.keys.client(client.tenant, client.clientId));
  }

  /** Returns the range's boundary if other ranges hold a part of `span`, and otherwise undefined. */
  partOf(span: Boundary): Boundary | undefined {
    return this.isOnly || covers(this.boundary, span) ? undefined : this.boundary;
  }

  /** Allocates `count` numbers and returns the last of them. */
  nextNumber(count = 1): number {
    this.isDirty = true;
    return (this.newest += count);
  }

  advanceTo(number: number): void {
    this.nextNumber(Math.max(0, number - this.newest));
  }

  finish(writer: KvWriter): void {
    this.capacity.finish(writer);
    if (this.isDirty) writer.put(this.keyOf(this.rangeId), this.value.reset().u53(this.newest).view());
    this.isDirty = false;
  }

  reset(boundary: Boundary, reader: KvReader): void {
    this.boundary = boundary;
    this.isOnly = covers(boundary, ALL);
    this.isDirty = false;
    this.newest = this.newestOf(this.rangeId, reader);
    this.seenIds.reset();
    this.placements.reset(reader);
    this.capacity.reset(reader);
    this.downtime.reset(reader);
  }

  absorb(absorbed: number, writer: KvWriter): void {
    this.advanceTo(this.newestOf(absorbed, writer));
    this.finish(writer);
    this.seenIds.absorb(absorbed, writer, (own, other) =>
      progressBytes(joinProgress(readProgress(own), readProgress(other))),
    );
  }

  private newestOf(range: number, reader: KvReader): number {
    const counter = reader.get(this.keyOf(range));
    return counter === undefined ? 0 : new ByteReader(counter).u53();
  }

  private keyOf(range: number): Uint8Array {
    return localKey(this.key, SERVICE.SESSIONS, range, KIND_COUNTER).view();
  }
}
