import fc from 'fast-check';
import { expect, it } from 'vitest';
import type { KvReader, KvWriter } from '../../src/kv/engine/engine.js';
import { MemoryEngine } from '../../src/kv/engine/memory-engine.js';
import { WriteBuffer } from '../../src/kv/engine/write-buffer.js';
import { cases } from '../seed.js';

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

it('a write buffer reads like an engine with its changes, also after an undo, a replay and a commit', () => {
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
  fc.assert(property, { numRuns: cases(150) });
});
