import { expect, it } from 'vitest';
import {
  backupFindings,
  backupMetrics,
  recordBackup,
} from '../../../../../src/admin/ops/backups/last-backup.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { NO_LOG } from '../../../../support/unit/storage/kv/store-harness.js';

it('shows the age of the last backup, and warns only if an age has been set', async () => {
  const records = new Records(undefined, NO_LOG);
  const at = (seconds: number, ageSecondsMax = 0) =>
    ({
      config: { backup: { ageSecondsMax } },
      env: { log: NO_LOG, clock: { wallMs: () => seconds * 1000 } },
    }) as never;
  const seen = async (context: never) => {
    const [age, overdue] = await Promise.all(
      backupMetrics(records, context).map(async one => (await one.get()).values[0]?.value),
    );
    return { age, overdue, finding: backupFindings(records, context)[0]?.what };
  };
  expect(await seen(at(0))).toEqual({});
  expect(await seen(at(0, 60))).toEqual({ overdue: 1, finding: expect.stringContaining('No backup') });
  await recordBackup(records, at(100), { file: 'nightly', bytes: 1 });
  expect(await seen(at(160, 60))).toEqual({ age: 60, overdue: 0 });
  expect(await seen(at(161, 60))).toEqual({
    age: 61,
    overdue: 1,
    finding: expect.stringContaining('61 s old'),
  });
  expect(await seen(at(161))).toEqual({ age: 61 });
});
