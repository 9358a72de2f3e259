import { execFileSync, spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import type { KvReader, KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { freeBytesOf } from '../../../../../src/storage/kv/io/disk.js';
import type { Damage } from '../../../../../src/storage/kv/io/lmdb-check.js';
import { LmdbEngine, type LmdbOptions } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { SHORT_LIVED } from '../../../../../src/storage/kv/io/log-segments.js';
import { PAGE_BYTES } from '../../../../../src/storage/kv/io/page-size.js';
import { salvageDatabase } from '../../../../../src/storage/kv/io/rewrite.js';
import { RECORD_RANGE_AT, readOrdered53, recordKey } from '../../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';
import { lacks } from '../../../../support/requirements.js';

const CORRUPT = expect.objectContaining({ code: 'SHOAL_STORAGE_CORRUPT' });
/** A segment holds 14 such values. */
const VALUE_BYTES = 512 * 1024;
const LONG = { tags: ['long'] };

let root = '';
let isMounted = false;
const engines: LmdbEngine[] = [];

beforeEach(() => {
  root = fs.mkdtempSync(join(tmpdir(), 'shoal-segments-'));
  // A disk that seems slow would get its segments later.
  vi.spyOn(performance, 'now').mockReturnValue(1);
});
afterEach(async () => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  for (const engine of engines.splice(0)) await engine.close();
  if (isMounted) execFileSync('umount', ['-l', root]);
  isMounted = false;
  fs.rmSync(root, { recursive: true });
});

function open(name = 'live', options: Partial<LmdbOptions> = {}): LmdbEngine {
  engines.push(new LmdbEngine({ path: join(root, name), durability: 'flush', ...options }));
  return engines.at(-1)!;
}

const keyOf = (number: number) => recordKey(new ByteWriter(16), RECORD.JOURNAL, number).copy();
const valueFor = (number: number) => Buffer.alloc(VALUE_BYTES, `<value ${number}>`);
const numbers = (first: number, last: number) =>
  Array.from({ length: last - first + 1 }, (_, at) => first + at);
const filesOf = (name = 'live') => fs.readdirSync(join(root, name)).filter(file => file.startsWith('redo'));
const isInDataFile = (number: number) =>
  fs.readFileSync(join(root, 'live/data.mdb')).includes(`<value ${number}>`);
/** Copies the open database to `killed`, as a kill would leave it. */
const kill = () => fs.cpSync(join(root, 'live'), join(root, 'killed'), { recursive: true });

/** Writes the values from `first` to `last`, and removes each after `kept` further ones. */
function append(engine: LmdbEngine, first: number, last = first, kept = last): LmdbEngine {
  for (const number of numbers(first, last))
    engine.write(
      writer => {
        writer.put(keyOf(number), valueFor(number));
        if (number - kept >= first) writer.remove(keyOf(number - kept));
      },
      () => undefined,
    );
  return engine;
}

/** Opens an engine whose log has a segment. The value 1 is in its data file. */
function openBusy(): LmdbEngine {
  const engine = append(open(), 1);
  engine.second();
  return engine;
}

/** Returns the numbers of the intact values. */
function numbersIn(reader: KvReader): number[] {
  return entriesIn(reader, SHORT_LIVED).map(([key, value]) => {
    const number = readOrdered53(key, RECORD_RANGE_AT);
    return valueFor(number).equals(value) ? number : Number.NaN;
  });
}

async function salvage(): Promise<{ saved: number[]; lost: unknown[] }> {
  const lost: Damage[] = [];
  await salvageDatabase(join(root, 'killed'), join(root, 'saved'), damage => lost.push(damage));
  return {
    saved: numbersIn(open('saved')),
    lost: lost.map(({ key }) => key && readOrdered53(key, RECORD_RANGE_AT)),
  };
}

describe('the segments of a redo log', () => {
  it('begin only in a busy second', () => {
    const engine = open();
    engine.write(
      writer => writer.put(keyOf(1), Buffer.of(1)),
      () => undefined,
    );
    engine.second();
    expect(filesOf()).toEqual(['redo.log']);
    append(engine, 2).second();
    expect(filesOf()).toEqual(['redo.1']);
  });

  it('keep values out of the data file, show them to all readers, and end at an orderly stop', async () => {
    const engine = append(openBusy(), 2, 16);
    expect([filesOf(), isInDataFile(2)]).toEqual([['redo.1', 'redo.2'], false]);
    kill();
    const snapshot = engine.snapshot();
    for (const reader of [engine, snapshot, open('killed', { isReadOnly: true })]) {
      expect(numbersIn(reader)).toEqual(numbers(1, 16));
      expect(valueFor(2).equals(reader.get(keyOf(2))!)).toBe(true);
    }
    snapshot.close();
    await engine.close();
    expect([filesOf(), numbersIn(open())]).toEqual([[], numbers(1, 16)]);
  });

  it('are reused once their values are deleted', LONG, () => {
    const engine = append(openBusy(), 2, 100, 3);
    expect([filesOf(), isInDataFile(50)]).toEqual([['redo.1', 'redo.2'], false]);
    kill();
    for (const one of [engine, open('killed')]) expect(numbersIn(one)).toEqual([1, 98, 99, 100]);
  });

  it('share a value between two keys, unless it lies in an older segment than the previous one', async () => {
    const engine = append(openBusy(), 2, 32);
    const linked: boolean[] = [];
    engine.writeUnflushed(writer => {
      for (const number of [1, 2, 20, 32]) linked.push(writer.link!(keyOf(100 + number), keyOf(number)));
      for (const number of numbers(1, 32)) writer.remove(keyOf(number));
    });
    expect(linked).toEqual([false, false, true, true]);
    append(engine, 33, 70, 1);
    expect(isInDataFile(20)).toBe(false);
    kill();
    await engine.close();
    for (const one of [open(), open('killed')])
      expect([20, 32].map(number => valueFor(number).equals(one.get(keyOf(100 + number))!))).toEqual([
        true,
        true,
      ]);
  });

  it('change before the large pages of a commit leave no room for a value', () => {
    const engine = append(open('live', { pageBytes: PAGE_BYTES.large }), 1);
    engine.second();
    for (const number of numbers(2, 150))
      engine.writeUnflushed(writer => writer.put(keyOf(number), Buffer.alloc(VALUE_BYTES / 4, '<small>')));
    expect(filesOf().length).toBeGreaterThan(2);
    expect(fs.readFileSync(join(root, 'live/data.mdb')).includes('<small>')).toBe(false);
  });

  it('are at most twelve, and then pass their oldest values to the data file', LONG, () => {
    const engine = append(openBusy(), 2, 200);
    expect([filesOf().length, isInDataFile(2), isInDataFile(100)]).toEqual([12, true, false]);
    kill();
    for (const one of [engine, open('killed')]) expect(numbersIn(one)).toEqual(numbers(1, 200));
    expect(filesOf('killed')).toEqual([]);
  });

  it('forget the values of a write that has failed', LONG, () => {
    const engine = openBusy();
    const fail = () =>
      engine.writeUnflushed(writer => {
        writer.put(keyOf(1), valueFor(2));
        throw new Error('on purpose');
      });
    expect(fail).toThrow('on purpose');
    append(engine, 3);
    kill();
    for (const one of [engine, open('killed')]) expect(numbersIn(one)).toEqual([1, 3]);
  });

  it.each(['a write', 'a commit'])('are never flushed again after the flush of %s has failed', async what => {
    const engine = append(openBusy(), 2);
    const flush = vi.spyOn(fs, 'fdatasyncSync').mockImplementationOnce(() => {
      throw Object.assign(new Error('on purpose'), { code: 'ENOSPC' });
    });
    syncBuiltinESMExports();
    const write = () =>
      engine.write(
        writer => {
          writer.put(keyOf(3), valueFor(3));
          if (what === 'a commit') writer.put(Buffer.from('large'), valueFor(0));
        },
        () => expect.unreachable(),
      );
    expect(write).toThrow(expect.objectContaining({ code: 'SHOAL_STORAGE_IO' }));
    expect(write).toThrow('not used again');
    engine.second();
    await engine.close();
    expect(flush).toHaveBeenCalledTimes(1);
    expect(numbersIn(open()).slice(0, 2)).toEqual([1, 2]);
  });

  it('are committed within a second when another program has deleted one', LONG, () => {
    const engine = append(openBusy(), 2, 16);
    fs.rmSync(join(root, 'live/redo.1'));
    engine.second();
    kill();
    expect(numbersIn(open('killed'))).toEqual(numbers(1, 16));
  });

  it('make a flipped bit an error, and salvage saves all other values', LONG, async () => {
    append(openBusy(), 2, 16);
    kill();
    const bytes = fs.readFileSync(join(root, 'killed/redo.1'));
    bytes[bytes.lastIndexOf('<value 3>')]! ^= 1;
    fs.writeFileSync(join(root, 'killed/redo.1'), bytes);
    expect(await salvage()).toEqual({ saved: [1, 2, ...numbers(4, 16)], lost: [3] });
    expect(() => open('killed')).toThrow(CORRUPT);
  });

  it.each([
    ['missing', (file: string) => fs.rmSync(file)],
    ['replaced', (file: string) => fs.copyFileSync(join(root, 'killed/redo.2'), file)],
  ])('make a %s file an error, and salvage names its values', LONG, async (_, change) => {
    append(openBusy(), 2, 16);
    kill();
    change(join(root, 'killed/redo.1'));
    expect(await salvage()).toEqual({ saved: [1, 16], lost: numbers(2, 15) });
    expect(() => open('killed')).toThrow(CORRUPT);
  });

  it('also take the values of a write that is committed at once', () => {
    const work = (writer: KvWriter) => {
      writer.put(Buffer.from('large'), Buffer.alloc(100_000));
      writer.put(keyOf(2), valueFor(2));
    };
    openBusy().write(work, () => undefined);
    kill();
    expect([isInDataFile(2), numbersIn(open('killed'))]).toEqual([false, [1, 2]]);
  });

  it('keep their values on a disk that fills up suddenly, and end when there is room', LONG, ({ skip }) => {
    isMounted = spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=540m', 'tmpfs', root]).status === 0;
    if (lacks(isMounted ? undefined : 'only root can mount a small disk')) skip();
    const engine = append(openBusy(), 2, 28);
    kill();
    execFileSync('fallocate', ['-l', `${freeBytesOf(root)}`, join(root, 'filler')]);
    engine.second();
    const restarted = open('killed');
    for (const one of [engine, restarted]) expect(numbersIn(one)).toEqual(numbers(1, 28));
    expect([filesOf().length, filesOf('killed').length]).toEqual([2, 2]);
    // A deletion needs little room, and frees a whole segment.
    engine.writeUnflushed(writer => {
      for (const number of numbers(2, 15)) writer.remove(keyOf(number));
    });
    engine.second();
    expect([filesOf(), numbersIn(engine)]).toEqual([[], [1, ...numbers(16, 28)]]);
    fs.rmSync(join(root, 'filler'));
    restarted.second();
    expect([filesOf('killed'), numbersIn(restarted)]).toEqual([[], numbers(1, 28)]);
  });
});
