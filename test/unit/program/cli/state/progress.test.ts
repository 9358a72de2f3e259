import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Backoff } from '../../../../../src/program/cli/state/backoff.js';
import { PROGRESS_INTERVAL_MS, Progress } from '../../../../../src/program/cli/state/progress.js';

let nowMs = 0;
beforeEach(() => {
  vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
});
afterEach(() => vi.restoreAllMocks());

it("a transfer fails after a minute of waiting, however long the command's own work has taken", async () => {
  const backoff = new Backoff();
  for (let round = 0; round < 2; round++) {
    backoff.reset();
    nowMs += 3_600_000;
    await backoff.wait('nothing has happened');
  }
  nowMs += 61_000;
  await expect(backoff.wait('nothing has happened')).rejects.toThrow('for 60 s');
});

it('the progress is shown in bytes, also while no timer can run', async () => {
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  await Progress.during(async progress => {
    progress.begin('loading', 2 ** 30);
    progress.add(2 ** 20);
    nowMs += PROGRESS_INTERVAL_MS;
    progress.add(2 ** 20);
  });
  expect(write.mock.calls).toEqual([['shoalmq: loading: 2.0 MiB of 1.0 GiB so far\n']]);
});

it('the progress of an unattended job is not shown', async () => {
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  await Progress.during(async progress => {
    progress.begin('reading');
    nowMs += PROGRESS_INTERVAL_MS;
    progress.add(2 ** 20);
  }, true);
  expect(write).not.toHaveBeenCalled();
});
