import { NO_BYTES } from '../base/bytes.js';
import type { HashKeys } from './hash.js';
import { DOLLAR, LevelKey, PLUS, POUND, SEPARATOR, TextScratch } from './level-key.js';
import { LevelTree, NODES_MAX, STRIDE_SHIFT, VALUE, VALUE_BELOW } from './level-tree.js';
import { HeldValues } from './paged.js';

/**
 * Filters in, matches out. Each filter holds a set of values; a topic yields the values of every filter that
 * matches it. `#` is not a node: its values hang on the node above it, which also makes `a/#` match `a`.
 * Filters and topics must be valid (see topic.ts); shared subscriptions are added without their `$share/group/`.
 *
 * Cost of a match: one hash lookup per level and node that the topic reaches through `+` or by name; no
 * recursion, nothing allocated but what `out` needs (perf/micro/trie.bench.ts). The order of results is not defined.
 */
export class TopicTrie<V> {
  private readonly tree: LevelTree;
  /** Values of a filter: the value itself, or a `Bag` of several. */
  private readonly held = new HeldValues<V | Bag<V>>();
  /** Filters that hold at least one value. */
  sizeFilters = 0;
  /** The number of (filter, value) pairs in the trie. */
  sizeValues = 0;
  /** The place of the last matched topic, and the end of its last level that was compared with a name. */
  private readonly matched = { bytes: NO_BYTES as Uint8Array, start: 0, namedEnd: 0, end: 0 };

  constructor(keys: HashKeys) {
    this.tree = new LevelTree(keys);
  }

  /** The number of nodes, including the root. The trie's memory is proportional to it. */
  get nodeCount(): number {
    return this.tree.nodeCount;
  }

  clear(): void {
    this.tree.clear();
    this.held.clear();
    this.sizeFilters = 0;
    this.sizeValues = 0;
  }

  /** Adds `value` at `filter`; false if it is there already (compared as Map keys are). */
  add(filter: string, value: V): boolean {
    const field = this.fieldOf(filter, true);
    const { nodes } = this.tree;
    const index = nodes.get(field);
    if (index === 0) {
      nodes.set(field, this.held.hold(value));
      this.sizeFilters++;
    } else {
      const held = this.held.get(index);
      if (held instanceof Bag) {
        if (!held.add(value)) return false;
      } else {
        if (Object.is(held, value)) return false;
        nodes.set(field, this.held.replace(index, new Bag<V>(held, value)));
      }
    }
    this.sizeValues++;
    return true;
  }

  /** Removes `value` from `filter`; false if it was not there. */
  remove(filter: string, value: V): boolean {
    const field = this.fieldOf(filter, false);
    const index = field < 0 ? 0 : this.tree.nodes.get(field);
    if (index === 0) return false;
    const held = this.held.get(index);
    if (held instanceof Bag) {
      if (!held.remove(value)) return false;
      this.sizeValues--;
      if (held.items.length === 1) this.tree.nodes.set(field, this.held.replace(index, held.items[0]!));
    } else {
      if (!Object.is(held, value)) return false;
      this.release(field, index);
    }
    return true;
  }

  /** The values at exactly this filter, in no order; a copy. */
  get(filter: string): V[] {
    const out: V[] = [];
    const field = this.fieldOf(filter, false);
    if (field >= 0) this.emit(this.tree.nodes.get(field), out);
    return out;
  }

  /** Returns the number of values at exactly this filter. */
  countAt(filter: string): number {
    const field = this.fieldOf(filter, false);
    const index = field < 0 ? 0 : this.tree.nodes.get(field);
    if (index === 0) return 0;
    const held = this.held.get(index);
    return held instanceof Bag ? held.items.length : 1;
  }

  /** Appends the values of all filters that match `topic`. A value found under two filters comes twice. */
  match(topic: string, out: V[]): void {
    const length = TEXT.encode(topic);
    this.matchBytes(TEXT.bytes, 0, length, out);
  }

