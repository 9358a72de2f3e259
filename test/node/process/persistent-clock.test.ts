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
afterEach(() => {
  for (const persistent of open.splice(0)) persistent.close();
  rmSync(dir, { recursive: true });
});

function start() {
  const persistent = new PersistentClock(dir, { info: fields => steps.push(fields.seconds) }, machine);
  open.push(persistent);
  const clock = new SteadyClock(persistent.origin, machine);
  return { persistent, now: () => clock.nowMs() };
}

describe('time over a restart', () => {
  it('goes on by the wall clock', () => {
    const before = start();
    expect(before.now()).toBe(machine.wall);
    before.persistent.close();
    machine.pass(HOUR);
    expect(start().now()).toBe(machine.wall);
  });

  it('does not make up for a clock that was set while the node ran, also after a crash', () => {
    const before = start();
    const began = before.now();
    machine.wall += 1000 * HOUR;
    machine.pass(2000);
    before.persistent.saveIfChanged();
    machine.pass(HOUR);
    expect(start().now() - began).toBe(HOUR + 2000);
  });

  it('is saved each minute only while the node stores something', () => {
    const { persistent } = start();
    const saved = () => readFileSync(join(dir, 'time'), 'utf8');
    const first = saved();
    machine.pass(HOUR / 2);
    persistent.saveIfChanged();
    expect(saved()).toBe(first);
    persistent.writes = () => 1;
    persistent.saveIfChanged();
    expect(saved()).not.toBe(first);
  });

  it('never goes back', () => {
    const before = start();
    machine.pass(HOUR);
    before.persistent.saveIfChanged();
    const last = before.now();
    machine.wall = 1000; // a machine without a battery
    const after = start();
    expect(after.now()).toBe(last);
    after.persistent.saveIfChanged();
    machine.wall = 1_800_000_000_000; // it has asked a time server
    machine.pass(5000);
    after.persistent.saveIfChanged();
    expect(start().now() - last).toBe(5000);
  });

  it('goes on from that of the cluster, in all threads and after a crash', () => {
    const before = start();
    const nowMs = machine.wall - HOUR;
    before.persistent.hear({ sinceMs: nowMs - HOUR, nowMs });
    expect([before.now(), steps]).toEqual([nowMs, [-3600]]);
    machine.pass(5000);
    expect(start().now()).toBe(nowMs + 5000);
  });

  it('begins with the clock where nothing is known, or nothing that can be read', () => {
    writeFileSync(join(dir, 'time'), '{"aheadMs":');
    expect(start().now()).toBe(machine.wall);
    expect(JSON.parse(readFileSync(join(dir, 'time'), 'utf8'))).toEqual({ aheadMs: 0, nowMs: machine.wall });
  });
});
