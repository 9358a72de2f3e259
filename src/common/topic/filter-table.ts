import { assert } from '../base/assert.js';
import { EXACT, LevelHashes, Shape, shapeOf, TOO_DEEP } from './fingerprint.js';
import { FingerprintSlots, PARTS, partOf } from './fingerprint-slots.js';
import type { HashKeys } from './hash.js';
import { TextScratch } from './level-key.js';
import { TopicTrie } from './trie.js';
import type { ValueList } from './value-list.js';

/** A topic costs a probe for each shape that fits it, so a tenant gets no further wildcard shape beyond this number. */
const SHAPES_MAX = 32; // @tiny 2 4
/** One step of `copyTo` visits this many nodes of a trie. */
const COPY_NODES = 1024;

/** The elementary changes of a `FilterTable`. */
export interface TableLog {
  /** Adds or removes a shape. Repeating this change has no effect. */
  setShape(tenant: string, code: number, isPresent: boolean): void;
  /** Adds or removes a value at a filter that is kept as text. Repeating this change has no effect. */
  setText(tenant: string, filter: string, value: number, isPresent: boolean): void;
  setSlot(high: number, low: number, value: number, isPresent: boolean): void;
}

/** Another table with the same keys that receives these changes stays equal to their source. */
export interface TableChanges extends TableLog {
  /** Announces the slots of the next part. A table that is being loaded ignores changes of later parts. */
  beginPart(): void;
}

class TenantFilters {
  shapes: readonly Shape[] = [];
  /** The filters that have no shape in the table, or null if there are none. */
  texts: TopicTrie<number> | null = null;

  shape(code: number): Shape | undefined {
    for (const shape of this.shapes) if (shape.code === code) return shape;
    return undefined;
  }
}

/**
 * Maps the filters of all tenants to positive 32-bit values, and finds the values of the filters that match a topic. It
 * keeps a filter's fingerprint (fingerprint.ts) instead of its text, and a look-up takes one probe for each of the
 * tenant's shapes that fits the topic. A filter that is too deep for a shape, or whose shape would be one too many, is
 * kept as text in a trie.
 *
 * A look-up never misses a value. If two fingerprints are equal, it also yields the values of the other filter, which may
 * belong to another tenant.
 */
export class FilterTable implements TableChanges {
  private readonly keys: HashKeys;
  private readonly slots = new FingerprintSlots();
  private readonly tenants = new Map<string, TenantFilters>();
  private readonly log: TableLog | null;
  private loadedParts = PARTS;
  /** The tenant of the last look-up, which the next one usually shares. */
  private lastName: string | null = null;
  private last: TenantFilters | undefined;
  private readonly hashes: LevelHashes;
  /** The filter that was read last, with its shape and its levels. A change usually follows a `get` of its filter. */
  private filter: string | null = null;
  private filterCode = EXACT;
  private readonly filterHashes: LevelHashes;

  /** `log` receives the changes that `add` and `remove` make. */
  constructor(keys: HashKeys, log: TableLog | null = null) {
    this.keys = keys;
    this.log = log;
    this.hashes = new LevelHashes(keys);
    this.filterHashes = new LevelHashes(keys);
  }

  /** Returns an empty table for a copy. The `copyTo` of another table fills it, and that table's changes keep it current. */
  static toLoad(keys: HashKeys): FilterTable {
    const table = new FilterTable(keys);
    table.loadedParts = 0;
    return table;
  }

  get isLoaded(): boolean {
    return this.loadedParts === PARTS;
  }

  get isEmpty(): boolean {
    return this.tenants.size === 0 && this.slots.size === 0;
  }

  hasFiltersOf(tenant: string): boolean {
    return this.tenants.has(tenant);
  }

  // -- Filters -------------------------------------------------------------------------------------------------

  /** Adds a value at a valid plain filter, which must not have that value yet. */
  add(tenant: string, filter: string, value: number): void {
    const code = this.read(filter);
    const shape = this.filtersOf(tenant)?.shape(code) ?? this.admit(tenant, code);
    if (shape === undefined) {
      this.setText(tenant, filter, value, true);
      return this.log?.setText(tenant, filter, value, true);
    }
    const { high, low } = this.fingerprint(shape);
    shape.values++;
    this.slots.add(high, low, value);
    this.log?.setSlot(high, low, value, true);
  }

  /** Removes a value that the filter has. */
  remove(tenant: string, filter: string, value: number): void {
    const filters = this.filtersOf(tenant);
    if (filters?.texts?.get(filter).includes(value)) {
      this.setText(tenant, filter, value, false);
      return this.log?.setText(tenant, filter, value, false);
    }
    const shape = filters?.shape(this.read(filter));
    assert(shape !== undefined, 'a filter that is removed has a shape or a text');
    const { high, low } = this.fingerprint(shape);
    this.slots.remove(high, low, value);
    this.log?.setSlot(high, low, value, false);
    if (--shape.values > 0) return;
    this.setShape(tenant, shape.code, false);
    this.log?.setShape(tenant, shape.code, false);
  }

