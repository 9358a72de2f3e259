/** The record of the cluster's last backup, with its report, its finding and its metrics. */
import { z } from 'zod';
import { prefixOf, type RecordKind, type Records } from '../../../broker/records/records.js';
import { type Data, model } from '../../../common/base/data.js';
import { duration } from '../../../common/base/duration.js';
import type { FeatureContext } from '../../control/control.js';
import { type Finding, wrong } from '../../control/finding.js';
import { type CollectedMetric, collected } from '../../control/metrics.js';

export const backupFileSchema = z.object({
  file: z.string().max(4096).describe('The path on the machine that ran the command.'),
  bytes: z.int().min(0),
});
const lastBackupSchema = backupFileSchema.extend({
  atMs: z.number().describe('The time at which the checked file was reported.'),
});

export const backupsSchema = model('Backups', {
  last: lastBackupSchema.optional(),
  ageMs: z.number().optional(),
  ageSecondsMax: z.int().describe('The value of backup.ageSecondsMax on the asked node.'),
  isOverdue: z.boolean().describe('True if an age is set, and no backup is that recent.'),
  queuedDiskBytes: z
    .number()
    .optional()
    .describe("The estimated disk space of the cluster's queues, for which a backup leaves room."),
  hasBacklogs: z
    .boolean()
    .optional()
    .describe('True if a queue has grown beyond its limits into free disk space.'),
  reservedDiskBytes: z
    .number()
    .optional()
    .describe("The disk space that this node's stores hold but do not need, which a backup counts as free."),
});
type BackupsReport = Data<typeof backupsSchema>;

const BACKUP: RecordKind<Data<typeof lastBackupSchema>> = {
  name: 'backup',
  read: json => lastBackupSchema.safeParse(json).data,
};
const LAST = 'last';
/** The commands do not copy this record, because it says nothing about the cluster that receives the data. */
export const LAST_BACKUP_KEY = prefixOf(BACKUP) + LAST;

type Context = Pick<FeatureContext, 'config' | 'env'>;

export async function recordBackup(
  records: Records,
  { env }: Context,
  file: Data<typeof backupFileSchema>,
): Promise<void> {
  await records.update(BACKUP, LAST, () => ({ ...file, atMs: env.clock.wallMs() }));
  env.log.info(file, 'a backup has been written and checked');
}

export function reportBackups(records: Records, { config, env }: Context): BackupsReport {
  const { ageSecondsMax } = config.backup;
  const last = records.get(BACKUP, LAST);
  const ageMs = last && Math.max(0, env.clock.wallMs() - last.atMs);
  const isOverdue = ageSecondsMax > 0 && (ageMs === undefined || ageMs > ageSecondsMax * 1000);
  return { last, ageMs, ageSecondsMax, isOverdue };
}

export function backupFindings(records: Records, context: Context): Finding[] {
  const { ageMs, ageSecondsMax, isOverdue } = reportBackups(records, context);
  if (!isOverdue) return [];
  const state = ageMs === undefined ? 'No backup is recorded' : `The last backup is ${duration(ageMs)} old`;
  return [
    wrong(
      `${state}, and backup.ageSecondsMax asks for one every ${duration(ageSecondsMax * 1000)}.`,
      'Run "shoalmq backup", and read the log of the timer or the job that should have run it.',
    ),
  ];
}

export function backupMetrics(records: Records, context: Context): CollectedMetric[] {
  const gauge = (name: string, help: string, read: (report: BackupsReport) => number | undefined) =>
    collected('gauge', name, help, [], () => {
      const value = read(reportBackups(records, context));
      return value === undefined ? [] : [[{}, value]];
    });
  return [
    gauge(
      'shoalmq_backup_age_seconds',
      "Time since the cluster's last checked backup; absent before the first one.",
      ({ ageMs }) => ageMs && ageMs / 1000,
    ),
    gauge(
      'shoalmq_backup_overdue',
      '1 if there is no backup younger than backup.ageSecondsMax; absent if that key is 0.',
      ({ ageSecondsMax, isOverdue }) => (ageSecondsMax === 0 ? undefined : Number(isOverdue)),
    ),
  ];
}
