import { assert } from '../../../common/base/assert.js';
import { FilterTable, type TableLog } from '../../../common/topic/filter-table.js';
import type { LevelHashes } from '../../../common/topic/fingerprint.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import { HeldValues } from '../../../common/topic/paged.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import { ValueList } from '../../../common/topic/value-list.js';
import { NONE } from '../message/receivers.js';
import { NOBODY, SubscriberList, type Subscription } from '../message/subscription.js';
import type { Tenant } from '../message/tenant.js';
import type { Topic } from '../message/topic.js';
import { AgingCache } from './aging-cache.js';
import { subscriberListOf } from './subscriber-list.js';
import { FOR_INBOX } from './thread-filters.js';

/** A merged list with fewer subscriptions is built for each topic, because that is as fast as remembering it. */
const REMEMBERED_MIN = 16;
// Estimated sizes in bytes.
const LIST_BYTES = 300;
const ITEM_BYTES = 8;
const MERGED_ITEM_BYTES = 200;

/** The subscriptions of a filter that has had more than one. */
class Subscribers {
  readonly tenant: Tenant;
  readonly filter: string;
  readonly members: Set<Subscription>;
  private snapshot: SubscriberList | null = null;
  private restricted: boolean | null = null;

  constructor(first: Subscription) {
    this.tenant = first.subscriber.tenant;
    this.filter = first.filter;
    this.members = new Set([first]);
  }

  /** The members as a list, which is another object after each change. */
  get list(): SubscriberList {
    return (this.snapshot ??= new SubscriberList([...this.members]));
  }

  get isRestricted(): boolean {
    return (this.restricted ??= this.list.subscriptions.some(isRestricted));
  }

  onChanged(): void {
    if (this.snapshot !== null) this.snapshot.subscriptions = NONE;
    this.snapshot = this.restricted = null;
  }
}

/** Most filters have one subscription, which then stands for the filter. */
type Held = Subscription | Subscribers;

/** A list that was built from several filters, or for one topic. */
interface MergedList {
  /** The subscription or the list that each filter had. Any change of a filter replaces that object. */
  readonly parts: readonly object[];
  readonly list: SubscriberList;
  readonly bytes: number;
}

/**
 * Holds the ordinary subscriptions of this shard's sessions, and finds those that match a topic. The table may yield a
 * filter too many, so each is compared with the topic and its tenant.
 *
 * A value in the table is twice a filter's place in `held`, and may have the bit FOR_INBOX. A filter that has had a live
 * subscription keeps its value without that bit until it is removed, because a handover still needs the live copies.
 *
 * A long list is built once for all topics that match the same filters, and a change of another filter leaves it alone.
 * It is emptied when it is outdated, because an idle connection may keep its last topic for ever.
 */
export class LocalSubscribers {
  /** The number of distinct filters. */
  filterCount = 0;
  /** Changes whenever a topic's list may be outdated. */
  private version = 0;
  private readonly table: FilterTable;
  /** FOR_INBOX, or 0 if no other thread reads the table's values. */
  private readonly inboxBit: number;
  private readonly held = new HeldValues<Held>();
  private readonly merged: AgingCache<string, MergedList>;
  private readonly hashes: LevelHashes;
  private readonly found = new ValueList();

  /** `log` is told of the first and the last subscription of each filter. */
  constructor(
    keys: HashKeys,
    hashes: LevelHashes,
    entriesMax: number,
    bytesMax: number,
    log: TableLog | null,
  ) {
    this.table = new FilterTable(keys, log);
    this.inboxBit = log === null ? 0 : FOR_INBOX;
    this.hashes = hashes;
    this.merged = new AgingCache(entriesMax, bytesMax, ({ list }) => {
      list.subscriptions = NONE;
      this.version++;
    });
  }

  hasFiltersOf({ name }: Tenant): boolean {
    return this.table.hasFiltersOf(name);
  }

