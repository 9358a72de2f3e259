import { expect, it } from 'vitest';
import { judgeSpace } from '../../../../src/integrations/archive/space.js';

const MIB = 2 ** 20;

it.each([
  { disk: "the stores' disk", free: 5000, archive: 1000, space: 'plenty' },
  { disk: "the stores' disk", free: 5000, archive: 4900, space: 'tight' },
  { disk: "the stores' disk", free: 5000, archive: 5001, space: 'full' },
  { disk: "the stores' disk", free: 380, archive: 0, space: 'full' },
  { disk: 'another disk', free: 380, archive: 9000, space: 'plenty' },
  { disk: 'another disk', free: 100, archive: 9000, space: 'tight' },
  { disk: 'another disk', free: 15, archive: 9000, space: 'full' },
])('$disk with $free MiB free and an archive of $archive MiB is $space', ({ disk, free, archive, space }) => {
  const use = { freeBytes: free * MIB, archiveBytes: archive * MIB, totalBytes: 20_000 * MIB };
  expect(judgeSpace({ ...use, isShared: disk !== 'another disk' })).toBe(space);
});
