import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { ChangesWriter, WANTS, Want } from '../../../common/contract/interest.js';
import { LISTED_MEMBERS_MAX, type MemberList } from '../../../common/contract/member-list.js';
import {
  beginRangeEvent,
  isSameSet,
  RANGE_EVENT,
  type RangeSetId,
  writeRangeSetId,
} from '../../../common/contract/range-sets.js';
import { NOTABLE_WEIGHT } from '../../../common/contract/spans.js';
import { isOrderedKey, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import { type Boundary, contains, covers, overlap } from '../../kv/kv.js';
import { type Client, InboxKeys } from '../format/keys.js';
import type { ClientTest, Subscribers } from '../state/subscribers.js';

/** The stored subscriptions of one tenant in all ranges of the store. */
interface TenantSubscribers {
  readonly span: Boundary;
  readonly subscribers: Subscribers | undefined;
}

/** A range that this store leads. It `namesMembers` of ordered groups once its storage format can take their messages. */
export type LedRange = RangeSetId & { readonly namesMembers?: boolean };

export interface RangeAnnouncerOptions {
  /** Sends a frame to this node's primary match thread. */
  send(frame: ByteWriter): void;
  congested(): boolean;
  /** Returns the up-to-date tenants of the local replicas, by name. */
  tenants(): ReadonlyMap<string, TenantSubscribers>;
  /** Lists the wanted members of an ordered group. */
  listMembers(tenant: string, key: string, isWanted: ClientTest | undefined): MemberList;
  /** Reads the range linearizably, and tells `done` whether this store leads it under that id. */
  confirm(id: RangeSetId, done: (isLeader: boolean) => void): void;
}

/** The set of a range that this store leads. */
class Announcement {
  readonly number: number;
  id: LedRange;
  /** The steps of listing all filters, or null once they have been listed. */
  listing: Iterator<void> | null = null;
  /** The filters whose subscriptions have changed in this turn, by tenant. */
  readonly changed = new Map<string, Set<string>>();
  /** The number of subscriptions in the range, for those filters of a tenant that are expensive to count. */
  readonly counts = new Map<
    string,
    { readonly subscribers: Subscribers; readonly byFilter: Map<string, number> }
  >();
  /** The tickets of VERIFY that wait for the next read. */
  unverified: number[] = [];
  isVerifying = false;
  /** The callbacks that wait for SEEN, by ticket. */
  readonly waiting = new Map<number, () => void>();

  constructor(number: number, id: LedRange) {
    this.number = number;
    this.id = id;
  }
}

const FRAME_BYTES = 32 * 1024; // @tiny 64 256
/** One turn lists the filters in about this many nodes of the tries. */
const LISTED_NODES = 1024;
/** The count of a filter is kept if the store has more subscriptions to it than this. */
const RECOUNTED_MAX = 64; // @tiny 0 1

/**
 * Announces the filters of the ranges that this store leads to its node's match thread, as range sets
 * (routes/range-sets.ts). A new set is listed in steps, and every change is sent in the turn that applies it. Each
 * announcement gives a filter's present weight, so their order does not matter.
 *
 * The subscriptions of all ranges of a store share one index, from which a filter's subscribers in one range are
 * counted when needed. Filters are named as clients subscribe to them, with any `$share` prefix.
 */
export class RangeAnnouncer {
  private readonly options: RangeAnnouncerOptions;
  private sets: Announcement[] = [];
  private lastNumber = 0;
  private lastTicket = 0;
  private hasChanges = false;
  private readonly keys = new InboxKeys();
  private readonly frame = new ByteWriter(1024);
  private readonly changes = new ChangesWriter(this.frame);
  private readonly want = new Want();

  constructor(options: RangeAnnouncerOptions) {
    this.options = options;
  }

  /** Sets the ranges that the store leads now. */
  lead(ids: readonly LedRange[]): void {
    const ended = this.sets.filter(set => !ids.some(id => isSameSet(id, set.id)));
    for (const set of ended) this.options.send(this.begin(RANGE_EVENT.END, set));
    this.sets = this.sets.filter(set => !ended.includes(set));
    for (const id of ids) {
      const known = this.find(id);
      if (known !== undefined && id.namesMembers && !known.id.namesMembers) this.beginNaming(known, id);
      if (known !== undefined) continue;
      const set = new Announcement((this.lastNumber = (this.lastNumber + 1) >>> 0), id);
      set.listing = this.list(set);
      this.sets.push(set);
      this.options.send(writeRangeSetId(this.begin(RANGE_EVENT.BEGIN, set), id));
    }
  }

  private beginNaming(set: Announcement, id: LedRange): void {
    set.id = id;
    for (const [tenant, { subscribers }] of this.options.tenants())
      for (const key of subscribers?.groupKeys ?? []) if (isOrderedKey(key)) this.resend(set, tenant, key);
  }

  private resend(set: Announcement, tenant: string, filter: string): void {
    this.hasChanges = true;
    set.changed.getOrInsertComputed(tenant, () => new Set()).add(filter);
  }

  /** Drops all sets, because the match thread has died. The next `lead` begins them anew. */
  forget(): void {
    this.sets = [];
  }

  private find(id: RangeSetId): Announcement | undefined {
    return this.sets.find(set => isSameSet(set.id, id));
  }

  private begin(event: number, { number }: Announcement): ByteWriter {
    return beginRangeEvent(this.frame, event, number);
  }

  // -- Filters -------------------------------------------------------------------------------------------------

  /** Records that a client's subscription was added to the store's index (`by` is 1), removed from it (-1), or changed (0). */
  changed({ tenant, clientId }: Client, filter: string, by: number): void {
    if (this.sets.length === 0) return;
    const key = this.keys.client(tenant, clientId);
    const set = this.sets.find(({ id }) => contains(id.boundary, key));
    if (set === undefined) return;
    this.resend(set, tenant, filter);
    const counts = set.counts.get(tenant)?.byFilter;
    const count = counts?.get(filter);
    if (count === undefined) return;
    if (count + by > 0) counts!.set(filter, count + by);
    else counts!.delete(filter);
  }

  /** True if `flush` has work to do. */
  get isPending(): boolean {
    return this.hasChanges || (this.sets.some(isListing) && !this.options.congested());
  }

  /** Sends the changes of this turn, and lists some more filters. */
  flush(): void {
    this.sendChanges();
    const set = this.sets.find(isListing);
    if (set === undefined || this.options.congested() || set.listing!.next().done !== true) return;
    set.listing = null;
    this.options.send(this.begin(RANGE_EVENT.LISTED, set));
  }

  private sendChanges(): void {
    if (!this.hasChanges) return;
    // Reading the tenants may load a range, which reports further changes.
    this.options.tenants();
    this.hasChanges = false;
    for (const set of this.sets) {
      for (const [tenant, filters] of set.changed) this.sendFilters(RANGE_EVENT.CHANGE, set, tenant, filters);
      set.changed.clear();
    }
  }

  private *list(set: Announcement): Generator<void> {
    let nodesLeft = LISTED_NODES;
    for (const tenant of [...this.options.tenants().keys()]) {
      const state = this.options.tenants().get(tenant);
      if (state?.subscribers === undefined || !overlap(state.span, set.id.boundary)) continue;
      for (const filters of state.subscribers.listFilters(LISTED_NODES, this.testOf(set, tenant, state))) {
        this.sendFilters(RANGE_EVENT.LIST, set, tenant, filters);
        nodesLeft -= state.subscribers.nodeCount;
        if (nodesLeft > 0) continue;
        nodesLeft = LISTED_NODES;
        yield;
      }
    }
  }

  private sendFilters(event: number, set: Announcement, tenant: string, filters: Iterable<string>): void {
    const { frame, changes, options } = this;
    let isOpen = false;
    for (const filter of filters) {
      if (!isOpen) {
        this.begin(event, set);
        changes.begin();
      }
      this.addFilter(set, tenant, filter);
      isOpen = frame.length < FRAME_BYTES;
      if (isOpen) continue;
      changes.end();
      options.send(frame);
    }
    if (!isOpen) return;
    changes.end();
    options.send(frame);
  }

  /** Adds a filter to the frame, with its present weight. */
  private addFilter(set: Announcement, tenant: string, filter: string): void {
    const parsed = parseFilter(filter, PROTOCOL_TOPIC_LIMITS);
    if (parsed.kind === 'invalid') return;
    const { want } = this;
    const count = this.count(set, tenant, filter, parsed.kind === 'shared');
    want.filter = parsed.filter;
    want.wants = count === 0 ? 0 : WANTS.STORED;
    want.group = parsed.kind === 'shared' ? parsed.group : '';
    want.ordered = parsed.kind === 'shared' && parsed.ordered;
    want.weight =
      parsed.kind === 'shared' ? rounded(count, 4) : count < NOTABLE_WEIGHT ? 1 : rounded(count, 1);
    const isListed = want.ordered && set.id.namesMembers && count > 0 && count <= LISTED_MEMBERS_MAX;
    const state = isListed ? this.options.tenants().get(tenant) : undefined;
    want.list = state ? this.options.listMembers(tenant, filter, this.testOf(set, tenant, state)) : '';
    this.changes.add(tenant, want);
  }

  private count(set: Announcement, tenant: string, filter: string, isShared: boolean): number {
    const state = this.options.tenants().get(tenant);
    const subscribers = state?.subscribers;
    if (set.counts.get(tenant)?.subscribers !== subscribers) set.counts.delete(tenant);
    if (subscribers === undefined) return 0;
    const inStore = subscribers.count(filter, isShared);
    const isInRange = this.testOf(set, tenant, state!);
    if (isInRange === undefined || inStore === 0) return inStore;
    const count =
      set.counts.get(tenant)?.byFilter.get(filter) ?? subscribers.count(filter, isShared, isInRange);
    if (inStore > RECOUNTED_MAX && count > 0) {
      if (!set.counts.has(tenant)) set.counts.set(tenant, { subscribers, byFilter: new Map() });
      set.counts.get(tenant)!.byFilter.set(filter, count);
    }
    return count;
  }

  /** Returns the test for the tenant's clients in a range, or undefined if the range holds them all. */
  private testOf({ id }: Announcement, tenant: string, { span }: TenantSubscribers): ClientTest | undefined {
    if (covers(id.boundary, span)) return undefined;
    return clientId => contains(id.boundary, this.keys.client(tenant, clientId));
  }

  // -- Barriers and verifications ------------------------------------------------------------------------------

  /**
   * Calls `done` when all nodes have these filters of a set, or all its filters if `filters` is undefined. The caller has
   * read the range linearizably. `done` is never called if the set ends first.
   */
  whenSeen(id: RangeSetId, tenant: string, filters: readonly string[] | undefined, done: () => void): void {
    const set = this.find(id);
    if (set === undefined) return;
    this.sendChanges();
    this.lastTicket = (this.lastTicket + 1) >>> 0;
    set.waiting.set(this.lastTicket, done);
    this.begin(filters === undefined ? RANGE_EVENT.AWAIT_ALL : RANGE_EVENT.AWAIT, set).u32(this.lastTicket);
    this.changes.begin();
    for (const filter of filters ?? []) this.addFilter(set, tenant, filter);
    this.changes.end();
    this.options.send(this.frame);
  }

  /** Handles ROUTES_RANGE from the match thread. */
  handle(body: ByteReader): void {
    const [event, number, ticket] = [body.u8(), body.u32(), body.u32()];
    const set = this.sets.find(one => one.number === number);
    if (set === undefined) return;
    if (event === RANGE_EVENT.VERIFY) {
      set.unverified.push(ticket);
      return this.verify(set);
    }
    set.waiting.get(ticket)?.();
    set.waiting.delete(ticket);
  }

  /** Starts a read for the waiting tickets. A read that is under way began too early for them. */
  private verify(set: Announcement): void {
    if (set.isVerifying || set.unverified.length === 0) return;
    const tickets = set.unverified.splice(0);
    set.isVerifying = true;
    this.options.confirm(set.id, isLeader => {
      set.isVerifying = false;
      if (!this.sets.includes(set)) return;
      if (!isLeader) return void set.unverified.push(...tickets);
      this.sendChanges();
      for (const ticket of tickets) this.options.send(this.begin(RANGE_EVENT.VERIFIED, set).u32(ticket));
      this.verify(set);
    });
  }

  /** Repeats the reads that have failed. Call it once a second. */
  tick(): void {
    for (const set of this.sets) this.verify(set);
  }
}

function isListing({ listing }: Announcement): boolean {
  return listing !== null;
}

/** Keeps the highest `bits` binary digits of a count, so that few changes of the count change the weight. */
function rounded(count: number, bits: number): number {
  const shift = Math.max(0, 32 - Math.clz32(count) - bits);
  return (count >>> shift) << shift;
}