  // -- Changes -------------------------------------------------------------------------------------------------

  add(subscription: Subscription): void {
    const { subscriber, filter } = subscription;
    let index = this.indexOf(subscriber.tenant, filter);
    this.version++;
    if (index === 0) {
      index = this.held.hold(subscription);
      this.filterCount++;
    } else this.change(index).members.add(subscription);
    this.enter(subscription, index);
  }

  /** Gives a filter the value that a subscription needs. `indexOf` must just have found its present ones. */
  private enter({ subscriber, filter, qos }: Subscription, index: number): void {
    const value = 2 * index + (qos > 0 && subscriber.storedQueue !== null ? this.inboxBit : 0);
    if (!this.found.has(2 * index) && !this.found.has(value))
      this.table.add(subscriber.tenant.name, filter, value);
  }

  /** Exchanges two subscriptions of one filter, which stays in the table throughout. */
  replace(old: Subscription, subscription: Subscription): void {
    const index = this.indexOf(old.subscriber.tenant, old.filter);
    assert(index !== 0, 'a subscription that is replaced has a filter');
    this.version++;
    this.enter(subscription, index);
    if (this.held.get(index) === old) return this.held.set(index, subscription);
    const { members } = this.change(index);
    assert(members.delete(old), 'a subscription is replaced once');
    members.add(subscription);
  }

  remove(subscription: Subscription): void {
    const { subscriber, filter } = subscription;
    const index = this.indexOf(subscriber.tenant, filter);
    assert(index !== 0, 'a subscription that is removed has a filter');
    this.version++;
    if (this.held.get(index) !== subscription) {
      const { members } = this.change(index);
      assert(members.delete(subscription), 'a subscription is removed once');
      if (members.size > 0) return;
    }
    for (let value = 2 * index; value <= 2 * index + FOR_INBOX; value++)
      if (this.found.has(value)) this.table.remove(subscriber.tenant.name, filter, value);
    this.held.release(index);
    this.filterCount--;
    if (this.table.isEmpty) this.held.clear();
  }

  /** Has the readers of a filter's topics checked again, because the rights of one of its subscribers have changed. */
  recheck(tenant: Tenant, filter: string): void {
    const index = this.indexOf(tenant, filter);
    this.version++;
    if (index !== 0) this.change(index);
  }

  /** Drops the merged lists that were not used since the last call, which may hold sessions that have ended. */
  age(): void {
    this.merged.age();
  }

  /** Returns the place of a filter in `held`, or 0 if it has no subscription. `found` then includes its values. */
  private indexOf(tenant: Tenant, filter: string): number {
    const { found } = this;
    this.table.get(tenant.name, filter, found);
    for (let i = 0; i < found.count; i++) {
      const index = found.values[i]! >> 1;
      const held = this.held.get(index);
      if (held.filter === filter && tenantOf(held) === tenant.name) return index;
    }
    return 0;
  }

  /** Outdates the lists that include a filter, and returns it in the form that can be changed. */
  private change(index: number): Subscribers {
    let held = this.held.get(index);
    if (held instanceof Subscribers) held.onChanged();
    else this.held.set(index, (held = new Subscribers(held)));
    return held;
  }

  // -- Topics --------------------------------------------------------------------------------------------------

  /** Returns the subscriptions that get a topic's messages, one for each copy to send. */
  of(topic: Topic): SubscriberList {
    if (topic.subscribersVersion !== this.version) {
      topic.subscribers = this.resolve(topic);
      topic.subscribersVersion = this.version;
    }
    return topic.subscribers;
  }

  /** Returns all subscriptions that match a topic, whatever their clients may read. */
  matching(tenant: string, topic: string): Subscription[] {
    this.find(tenant, Buffer.from(topic, 'utf8'));
    return subscriptionsOf(this.distinctFound().map(index => this.held.get(index)));
  }

