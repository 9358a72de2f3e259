/**
 * Shows each mqtt thread what the others of its node have admitted for a tenant, at once and without a message. With
 * reports alone, each thread could take all that is left of a quota, and a client that reconnects to another thread would
 * be refused for its own old connection.
 *
 * Each thread writes its own hash table in shared memory, and reads those of all. An entry holds a hash of 64 bits of the
 * tenant's name, the amounts that the thread holds, and its recent admissions of the amounts that the stores count.
 * Only tenants with a quota get entries. If a thread has so many that a table has no room (beyond about 50,000), the
 * further entries are private, and the other threads do not count them.
 */
import { hashText } from '../../common/base/hash.js';
import { type HashKeys, hashBytes, mix } from '../../common/topic/hash.js';
import { AMOUNT } from './tenants.js';

/** The amounts that mqtt threads hold themselves. */
export const HELD_AMOUNTS: readonly number[] = [AMOUNT.CONNECTIONS, AMOUNT.SUBSCRIPTIONS];
const STORED_AMOUNTS: readonly number[] = [AMOUNT.PERSISTENT_SESSIONS, AMOUNT.SUBSCRIPTIONS];

/** A store's report of an admission arrives within this time. Admissions are counted in periods of this length. */
const PERIOD_MS = 1_000;
const ENTRIES = 1 << 16;
const PROBES_MAX = 64;
/** An entry fills a cache line: the two words of the hash, the held amounts, and two periods for each stored amount. */
const [KEY, CHECK, HELD, PERIODS, ENTRY_WORDS] = [0, 1, 2, 4, 16];
/** A period has its number, the report at the thread's first admission in it, and the count of admissions. */
const [NUMBER, BASE, COUNT, PERIOD_WORDS] = [0, 1, 2, 3];
/** The keys of entries without a tenant. A tenant's key is odd. A search ends at an entry that was never used. */
const [UNUSED, RELEASED] = [0, 2];
const TABLE_WORDS = ENTRIES * ENTRY_WORDS;
const NOT_FOUND = -1;
/** The counter of releases follows the tables. */
const RELEASES_BYTES = 4;

/** Allocates the tables of `threads` mqtt threads. A page uses physical memory only once it is written. */
export function admissionTablesMemory(threads: number): SharedArrayBuffer {
  return new SharedArrayBuffer((threads > 1 ? threads * TABLE_WORDS * 4 : 0) + RELEASES_BYTES);
}

/** One thread's view of the tables. */
export class AdmissionTables {
  readonly words: Int32Array;
  /** The offset of this thread's table. */
  readonly own: number;
  readonly keys: HashKeys;
  private readonly releaseCounter: Int32Array;

  constructor(memory: SharedArrayBuffer, thread: number, keys: HashKeys) {
    const tablesBytes = memory.byteLength - RELEASES_BYTES;
    const words = (this.words = new Int32Array(memory, 0, tablesBytes / 4));
    this.releaseCounter = new Int32Array(memory, tablesBytes, 1);
    this.own = thread * TABLE_WORDS;
    this.keys = keys;
    // The clients of the thread's previous incarnation are gone.
    for (let at = this.own; at < Math.min(words.length, this.own + TABLE_WORDS); at += ENTRY_WORDS)
      if (words[at + KEY] !== UNUSED) Atomics.store(words, at + KEY, UNUSED);
    this.countRelease();
  }

  /** Changes after any thread has released an entry, and before it gives the entry to another tenant. */
  get releases(): number {
    return Atomics.load(this.releaseCounter, 0);
  }

  countRelease(): void {
    Atomics.add(this.releaseCounter, 0, 1);
  }

  /** Returns the offset of a tenant's entry in the table at the offset `table`, or NOT_FOUND. */
  find(table: number, key: number, check: number): number {
    const { words } = this;
    for (let probe = 0; probe < PROBES_MAX; probe++) {
      const at = table + offsetOf(check, probe);
      const found = Atomics.load(words, at + KEY);
      if (found === UNUSED) break;
      if (found === key && Atomics.load(words, at + CHECK) === check) return at;
    }
    return NOT_FOUND;
  }

  /** Returns a zeroed entry for a tenant, which is private if the node has one mqtt thread or the table has no room. */
  claim(key: number, check: number): Int32Array {
    const { words } = this;
    for (let probe = 0; probe < PROBES_MAX && words.length > 0; probe++) {
      const at = this.own + offsetOf(check, probe);
      if (words[at + KEY] !== UNUSED && words[at + KEY] !== RELEASED) continue;
      for (let word = CHECK; word < ENTRY_WORDS; word++)
        Atomics.store(words, at + word, word === CHECK ? check : 0);
      Atomics.store(words, at + KEY, key);
      return words.subarray(at, at + ENTRY_WORDS);
    }
    return new Int32Array(ENTRY_WORDS);
  }
}

