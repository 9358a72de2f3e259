import { describe, expect, it } from 'vitest';
import { WillChecks } from '../../../../src/broker/session-dict/will-checks.js';
import { TIMINGS } from '../../../../src/common/base/timings.js';

const { claimWaitMs, refuseAfterMs } = TIMINGS;

/** Host 1 of three, whose host 3 has a newer connection of every client. */
class Rig {
  nowMs = 0;
  isSuperseded: boolean | undefined;
  private readonly asked: [host: number, id: number][] = [];
  readonly checks = new WillChecks({
    self: 1,
    nowMs: () => this.nowMs,
    isSilent: () => false,
    request: (host, id) => this.asked.push([host, id]),
  });

  constructor() {
    this.checks.hosts([2, 3]);
    this.checks.add({ key: 'a', connectedMs: 0, done: isSuperseded => (this.isSuperseded = isSuperseded) });
  }

  /** Lets time pass while the given hosts answer, and returns the verdict so far. */
  run(forMs: number, answering: readonly number[]): boolean | undefined {
    for (const endMs = this.nowMs + forMs; this.nowMs < endMs; this.nowMs += claimWaitMs / 10) {
      this.checks.tick();
      this.checks.turn();
      for (const [host, id] of this.asked.splice(0))
        if (answering.includes(host)) this.checks.onResponse(host, id, host === 3);
    }
    return this.isSuperseded;
  }
}

describe('the check of a will', () => {
  it('ends within the wait of a claim although one host is silent', () => {
    expect(new Rig().run(claimWaitMs / 2, [1, 2])).toBe(false);
  });

  it('waits for a limited time on a host that is cut off', () => {
    const rig = new Rig();
    expect([rig.run(refuseAfterMs, [1]), rig.run(2 * claimWaitMs, [1])]).toEqual([undefined, false]);
    expect(rig.checks.size).toBe(0);
  });

  it.each<[string, (rig: Rig) => unknown]>([
    ['a cut', rig => rig.run(3 * claimWaitMs, [1])],
    ['a long stall', rig => (rig.nowMs += 3 * refuseAfterMs)],
    ['the loss of all members', ({ checks }) => [checks.hosts([]), checks.hosts([2])]],
  ])('waits for the host that returns last after %s', (_, fault) => {
    const rig = new Rig();
    fault(rig);
    expect(rig.run(2 * claimWaitMs, [1, 2])).toBeUndefined();
    rig.checks.hosts([2, 3]);
    expect(rig.run(claimWaitMs, [1, 2, 3])).toBe(true);
  });
});