  /**
   * As `match`, for a topic in UTF-8 at `bytes[start, end)`. Returns the number of filters that match, or -1 if the walk
   * was given up because it reaches more than `nodesMax` nodes.
   */
  matchBytes(bytes: Uint8Array, start: number, end: number, out: V[], nodesMax = NODES_MAX): number {
    const { tree, matched } = this;
    const { nodes, keys } = tree;
    PLUS_KEY.read(keys, PLUS_BYTES, 0, 1);
    let from = FRONTIERS.near;
    let count = 1;
    let filters = 0;
    let nodesLeft = nodesMax;
    from[0] = 0;
    // [MQTT-4.7.2-1]: a filter that starts with a wildcard does not match a topic that starts with $.
    let wild = bytes[start] !== DOLLAR || start === end;
    if (matched.bytes !== bytes) matched.bytes = bytes;
    matched.start = start;
    matched.end = end;
    for (let at = start; ;) {
      const stop = KEY.read(keys, bytes, at, end);
      const to = FRONTIERS.other(from, count * 2);
      let next = 0;
      for (let i = 0; i < count; i++) {
        const id = from[i]!;
        if (wild) {
          const below = nodes.get((id << STRIDE_SHIFT) + VALUE_BELOW);
          if (below !== 0) filters += this.emit(below, out);
          const plus = tree.findPlus(id, PLUS_KEY);
          if (plus !== 0) to[next++] = plus;
        }
        if (at > start && !tree.hasNamedChild(id)) continue;
        matched.namedEnd = stop;
        const child = tree.find(id, KEY);
        if (child !== 0) to[next++] = child;
      }
      wild = true;
      from = to;
      count = next;
      nodesLeft -= count;
      if (nodesLeft < 0) return -1;
      if (stop === end || count === 0) break;
      at = stop + 1;
    }
    for (let i = 0; i < count; i++) {
      const field = from[i]! << STRIDE_SHIFT;
      const here = nodes.get(field + VALUE);
      if (here !== 0) filters += this.emit(here, out);
      const below = nodes.get(field + VALUE_BELOW);
      if (below !== 0) filters += this.emit(below, out);
    }
    return filters;
  }

  /**
   * Returns true if the topic at [start, end) certainly matches the same filters as that of the last `matchBytes`. Neither
   * that topic's bytes nor the trie may have changed since.
   */
  matchesAsLast(bytes: Uint8Array, start: number, end: number): boolean {
    const { matched } = this;
    // The separator behind the named levels is compared too.
    const same = matched.namedEnd + 1 - matched.start;
    if (matched.bytes !== bytes || matched.namedEnd === matched.end || same > end - start) return false;
    for (let at = 0; at < same; at++) if (bytes[start + at] !== bytes[matched.start + at]) return false;
    return separatorsIn(bytes, start + same, end) === separatorsIn(bytes, matched.start + same, matched.end);
  }

  /** Every (filter, value), in no order. The trie must not change until the iteration has ended. */
  *entries(): Generator<[filter: string, value: V]> {
    const { tree } = this;
    const values: V[] = [];
    for (let id = 0; id < tree.nodeEnd; id++) {
      for (let word = VALUE; word <= VALUE_BELOW; word++) {
        const index = tree.nodes.get((id << STRIDE_SHIFT) + word);
        if (index === 0) continue;
        const filter = this.filterAt(id, word);
        values.length = 0;
        this.emit(index, values);
        for (const value of values) yield [filter, value];
      }
    }
  }

  /**
   * Takes one step of a scan, which starts at the cursor 0. It visits up to `nodesMax` nodes, and appends each filter
   * that has a wanted value. Returns the cursor of the next step, or 0 at the end. The trie may change between two steps;
   * a filter that exists throughout is visited once.
   */
  listFilters(cursor: number, nodesMax: number, isWanted: (value: V) => boolean, out: string[]): number {
    const { tree } = this;
    const end = Math.min(cursor + nodesMax, tree.nodeEnd);
    for (let id = cursor; id < end; id++) {
      for (let word = VALUE; word <= VALUE_BELOW; word++) {
        const index = tree.nodes.get((id << STRIDE_SHIFT) + word);
        if (index === 0) continue;
        const held = this.held.get(index);
        if (held instanceof Bag ? held.items.some(isWanted) : isWanted(held))
          out.push(this.filterAt(id, word));
      }
    }
    return end === tree.nodeEnd ? 0 : end;
  }

