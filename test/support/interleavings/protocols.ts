/**
 * The protocols in shared memory, each with its tiny sizes, the bounds of its programs, and faults that it must reveal.
 *
 * The file of each protocol says what it checks, and explorer.ts how. A protocol's programs are all sequences of its operations
 * up to a size, and a failure prints the programs and the schedule. `npm test` explores a few drawn programs. The tests with the
 * tag `long` explore all up to the size below and some larger ones, and must find each mutant. With `--reporter=verbose` they
 * print the numbers of interleavings.
 *
 * A test fails if a file of the product uses `Atomics` or allocates shared memory, and has neither a mutant nor a reason here.
 * To add a protocol, write a file that exports a `Protocol` (protocol.ts), and list it here with its mutants.
 *
 * Limits: only `slots` and `filters` allow data races, because their look-ups use plain reads. A processor's reordering of those
 * reads is not tested. Neither is a third thread, nor a thread that dies within an operation.
 */
import { type Edit, edit } from '../sim/mutation.js';

/** The seed draws `count` cases, whose two programs have `size` operations together. */
interface Sample {
  readonly size: number;
  readonly count: number;
}

export interface Subject {
  /** The file in this folder that exports the protocol. */
  readonly name: string;
  /** These edits shrink the product's tables, so that few operations fill them and collide. */
  readonly edits: readonly Edit[];
  /** The release tests explore all cases up to this size, and must find each mutant among them. */
  readonly size: number;
  /** The cases of `npm test`. */
  readonly quick: Sample;
  /** Further cases of the release tests. */
  readonly larger: Sample;
  readonly mutants: Readonly<Record<string, Edit>>;
}

const RING = 'src/common/rings/ring';
const MESH = 'src/common/rings/mesh';
const SLOTS = 'src/common/topic/shared-slots';
const FILTERS = 'src/broker/mqtt/routing/thread-filters';
const PRESENCE = 'src/common/contract/client-presence';
const IDS = 'src/broker/mqtt/session/standalone-ids';
const STORED = 'src/common/contract/stored-clients';
const PREFIXES = 'src/common/contract/retained-prefixes';
const ADMISSION = 'src/broker/mqtt/connection/admission';
const LISTENER = 'src/broker/mqtt/connection/listener-slots';
const TENANTS = 'src/broker/tenants/admissions';

/** Gives a constant another value. Its former one moves to an unused name. */
const resize = (file: string, name: string, value: number | string) =>
  edit(file, `const ${name} =`, `const ${name} = ${value}, former${name} =`);

const TWO_SLOTS_IN_A_BUCKET = resize(SLOTS, 'OVERFLOW', '2 * SLOT_WORDS');

