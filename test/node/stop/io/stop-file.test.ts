import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { ByteWriter } from '../../../../src/base/bytes.js';
import { writeLeftWill } from '../../../../src/contract/stop.js';
import { StopFile } from '../../../../src/node/stop/stop-file.js';
import { leftWillsIn } from '../../../../src/offline/offline.js';
import { unpack } from '../../../cluster/stored/data.js';
import { NO_LOG } from '../../../kv/store-harness.js';

const STOP_SECONDS = 1_700_000_000;

// The times are seconds after the stop began: those of two files, and the last moment at which a node ran.
it.each([
  ['nothing has run since', '0.7.0', { stop: 1, token: -60, ran: 2 }, true],
  ['an old release has run briefly', '0.7.0', { stop: 1, token: 5, ran: 8 }, false],
  ['an old release was killed after its start', '0.7.0', { stop: 1, token: 5, ran: 4 }, false],
  ['the directory is a copy', '0.7.0', { stop: 30, token: 31, ran: 2 }, true],
  ['an old release has run before the copy', '0.7.0', { stop: 9001, token: 9000, ran: 3600 }, false],
  ['an old release has refused the format', '0.8.0', { stop: 1, token: -60, ran: 3600 }, true],
])('the record of a stop is judged if %s', async (_, release, times, isCurrent) => {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-stop-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const dataDir = join(folder, 'data');
  unpack(release, dataDir);
  const ranUntil = (seconds: number) =>
    writeFileSync(
      join(dataDir, 'time'),
      JSON.stringify({ aheadMs: 0, nowMs: (STOP_SECONDS + seconds) * 1000 }),
    );
  const wills = new ByteWriter();
  writeLeftWill(wills, 'tenant\0client', Buffer.from('will'));
  const file = new StopFile(dataDir, NO_LOG);
  await file.write({
    stop: { atMs: STOP_SECONDS * 1000, defersWills: true },
    abandoned: 0,
    wills: wills.view(),
  });
  writeFileSync(join(dataDir, 'version'), '3\n');
  writeFileSync(join(dataDir, 'admin.token'), '');
  utimesSync(join(dataDir, 'stop'), 0, STOP_SECONDS + times.stop);
  utimesSync(join(dataDir, 'admin.token'), 0, STOP_SECONDS + times.token);
  ranUntil(times.ran);

  expect(await leftWillsIn(dataDir, expect.unreachable)).toHaveLength(Number(isCurrent));
  expect((await file.takeOver()) !== undefined).toBe(isCurrent);
  ranUntil(86_400);
  expect((await file.takeOver()) !== undefined, 'after a start that has failed').toBe(isCurrent);
});
