import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { SteadyClock } from '../../../../../src/common/base/io/steady-clock.js';
import { PersistentClock } from '../../../../../src/program/node/process/persistent-clock.js';
import { FakeMachine } from '../../../../support/unit/common/base/io/fake-machine.js';

const HOUR = 3_600_000;
let dir: string;
let machine: FakeMachine;
let steps: number[];
const open: PersistentClock[] = [];
beforeEach(() => {
  steps = [];
  dir = mkdtempSync(join(tmpdir(), 'shoal-time-'));
  machine = new FakeMachine();
});
afterEach(async () => {
  for (const persistent of open.splice(0)) await persistent.close();
  rmSync(dir, { recursive: true });
});

const allSaved = () => Promise.all(open.map(persistent => persistent.whenSaved()));

/** `markMs` is the time that the node's store has recorded. */
async function start({ markMs = 0, isClustered = false } = {}) {
  await allSaved();
  const persistent = new PersistentClock(
    dir,
    { info: fields => steps.push(fields.seconds), warn() {} },
    machine,
  );
  open.push(persistent);
  const clock = new SteadyClock(persistent.origin, machine);
  clock.raiseTo(markMs);
  persistent.onStoresOpened(isClustered);
  await allSaved();
  return { persistent, now: () => clock.nowMs(), date: () => clock.dateMs() };
}

describe('time over a restart', () => {
  it('goes on by the wall clock', async () => {
    const before = await start();
    expect(before.now()).toBe(machine.wall);
    await before.persistent.close();
    machine.pass(HOUR);
    expect((await start()).now()).toBe(machine.wall);
  });

  it('does not make up for a clock that was set while the node ran, also after a crash', async () => {
    const before = await start();
    const began = before.now();
    machine.wall += 1000 * HOUR;
    machine.pass(2000);
    before.persistent.tick();
    machine.pass(HOUR);
    expect((await start()).now() - began).toBe(HOUR + 2000);
  });

  it('repeats a failed write of the steps of the wall clock', async () => {
    const { persistent } = await start();
    const file = join(dir, 'clock-steps');
    mkdirSync(file);
    machine.wall += HOUR;
    persistent.tick();
    await allSaved();
    rmSync(file, { recursive: true });
    await persistent.close();
    expect(JSON.parse(readFileSync(file, 'utf8')).periods).toEqual(persistent.dates.periods);
  });

  it('is saved each minute only while the node stores something', async () => {
    const { persistent } = await start();
    const saved = () => readFileSync(join(dir, 'time'), 'utf8');
    const first = saved();
    machine.pass(HOUR / 2);
    persistent.tick();
    await allSaved();
    expect(saved()).toBe(first);
    persistent.writes = () => 1;
    persistent.tick();
    await allSaved();
    expect(saved()).not.toBe(first);
  });

  it('never goes back', async () => {
    const before = await start();
    machine.pass(HOUR);
    before.persistent.tick();
    const last = before.now();
    machine.wall = 1000; // a machine without a battery
    const after = await start();
    expect(after.now()).toBe(last);
    after.persistent.tick();
    machine.wall = 1_800_000_000_000; // it has asked a time server
    machine.pass(5000);
    after.persistent.tick();
    expect((await start()).now() - last).toBe(5000);
  });

  it('goes on from that of the cluster, in all threads and after a crash', async () => {
    const before = await start();
    const nowMs = machine.wall - HOUR;
    before.persistent.hear({ sinceMs: nowMs - HOUR, nowMs });
    expect([before.now(), steps]).toEqual([nowMs, [-3600]]);
    machine.pass(5000);
    expect((await start()).now()).toBe(nowMs + 5000);
  });

  it('goes on from the last entry of a store, without taking that for the age of its time', async () => {
    const markMs = (await start()).now() + 45_000;
    machine.wall -= 24 * HOUR;
    const { persistent } = await start({ markMs });
    expect(persistent.tell()).toEqual({ sinceMs: markMs, nowMs: markMs });
  });

  it('does not follow a node with older data to before that entry', async () => {
    const markMs = machine.wall;
    const { persistent } = await start({ markMs, isClustered: true });
    persistent.hear({ sinceMs: markMs - HOUR, nowMs: markMs - HOUR + 5000 });
    expect(persistent.tell()).toEqual({ sinceMs: markMs - HOUR, nowMs: markMs });
  });

  it.each([
    ['does not follow such a node after it has stored something together with others', true, 0],
    ['follows an older cluster if it has only stored something alone', false, -HOUR],
  ])('%s', async (_, hasPeer, stepMs) => {
    const { persistent, now } = await start({ isClustered: true });
    if (hasPeer) persistent.hear(persistent.tell(), { address: 'b', wallMs: machine.wall });
    for (const writes of [1, 2]) {
      machine.pass(1000);
      persistent.writes = () => writes;
      persistent.tick();
    }
    const beforeMs = now();
    persistent.hear({ sinceMs: beforeMs - 2 * HOUR, nowMs: beforeMs - HOUR });
    expect(now() - beforeMs).toBe(stepMs);
  });

  it('does not count as downtime that an old clock was corrected while the node was stopped', async () => {
    const began = (await start()).now();
    machine.wall -= 1000 * HOUR;
    await start();
    machine.wall += 1000 * HOUR;
    machine.pass(5000);
    expect((await start()).now() - began).toBe(5000);
  });

  it('begins with the clock where nothing is known, or nothing that can be read', async () => {
    writeFileSync(join(dir, 'time'), '{"aheadMs":');
    expect((await start()).now()).toBe(machine.wall);
    expect(JSON.parse(readFileSync(join(dir, 'time'), 'utf8'))).toEqual({ aheadMs: 0, nowMs: machine.wall });
  });
});