  /** Sets `out` to the table's values for a name. They may include filters that do not match. */
  findCandidates(tenant: Tenant, name: LevelHashes, out: ValueList): void {
    this.table.match(tenant.name, name, out);
  }

  /** Returns whether all candidates match the name at [start, end). */
  allMatch({ values, count }: ValueList, bytes: Buffer, start: number, end: number): boolean {
    for (let i = 0; i < count; i++)
      if (!matchesBytes(this.held.get(values[i]! >> 1).filter, bytes, start, end)) return false;
    return true;
  }

  /** Returns whether all candidates are of the tenant, and deliver every topic that they match. */
  deliverAll({ values, count }: ValueList, tenant: Tenant): boolean {
    for (let i = 0; i < count; i++) {
      const held = this.held.get(values[i]! >> 1);
      if (tenantOf(held) !== tenant.name || hasRestricted(held)) return false;
    }
    return true;
  }

  /** Sets `found` to the places of the filters that match. */
  private find(tenant: string, topicBytes: Buffer): void {
    const { found } = this;
    this.table.match(tenant, this.hashes.of(topicBytes), found);
    let kept = 0;
    for (let i = 0; i < found.count; i++) {
      const index = found.values[i]! >> 1;
      const held = this.held.get(index);
      if (matchesBytes(held.filter, topicBytes) && tenantOf(held) === tenant) found.values[kept++] = index;
    }
    found.count = kept;
  }

  private distinctFound(): number[] {
    this.found.sort();
    return this.found.toArray().filter((index, at, all) => at === 0 || index !== all[at - 1]);
  }

  private resolve(topic: Topic): SubscriberList {
    const { found } = this;
    this.find(topic.tenant.name, topic.topicBytes);
    if (found.count === 0) return NOBODY;
    if (found.count === 1) {
      const held = this.held.get(found.values[0]!);
      if (!hasRestricted(held)) return held instanceof Subscribers ? held.list : new SubscriberList([held]);
    }
    const indexes = this.distinctFound();
    const filters = indexes.map(index => this.held.get(index));
    let count = 0;
    for (const held of filters) count += held instanceof Subscribers ? held.members.size : 1;
    return count < REMEMBERED_MIN ? build(filters, topic) : this.remembered(indexes, filters, topic);
  }

  private remembered(indexes: readonly number[], filters: readonly Held[], topic: Topic): SubscriberList {
    const key = filters.some(hasRestricted) ? `${indexes.join()} ${topic.name}` : indexes.join();
    const parts = filters.map(held => (held instanceof Subscribers ? held.list : held));
    const known = this.merged.get(key);
    if (known?.parts.every((part, at) => part === parts[at])) return known.list;
    const list = build(filters, topic);
    let bytes = LIST_BYTES + key.length + parts.length * ITEM_BYTES;
    for (const one of list.subscriptions) bytes += one.parts === null ? ITEM_BYTES : MERGED_ITEM_BYTES;
    this.merged.set(key, { parts, list, bytes });
    return list;
  }
}

function tenantOf(held: Held): string {
  return (held instanceof Subscribers ? held : held.subscriber).tenant.name;
}

/** Returns whether a subscription delivers only some of the topics that it matches. */
function isRestricted({ subscriber: { readAcl }, filter }: Subscription): boolean {
  return readAcl !== null && readAcl.extentOf(filter) !== 'all';
}

function hasRestricted(held: Held): boolean {
  return held instanceof Subscribers ? held.isRestricted : isRestricted(held);
}

function subscriptionsOf(filters: readonly Held[]): Subscription[] {
  const all: Subscription[] = [];
  for (const held of filters) {
    if (held instanceof Subscribers) for (const member of held.list.subscriptions) all.push(member);
    else all.push(held);
  }
  return all;
}

function build(filters: readonly Held[], topic: Topic): SubscriberList {
  return subscriberListOf(topic, subscriptionsOf(filters));
}
