import { describe, expect, it } from 'vitest';
import { RANK } from '../../../../../src/cluster/underlay/admission/conflicts.js';
import { Harness, record } from '../../../../support/unit/cluster/underlay/harness.js';

/** Starts host a with data and without statuses. It remembers host b, and its seed s has begun other data alone. */
function besideEmptiedSeed(isReplicated: boolean): Harness {
  const keySpaces = [{ name: 1, keySpaceId: 1, isWritten: true, isOwn: true }];
  const data = {
    store: 1,
    isReplicated,
    keySpaces: () => keySpaces,
    hostOf: () => 0,
    hasStatusOn: () => false,
    missingHosts: () => (isReplicated ? [0] : []),
  };
  const harness = new Harness(1, 'test', { data, remembered: [record('b').address] });
  const seed = record('s');
  harness.machine.setSeeds([seed.address]);
  harness.claims.set('s', {
    store: 2,
    keySpaces: [{ name: 1, keySpaceId: 2, isWritten: true }],
    hasYielded: false,
  });
  return harness.hear('s', {
    kind: 'conflict',
    why: 'data',
    record: seed,
    rank: RANK.ALONE,
    reply: true,
    owner: '',
  });
}

describe('a host whose only seed has returned with other data', () => {
  it('yields only if its own data has no replicas', () => {
    expect(besideEmptiedSeed(false).machine.conflicts.yielded).toMatchObject({ kind: 'data' });
    expect(besideEmptiedSeed(true).machine.conflicts.yielded).toBeUndefined();
  });

  it('asks the members that it remembers', () => {
    expect(besideEmptiedSeed(true).run(1_000).take()).toContain('b -> join a@0 to anybody, reply');
  });
});