  private filterAt(id: number, word: number): string {
    const path = this.tree.pathOf(id);
    return word === VALUE ? path : id === 0 ? '#' : `${path}/#`;
  }

  /** Appends the values of a filter, and returns 1 if it has any. */
  private emit(index: number, out: V[]): number {
    if (index === 0) return 0;
    const held = this.held.get(index);
    if (held instanceof Bag) for (const item of held.items) out.push(item);
    else out.push(held);
    return 1;
  }

  /** Position in `tree.nodes` of the word that holds the values of `filter`; -1 if absent and not `create`. */
  private fieldOf(filter: string, create: boolean): number {
    const { tree } = this;
    const end = TEXT.encode(filter);
    const { bytes } = TEXT;
    let id = 0;
    for (let at = 0; ;) {
      const stop = KEY.read(tree.keys, bytes, at, end);
      if (stop === end && KEY.is(POUND)) return (id << STRIDE_SHIFT) + VALUE_BELOW;
      let child = tree.find(id, KEY);
      if (child === 0) {
        if (!create) return -1;
        child = tree.insert(id, KEY);
      }
      id = child;
      if (stop === end) return (id << STRIDE_SHIFT) + VALUE;
      at = stop + 1;
    }
  }

  private release(field: number, index: number): void {
    this.tree.nodes.set(field, 0);
    this.sizeFilters--;
    this.sizeValues--;
    this.held.release(index);
    if (this.sizeFilters === 0) this.clear();
    else this.tree.prune(field >> STRIDE_SHIFT);
  }
}

function separatorsIn(bytes: Uint8Array, start: number, end: number): number {
  let count = 0;
  for (let at = start; at < end; at++) if (bytes[at] === SEPARATOR) count++;
  return count;
}

/** Two or more values of one filter. Large ones know each value's place, so that a mass departure stays linear. */
class Bag<V> {
  readonly items: V[];
  private places: Map<V, number> | undefined;

  constructor(first: V, second: V) {
    this.items = [first, second];
  }

  private placeOf(value: V): number {
    return this.places === undefined ? this.items.indexOf(value) : (this.places.get(value) ?? -1);
  }

  add(value: V): boolean {
    if (this.placeOf(value) >= 0) return false;
    const place = this.items.push(value) - 1;
    if (this.places !== undefined) this.places.set(value, place);
    else if (this.items.length > INDEX_FROM) this.places = new Map(this.items.map((item, i) => [item, i]));
    return true;
  }

  remove(value: V): boolean {
    const place = this.placeOf(value);
    if (place < 0) return false;
    const last = this.items.pop() as V;
    this.places?.delete(value);
    if (place < this.items.length) {
      this.items[place] = last;
      this.places?.set(last, place);
    }
    if (this.items.length <= INDEX_FROM / 2) this.places = undefined;
    return true;
  }
}

const INDEX_FROM = 32;

/** The nodes reached at one level and at the next; they grow to the widest match seen. */
class Frontiers {
  near: Int32Array = new Int32Array(64);
  private far: Int32Array = new Int32Array(64);

  /** The array that `current` is not, with capacity for `count`. */
  other(current: Int32Array, count: number): Int32Array {
    if (current === this.near) {
      if (this.far.length < count) this.far = new Int32Array(count * 2);
      return this.far;
    }
    if (this.near.length < count) this.near = new Int32Array(count * 2);
    return this.near;
  }
}

// Scratch of this thread: used within one synchronous call only, shared so that small tries stay small.
const KEY = new LevelKey();
const PLUS_KEY = new LevelKey();
const PLUS_BYTES = Uint8Array.of(PLUS);
const FRONTIERS = new Frontiers();
const TEXT = new TextScratch();