describe('dates', () => {
  it('follow a correction of the clock, also for the times before it and after a crash', async () => {
    const before = await start();
    const beganMs = before.now();
    machine.wall += 8 * HOUR;
    before.persistent.tick();
    expect([before.now(), before.date()]).toEqual([beganMs, machine.wall]);
    machine.pass(5000);
    const after = await start();
    expect([after.date(), after.persistent.dates.dateOf(beganMs)]).toEqual([
      machine.wall,
      beganMs + 8 * HOUR,
    ]);
  });

  it('of an earlier run stay as they were when a machine without a battery clock was off', async () => {
    const before = await start();
    const [earlierMs, earlierDate] = [before.now(), machine.wall];
    machine.pass(1000);
    await before.persistent.close();
    machine.wall = 1000;
    const after = await start();
    machine.wall = earlierDate + 8 * HOUR;
    after.persistent.tick();
    for (const { persistent, date } of [after, await start()])
      expect([persistent.dates.dateOf(earlierMs), date()]).toEqual([earlierDate, machine.wall]);
  });

  it('take the offset that an earlier release has saved', async () => {
    writeFileSync(join(dir, 'time'), JSON.stringify({ aheadMs: 8 * HOUR, nowMs: 0 }));
    const { persistent, date } = await start();
    expect([date(), persistent.dates.dateOf(1000)]).toEqual([machine.wall, 8 * HOUR + 1000]);
  });

  it.each([
    ['ignore one wrong clock of three', [HOUR, 0, 0], 0],
    ['follow two clocks of three', [0, HOUR, HOUR], HOUR],
    ['stay while two clocks disagree', [HOUR, 0], 0],
    ['ignore an error of a moment', [400, 400, 400], 0],
  ])('%s', async (_, [ownMs, ...others], aheadMs) => {
    const { persistent, now, date } = await start({ isClustered: true });
    machine.wall += ownMs;
    persistent.tick();
    machine.pass(5000);
    for (const [at, errorMs] of others.entries())
      persistent.hear(persistent.tell(), { address: `node${at}`, wallMs: now() + errorMs });
    persistent.tick();
    expect(date() - now()).toBe(aheadMs);
  });
});