  /** Sets `out` to the values at exactly this filter, and at any with the same fingerprint. */
  get(tenant: string, filter: string, out: ValueList): void {
    out.count = 0;
    const filters = this.filtersOf(tenant);
    if (filters === undefined) return;
    if (filters.texts !== null) for (const value of filters.texts.get(filter)) out.push(value);
    const shape = filters.shape(this.read(filter));
    if (shape === undefined) return;
    const { high, low } = this.fingerprint(shape);
    this.slots.find(high, low, out);
  }

  /** Adds a shape that the tenant lacks. Returns undefined if its filters must be kept as text. */
  private admit(tenant: string, code: number): Shape | undefined {
    const count = this.filtersOf(tenant)?.shapes.length ?? 0;
    if (code === TOO_DEEP || (count >= SHAPES_MAX && code !== EXACT)) return undefined;
    this.setShape(tenant, code, true);
    this.log?.setShape(tenant, code, true);
    return this.filtersOf(tenant)!.shape(code);
  }

  /** Hashes the levels of a filter, and returns the code of its shape. */
  private read(filter: string): number {
    if (filter === this.filter) return this.filterCode;
    const end = TEXT.encode(filter);
    this.filter = filter;
    this.filterHashes.read(TEXT.bytes, end);
    return (this.filterCode = shapeOf(TEXT.bytes, end));
  }

  /** Computes the fingerprint of the filter that was read last. */
  private fingerprint(shape: Shape): LevelHashes {
    this.filterHashes.fingerprint(shape);
    return this.filterHashes;
  }

  // -- Topics --------------------------------------------------------------------------------------------------

  /**
   * Sets `out` to the values of the filters that match a topic, in no order. Returns false, and an incomplete list, if the
   * filters that are kept as text would take a walk over more than `nodesMax` nodes.
   */
  match(tenant: string, topic: LevelHashes, out: ValueList, nodesMax?: number): boolean {
    out.count = 0;
    const filters = this.filtersOf(tenant);
    if (filters === undefined) return true;
    const { shapes, texts } = filters;
    for (let i = 0; i < shapes.length; i++) {
      const shape = shapes[i]!;
      if (!shape.fits(topic)) continue;
      topic.fingerprint(shape);
      this.slots.find(topic.high, topic.low, out);
    }
    if (texts === null) return true;
    const values: number[] = [];
    if (texts.matchBytes(topic.bytes!, topic.start, topic.end, values, nodesMax) < 0) return false;
    for (const value of values) out.push(value);
    return true;
  }

  /** Like `match` without a limit, for a topic that is given as a string. */
  matchText(tenant: string, topic: string, out: ValueList): void {
    const end = TEXT.encode(topic);
    this.match(tenant, this.hashes.read(TEXT.bytes, end), out);
  }

  private filtersOf(tenant: string): TenantFilters | undefined {
    if (tenant !== this.lastName) {
      this.lastName = tenant;
      this.last = this.tenants.get(tenant);
    }
    return this.last;
  }

  // -- Copies --------------------------------------------------------------------------------------------------

  /**
   * Sends the whole table to a table from `toLoad`, in steps. This table may change between two steps, if the copy gets
   * those changes before the next step.
   */
  *copyTo(copy: TableChanges): Generator<void> {
    for (const [tenant, filters] of this.tenants) {
      for (const { code } of filters.shapes) copy.setShape(tenant, code, true);
      let cursor = 0;
      do {
        const { texts } = filters;
        const found: string[] = [];
        cursor = texts?.listFilters(cursor, COPY_NODES, () => true, found) ?? 0;
        for (const filter of found)
          for (const value of texts!.get(filter)) copy.setText(tenant, filter, value, true);
        yield;
      } while (cursor !== 0);
    }
    for (let part = 0; part < PARTS; part++) {
      yield;
      copy.beginPart();
      this.slots.visit(part, (high, low, value) => copy.setSlot(high, low, value, true));
    }
  }

  setShape(tenant: string, code: number, isPresent: boolean): void {
    this.update(tenant, filters => {
      filters.shapes = filters.shapes.filter(shape => shape.code !== code);
      if (!isPresent) return;
      const name = Buffer.from(tenant, 'utf8');
      filters.shapes = filters.shapes.concat(new Shape(code, this.hashes.read(name, name.length)));
    });
  }

  setText(tenant: string, filter: string, value: number, isPresent: boolean): void {
    this.update(tenant, filters => {
      if (isPresent) (filters.texts ??= new TopicTrie(this.keys)).add(filter, value);
      else if (filters.texts?.remove(filter, value) && filters.texts.sizeFilters === 0) filters.texts = null;
    });
  }

  setSlot(high: number, low: number, value: number, isPresent: boolean): void {
    if (partOf(high) >= this.loadedParts) return;
    if (isPresent) this.slots.add(high, low, value);
    else this.slots.remove(high, low, value);
  }

  beginPart(): void {
    assert(!this.isLoaded, 'only a table that is being loaded gets parts');
    this.loadedParts++;
  }

  /** Changes the state of a tenant, which exists only while the tenant has filters. */
  private update(tenant: string, change: (filters: TenantFilters) => void): void {
    const filters = this.tenants.get(tenant) ?? new TenantFilters();
    change(filters);
    if (filters.shapes.length > 0 || filters.texts !== null) this.tenants.set(tenant, filters);
    else this.tenants.delete(tenant);
    this.lastName = null;
  }
}

/** This scratch memory is used within one synchronous call only. */
const TEXT = new TextScratch();
