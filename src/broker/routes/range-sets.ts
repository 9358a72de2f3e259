import { assert } from '../../common/base/assert.js';
import { type ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { PLACE, readChanges } from '../../common/contract/interest.js';
import { isSameSet, PLACE_ENDED, type RangeSetId, readRangeSetId } from '../../common/contract/range-sets.js';
import { compareKeys, prefixEnd, rawText, SERVICE } from '../../storage/kv/keys.js';
import { type Boundary, intersection, overlap, wholeService } from '../../storage/kv/kv.js';
import { FilterSet, type FilterTrie } from './filter-trie.js';

export const ALL_SESSIONS = wholeService(SERVICE.SESSIONS);

/** The source of the sets that this node's stores announce. The other sources are host numbers. */
export const OWN_NODE = 0;
/** The source of a set that gets no more changes. */
const ENDED = -1;
const ATTEMPTS_MAX = 32;

/** Filters of the sessions between two keys. */
export class StoredSet extends FilterSet {
  private static count = 0;
  /** Orders the sets by their arrival. */
  readonly number = ++StoredSet.count;
  readonly boundary: Boundary;

  constructor(boundary: Boundary) {
    super();
    this.boundary = boundary;
  }

  /** Names the tenant's keys in the set, so that neither a new leader nor a split among other tenants changes a class. */
  receiverIn(tenant: string): string {
    const { start, end } = intersection(this.boundary, keysOf(tenant));
    return [start, end].map(key => Buffer.from(key).toString('hex')).join('-');
  }
}

class RangeSet extends StoredSet {
  readonly id: RangeSetId;
  source: number;
  /** True if the source has begun to send all filters, so that its last part completes the set. */
  hasFirstPart = false;
  isComplete = false;

  constructor(id: RangeSetId, source: number) {
    super(id.boundary);
    this.id = id;
    this.source = source;
  }
}

/** The sets of the ranges that descend from one bootstrap. */
class KeySpace {
  /** The sets in the order of their arrival. */
  sets: RangeSet[] = [];
  /** The keys for which no set was ever complete. */
  unknown: readonly Boundary[] = [ALL_SESSIONS];
}

/**
 * Keeps the range sets that this match thread has received. A range set holds the filters and shared groups of the
 * sessions in one range, each with a weight. The range's leader announces it (inbox/announce/range-announcer.ts) through
 * the match thread of its node (own-ranges.ts, range-sender.ts). It is named by boundary, epoch and term. The sets may
 * say too much, because a range matches each message again, but these rules keep them from saying too little:
 *
 * 1. A new leader sends its whole set. It sends the last part only after a linearizable read that began after the
 *    receiver had asked, so a deposed leader completes no set.
 * 2. A set counts from its first frame until it gets no more changes and complete sets cover all its keys that have a
 *    higher epoch, or the same epoch and a higher term. It outlives the node that sent it.
 * 3. Keys for which no set was ever complete want every topic.
 * 4. A starting match thread asks for range sets only when it has the sets of all hosts (interest.ts), because until
 *    then their barriers do not wait for it.
 * 5. A SUBACK waits until the range's leader, after a linearizable read, has seen its filters pass the same barrier as
 *    those of a live subscription (own-ranges.ts). Any later leader has them in its set from the start.
 *
 * test/support/sim/interest breaks each rule in turn.
 *
 * Limits: the exceptions of the barrier apply (interest.ts). A node that a barrier has not reached lacks the filter until
 * it hears from a leader of the range. A leader's node holds a set twice, because it must be able to list it.
 */
export class RangeSets {
  private readonly trie: FilterTrie<StoredSet>;
  private readonly spaces = new Map<number, KeySpace>();
  /** The keys of all key spaces for which no set was ever complete. A new list means that they have changed. */
  unknown: readonly Boundary[] = [];

  constructor(trie: FilterTrie<StoredSet>) {
    this.trie = trie;
  }

  /** Makes the keys of a key space unknown until they have been in a complete set. */
  expect(keySpaceId: number): void {
    this.spaceOf(keySpaceId);
  }

  /** Returns the keys of one key space for which no set was ever complete. */
  unknownIn(keySpaceId: number): readonly Boundary[] {
    return this.spaces.get(keySpaceId)?.unknown ?? [ALL_SESSIONS];
  }

  private spaceOf(keySpaceId: number): KeySpace {
    let space = this.spaces.get(keySpaceId);
    if (space !== undefined) return space;
    this.spaces.set(keySpaceId, (space = new KeySpace()));
    this.listUnknown();
    return space;
  }

  private listUnknown(): void {
    this.unknown = [...this.spaces.values()].flatMap(({ unknown }) => unknown);
  }

  /** Applies a RangePart, and returns its PLACE. */
  take(source: number, part: ByteReader): number {
    const id = readRangeSetId(part);
    const place = part.u8();
    const space = this.spaceOf(id.keySpaceId);
    const set = setOf(space, id, source);
    readChanges(part, (tenant, want) => this.trie.put(set, tenant, want));
    if ((place & PLACE.FIRST) !== 0) set.hasFirstPart = true;
    if ((place & PLACE_ENDED) !== 0) set.source = ENDED;
    if ((place & PLACE.LAST) !== 0 && set.hasFirstPart) this.complete(space, set);
    if (place > PLACE.FIRST) this.dropReplaced(space);
    return place;
  }

  private complete(space: KeySpace, set: RangeSet): void {
    assert(space.sets.includes(set), 'only a set that counts is completed');
    set.isComplete = true;
    if (!space.unknown.some(keys => overlap(keys, set.boundary))) return;
    space.unknown = without(space.unknown, set.boundary);
    this.listUnknown();
  }

  /** Records that the sets of a source get no more changes. Its later frames begin new sets. */
  end(source: number): void {
    for (const space of this.spaces.values()) {
      const ended = space.sets.filter(set => set.source === source);
      for (const set of ended) set.source = ENDED;
      if (ended.length > 0) this.dropReplaced(space);
    }
  }

  private dropReplaced(space: KeySpace): void {
    const { sets } = space;
    for (const [at, set] of sets.entries()) {
      if (set.source !== ENDED) continue;
      let left: readonly Boundary[] = [set.boundary];
      for (const [otherAt, { isComplete, id, boundary }] of sets.entries()) {
        const order = id.epoch - set.id.epoch || id.term - set.id.term || otherAt - at;
        if (isComplete && order > 0) left = without(left, boundary);
      }
      if (left.length === 0) this.trie.drop(set);
    }
    space.sets = sets.filter(({ isDropped }) => !isDropped);
  }

  /** Drops the key spaces in which no leader announces, except those in `keySpaceIds`. Their ranges were discarded or lost. */
  retain(keySpaceIds: readonly number[]): void {
    for (const [keySpaceId, { sets }] of this.spaces) {
      if (keySpaceIds.includes(keySpaceId) || sets.some(({ source }) => source !== ENDED)) continue;
      for (const set of sets) this.trie.drop(set);
      this.spaces.delete(keySpaceId);
      this.listUnknown();
    }
  }
}

/**
 * Returns the set that a source is sending. A source that starts anew may have skipped withdrawals, so it gets a new set,
 * unless very many of its attempts were left incomplete.
 */
function setOf({ sets }: KeySpace, id: RangeSetId, source: number): RangeSet {
  const same = sets.filter(set => isSameSet(set.id, id));
  const current = same.find(set => set.source === source);
  if (current !== undefined) return current;
  const last = same.at(-1);
  if (same.length >= ATTEMPTS_MAX && last?.source === ENDED && !last.isComplete)
    return Object.assign(last, { source, hasFirstPart: false });
  const set = new RangeSet(id, source);
  sets.push(set);
  return set;
}

/** Returns the parts of `all` that lie outside `removed`. */
function without(all: readonly Boundary[], removed: Boundary): readonly Boundary[] {
  return all.flatMap(keys => {
    if (!overlap(keys, removed)) return [keys];
    const parts = [
      { start: keys.start, end: removed.start },
      { start: removed.end, end: keys.end },
    ];
    return parts.filter(({ start, end }) => compareKeys(start, end) < 0);
  });
}

const KEY = new ByteWriter(256);
let lastTenant: { readonly name: string; readonly keys: Boundary } | undefined;

/** Returns the interval that holds the session keys of a tenant. */
export function keysOf(name: string): Boundary {
  if (lastTenant?.name === name) return lastTenant.keys;
  const start = new Uint8Array(rawText(KEY.reset().u8(SERVICE.SESSIONS), name).u8(0).view());
  lastTenant = { name, keys: { start, end: prefixEnd(start) } };
  return lastTenant.keys;
}
