import { assert } from '../../common/base/assert.js';
import { ByteWriter } from '../../common/base/bytes.js';
import { TableChangeWriter } from '../../common/contract/route-table.js';
import { FilterTable } from '../../common/topic/filter-table.js';
import type { HashKeys } from '../../common/topic/hash.js';
import { ValueList } from '../../common/topic/value-list.js';

/** The highest number that a slot of the table can hold. */
const NUMBER_MAX = 0x7fff_ffff;

/**
 * Maps filters to classes. A class is a number for the receivers of a filter, and the classes of all filters that match a
 * topic are its signature. A million topics have few signatures, so each mqtt thread has a copy of this table, and
 * remembers the receivers of each signature (mqtt/routing/route-cache.ts).
 *
 * The receivers of a class never change, and its number is not used again while an mqtt thread may remember it.
 */
export class ClassTable {
  readonly filters: FilterTable;
  /** The changes that the mqtt threads have not been sent yet (table-feed.ts). */
  readonly changes = new TableChangeWriter(new ByteWriter());
  private readonly numberMax: number;
  private lastNumber = 0;
  private readonly inUse = new Set<number>();
  /** The numbers that were in use when the numbering last began anew. */
  private skipped: ReadonlySet<number> = new Set();
  private readonly found = new ValueList();

  constructor(keys: HashKeys, numberMax = NUMBER_MAX) {
    this.filters = new FilterTable(keys, this.changes);
    this.numberMax = numberMax;
  }

  /** Returns a topic's classes in ascending order. A class comes once for each filter that has it. */
  signatureOf(tenant: string, topic: string): number[] {
    this.filters.matchText(tenant, topic, this.found);
    this.found.sort();
    return this.found.toArray();
  }

  takeNumber(): number {
    assert(this.inUse.size < this.numberMax, 'there are fewer classes than numbers');
    do {
      if (this.lastNumber++ < this.numberMax) continue;
      this.lastNumber = 1;
      this.skipped = new Set(this.inUse);
      this.changes.forgetReceivers();
    } while (this.skipped.has(this.lastNumber));
    this.inUse.add(this.lastNumber);
    return this.lastNumber;
  }

  releaseNumber(number: number): void {
    assert(this.inUse.delete(number), 'a class is released once');
  }
}

interface ReceiverClass<R> {
  readonly number: number;
  readonly tenant: string;
  readonly receivers: () => readonly R[];
  /** The number of filters that have the class. */
  filters: number;
}

/**
 * The classes of one kind of receivers: this node's threads, other nodes, or stored sessions. Its owner reports each
 * change of a filter's receivers.
 *
 * A filter has one class for its ordinary receivers, which all filters of the tenant with equal receivers share. It has
 * another for its shared groups, which is its own and is replaced at each change.
 */
export class Classes<R> {
  private readonly table: ClassTable;
  private readonly describe: (tenant: string, receiver: R) => string;
  private readonly byNumber = new Map<number, ReceiverClass<R>>();
  private readonly ordinary = new Map<string, ReceiverClass<R>>();
  private readonly ofGroups = new Map<string, ReceiverClass<R>>();

  /** `describe` returns the same text for ordinary receivers that have the same effect on a topic. */
  constructor(table: ClassTable, describe: (tenant: string, receiver: R) => string) {
    this.table = table;
    this.describe = describe;
  }

  /** Records a change of a filter's ordinary receivers. The objects in `after` may be kept, and must not change. */
  setOrdinary(tenant: string, filter: string, before: readonly R[], after: readonly R[]): void {
    const [oldKey, key] = [this.keyOf(tenant, before), this.keyOf(tenant, after)];
    if (key === oldKey) return;
    const old = this.ordinary.get(oldKey);
    assert((old !== undefined) === before.length > 0, 'the receivers of a filter have a class');
    if (after.length > 0)
      this.attach(this.ordinary.get(key) ?? this.createOrdinary(tenant, key, after), filter);
    if (old !== undefined && this.detach(old, filter)) this.ordinary.delete(oldKey);
  }

  /** Records a change of a filter's shared groups. `receivers` lists them until the next change; null means none. */
  setGroups(tenant: string, filter: string, receivers: (() => readonly R[]) | null): void {
    const key = `${tenant}\0${filter}`;
    const old = this.ofGroups.get(key);
    if (receivers === null) this.ofGroups.delete(key);
    else this.attach(this.create(this.ofGroups, tenant, key, receivers), filter);
    if (old !== undefined) this.detach(old, filter);
  }

  /** Returns the receivers of those classes of a signature that are of this kind and belong to the tenant. */
  receiversOf(tenant: string, signature: readonly number[]): R[] {
    const all: R[] = [];
    for (const [at, number] of signature.entries()) {
      const found = this.byNumber.get(number);
      // Only equal fingerprints can bring a class of another tenant, or the class of a single filter twice.
      if (found?.tenant !== tenant || (found.filters === 1 && number === signature[at - 1])) continue;
      for (const receiver of found.receivers()) all.push(receiver);
    }
    return all;
  }

  private keyOf(tenant: string, receivers: readonly R[]): string {
    if (receivers.length === 0) return '';
    if (receivers.length === 1) return `${tenant}\0${this.describe(tenant, receivers[0]!)}`;
    const names = receivers.map(receiver => this.describe(tenant, receiver)).sort();
    return `${tenant}\0${names.filter((name, at) => name !== names[at + 1]).join('\0')}`;
  }

  private createOrdinary(tenant: string, key: string, receivers: readonly R[]): ReceiverClass<R> {
    const distinct = [...new Map(receivers.map(one => [this.describe(tenant, one), one])).values()];
    return this.create(this.ordinary, tenant, key, () => distinct);
  }

  private create(
    byKey: Map<string, ReceiverClass<R>>,
    tenant: string,
    key: string,
    receivers: () => readonly R[],
  ): ReceiverClass<R> {
    const created = { number: this.table.takeNumber(), tenant, receivers, filters: 0 };
    byKey.set(key, created);
    this.byNumber.set(created.number, created);
    return created;
  }

  private attach(to: ReceiverClass<R>, filter: string): void {
    to.filters++;
    this.table.filters.add(to.tenant, filter, to.number);
  }

  /** Takes a class off a filter. Returns true if that was its last one. */
  private detach(from: ReceiverClass<R>, filter: string): boolean {
    this.table.filters.remove(from.tenant, filter, from.number);
    if (--from.filters > 0) return false;
    this.byNumber.delete(from.number);
    this.table.releaseNumber(from.number);
    return true;
  }
}