function offsetOf(check: number, probe: number): number {
  return ((check + probe) & (ENTRIES - 1)) * ENTRY_WORDS;
}

/** The number wraps, like the word that holds it. */
function periodOf(nowMs: number): number {
  return (nowMs / PERIOD_MS) | 0;
}

function periodAt(amount: number, period: number): number {
  return PERIODS + (2 * STORED_AMOUNTS.indexOf(amount) + (period & 1)) * PERIOD_WORDS;
}

/** The admissions of one tenant on all mqtt threads of a node. */
export class TenantAdmissions {
  private readonly tables: AdmissionTables;
  private readonly key: number;
  private readonly check: number;
  private readonly entry: Int32Array;

  constructor(tables: AdmissionTables, tenant: string) {
    const name = Buffer.from(tenant);
    this.tables = tables;
    this.key = mix(hashBytes(tables.keys, name, 0, name.length)) | 1;
    this.check = hashText(tenant, tables.keys[0]!);
    this.entry = tables.claim(this.key, this.check);
  }

  /** Publishes how much this thread holds of one of HELD_AMOUNTS. */
  setHeld(amount: number, held: number): void {
    Atomics.store(this.entry, HELD + HELD_AMOUNTS.indexOf(amount), held);
  }

  /** Counts an admission that a store will report. `reported` is the latest report without it. */
  addStored(amount: number, reported: number, nowMs: number): void {
    const { entry } = this;
    const period = periodOf(nowMs);
    const at = periodAt(amount, period);
    if (entry[at + NUMBER] !== period || entry[at + COUNT] === 0) {
      Atomics.store(entry, at + COUNT, 0);
      Atomics.store(entry, at + BASE, reported);
      Atomics.store(entry, at + NUMBER, period);
    }
    Atomics.add(entry, at + COUNT, 1);
  }

  /** Returns the tenant's amount in the whole cluster. `reported` is the sum of the stores and of the other nodes. */
  total(amount: number, reported: number, nowMs: number): number {
    const held = HELD_AMOUNTS.indexOf(amount);
    const isStored = STORED_AMOUNTS.includes(amount);
    if (held < 0 && !isStored) return reported;
    // An entry that is released meanwhile may show the amounts of another tenant. Only idle tenants are released, so a
    // repetition is rare.
    for (;;) {
      const { releases } = this.tables;
      const entries = this.entries();
      let sum = isStored ? estimateStored(entries, amount, reported, nowMs) : reported;
      if (held >= 0) for (const entry of entries) sum += Atomics.load(entry, HELD + held);
      if (this.tables.releases === releases) return sum;
    }
  }

  private entries(): Int32Array[] {
    const { tables } = this;
    const entries = [this.entry];
    for (let table = 0; table < tables.words.length; table += TABLE_WORDS) {
      const at = table === tables.own ? NOT_FOUND : tables.find(table, this.key, this.check);
      if (at !== NOT_FOUND) entries.push(tables.words.subarray(at, at + ENTRY_WORDS));
    }
    return entries;
  }

  /** Frees the entry for another tenant. */
  release(): void {
    Atomics.store(this.entry, KEY, RELEASED);
    this.tables.countRelease();
  }
}

/**
 * Estimates an amount that the stores count, so that the threads do not admit more and more while their report is under
 * way. Adding the recent admissions to the latest report would count some twice. They are added to the report from before
 * them instead, and the estimate is the higher of that sum and the latest report.
 */
function estimateStored(
  entries: readonly Int32Array[],
  amount: number,
  reported: number,
  nowMs: number,
): number {
  const present = periodOf(nowMs);
  let estimate = reported;
  let admitted = 0;
  for (const period of [present, (present - 1) | 0]) {
    const at = periodAt(amount, period);
    let base = Number.POSITIVE_INFINITY;
    for (const entry of entries) {
      const count = Atomics.load(entry, at + NUMBER) === period ? Atomics.load(entry, at + COUNT) : 0;
      if (count > 0) base = Math.min(base, Atomics.load(entry, at + BASE));
      admitted += count;
    }
    if (Number.isFinite(base)) estimate = Math.max(estimate, base + admitted);
  }
  return estimate;
}
