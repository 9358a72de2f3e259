/**
 * Cuts the power of an engine whose log has segments, while it creates, fills, reuses and deletes them, and while it
 * writes a buffer back in steps. After each cut, the database must be exactly as some write has left it.
 */
import { spawnSync } from 'node:child_process';
import { basename, join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { LmdbEngine } from '../../../src/storage/kv/io/lmdb-engine.js';
import { logFilesIn } from '../../../src/storage/kv/io/redo-log.js';
import { latin1 } from '../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../src/storage/kv/kv.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { HUNG_MS } from '../../support/hung.js';
import { COUNT_KEY, changesOf } from '../../support/long/power/busy-writes.js';
import { CachedDisk } from '../../support/long/power/cached-disk.js';
import { type DiskEvent, Recording } from '../../support/long/power/recording.js';
import { engineEdit, withSmallSegments } from '../../support/long/power/small-segments.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import type { Edit } from '../../support/sim/mutation.js';

const RUNS = 3;
const ALL = { start: Buffer.of(0x10), end: Buffer.of(0xff) };

/** The log has segments but takes no steps, as it does on a disk that has become fuller since they began. */
const WITHOUT_STEPS: Edit[] = [
  {
    file: 'src/storage/kv/io/write-policy',
    from: 'this.allowsSteps = this.spaceBytes >= DISK_BYTES_MIN.firstSegment',
    to: 'this.allowsSteps = false',
  },
  { file: 'src/storage/kv/io/write-policy', from: 'isBusy && this.allowsSteps', to: 'isBusy' },
];
const WITH_STEPS: Edit[] = [];

const FAULTS = [
  [
    'a commit does not flush its segment',
    WITHOUT_STEPS,
    engineEdit('this.flush(); this.commitAll', 'this.commitAll'),
  ],
  ['a full segment is not flushed', WITHOUT_STEPS, engineEdit('this.flush(); if (buffer', 'if (buffer')],
  [
    'a segment is reused with its values',
    WITHOUT_STEPS,
    engineEdit('if (freed) segments.copy', 'if (false) segments.copy'),
  ],
  [
    'a segment is deleted with its values',
    WITHOUT_STEPS,
    engineEdit('() => this.commitValuesOf(older)', '() => this.commit()'),
  ],
  ['an extent is closed without a flush', WITH_STEPS, engineEdit('this.flush(); if (buffer', 'if (buffer')],
  ['a segment is reused while the buffer links to it', WITH_STEPS, engineEdit('...this.linked,', '')],
  [
    'the first step drops the extents',
    WITH_STEPS,
    engineEdit('isLast ? this.frozenExtents : 0', 'this.frozenExtents'),
  ],
  [
    'the last step drops newer extents',
    WITH_STEPS,
    engineEdit('isLast ? this.frozenExtents', 'isLast ? Infinity'),
  ],
] as const;

/** The disk seems short of space whenever a write-back runs, and has room for a new log at once. */
const WINDING_DOWN: Edit[] = [
  {
    file: 'src/storage/kv/io/write-policy',
    from: 'isDiskShort: isShort',
    to: 'isDiskShort: writeBack !== undefined',
  },
  { file: 'src/storage/kv/io/write-policy', from: 'LOG_RETRY_SECONDS = 60', to: 'LOG_RETRY_SECONDS = 0' },
];

/** Each segment after the first is created in advance, in pieces. */
const SLOW_DISK: Edit = {
  file: 'src/storage/kv/io/log-segments',
  from: 'SLOW_CREATION_MS = 750',
  to: 'SLOW_CREATION_MS = 0',
};

const recordings: Recording[] = [];
const changes: ReturnType<typeof changesOf>[] = [];

/** Records a process that is killed in each run, and stops in order after the last one. */
async function record(durability: string, ...edits: Edit[]): Promise<DiskEvent[]> {
  const faults = edits.filter(edit => ![...WITHOUT_STEPS, ...WINDING_DOWN, SLOW_DISK].includes(edit));
  const random = randomFor(`kills of a busy store with ${durability}`);
  const recording = new Recording();
  recordings.push(recording);
  await withSmallSegments('test/support/long/power/busy-store', edits, script => {
    for (let run = 1; run <= RUNS; run++) {
      const isKilled = run < RUNS && faults.length === 0;
      const env = { ...recording.env, RECORDER_EVENTS: `${isKilled ? 900 + random.below(300) : -1}` };
      const acknowledged = run === 1 ? 0 : recording.events().filter(({ kind }) => kind === 'puback').length;
      const words = [script, join(recording.root, 'db'), durability, `${acknowledged}`];
      const { signal, stderr } = spawnSync(process.execPath, [...words, isKilled ? '1000' : '120'], { env });
      if (faults.length === 0) expect([signal, `${stderr}`]).toEqual([isKilled ? 'SIGKILL' : null, '']);
    }
  });
  return recording.events();
}

const nameOf = ({ kind, file }: DiskEvent) => `${kind} ${basename(file).replace(/\d+$/, 'N')}`.trim();

/** Groups the positions after the first PUBACK by their events and the next ones, so that each step of a write gets cuts. */
function momentsOf(events: readonly DiskEvent[]): Map<string, number[]> {
  const moments = new Map<string, number[]>();
  let phase = '';
  for (const [at, event] of events.slice(0, -1).entries()) {
    if (event.kind === 'puback') phase = 'serving';
    if (phase === '') continue;
    if (event.kind === 'start') phase = 'replaying';
    const name = `${phase}: ${nameOf(event)}, ${nameOf(events[at + 1]!)}`;
    if (!moments.has(name)) moments.set(name, []);
    moments.get(name)!.push(at);
  }
  return moments;
}

function stateAfter(writes: number): Map<string, Buffer> {
  const state = new Map<string, Buffer>();
  for (let number = 1; number <= writes; number++)
    for (const [key, value] of (changes[number] ??= changesOf(number)))
      if (value === undefined) state.delete(latin1(key));
      else state.set(latin1(key), value);
  return state;
}

/** Recovers a database, checks all its entries, and returns the number of writes that it has kept. */
async function writesIn(path: string): Promise<number> {
  const engine = new LmdbEngine({ path, durability: 'flush', mustExist: true });
  try {
    const writes = Number(latin1(engine.get(COUNT_KEY) ?? Buffer.from('0')));
    const [entries, state] = [entriesIn(engine, ALL), stateAfter(writes)];
    const wrong = entries.filter(([key, value]) => !state.get(latin1(key))?.equals(value));
    expect([entries.length, wrong.length], 'entries, and wrong ones').toEqual([state.size, 0]);
    await engine.close();
    expect(logFilesIn(path)).toEqual([]);
    return writes;
  } finally {
    await engine.close();
  }
}

/** Returns the number of acknowledged writes that `count` power cuts lose together. Each moment gets a cut in turn. */
function lossOf(events: readonly DiskEvent[], count: number): Promise<number> {
  const random = randomFor('power cuts of a busy store');
  const moments = [...momentsOf(events).values()];
  const cuts = Array.from({ length: Math.max(count, moments.length) }, (_, at) =>
    random.pick(moments[at % moments.length]!),
  );
  return lossAt(events, cuts);
}

/** Like `lossOf`, with one cut right after each commit of the data file. */
function lossAfterCommits(events: readonly DiskEvent[]): Promise<number> {
  const isCommit = (at: number) => nameOf(events[at]!) === 'synced write data.mdb';
  return lossAt(events, [...momentsOf(events).values()].flat().filter(isCommit));
}

async function lossAt(events: readonly DiskEvent[], cuts: number[]): Promise<number> {
  const random = randomFor('the disk after power cuts');
  const [disk, path] = [new CachedDisk(), recordings[0]!.afterCut];
  let [acknowledged, next, lost] = [0, 0, 0];
  for (const cut of cuts.sort((one, other) => one - other)) {
    for (; next <= cut; next++) {
      disk.apply(events[next]!);
      if (events[next]!.kind === 'puback') acknowledged++;
    }
    disk.writeAfterCut(path, random);
    lost += Math.max(0, acknowledged - (await writesIn(join(path, 'db'))));
  }
  return lost;
}

describe.skipIf(lacksProc() || lacksProgram('cc'))(
  'a log with segments after a power cut',
  { timeout: HUNG_MS + cases(30_000) },
  () => {
    afterAll(() => {
      for (const recording of recordings) recording.close();
    });

    it('has all that was acknowledged, at each step of a write, a commit and a replay', SMOKE, async () => {
      const events = await record('flush', ...WITHOUT_STEPS);
      expect([...momentsOf(events).keys()]).toEqual(
        expect.arrayContaining([
          'serving: create redo.N, write redo.N',
          'serving: synced write data.mdb, unlink redo.log',
          'serving: write redo.N, flush redo.N',
          'serving: flush redo.N, write data.mdb',
          'serving: synced write data.mdb, write redo.N',
          'serving: unlink redo.N, write data.mdb',
          'replaying: flush redo.N, write data.mdb',
          'replaying: synced write data.mdb, unlink redo.N',
        ]),
      );
      expect(await lossOf(events, cases(100))).toBe(0);
    });

    it('has all that was acknowledged, at each step of a write-back', SMOKE, async () => {
      const events = await record('flush');
      expect([...momentsOf(events).keys()]).toEqual(
        expect.arrayContaining([
          'serving: puback, write data.mdb',
          'serving: flush data.mdb, synced write data.mdb',
          'replaying: create redo.N, write redo.N',
        ]),
      );
      expect(await lossOf(events, cases(100))).toBe(0);
    });

    it('has all that was acknowledged while the log winds down between writes', SMOKE, async () => {
      const events = await record('flush', ...WINDING_DOWN);
      expect([...momentsOf(events).keys()]).toEqual(
        expect.arrayContaining([
          'serving: unlink redo.N, write redo.N',
          'serving: create redo.log, write redo.log',
        ]),
      );
      expect(await lossOf(events, cases(100))).toBe(0);
    });

    it('has all that was acknowledged while segments are created in pieces', SMOKE, async () => {
      expect(await lossOf(await record('flush', SLOW_DISK), cases(100))).toBe(0);
    });

    it.each([
      ['without', WITHOUT_STEPS],
      ['with', WITH_STEPS],
    ])('lacks only its newest writes with durability async, %s steps', async (_, edits) => {
      expect(await lossOf(await record('async', ...edits), cases(100))).toBeGreaterThan(0);
    });

    it('has a value of each key that a write-back leaves out, after each commit', async () => {
      expect(await lossAfterCommits(await record('flush'))).toBe(0);
      // With this durability the newest writes may be lost, but the database is still as one write has left it.
      await lossAfterCommits(await record('async'));
    });

    it('is found damaged if the last step does not flush the keys that it leaves out', async () => {
      const events = await record('async', engineEdit('if (isLast) this.flush();', ''));
      await expect(lossAfterCommits(events)).rejects.toThrow(/wrong ones/);
    });

    it.each(FAULTS)('is found damaged if %s', async (_, edits, fault) => {
      await expect(lossOf(await record('flush', ...edits, fault), 600)).rejects.toThrow(
        /wrong ones|db\/redo\.\w+: /,
      );
    });
  },
);
