import { expect, it, vi } from 'vitest';
import { CounterBlock } from '../../../../../src/common/base/metrics.js';
import { MemoryWatch, memoryWatchInput } from '../../../../../src/program/node/process/memory-watch.js';

const MIB = 2 ** 20;
const LIMIT = { bytes: 2048 * MIB, isConfigured: true };
const thread = vi.hoisted(() => ({
  nowMs: 0,
  collectionMs: 0,
  collectedMs: 0,
  garbageBytes: 0,
  residentMib: 1500,
  releases: 0,
}));

vi.mock('node:v8', () => ({
  getHeapStatistics: () => ({ total_physical_size: 500 * MIB + thread.garbageBytes, external_memory: 0 }),
}));
vi.mock('../../../../../src/common/base/io/steady-clock.js', () => ({ monotonicMs: () => thread.nowMs }));
vi.mock('../../../../../src/common/base/io/resident-memory.js', () => ({
  anonymousBytes: () => thread.residentMib * MIB,
  groupUsages: () => [],
  limitingCgroups: () => [],
}));
vi.mock('../../../../../src/program/node/process/garbage.js', () => ({
  collectGarbage(releasesPages: boolean) {
    if (releasesPages) thread.releases++;
    thread.nowMs += thread.collectionMs;
    thread.collectedMs += thread.collectionMs;
    thread.garbageBytes = 0;
  },
}));

/** Returns the share of a minute that a thread spends in forced collections, if one is due after every 100 ms of work. */
function collectingShare(collectionMs: number): number {
  Object.assign(thread, { nowMs: 0, collectionMs, collectedMs: 0, garbageBytes: 0, residentMib: 1500 });
  const watch = new MemoryWatch(memoryWatchInput(LIMIT, 4, 0), 0, new CounterBlock());
  watch.close();
  while (thread.nowMs < 60_000) {
    watch.measure();
    thread.nowMs += 100;
    thread.garbageBytes += 64 * MIB;
  }
  return thread.collectedMs / thread.nowMs;
}

it('long collections take a quarter of the time', () => expect(collectingShare(500)).toBeCloseTo(0.25, 1));

it('short collections are not postponed', () => expect(collectingShare(10)).toBeCloseTo(10 / 110, 2));

it.each([
  { limitMib: 192, residentMib: 150, releases: 1 },
  { limitMib: 192, residentMib: 130, releases: 0 },
  { limitMib: 1920, residentMib: 1500, releases: 0 },
])('with $residentMib of $limitMib MiB, an idle thread returns its free pages $releases times', row => {
  Object.assign(thread, { collectionMs: 0, residentMib: row.residentMib, releases: 0 });
  const limit = { bytes: row.limitMib * MIB, isConfigured: false };
  const watch = new MemoryWatch(memoryWatchInput(limit, 4, 0), 0, new CounterBlock());
  watch.close();
  for (let second = 0; second < 60; second++, thread.nowMs += 1000) watch.measure();
  expect(thread.releases).toBe(row.releases);
});
