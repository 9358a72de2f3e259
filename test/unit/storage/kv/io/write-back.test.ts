import { execFileSync, spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { afterEach, beforeEach, describe, expect, it, type TestContext, vi } from 'vitest';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import { warnOfLeftLogs } from '../../../../../src/program/node/stop/left-logs.js';
import type { KvReader, KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { DataFile } from '../../../../../src/storage/kv/io/data-file.js';
import { freeBytesOf } from '../../../../../src/storage/kv/io/disk.js';
import { KEY_FORMAT } from '../../../../../src/storage/kv/io/format.js';
import { LmdbEngine, type LmdbOptions } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { PAGE_BYTES, pageBytesFor } from '../../../../../src/storage/kv/io/page-size.js';
import { logFilesIn } from '../../../../../src/storage/kv/io/redo-log.js';
import { compactDatabase, salvageDatabase } from '../../../../../src/storage/kv/io/rewrite.js';
import { latin1 } from '../../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { lacks } from '../../../../support/requirements.js';
import { NO_LOG } from '../../../../support/unit/storage/kv/store-harness.js';

const ALL = { start: Buffer.from('a'), end: Buffer.from('z') };
const CORRUPT = expect.objectContaining({ code: 'SHOAL_STORAGE_CORRUPT' });
const LONG = { tags: ['long'] };
/** A store with this memory has buffers of 2 MiB, which hold twenty writes of `report`. */
const MEMORY_BYTES = 128 * 2 ** 20;

let root = '';
let isMounted = false;
let reports = 0;
const states = new Map<string, string>();
const engines: LmdbEngine[] = [];

beforeEach(() => {
  root = fs.mkdtempSync(join(tmpdir(), 'shoal-write-back-'));
  // The number and the size of the steps then do not depend on the speed of the machine.
  vi.spyOn(performance, 'now').mockReturnValue(1);
  reports = 0;
  states.clear();
});
afterEach(async () => {
  vi.restoreAllMocks();
  for (const engine of engines.splice(0)) await engine.close(0);
  if (isMounted) execFileSync('umount', ['-l', root]);
  isMounted = false;
  fs.rmSync(root, { recursive: true });
});

function open(name = 'live', options: Partial<LmdbOptions> = {}): LmdbEngine {
  const engine = new LmdbEngine({
    path: join(root, name),
    durability: 'flush',
    memoryBytes: MEMORY_BYTES,
    pageBytes: PAGE_BYTES.large,
    ...options,
  });
  engine.second();
  engines.push(engine);
  return engine;
}

/** Makes writes in each of which some devices of a fleet replace their states, in scattered order. */
function report(engine: LmdbEngine, writes: number, devices = 100, fleet = 5000): LmdbEngine {
  const work = (writer: KvWriter) => {
    for (let left = devices; left > 0; left--) {
      const [key, state] = [`device/${(++reports * 7919) % fleet}/state`, `<${reports}>`.padEnd(1024)];
      writer.get(Buffer.from(key));
      writer.put(Buffer.from(key), Buffer.from(state));
      states.set(key, state);
    }
  };
  for (let left = writes; left > 0; left--) engine.write(work, () => undefined);
  return engine;
}

/** Opens an engine in the middle of its first write-back. */
const openMidway = () => report(open(), 30);
const logOf = (name = 'live') => fs.readdirSync(join(root, name)).filter(file => file.startsWith('redo'));
/** Copies the open database to `killed`, as a kill would leave it. */
const kill = () => fs.cpSync(join(root, 'live'), join(root, 'killed'), { recursive: true });

function expectStates(reader: KvReader, expected = states): void {
  const entries = entriesIn(reader, ALL);
  const wrong = entries.filter(([key, value]) => expected.get(latin1(key)) !== latin1(value));
  expect([entries.length, wrong.length], 'entries, and wrong ones').toEqual([expected.size, 0]);
}

/** Reads a data file without its log. Release 0.9.0 refuses all formats above 5. */
async function dataFileOf(name: string): Promise<{ format: number; keys: number }> {
  const file = new DataFile(join(root, name), true);
  const found = { format: file.get(KEY_FORMAT)![4]!, keys: entriesIn(file, ALL).length };
  await file.close();
  return found;
}

async function salvage(): Promise<string[]> {
  const lost: string[] = [];
  await salvageDatabase(join(root, 'killed'), join(root, 'saved'), ({ what }) => lost.push(what));
  return lost;
}

function mountDisk({ skip }: TestContext): void {
  isMounted = spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=800m', 'tmpfs', root]).status === 0;
  if (lacks(isMounted ? undefined : 'only root can mount a small disk')) skip();
}

/** Takes the free space as another program would. */
function fill(name: string, leftMib = 0): void {
  execFileSync('fallocate', ['-l', `${freeBytesOf(root) - leftMib * 2 ** 20}`, join(root, name)]);
}

/** Lets each look at the clock take half a second, so that a call has time for only one step. */
function slowDownDisk(): void {
  let nowMs = 0;
  vi.spyOn(performance, 'now').mockImplementation(() => (nowMs += 500));
}

it("the size of pages changes only on request, in a compaction and on a cluster's new disk", async () => {
  expect([pageBytesFor('auto', root, true), pageBytesFor('large', root, true)]).toEqual([undefined, 16_384]);
  await report(open(), 1).close();
  for (const asked of [undefined, PAGE_BYTES.small]) {
    await compactDatabase(join(root, 'live'), undefined, asked);
    const engine = open();
    expect(engine.fileSizes().pageBytes).toBe(asked ?? PAGE_BYTES.large);
    expectStates(engine);
    await engine.close();
  }
});

describe('a write-back', () => {
  it('leaves a part of the changes in the data file, and shows all of them to each reader', async () => {
    const engine = openMidway();
    kill();
    const { format, keys } = await dataFileOf('killed');
    expect([format, keys > 0, keys < 2000]).toEqual([6, true, true]);
    expect(await salvage()).toEqual([]);
    for (const reader of [engine, open('killed', { isReadOnly: true }), open('saved')]) expectStates(reader);
    const [snapshot, before] = [engine.snapshot(), new Map(states)];
    expectStates(report(engine, 40));
    expectStates(snapshot, before);
    snapshot.close();
    await engine.close();
    expect([logOf(), await dataFileOf('live')]).toEqual([[], { format: 2, keys: states.size }]);
  });

  it.each(['device/N/state', 'device/N'])('rarely writes busy keys such as %s', async pattern => {
    const engine = open('live', { memoryBytes: 2 ** 29 });
    const rewrite = (first: number) => (writer: KvWriter) => {
      for (let device = first; device < first + 100; device++) {
        const [key, state] = [pattern.replace('N', `${1000 + device}`), `<${++reports}>`.padEnd(1024)];
        writer.get(Buffer.from(key));
        writer.put(Buffer.from(key), Buffer.from(state));
        states.set(key, state);
      }
    };
    const round = () => {
      for (let first = 0; first < 2200; first += 100) engine.writeUnflushed(rewrite(first));
    };
    round();
    const put = vi.spyOn(DataFile.prototype, 'put');
    for (let left = 10; left > 0; left--) round();
    // Two buffers have been written back, and each had all keys.
    expect(put.mock.calls.length).toBeLessThan(0.8 * 2 * 2200);
    kill();
    for (const reader of [engine, open('killed')]) expectStates(reader);
  });

  it('rarely writes large busy values, although each brings a new key for its expiry', () => {
    const engine = open('live', { memoryBytes: 2 ** 31 });
    const rewrite = (first: number) => (writer: KvWriter) => {
      for (let device = first; device < first + 30; device++) {
        const [key, state] = [`device/${1000 + device}`, `<${++reports}>`.padEnd(10_000)];
        writer.get(Buffer.from(key));
        writer.put(Buffer.from(key), Buffer.from(state));
        writer.remove(Buffer.from(`~due/${1e6 + reports - 300}`));
        writer.put(Buffer.from(`~due/${1e6 + reports}`), Buffer.alloc(0));
        states.set(key, state);
      }
    };
    const round = () => {
      for (let first = 0; first < 300; first += 30) engine.writeUnflushed(rewrite(first));
    };
    round();
    round();
    const put = vi.spyOn(DataFile.prototype, 'put');
    for (let left = 5; left > 0; left--) round();
    expect(put.mock.calls.filter(([, value]) => value.length === 10_000).length).toBeLessThanOrEqual(300);
    kill();
    for (const reader of [engine, open('killed')]) expectStates(reader);
  });

  it('is not needed by a small store, which thus creates no segments', () => {
    expectStates(report(open(), 500, 10, 300));
    expect(logOf()).toEqual(['redo.log']);
  });

  it('takes one step for a write on a slow disk, and says that it is behind', () => {
    const engine = report(open(), 21);
    slowDownDisk();
    const [commit, put] = [vi.spyOn(DataFile.prototype, 'commit'), vi.spyOn(DataFile.prototype, 'put')];
    expect(report(engine, 1, 600).isBehind).toBe(true);
    let writes = 1;
    for (; engine.isBehind; writes++) report(engine, 1, 0);
    expect(commit).toHaveBeenCalledTimes(writes);
    expect(put.mock.calls.length).toBeLessThanOrEqual(256 * writes);
  });

  it('creates each segment in pieces on a slow disk, which a crash may leave unfinished', async () => {
    let nowMs = 0;
    vi.spyOn(performance, 'now').mockImplementation(() => (nowMs += 1000));
    const engine = open();
    const logBytes = () =>
      logFilesIn(join(root, 'live')).reduce((sum, file) => sum + fs.statSync(file).size, 0);
    report(engine, 1);
    const growths: number[] = [];
    for (let write = 0; write < 40; write++) {
      const before = logBytes();
      report(engine, 1);
      if (write === 3) {
        kill();
        expect(await salvage()).toEqual([]);
        expectStates(open('killed'));
      }
      growths.push(logBytes() - before);
    }
    expect(logOf()).toContain('redo.2');
    // The write that wants the first segment adds a second piece.
    expect(Math.max(...growths)).toBeLessThanOrEqual(2 * 512 * 1024);
    expectStates(engine);
    await engine.close();
    expect(logOf()).toEqual([]);
  });

  it('bounds the log, also for an owner that does not slow down', LONG, () => {
    slowDownDisk();
    expectStates(report(open(), 60, 1000));
    // One of them is the next segment, which a slow disk gets in advance.
    expect(logOf().length).toBeLessThanOrEqual(5);
  });

  it('is left to the next start if a stop has no time, and goes on while the store serves', async () => {
    await openMidway().close(0);
    const { keys } = await dataFileOf('live');
    await open().close(0);
    expect((await dataFileOf('live')).keys).toBeLessThan(keys + 300);
    const engine = report(open(), 25);
    expectStates(engine);
    await engine.close(0);
    await compactDatabase(join(root, 'live'));
    expect(logOf()).toEqual([]);
    expectStates(open());
  });

  it('bounds the replay of a store that keeps crashing', LONG, async () => {
    for (let starts = 0; starts < 30; starts++) {
      await report(open(), 3).close(0);
      expect(logOf().length).toBeLessThan(20);
    }
    expectStates(open());
  });

  it('that a stop leaves unfinished is logged', async () => {
    const warn = vi.fn();
    const check = () =>
      warnOfLeftLogs(loadConfig({ env: {}, set: [`node.dataDir=${root}`] }), { ...NO_LOG, warn });
    await report(open('ranges'), 30).close(0);
    check();
    await open('ranges').close();
    check();
    expect(warn.mock.calls).toEqual([
      [{ folders: [join(root, 'ranges')] }, expect.stringContaining('redo.* hold data')],
    ]);
  });

  it('is finished by a quiet store', async () => {
    const engine = openMidway();
    for (let seconds = 0; seconds < 40; seconds++) engine.second();
    kill();
    expect((await dataFileOf('killed')).keys).toBe(states.size);
  });

  it('frees the space of a deleted replica within seconds in a busy store', () => {
    const engine = openMidway();
    engine.writeUnflushed(writer => {
      for (const key of states.keys()) writer.remove(Buffer.from(key));
      writer.reclaimSoon!();
    });
    for (let seconds = 0; seconds < 20; seconds++) report(engine, 1, 2).second();
    const { fileBytes, unusedBytes } = engine.fileSizes();
    expect(fileBytes - unusedBytes).toBeLessThan(256 * 1024);
  });

  it('logs a write that is larger than a segment, and forgets one that has failed', LONG, () => {
    const engine = openMidway();
    const fail = (writer: KvWriter) => {
      for (const key of states.keys()) writer.remove(Buffer.from(key));
      throw new Error('on purpose');
    };
    expect(() => engine.writeUnflushed(fail)).toThrow('on purpose');
    expectStates(engine);
    report(engine, 1, 20_000, 50_000);
    kill();
    expectStates(open('killed'));
  });

  it('is finished within a second when another program has deleted a file of the log', () => {
    const engine = openMidway();
    fs.rmSync(join(root, 'live/redo.1'));
    engine.second();
    kill();
    expectStates(open('killed'));
  });

  it('makes a missing segment an error, which salvage names', LONG, async () => {
    openMidway();
    kill();
    fs.rmSync(join(root, 'killed/redo.1'));
    expect(() => open('killed')).toThrow(CORRUPT);
    expect(await salvage()).toEqual([expect.stringContaining('lost with redo.1')]);
  });

  it('makes damage to the last record of a closed extent an error, and salvage saves the other writes', async () => {
    openMidway();
    kill();
    const bytes = fs.readFileSync(join(root, 'killed/redo.1'));
    bytes[bytes.lastIndexOf('/state')]! ^= 1;
    fs.writeFileSync(join(root, 'killed/redo.1'), bytes);
    expect(() => open('killed')).toThrow(CORRUPT);
    expect(await salvage()).toEqual([expect.stringContaining('redo.1: it lacks 1 of')]);
    expect(entriesIn(open('saved'), ALL).length).toBeGreaterThanOrEqual(states.size - 100);
  });

  it('has room for full buffers on a disk that fills up suddenly, also at the next start', LONG, context => {
    mountDisk(context);
    const engine = report(open('live', { memoryBytes: 2 ** 32 }), 80, 500, 100_000);
    kill();
    fill('first');
    engine.second();
    fill('second');
    for (const reader of [engine, open('killed')]) expectStates(reader);
    expect([logOf(), logOf('killed')]).toEqual([[], []]);
  });
});

describe('on a disk that gets tight', () => {
  const LARGE = { memoryBytes: 2 ** 32 };

  /** Returns the most commits that one call has made until the log had no segments. `write` must call the engine once. */
  function commitsUntilEnd(engine: LmdbEngine, write: () => void): number {
    const commit = vi.spyOn(DataFile.prototype, 'commit');
    engine.second();
    let most = commit.mock.calls.length;
    for (let writes = 0; engine.hasUpkeep; writes++) {
      expect(writes, 'the log ends under load').toBeLessThan(1000);
      commit.mockClear();
      write();
      most = Math.max(most, commit.mock.calls.length);
    }
    expect(logOf()).toEqual([]);
    return most;
  }

  it.for([
    ['short', 200],
    ['full', 0],
  ] as const)(
    'the log ends in single steps, between which writes go on, if space is %s',
    ([, leftMib], context) => {
      mountDisk(context);
      const engine = report(open('live', LARGE), 30);
      fill('filler', leftMib);
      slowDownDisk();
      const before = reports;
      expect(commitsUntilEnd(engine, () => report(engine, 1, engine.isBehind ? 0 : 50))).toBeLessThanOrEqual(
        2,
      );
      expect(reports - before).toBeGreaterThan(500);
      expectStates(engine);
    },
  );

  it('the log also ends for an owner that does not slow down', LONG, context => {
    mountDisk(context);
    const engine = report(open('live', LARGE), 30);
    fill('filler', 200);
    slowDownDisk();
    commitsUntilEnd(engine, () => report(engine, 1, 1000));
    expectStates(engine);
  });

  it('the released reserve does not count as free while the changes need it', context => {
    mountDisk(context);
    const engine = report(open('live', LARGE), 30);
    fill('filler');
    slowDownDisk();
    engine.second();
    expect([freeBytesOf(root) > 0, engine.freeBytes()]).toEqual([true, 0]);
  });

  it('a start leaves the replayed changes to later steps', async context => {
    mountDisk(context);
    await report(open('live', LARGE), 30).close(0);
    fill('filler', 200);
    slowDownDisk();
    const commit = vi.spyOn(DataFile.prototype, 'commit');
    const engine = open('live', LARGE);
    expect(commit.mock.calls.length).toBeLessThanOrEqual(2);
    commitsUntilEnd(engine, () => report(engine, 1, 0));
    expectStates(engine);
  });

  /** Returns an engine on a compacted file of 200,000 devices, which has buffered the states of 10,000 from `first` on. */
  async function openCompacted(stateBytes: number, first: number): Promise<LmdbEngine> {
    const add = (engine: LmdbEngine, from: number, count: number) =>
      engine.writeUnflushed(writer => {
        for (let device = from; device < from + count; device++)
          writer.put(Buffer.from(`device/${(device * 7919) % 1_000_003}/state`), Buffer.alloc(stateBytes));
      });
    const creator = open('live', {}, 0);
    add(creator, 0, 200_000);
    await creator.close();
    await compactDatabase(join(root, 'live'));
    const engine = open('live', LARGE);
    for (let write = 0; write < 100; write++) add(engine, first + 100 * write, 100);
    return engine;
  }

  it(
    'the reserve has room for new keys that split the full pages of a compacted file',
    LONG,
    async context => {
      mountDisk(context);
      const engine = await openCompacted(200, 200_000);
      fill('filler');
      engine.second();
      expect(logOf()).toEqual([]);
      expect(entriesIn(engine, ALL)).toHaveLength(210_000);
    },
  );

  it(
    'the room for page splits counts as free, and shrinks once the buffered keys do not need it',
    LONG,
    async context => {
      mountDisk(context);
      const engine = await openCompacted(500, 0);
      const reserveMib = () => fs.statSync(join(root, 'live/redo.reserve')).size / 2 ** 20;
      const heldMib = reserveMib();
      expect(engine.unusedReserveBytes).toBeGreaterThan(100 * 2 ** 20);
      // With the room, the disk has more than the 256 MiB that segments need.
      fill('filler', 200);
      engine.second();
      expect(reserveMib()).toBe(heldMib);
      for (let second = 0; second < 5; second++) engine.second();
      expect(reserveMib()).toBeLessThan(heldMib - 20);
      expect([engine.hasUpkeep, logOf().some(file => /\d$/.test(file))]).toEqual([false, true]);
    },
  );
});
