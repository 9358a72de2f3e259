import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import type { KvReader, KvWriter } from '../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../src/storage/kv/engine/memory-engine.js';
import { WriteBuffer } from '../../../../src/storage/kv/engine/write-buffer.js';
import { entriesIn } from '../../../../src/storage/kv/kv.js';
import { cases, randomFor } from '../../../support/seed.js';

type Change = readonly [key: Uint8Array, value: Uint8Array | null];

const key = fc.uint8Array({ min: 97, max: 99, minLength: 1, maxLength: 3 });
const changes = fc.array(fc.tuple(key, fc.option(fc.uint8Array({ maxLength: 2 }), { freq: 3 })), {
  maxLength: 30,
  size: 'max',
});

function apply(writer: KvWriter, all: readonly Change[]): void {
  for (const [key, value] of all) {
    if (value === null) writer.remove(key);
    else writer.put(key, value);
  }
}

function engineWith(all: readonly Change[]): MemoryEngine {
  const engine = new MemoryEngine();
  engine.writeUnflushed(writer => apply(writer, all));
  return engine;
}

it('a write buffer reads like an engine with its changes, also after an undo, a replay and a commit', async () => {
  const queries = fc.array(fc.tuple(key, key, fc.boolean(), fc.integer({ min: 1, max: 12 })), {
    minLength: 8,
  });
  const property = fc.property(changes, changes, changes, queries, (stored, kept, undone, asked) => {
    const answersOf = (reader: KvReader) =>
      asked.map(([start, end, reverse, count]) => {
        const found: string[] = [];
        reader.scan(start, end, (key, value) => found.push(`${key.join()}=${value.join()}`) < count, reverse);
        return `${reader.get(start)?.join()} ${found.join(' ')}`;
      });
    const below = engineWith(stored);
    const [buffer, replayed] = [new WriteBuffer(below, 16), new WriteBuffer(below, 16)];
    apply(buffer, kept);
    const { bytes } = buffer;
    apply(buffer, undone);
    expect(answersOf(buffer)).toEqual(answersOf(engineWith([...stored, ...kept, ...undone])));
    buffer.truncate(bytes);
    replayed.replay(buffer.since(0));
    const expected = answersOf(engineWith([...stored, ...kept]));
    expect([buffer, replayed].map(answersOf)).toEqual([expected, expected]);
    below.writeUnflushed(writer => buffer.applyTo(writer));
    expect(answersOf(below)).toEqual(expected);
  });
  await fc.assert(property, { numRuns: cases(150) });
});

const numbered = (number: number) => Buffer.of(97, number >> 8, number);

it('two large buffers and their snapshots read like an engine, while runs of keys come and go', {
  tags: ['slow'],
}, () => {
  const random = randomFor('large write buffers');
  const KEYS = 3000;
  const stored = Array.from({ length: KEYS / 2 }, (): Change => [numbered(random.below(KEYS)), Buffer.of(0)]);
  const [file, model] = [engineWith(stored), engineWith(stored)];
  const read = (reader: KvReader, start = 0, end = 2 * KEYS, count = 2 * KEYS, reverse = false) => {
    const found: string[] = [];
    const visit = (key: Uint8Array, value: Uint8Array) => found.push(`${key.join()}=${value[0]}`) < count;
    reader.scan(numbered(start), numbered(end), visit, reverse);
    return `${reader.get(numbered(start))?.[0]} ${found}`;
  };
  let buffer = new WriteBuffer(file, 16);
  let snapshot: [KvReader, string] | undefined;
  const rounds = cases(600);
  for (let round = 0; round < rounds; round++) {
    if (round === rounds >> 2) snapshot = [buffer.snapshot(file), read(model)];
    if (round === rounds >> 1) buffer = new WriteBuffer(buffer, 16);
    const [first, stride] = [random.below(KEYS), random.pick([1, 1, 2])];
    const value = random.chance(0.5) ? null : Buffer.of(round);
    const length = random.pick([1, 1, 5, 40, value === null ? 700 : 100]);
    const run = Array.from({ length }, (_, at): Change => [numbered(first + stride * at), value]);
    apply(buffer, run);
    model.writeUnflushed(writer => apply(writer, run));
    for (let left = 4; left > 0; left--) {
      const start = random.below(KEYS);
      const query = [
        start,
        start + random.below(KEYS / 2),
        random.pick([1, 20, KEYS]),
        random.chance(0.5),
      ] as const;
      expect(read(buffer, ...query)).toBe(read(model, ...query));
    }
  }
  const frozen = buffer.below as WriteBuffer;
  frozen.truncate(0);
  apply(frozen, stored);
  expect(read(snapshot![0])).toBe(snapshot![1]);
});

