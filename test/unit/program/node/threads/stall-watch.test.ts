import { describe, expect, it } from 'vitest';
import {
  CounterBlock,
  LOOP_DELAY_SECONDS,
  PACKETS_RECEIVED,
} from '../../../../../src/common/base/metrics.js';
import { StallWatch } from '../../../../../src/program/node/threads/stall-watch.js';

const PUBLISH = 3;
const SERVING = { unserved: false, alarm: false, hung: false };

function watched(role = 'mqtt') {
  const thread = { name: `${role}-0`, role, block: new CounterBlock() };
  let isInDiskWait = false;
  const watch = new StallWatch(() => ({ isAsleep: false, isInDiskWait, switches: 0 }));
  /** Lets the thread behave in one way for some seconds, and returns the verdicts. */
  const pass = (seconds: number, doing: 'serves' | 'loops' | 'handles packets' | 'waits for a disk') => {
    isInDiskWait = doing === 'waits for a disk';
    for (let second = 0; second < seconds; second++) {
      if (doing === 'serves') thread.block.observe(LOOP_DELAY_SECONDS, 0);
      if (doing === 'handles packets') thread.block.values[PACKETS_RECEIVED + PUBLISH]++;
      watch.check([thread]);
    }
    return {
      unserved: watch.unserved.length > 0,
      alarm: watch.lasting.length > 0,
      hung: watch.hung.length > 0,
    };
  };
  return { thread, watch, pass };
}

describe('the stall watch', () => {
  it.each(['mqtt', 'match'])(
    'fails readiness, raises an alarm and fails liveness for a looping %s thread',
    role => {
      const { pass } = watched(role);
      expect(pass(100, 'serves')).toEqual(SERVING);
      expect(pass(4, 'loops')).toEqual(SERVING);
      expect(pass(1, 'loops')).toEqual({ ...SERVING, unserved: true });
      expect(pass(10, 'loops')).toEqual({ unserved: true, alarm: true, hung: false });
      expect(pass(25, 'loops')).toEqual({ unserved: true, alarm: true, hung: true });
      expect(pass(1, 'serves')).toEqual(SERVING);
    },
  );

  it.each(['handles packets', 'waits for a disk'] as const)(
    'never fails liveness for a thread that %s',
    doing => {
      const { pass, watch } = watched();
      pass(1, 'serves');
      for (let round = 0; round < 10; round++) {
        expect(pass(30, 'loops').hung).toBe(false);
        expect(pass(1, doing)).toEqual({ unserved: true, alarm: true, hung: false });
      }
      expect(watch.lasting).toMatchObject([{ name: 'mqtt-0', isInDiskWait: doing === 'waits for a disk' }]);
    },
  );

  it('gives a store more time, and never fails liveness for it', () => {
    const { pass } = watched('apply');
    pass(1, 'serves');
    expect(pass(14, 'loops')).toEqual(SERVING);
    expect(pass(600, 'loops')).toEqual({ unserved: true, alarm: true, hung: false });
  });

  it('ignores a thread that has not begun to serve, and forgets one that is down', () => {
    const { pass, watch } = watched();
    expect(pass(100, 'loops')).toEqual(SERVING);
    pass(1, 'serves');
    expect(pass(100, 'loops').hung).toBe(true);
    watch.check([]);
    expect(pass(1, 'loops')).toEqual(SERVING);
  });
});