export const SUBJECTS: readonly Subject[] = [
  {
    name: 'ring',
    edits: [],
    size: 2,
    quick: { size: 1, count: 3 },
    larger: { size: 3, count: 6 },
    mutants: {
      'a writer starves without a last look at the tail': edit(
        RING,
        'STARVING, 1); this.tail = Atomics.load(this.header, TAIL);',
        'STARVING, 1);',
      ),
      'a record is published before its payload': edit(
        RING,
        'this.words[at >> 2] = length; this.copy',
        'this.words[at >> 2] = length; this.publish(); this.copy',
      ),
      'a record is freed before it is handled': edit(
        RING,
        'frames++; handler(view',
        'frames++; this.publish(); handler(view',
      ),
      'the head is published by a plain write': edit(
        RING,
        'Atomics.store(this.header, HEAD, this.head);',
        'this.header[HEAD] = this.head;',
      ),
    },
  },
  {
    name: 'mesh',
    edits: [
      resize('src/common/rings/backlog', 'CHUNK_BYTES', 40),
      edit(
        'src/common/rings/io/loop',
        "import { monotonicMs } from '../../base/io/steady-clock.js';",
        'const monotonicMs = () => 0;',
      ),
    ],
    size: 2,
    quick: { size: 1, count: 4 },
    larger: { size: 3, count: 4 },
    mutants: {
      'a thread sleeps without a last look at its callers': edit(
        MESH,
        'this.takeCallers(); if (!this.hasWork()',
        'if (!this.hasWork()',
      ),
      'a sender rings before it has marked itself as a caller': edit(
        MESH,
        'Atomics.or(bells, at + CALLERS, bitOf(this.self)); if (Atomics.compareExchange(bells, at, SLEEPING, RUNG) !== SLEEPING) return;',
        'const state = Atomics.compareExchange(bells, at, SLEEPING, RUNG); Atomics.or(bells, at + CALLERS, bitOf(this.self)); if (state !== SLEEPING) return;',
      ),
      'a thread waits although it has been rung': edit(
        'src/common/rings/io/async-bell',
        'if (!wait.async) return false;',
        'if (!wait.async) return true;',
      ),
      'a reader does not ring a starving writer': edit(
        'src/common/rings/port',
        '() => options.ring(peer)',
        '() => undefined',
      ),
      'a thread sleeps although its backlog can go on': edit(
        'src/common/rings/port',
        '|| (this.congested && !this.writer.starving)',
        '',
      ),
    },
  },
  {
    name: 'slots',
    edits: [
      TWO_SLOTS_IN_A_BUCKET,
      resize(SLOTS, 'bucketsOf', '(level: number) => 1 << (2 * level)'),
      resize(SLOTS, 'LEVELS', 3),
    ],
    size: 3,
    quick: { size: 2, count: 30 },
    larger: { size: 4, count: 30 },
    mutants: {
      'a slot is taken without a reservation': edit(
        SLOTS,
        'if (Atomics.compareExchange(words, at + OWNERS, 0, RESERVED) !== 0) return false;',
        '',
      ),
      'a thread joins a slot that has got another fingerprint': edit(
        SLOTS,
        'if (words[at + HIGH] === high && words[at + LOW] === low) return true;',
        'return true;',
      ),
      'a thread gives up leaving a slot that has changed': edit(
        SLOTS,
        'if (seen === owners) return;',
        'return;',
      ),
      'a thread fails if another has grown the memory further': edit(
        SLOTS,
        'if (memory.byteLength < end) throw error;',
        'throw error;',
      ),
    },
  },
  {
    name: 'filters',
    edits: [TWO_SLOTS_IN_A_BUCKET, resize(FILTERS, 'ROW_WORDS', 2), resize(FILTERS, 'ATTEMPTS_MAX', 2)],
    size: 4,
    quick: { size: 3, count: 12 },
    larger: { size: 5, count: 25 },
    mutants: {
      'a publisher does not read the version again': edit(
        FILTERS,
        'if (version === topic.filtersVersion) return;',
        'return;',
      ),
      'a publisher trusts its last attempt': edit(FILTERS, 'this.foundLive.push(shard);', ';'),
      'the version rises before the change': edit(
        FILTERS,
        'if (isPresent) this.slots.add(marked, low); else this.slots.remove(marked, low); advance(this.head);',
        'advance(this.head); if (isPresent) this.slots.add(marked, low); else this.slots.remove(marked, low);',
      ),
      'a shape is listed by a plain write': edit(
        FILTERS,
        'Atomics.compareExchange(head, at, 0, code)',
        '(head[at] = code)',
      ),
    },
  },
  {
    name: 'client-ids',
    edits: [resize(PRESENCE, 'BUCKETS', 1)],
    size: 4,
    quick: { size: 2, count: 4 },
    larger: { size: 5, count: 40 },
    mutants: {
      'a thread looks at the bucket before it enters': edit(
        PRESENCE,
        'let others = Atomics.or(bits, own, maskOf(thread)) & ~maskOf(thread);',
        'let others = Atomics.load(bits, own) & ~maskOf(thread); Atomics.or(bits, own, maskOf(thread));',
      ),
      'a thread overlooks the other bytes of the bucket': edit(
        PRESENCE,
        'if (at !== own) others |=',
        'if (false) others |=',
      ),
      'two claims get the same ticket': edit(
        PRESENCE,
        'return Number(Atomics.add(this.tickets, 0, 1n));',
        'const ticket = Atomics.load(this.tickets, 0); Atomics.store(this.tickets, 0, ticket + 1n); return Number(ticket);',
      ),
      'an older claim is not refused': edit(IDS, 'ticket > claim.ticket)', 'true)'),
    },
  },
  {
    name: 'stored-clients',
    edits: [resize(STORED, 'COUNTERS', 1)],
    size: 5,
    quick: { size: 3, count: 64 },
    larger: { size: 6, count: 500 },
    mutants: {
      'the generation is not read again': edit(
        STORED,
        'return Atomics.load(words, GENERATION) !== generation;',
        'return false;',
      ),
      'counters that are being rebuilt stay marked as complete': edit(
        STORED,
        'Atomics.store(words, startOf(store), 0); Atomics.add(words, GENERATION, 1);',
        'Atomics.add(words, GENERATION, 1);',
      ),
      'a counter is read before its mark': edit(
        STORED,
        'Atomics.load(words, start) === 0 || Atomics.load(words, start + counter) !== 0',
        'Atomics.load(words, start + counter) !== 0 || Atomics.load(words, start) === 0',
      ),
    },
  },
  {
    name: 'retained-prefixes',
    edits: [resize(PREFIXES, 'BITS', 32)],
    size: 5,
    quick: { size: 3, count: 32 },
    larger: { size: 6, count: 200 },
    mutants: {
      'a bit is set in two steps': edit(
        PREFIXES,
        'Atomics.or(this.words, bit >> 5, 1 << bit)',
        'Atomics.store(this.words, bit >> 5, Atomics.load(this.words, bit >> 5) | (1 << bit))',
      ),
      'the filter answers before the store has loaded': edit(
        PREFIXES,
        'if (this.isInCluster || !this.isComplete) return true;',
        '',
      ),
    },
  },
  {
    name: 'connection-limits',
    edits: [],
    size: 5,
    quick: { size: 3, count: 40 },
    larger: { size: 6, count: 100 },
    mutants: {
      'a connection is counted after the check': edit(
        ADMISSION,
        'Atomics.add(this.words, this.own, 1); if (this.taken <= this.limits.connectionsMax)',
        'const { taken } = this; Atomics.add(this.words, this.own, 1); if (taken < this.limits.connectionsMax)',
      ),
      'a listener counts a connection after its check': edit(
        LISTENER,
        'Atomics.add(words, own + OPEN, 1n); const slot = connectionsMax !== undefined && sum(words, OPEN) >',
        'const open = sum(words, OPEN); Atomics.add(words, own + OPEN, 1n); const slot = connectionsMax !== undefined && open >=',
      ),
      'a CONNECT is admitted although another has taken its time': edit(
        ADMISSION,
        '=== seenNs) return true;',
        '>= 0n) return true;',
      ),
    },
  },
  {
    name: 'tenant-admissions',
    edits: [resize(TENANTS, 'ENTRIES', 2), edit(TENANTS, '(check + probe) &', 'probe &')],
    size: 5,
    quick: { size: 4, count: 36 },
    larger: { size: 6, count: 8 },
    mutants: {
      'a total includes an entry that has gone to another tenant': edit(
        TENANTS,
        'if (this.tables.releases === releases) return sum;',
        'return sum;',
      ),
      'an entry gets its key before it is zeroed': edit(
        TENANTS,
        'for (let word = CHECK;',
        'Atomics.store(words, at + KEY, key); for (let word = CHECK;',
      ),
    },
  },
];

