import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { readTableChanges, TableChangeWriter } from '../../../../src/common/contract/route-table.js';
import { FilterTable } from '../../../../src/common/topic/filter-table.js';
import { LevelHashes } from '../../../../src/common/topic/fingerprint.js';
import { type HashKeys, hashKeys } from '../../../../src/common/topic/hash.js';
import { matches, matchesBytes } from '../../../../src/common/topic/topic.js';
import { TopicTrie } from '../../../../src/common/topic/trie.js';
import { ValueList } from '../../../../src/common/topic/value-list.js';
import { cases } from '../../../support/seed.js';
import {
  ADVERSARIAL_FILTERS,
  ADVERSARIAL_TOPICS,
  arbFilter,
  arbTopic,
} from '../../../support/unit/common/topic/arbitrary.js';
import { weakKeys } from '../../../support/unit/common/topic/weak-keys.js';

const KEYS = hashKeys(5);
const TENANTS = ['', 'acme', 'other'];
const found = new ValueList();

function valuesOf(table: FilterTable, tenant: string, topic: string): number[] {
  table.matchText(tenant, topic, found);
  found.sort();
  return found.toArray();
}

/** Returns `levels` times `a`, with a `+` for each bit of `plus`. */
const patterned = (levels: number, plus: number) =>
  Array.from({ length: levels }, (_, at) => (at < 31 && (plus >> at) & 1 ? '+' : 'a')).join('/');

/** The depths lie on both sides of the most levels that a shape can have. */
const depth = fc.constantFrom(6, 6, 6, 27, 28, 29, 30, 40);
const filter = fc.oneof(
  arbFilter,
  fc
    .tuple(depth, fc.nat(2 ** 30), fc.constantFrom('', '/#'))
    .map(([n, plus, end]) => patterned(n, plus) + end),
);
const topic = fc.oneof(
  arbTopic,
  depth.map(levels => patterned(levels, 0)),
);
/** Each step adds a value at a filter, or removes an earlier one. Many filters share a value. */
const steps = fc.array(
  fc.record({
    tenant: fc.constantFrom(...TENANTS, 'acme', 'acme', 'acme'),
    filter,
    value: fc.integer({ min: 1, max: 40 }),
    removes: fc.option(fc.nat(), { freq: 2 }),
  }),
  { maxLength: 400, size: 'max' },
);
type Step = (typeof steps extends fc.Arbitrary<infer All> ? All : never)[number];

/** A table beside a trie for each tenant. */
class Both {
  readonly table: FilterTable;
  readonly present: Step[] = [];
  private readonly tries = new Map(TENANTS.map(tenant => [tenant, new TopicTrie<number>(KEYS)]));

  constructor(keys: HashKeys, log: TableChangeWriter | null = null) {
    this.table = new FilterTable(keys, log);
  }

  play(step: Step): void {
    if (step.removes !== null && step.removes % 2 === 0 && this.present.length > 0)
      return this.remove((step.removes >> 1) % this.present.length);
    if (!this.tries.get(step.tenant)!.add(step.filter, step.value)) return;
    this.table.add(step.tenant, step.filter, step.value);
    this.present.push(step);
  }

  remove(at: number): void {
    const [{ tenant, filter, value }] = this.present.splice(at, 1) as [Step];
    this.tries.get(tenant)!.remove(filter, value);
    this.table.remove(tenant, filter, value);
  }

  due(tenant: string, name: string): number[] {
    const values: number[] = [];
    this.tries.get(tenant)!.match(name, values);
    return values.sort((one, other) => one - other);
  }
}

