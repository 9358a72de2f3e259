import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { SteadyClock } from '../../../src/base/io/steady-clock.js';
import { PersistentClock } from '../../../src/node/process/persistent-clock.js';
import { FakeMachine } from '../../base/io/fake-machine.js';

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

async function start() {
  await allSaved();
  const persistent = new PersistentClock(dir, { info: fields => steps.push(fields.seconds) }, machine);
  open.push(persistent);
  await allSaved();
  const clock = new SteadyClock(persistent.origin, machine);
  return { persistent, now: () => clock.nowMs() };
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
    before.persistent.saveIfChanged();
    machine.pass(HOUR);
    expect((await start()).now() - began).toBe(HOUR + 2000);
  });

  it('is saved each minute only while the node stores something', async () => {
    const { persistent } = await start();
    const saved = () => readFileSync(join(dir, 'time'), 'utf8');
    const first = saved();
    machine.pass(HOUR / 2);
    persistent.saveIfChanged();
    await allSaved();
    expect(saved()).toBe(first);
    persistent.writes = () => 1;
    persistent.saveIfChanged();
    await allSaved();
    expect(saved()).not.toBe(first);
  });

  it('never goes back', async () => {
    const before = await start();
    machine.pass(HOUR);
    before.persistent.saveIfChanged();
    const last = before.now();
    machine.wall = 1000; // a machine without a battery
    const after = await start();
    expect(after.now()).toBe(last);
    after.persistent.saveIfChanged();
    machine.wall = 1_800_000_000_000; // it has asked a time server
    machine.pass(5000);
    after.persistent.saveIfChanged();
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

  it('begins with the clock where nothing is known, or nothing that can be read', async () => {
    writeFileSync(join(dir, 'time'), '{"aheadMs":');
    expect((await start()).now()).toBe(machine.wall);
    expect(JSON.parse(readFileSync(join(dir, 'time'), 'utf8'))).toEqual({ aheadMs: 0, nowMs: machine.wall });
  });
});
