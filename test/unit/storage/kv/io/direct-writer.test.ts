/** Writes the segments of a redo log to a real disk, and finds out from the kernel's counters what the page cache has. */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { CounterBlock } from '../../../../../src/common/base/metrics.js';
import { MeteredEngine } from '../../../../../src/program/node/threads/metered-engine.js';
import type { Engine, KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { DirectWriter, suitsDirectWrites } from '../../../../../src/storage/kv/io/direct-writer.js';
import { LmdbEngine, type LmdbOptions } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { recordKey } from '../../../../../src/storage/kv/keys.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';
import { lacks } from '../../../../support/requirements.js';
import { randomFor } from '../../../../support/seed.js';

const MIB = 2 ** 20;
const BLOCK_BYTES = 4096;
const SECTOR_BYTES = 512;
/** A segment holds 14 such values. */
const VALUE_BYTES = MIB / 2;

let root = '';
const engines: LmdbEngine[] = [];

const keyOf = (number: number) => recordKey(new ByteWriter(16), RECORD.JOURNAL, number).copy();
const valueFor = (number: number) => Buffer.alloc(VALUE_BYTES, `<value ${number}>`);
const has = (engine: Engine, number: number) =>
  valueFor(number).equals(engine.get(keyOf(number)) ?? Buffer.of());

function open(name: string, durability: LmdbOptions['durability'] = 'flush'): LmdbEngine {
  engines.push(new LmdbEngine({ path: join(root, name), durability }));
  return engines.at(-1)!;
}

function put(engine: Engine, ...numbers: number[]): void {
  const work = (writer: KvWriter) => {
    for (const number of numbers) writer.put(keyOf(number), valueFor(number));
  };
  engine.write(work, () => undefined);
}

/** Opens an engine whose log has a segment. */
function openBusy(durability?: LmdbOptions['durability']): LmdbEngine {
  const engine = open('live', durability);
  put(engine, 0);
  engine.second();
  return engine;
}

/** Opens a copy of the live database, as a kill would leave it. */
function openKilled(): LmdbEngine {
  fs.cpSync(join(root, 'live'), join(root, 'killed'), { recursive: true });
  return open('killed');
}

/** Returns the number of bytes that `work` has read from the disk. */
function diskBytesOf(work: () => void): number {
  const before = process.resourceUsage().fsRead;
  work();
  return (process.resourceUsage().fsRead - before) * SECTOR_BYTES;
}

/** Calls `before` ahead of each write with O_DIRECT. */
function onDirectWrite(before: () => void): void {
  const { writeSync } = fs;
  vi.spyOn(fs, 'writeSync').mockImplementation((...args: Parameters<typeof writeSync>) => {
    const flags = /flags:\s*(\d+)/.exec(fs.readFileSync(`/proc/self/fdinfo/${args[0]}`, 'utf8'))![1]!;
    if ((Number.parseInt(flags, 8) & fs.constants.O_DIRECT) !== 0) before();
    return writeSync(...args);
  });
  syncBuiltinESMExports();
}

function failWith(code: string): never {
  throw Object.assign(new Error('on purpose'), { code });
}

describe.skipIf(lacks(suitsDirectWrites(tmpdir()) ? undefined : 'they need TMPDIR on ext4 or XFS'))(
  'direct writes',
  () => {
    beforeEach(() => {
      root = fs.mkdtempSync(join(tmpdir(), 'shoal-direct-'));
    });
    afterEach(async () => {
      vi.restoreAllMocks();
      syncBuiltinESMExports();
      for (const engine of engines.splice(0)) await engine.close();
      fs.rmSync(root, { recursive: true });
    });

    it('leave the same bytes as cached ones, with which they alternate within a block', () => {
      const random = randomFor('direct writes');
      const [path, expected] = [join(root, 'file'), Buffer.alloc(12 * MIB, 1)];
      fs.writeFileSync(path, expected);
      const fd = fs.openSync(path, 'r+');
      const writer = DirectWriter.open(fd, wait => wait())!;
      for (let position = 0, number = 2; position < 10 * MIB; number++) {
        const toBoundary = MIB - (position % BLOCK_BYTES);
        const length = random.pick([1, 100, BLOCK_BYTES, 70_000, toBoundary, 1 + random.below(300_000)]);
        const padded = Buffer.alloc(Math.ceil((position + length) / BLOCK_BYTES) * BLOCK_BYTES - position);
        writer.write(padded.fill(`${number},`, 0, length), position);
        expected.set(padded, position);
        const next = random.pick(['write', 'write', 'end', 'flush']);
        if (next === 'end') writer.passToCache();
        if (next === 'flush') writer.passBeforeFlush();
        position += next === 'flush' ? padded.length : length;
        if (next !== 'write') expect(fs.readFileSync(path).equals(expected), `write ${number}`).toBe(true);
      }
      writer.close();
      fs.closeSync(fd);
    });

    it.each([
      ['flush', 8],
      ['async', 0],
    ] as const)(
      'with the durability %s, leave %i MiB of a segment out of the page cache',
      (durability, mib) => {
        const engine = openBusy(durability);
        put(engine, 1, 2, 3, 4, 5);
        engine.write(
          writer => writer.put(Buffer.from('small'), Buffer.of(1)),
          () => undefined,
        );
        expect(diskBytesOf(() => fs.readFileSync(join(root, 'live/redo.1'))) / MIB).toBeCloseTo(mib, 1);
      },
    );

    it('keep an unflushed write across a kill, and need no read to continue behind it', () => {
      const engine = openBusy();
      const write = () => {
        engine.writeUnflushed(writer => writer.put(keyOf(1), valueFor(1)));
        put(engine, 2);
        engine.writeUnflushed(writer => writer.put(keyOf(3), valueFor(3)));
      };
      expect(diskBytesOf(write)).toBe(0);
      const killed = openKilled();
      expect([1, 2, 3].map(number => has(killed, number))).toEqual([true, true, true]);
    });

    it('leave a repeatable write in memory until the next write that must survive', () => {
      const engine = openBusy();
      const write = vi.spyOn(fs, 'writeSync');
      syncBuiltinESMExports();
      engine.writeUnflushed(writer => writer.put(keyOf(1), valueFor(1)), true);
      expect(write).not.toHaveBeenCalled();
      engine.writeUnflushed(writer => writer.put(keyOf(2), valueFor(2)));
      const killed = openKilled();
      expect([1, 2].map(number => has(killed, number))).toEqual([true, true]);
    });

    it.each(['flush', 'async'] as const)(
      'join a prefix and a value of any length with durability %s',
      durability => {
        const engine = openBusy(durability);
        const prefix = Buffer.from('prefix');
        const values = [0, 4000, 16_377, 16_378, 16_379, 4 * 4096 - 42, MIB - 6, MIB].map(bytes =>
          Buffer.alloc(bytes, `<${bytes}>`),
        );
        for (const [at, value] of values.entries())
          engine.write(
            writer => writer.putBehind!(keyOf(at + 1), prefix, value),
            () => undefined,
          );
        const killed = openKilled();
        const wrong = values.filter(
          (value, at) => !Buffer.concat([prefix, value]).equals(killed.get(keyOf(at + 1))!),
        );
        expect(wrong.length).toBe(0);
      },
    );

    it('show a value to the write that has made it', () => {
      const engine = openBusy();
      engine.writeUnflushed(writer => {
        writer.put(keyOf(1), valueFor(1));
        expect(has(engine, 1)).toBe(true);
      });
    });

    it('give way to the page cache while many values are read', () => {
      const engine = openBusy();
      const readsOf = (first: number) => {
        const numbers = Array.from({ length: 10 }, (_, at) => first + at);
        for (const number of numbers) put(engine, number);
        return diskBytesOf(() => expect(numbers.every(number => has(engine, number))).toBe(true));
      };
      expect(readsOf(1)).toBeGreaterThanOrEqual(10 * VALUE_BYTES);
      expect([readsOf(11), readsOf(21)].at(-1)).toBeLessThan(VALUE_BYTES);
    });

    it('give way to the page cache if the device refuses their alignment', () => {
      const engine = openBusy();
      const refuse = vi.fn(() => failWith('EINVAL'));
      onDirectWrite(refuse);
      put(engine, 1, 2, 3, 4, 5);
      expect(refuse).toHaveBeenCalledTimes(1);
      const killed = openKilled();
      expect([1, 2, 3, 4, 5].every(number => has(killed, number))).toBe(true);
    });

    it.each([[[2]], [[2, 3, 4]]])('end the use of the engine if the write of %j finds no space', numbers => {
      const engine = openBusy();
      put(engine, 1);
      onDirectWrite(vi.fn().mockImplementationOnce(() => failWith('ENOSPC')));
      expect(() => put(engine, ...numbers)).toThrow(expect.objectContaining({ code: 'SHOAL_STORAGE_IO' }));
      expect(() => put(engine, 5)).toThrow('not used again');
      const killed = openKilled();
      expect([has(killed, 1), has(killed, 2)]).toEqual([true, false]);
    });

    it('count as the time of a flush, also if they begin during the work', () => {
      const engine = new MeteredEngine(openBusy(), new CounterBlock());
      let nowMs = 0;
      vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
      onDirectWrite(() => (nowMs += 10));
      put(engine, 1, 2, 3, 4, 5);
      expect([engine.flushes, engine.flushMs]).toEqual([1, 30]);
    });
  },
);