describe('a filter table', () => {
  it('matches the adversarial filters and topics by the letter of the standard', () => {
    const table = new FilterTable(KEYS);
    for (const [at, one] of ADVERSARIAL_FILTERS.entries()) table.add('', one, at + 1);
    for (const name of ADVERSARIAL_TOPICS) {
      const due = ADVERSARIAL_FILTERS.filter(one => matches(one, name));
      expect(valuesOf(table, '', name).map(value => ADVERSARIAL_FILTERS[value - 1])).toEqual(due);
      expect(ADVERSARIAL_FILTERS.filter(one => matchesBytes(one, Buffer.from(name)))).toEqual(due);
    }
  });

  it('yields exactly the values of a trie, and is empty when all are removed (property)', async () => {
    const property = fc.property(steps, fc.array(topic, { minLength: 20 }), (all, topics) => {
      const both = new Both(KEYS);
      for (const step of all) both.play(step);
      for (const tenant of TENANTS)
        for (const name of topics) expect(valuesOf(both.table, tenant, name)).toEqual(both.due(tenant, name));
      while (both.present.length > 0) both.remove(0);
      expect(both.table.isEmpty).toBe(true);
    });
    await fc.assert(property, { numRuns: cases(20) });
  });

  it('yields at least those values if a level has a hash of four bits (property)', async () => {
    let surplus = 0;
    const property = fc.property(steps, fc.array(topic, { minLength: 20 }), fc.nat(), (all, topics, seed) => {
      const both = new Both(weakKeys(seed));
      for (const step of all) both.play(step);
      for (const tenant of TENANTS)
        for (const name of topics) {
          const values = valuesOf(both.table, tenant, name);
          for (const value of both.due(tenant, name)) {
            expect(values).toContain(value);
            values.splice(values.indexOf(value), 1);
          }
          surplus += values.length;
        }
      while (both.present.length > 0) both.remove(0);
      expect(both.table.isEmpty).toBe(true);
    });
    await fc.assert(property, { numRuns: cases(20) });
    expect(surplus).toBeGreaterThan(0);
  });

  it('is equal to a copy that was loaded while it changed (property)', async () => {
    const keys = fc.constantFrom(KEYS, weakKeys(1));
    const property = fc.property(
      steps,
      steps,
      fc.array(topic, { minLength: 20 }),
      keys,
      (first, later, topics, used) => {
        const log = new TableChangeWriter(new ByteWriter());
        const both = new Both(used, log);
        for (const step of first) both.play(step);
        log.writer.reset();
        const copy = FilterTable.toLoad(used);
        const loading = both.table.copyTo(log);
        for (const step of later) {
          if (step.value % 4 > 0) loading.next();
          both.play(step);
        }
        while (loading.next().done !== true);
        readTableChanges(new ByteReader(log.writer.view()), copy);
        expect(copy.isLoaded).toBe(true);
        for (const tenant of TENANTS)
          for (const name of topics)
            expect(valuesOf(copy, tenant, name)).toEqual(valuesOf(both.table, tenant, name));
        log.writer.reset();
        while (both.present.length > 0) both.remove(0);
        readTableChanges(new ByteReader(log.writer.view()), copy);
        expect(copy.isEmpty).toBe(true);
      },
    );
    await fc.assert(property, { numRuns: cases(20) });
  });

  it('finds every filter while its parts grow and shrink', () => {
    const table = new FilterTable(KEYS);
    const count = 20_000;
    for (let n = 1; n <= count; n++) table.add('', `d/${n}/+`, n);
    for (let n = 1; n <= count; n++) if (n % 20 !== 0) table.remove('', `d/${n}/+`, n);
    const wrong: number[] = [];
    for (let n = 1; n <= count; n++)
      if (`${valuesOf(table, '', `d/${n}/x`)}` !== (n % 20 === 0 ? `${n}` : '')) wrong.push(n);
    expect(wrong).toEqual([]);
  });

  it('gives up a long walk over the filters whose shapes are too many', () => {
    const table = new FilterTable(KEYS);
    for (let plus = 1; plus < 512; plus++) table.add('', patterned(9, plus), plus);
    const hashes = new LevelHashes(KEYS).of(Buffer.from(patterned(9, 0)));
    expect(table.match('', hashes, found, 256)).toBe(false);
    expect([table.match('', hashes, found), found.count]).toEqual([true, 511]);
  });
});

it('compares a filter with the bytes of a topic as with its text (property)', async () => {
  const level = fc.constantFrom('', 'a', 'ab', '$', 'é', 'è', '€', '₭', '😀', '😁');
  const name = fc.array(level, { minLength: 1, maxLength: 3 }).map(levels => levels.join('/') || '/');
  const wanted = fc
    .tuple(fc.array(fc.oneof(level, fc.constant('+')), { maxLength: 3 }), fc.boolean())
    .map(([levels, isOpen]) => (isOpen ? [...levels, '#'] : levels).join('/') || '/');
  await fc.assert(
    fc.property(wanted, name, (one, text) => matchesBytes(one, Buffer.from(text)) === matches(one, text)),
    { numRuns: cases(5000) },
  );
});
