import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { CommonTime } from '../../../../src/common/base/common-time.js';

const EPOCH_MS = 1_800_000_000_000;
const DAY_MS = 86_400_000;
const skew = fc.integer({ min: -DAY_MS, max: DAY_MS });

class World {
  nowMs = 0;

  start(skewMs: number): CommonTime {
    return new CommonTime(() => this.nowMs, Float64Array.of(EPOCH_MS + skewMs));
  }

  /** Both speak at once, and hear each other later. */
  exchange(one: CommonTime, other: CommonTime, delayMs: number): void {
    const told = [one.tell(), other.tell()];
    this.nowMs += delayMs;
    one.hear(told[1]);
    other.hear(told[0]);
  }
}

describe('the time of a cluster', () => {
  it('is taken over by a newcomer, and not moved by it', async () => {
    await fc.assert(
      fc.property(skew, fc.nat(10_000), (skewMs, aloneMs) => {
        const world = new World();
        const member = world.start(0);
        world.nowMs += 10_010;
        const newcomer = world.start(skewMs);
        world.nowMs += aloneMs;
        world.exchange(member, newcomer, 1);
        expect(member.nowMs()).toBe(EPOCH_MS + world.nowMs);
        expect(member.nowMs() - newcomer.nowMs()).toBeOneOf([0, 1]);
      }),
    );
  });

  it('is agreed on by nodes that start together, however slow the way between them', async () => {
    await fc.assert(
      fc.property(skew, fc.nat(2000), fc.nat(400), (skewMs, apartMs, delayMs) => {
        const world = new World();
        const one = world.start(0);
        world.nowMs += apartMs;
        const other = world.start(skewMs);
        for (let second = 0; second < 4; second++, world.nowMs += 1000) world.exchange(one, other, delayMs);
        expect(Math.abs(one.nowMs() - other.nowMs())).toBeLessThanOrEqual(delayMs);
      }),
    );
  });

  it('passes as time does while every node is replaced, again and again', () => {
    const world = new World();
    let last = world.start(0);
    for (let generation = 1; generation <= 100; generation++) {
      world.nowMs += 10_000;
      const next = world.start(generation % 2 === 0 ? DAY_MS : -DAY_MS);
      for (let round = 0; round < 10; round++) world.exchange(last, next, 0);
      last = next;
    }
    expect(last.nowMs()).toBe(EPOCH_MS + world.nowMs);
  });

  it('does not go back for a packet that comes late', () => {
    const world = new World();
    const time = world.start(0);
    const told = time.tell();
    world.nowMs += 60_000;
    expect([time.hear(told), time.nowMs()]).toEqual([0, EPOCH_MS + 60_000]);
  });
});