/** These files share memory, but no outcome that matters depends on the order of their accesses. */
export const WITHOUT_PROTOCOL: Readonly<Record<string, string>> = {
  'src/integrations/archive/file-guard.ts':
    'one thread writes the name, and the next reads it only after that one has died',
  'src/integrations/archive/recorder.ts':
    'one thread writes the number, and the next reads it only after that one has died',
  'src/common/base/io/file-access.ts':
    'each word is a plain mutex that guards no shared data, so a fault only lets two reads overlap',
  'src/common/base/io/process-memory.ts': 'it only allocates the memory',
  'src/common/base/io/steady-clock.ts':
    'the origin of time is one number, of which any recent value is valid',
  'src/common/base/metrics.ts': 'each counter has one writer, and readers only report it',
  'src/storage/inbox/backlog/backlog-usage.ts':
    'each word has one writer, and the sums are estimates that are renewed periodically',
  'src/program/node/process/log-output.ts':
    'a mutex guards all writes to the buffer, and log-output.test.ts runs it with real threads',
  'src/program/node/process/memory-watch.ts':
    'each size has one writer, and the sums are estimates; a race for the highest pressure affects only one report of a metric',
  'src/storage/store/shared-slack.ts':
    'each store writes only its own word, and an outdated one is only an older estimate',
};
