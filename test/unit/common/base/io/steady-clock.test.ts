import { describe, expect, it } from 'vitest';
import { MACHINE, originOf, SteadyClock } from '../../../../../src/common/base/io/steady-clock.js';
import { FakeMachine } from '../../../../support/unit/common/base/io/fake-machine.js';

describe('time that passes', () => {
  it('does not jump when the clock is set', () => {
    const machine = new FakeMachine();
    const clock = new SteadyClock(originOf(machine.wall, machine), machine);
    const began = clock.nowMs();
    expect(began).toBe(1_700_000_000_000);
    machine.wall -= 3_600_000;
    expect(clock.nowMs() - began).toBe(0);
    machine.pass(250);
    machine.wall += 7_200_000;
    expect(clock.nowMs() - began).toBe(250);
  });

  it('goes on while the machine sleeps, and is noticed at the first look after it', () => {
    const machine = new FakeMachine();
    const clock = new SteadyClock(originOf(machine.wall, machine), machine);
    const began = clock.elapsedMs();
    machine.sleep(400);
    expect(clock.elapsedMs() - began).toBeCloseTo(400, -1.1);
    machine.sleep(8 * 3_600_000);
    machine.wall += 500_000; // set as well, on waking
    expect(clock.elapsedMs() - began).toBeCloseTo(8 * 3_600_000 + 400, -1.1);
  });

  it('is the same for a thread that starts later', () => {
    const machine = new FakeMachine();
    const origin = originOf(machine.wall, machine);
    const first = new SteadyClock(origin, machine);
    machine.sleep(60_000);
    machine.pass(1000);
    machine.wall += 1_000_000;
    const second = new SteadyClock(origin, machine);
    expect(Math.abs(first.nowMs() - second.nowMs())).toBeLessThanOrEqual(10);
  });

  it('is the same in all threads, and gains nothing, if the uptime has only whole seconds', () => {
    const machine = new FakeMachine();
    machine.uptimeMs = () => Math.floor(machine.up / 1000) * 1000;
    machine.pass(990);
    const origin = originOf(machine.wall, machine);
    const threads = [100, 300, 500].map(ms => {
      machine.pass(ms);
      return new SteadyClock(origin, machine);
    });
    expect(threads.map(clock => clock.nowMs() - machine.wall)).toEqual([0, 0, 0]);
    machine.sleep(60_000);
    const errors = threads.map(clock => {
      machine.pass(300);
      return clock.nowMs() - machine.wall;
    });
    expect(errors).toEqual([errors[0], errors[0], errors[0]]);
    expect(Math.abs(errors[0])).toBeLessThan(1000);
  });

  it('follows the real monotonic clock from its origin', () => {
    const beforeMs = performance.now();
    const clock = new SteadyClock(originOf(1_000_000), MACHINE);
    const nowMs = clock.nowMs();
    // The bounds are readings of the same clock, and one millisecond allows for rounding.
    expect(nowMs).toBeGreaterThanOrEqual(1_000_000 - 1);
    expect(nowMs).toBeLessThanOrEqual(1_000_000 + (performance.now() - beforeMs) + 1);
  });
});
