import { describe, expect, it } from 'vitest';
import { slowStores } from '../../../../../src/admin/ops/storage/stores-doctor.js';
import type { DelaySample } from '../../../../../src/storage/kv/balance/slowness.js';
import { StoreManagers } from '../../../../support/unit/storage/kv/balance/store-managers.js';

const WELL = { flushMs: 2, stallMs: 0 };
const SLOW_DISK = { ...WELL, flushMs: 500 };
const RANGES = [1, 2, 3];

/** Three stores, each of which leads one range. */
function open() {
  const world = new StoreManagers();
  world.cluster.found(1, '', 'g');
  world.cluster.found(2, 'g', 'p');
  world.cluster.found(3, 'p');
  for (const manager of world.managers) {
    manager.isSettled = true;
    for (const { name } of manager.balancerLoop.states())
      manager.balancerLoop.setRunning(name, name === 'leader-spread');
  }
  /** A store without a sample stands for an older release. */
  const run = (seconds: number, ...samples: DelaySample[]) => {
    for (let second = 0; second < seconds; second++) {
      for (const [at, sample] of samples.entries()) world.managers[at].measured(sample);
      world.look();
      world.cluster.run(1_000);
    }
    return RANGES.map(range => world.leader(range));
  };
  const leaders = run(6);
  expect(leaders.toSorted()).toEqual([0, 1, 2]);
  const findings = () => slowStores(world.managers[1].statuses.view()).map(({ what }) => what);
  return { run, leaders, findings };
}

describe('a leader', () => {
  it.each([
    ['disk', SLOW_DISK, 'a flush takes about 512 ms'],
    ['process', { ...WELL, stallMs: 300 }, 'keeps standing still'],
  ])('with a slow %s is named, hands over, and leads again only when it is well', (_, slow, words) => {
    const { run, findings } = open();
    expect(run(8, slow, WELL, WELL)).not.toContain(0);
    expect(findings()).toEqual([expect.stringContaining(words)]);
    expect(run(20, { ...slow, flushMs: undefined }, WELL, WELL)).not.toContain(0);
    expect(run(18, WELL, WELL, WELL)).toContain(0);
    expect(findings()).toEqual([]);
  });

  it('is blamed beside saturated disks only if its own is much slower', () => {
    const { run, leaders, findings } = open();
    const follower = { ...WELL, flushMs: 20, saturatedFlushMs: 300 };
    expect(run(10, { ...follower, flushMs: 200 }, follower, follower)).toEqual(leaders);
    expect(findings()).toEqual([]);
    expect(run(8, { ...WELL, flushMs: 2000, saturatedFlushMs: 2000 }, follower, follower)).not.toContain(0);
  });

  it('stays beside an older release, through a brief delay, and when all disks are slow', () => {
    const { run, leaders } = open();
    expect(run(8, SLOW_DISK, WELL)).toEqual(leaders);
    run(3, WELL, WELL, WELL);
    expect(run(5, SLOW_DISK, WELL, WELL)).toEqual(leaders);
    run(5, WELL, WELL, WELL);
    expect(run(8, SLOW_DISK, SLOW_DISK, SLOW_DISK)).toEqual(leaders);
  });
});