it('scans do not pass over the same removed entries again and again', () => {
  const file = engineWith(Array.from({ length: 1500 }, (_, at) => [numbered(at), Buffer.of(1)]));
  let visits = 0;
  const below: KvReader = {
    get: key => file.get(key),
    scan: (start, end, visit) => file.scan(start, end, (key, value) => ++visits > 0 && visit(key, value)),
  };
  const buffer = new WriteBuffer(below, 16);
  const all = { start: numbered(0), end: numbered(1500) };
  for (let left = 1500; left > 0; left--) buffer.remove(entriesIn(buffer, all, 1)[0]![0]);
  expect(entriesIn(buffer, all)).toEqual([]);
  expect(visits).toBeLessThan(4 * 1500);
});

it('keeps its grown memory while large writes recur, and then frees it without losing a change', () => {
  const buffer = new WriteBuffer(new MemoryEngine(), 16);
  const memoryOf = () => buffer.since(0).buffer;
  buffer.put(numbered(1), Buffer.alloc(100_000));
  const grown = memoryOf();
  buffer.truncate(0);
  buffer.put(numbered(2), Buffer.of(7));
  buffer.trim();
  expect(memoryOf() === grown).toBe(true);
  buffer.trim();
  expect(memoryOf().byteLength).toBeLessThan(100_000);
  expect([buffer.get(numbered(1)), buffer.get(numbered(2))?.[0]]).toEqual([undefined, 7]);
});

it('a write buffer counts the entries of a queue as one scattered key, and a repeated key once', () => {
  const buffer = new WriteBuffer(new MemoryEngine(), 0);
  const put = (...bytes: number[]) => buffer.put(Uint8Array.of(0x20, ...bytes), Uint8Array.of(1));
  for (let entry = 0; entry < 200; entry++) for (let queue = 0; queue < 10; queue++) put(queue, 0, entry);
  put(0, 0, 0);
  expect([buffer.keys, buffer.index.scattered]).toEqual([2000, 10]);
});

it('a write buffer reuses the memory of another one, unless a snapshot shows that', () => {
  const below = new MemoryEngine();
  const filled = (value: number, unused?: WriteBuffer) => {
    const buffer = new WriteBuffer(below, 1024, unused);
    buffer.put(Uint8Array.of(0x20), Uint8Array.of(value));
    return buffer;
  };
  const first = filled(1);
  const memory = first.since(0).buffer;
  const second = filled(2, first);
  expect([second.since(0).buffer === memory, second.bytes]).toEqual([true, 10]);
  const snapshot = second.snapshot(below);
  const third = filled(3, second);
  expect([snapshot, third].map(reader => reader.get(Uint8Array.of(0x20))![0])).toEqual([2, 3]);
});

it('a write buffer sorts keys with long common prefixes, whichever key was read before a write', () => {
  const random = randomFor('keys with common prefixes');
  // Zeros resemble the end of a key, and 0 to 3 differ only in the bits that a head lacks.
  const byte = () => random.pick([0, 1, 3, 4, 0xff]);
  const drawn = () =>
    Buffer.of(97, ...Buffer.alloc(random.pick([0, 9]), 4), ...Array.from({ length: random.below(8) }, byte));
  const [buffer, model] = [new WriteBuffer(new MemoryEngine(), 16), new Map<string, number>()];
  for (let number = 0; number < 20_000; number++) {
    const key = drawn();
    const read = random.pick([key, key, Buffer.of(...key, 0), key.subarray(0, -1), drawn()]);
    if (buffer.get(read)?.[0] !== model.get(read.toString('hex'))) expect.unreachable(read.toString('hex'));
    buffer.put(key, Buffer.of(number));
    model.set(key.toString('hex'), number % 256);
  }
  const entries = entriesIn(buffer, { start: Buffer.of(97), end: Buffer.of(98) });
  expect(entries.map(([key]) => Buffer.from(key).toString('hex'))).toEqual([...model.keys()].sort());
  expect(entries.length).toBeGreaterThan(4000);
});
