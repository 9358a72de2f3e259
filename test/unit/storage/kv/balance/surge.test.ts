import { describe, expect, it } from 'vitest';
import { afterSurgeMs, SurgeMeter } from '../../../../../src/storage/kv/balance/surge.js';

describe('a surge of commands', () => {
  it('lasts while their rate is twice the usual one, which it becomes after ten minutes', () => {
    const meter = new SurgeMeter();
    const readings = [
      [0, 150, undefined],
      [1, 5000, 1],
      [2, 20_000, 1],
      [3, 3000, 1],
      [4, 100, undefined],
      [6, 700, 6],
      [600_006, 700, undefined],
      [600_007, 1300, undefined],
      [600_008, 1400, 600_008],
      [600_009, 300, undefined],
      [600_010, 600, 600_010],
    ];
    for (const [nowMs, rate, sinceMs] of readings)
      expect(meter.update(rate, nowMs), `at ${nowMs}`).toBe(sinceMs);
  });

  it('delays the spreading of large ranges only', () => {
    const delayOf = (sessions: number) => afterSurgeMs({ surgeSinceMs: 0, load: { sessions } });
    expect([10_000, 50_000, 1_000_000].map(delayOf)).toEqual([0, 120_000, 600_000]);
    expect(afterSurgeMs({ load: { sessions: 1_000_000 } })).toBe(Number.NEGATIVE_INFINITY);
  });
});
