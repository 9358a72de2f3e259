import { describe, expect, it } from 'vitest';
import { WorkLimit } from '../../../../../src/broker/mqtt/thread/work-limit.js';
import { WorkLimits } from '../../../../../src/broker/mqtt/thread/work-limits.js';

const TICK_MS = 100;

/** A limit whose waiters each begin one piece of work. */
function open(limitMin: number) {
  const limit = new WorkLimit(limitMin, () => {});
  const tickets: number[] = [];
  const begun: string[] = [];
  const offer = (tenant: string, count = 1) => {
    const onSlot = () => {
      begun.push(tenant);
      tickets.push(limit.begin());
    };
    for (let at = 0; at < count; at++)
      if (limit.isReached) limit.wait(tenant, { onSlot });
      else onSlot();
  };
  const finish = (count = tickets.length) => {
    for (const ticket of tickets.splice(0, count)) limit.end(ticket);
    limit.serve();
  };
  const tick = (count = 1) => {
    for (let at = 0; at < count; at++) {
      limit.tick(TICK_MS, 50);
      limit.serve();
    }
  };
  return { limit, tickets, begun, offer, finish, tick };
}

describe('a limit of work in progress', () => {
  it('serves the lines of the tenants in turn', () => {
    const { begun, offer, finish } = open(2);
    offer('storm', 100);
    offer('quiet', 2);
    finish();
    finish();
    expect(begun).toEqual(['storm', 'storm', 'storm', 'quiet', 'storm', 'quiet']);
  });

  it('ends its line when slots are free, however many join it in a turn', () => {
    const { limit, offer, finish } = open(2000);
    offer('a', 2001);
    finish(0);
    offer('a', 1000);
    finish();
    expect(limit.hasWaiters).toBe(false);
  });

  it('grows while work ends quickly, and returns to its minimum when that takes long', () => {
    const { tickets, offer, finish, tick } = open(4);
    offer('a', 100_000);
    for (let ticks = 0; ticks < 20; ticks++) {
      for (let round = 0; round < 10; round++) finish();
      tick();
    }
    expect(tickets).toHaveLength(64);
    for (let ticks = 0; ticks < 40; ticks++) {
      finish();
      tick();
    }
    expect(tickets).toHaveLength(4);
  });

  it('lets ever more work pass stalled work, and forgets that when the stall ends', () => {
    const { tickets, offer, finish, tick } = open(4);
    offer('a', 1000);
    const counts = Array.from({ length: 6 }, () => {
      tick(5);
      return tickets.length;
    });
    expect(counts).toEqual([8, 16, 28, 48, 80, 132]);
    finish();
    expect(tickets).toHaveLength(4);
  });

  it('stops counting stalled work although newer work ends beside it', () => {
    const { limit, tickets, offer, finish, tick } = open(8);
    const stalled = Array.from({ length: 7 }, () => limit.begin());
    tick();
    offer('other', 1000);
    for (let round = 0; round < 4; round++) {
      expect(tickets).toHaveLength(1);
      finish();
      tick();
    }
    expect(tickets).toHaveLength(8);
    for (const ticket of stalled) limit.end(ticket);
    expect(limit.count).toBe(8);
  });

  it('does not take slow work for stalled', () => {
    const { tickets, offer, finish, tick } = open(4);
    offer('a', 1000);
    for (let round = 0; round < 20; round++) {
      tick(4);
      finish(1);
    }
    expect(tickets).toHaveLength(4);
  });

  it('gives waiters a share while work that cannot wait keeps it reached', () => {
    const { limit, begun, offer } = open(2);
    const others = Array.from({ length: 10 }, () => limit.begin());
    offer('a', 100);
    for (let round = 0; round < 20; round++) {
      others.push(limit.begin());
      limit.end(others.shift()!);
      limit.serve();
    }
    expect(begun).toHaveLength(10);
  });
});

describe('the limits of a thread', () => {
  /** Runs a store that answers after `roundTripMs` under a light load and after 200 ms in a storm. Returns the storm's requests in progress. */
  function requestsInStorm(roundTripMs: number): number {
    const limits = new WorkLimits(1, () => {});
    const { storeRequests } = limits;
    let nowMs = 0;
    let open = [];
    const run = (ms, answerMs, isWanted) => {
      for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 10) {
        for (const { ticket, dueMs } of open) if (dueMs <= nowMs) storeRequests.end(ticket);
        open = open.filter(({ dueMs }) => dueMs > nowMs);
        while (isWanted()) open.push({ ticket: storeRequests.begin(), dueMs: nowMs + answerMs });
        if (nowMs % TICK_MS === 0) limits.tick(nowMs);
      }
    };
    run(10_000, roundTripMs, () => open.length < 10);
    run(10_000, 200, () => !storeRequests.isReached);
    return open.length;
  }

  it('tell a store that is always slow from one that has a queue', () => {
    expect(requestsInStorm(10)).toBe(512);
    expect(requestsInStorm(200)).toBe(16 * 512);
  });
});
