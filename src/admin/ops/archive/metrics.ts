import type { FolderStatus } from '../../../integrations/archive/archive.js';
import type { CollectedMetric } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import type { ArchiveRunner } from './runner.js';

/** Returns the `shoalmq_archive_*` metrics, which have a series for each tenant with files on this node. */
export function archiveMetrics(runner: Pick<ArchiveRunner, 'status'>): CollectedMetric[] {
  const { family } = metricFamilies('shoalmq_archive_');
  const ofTenant = (short: string, help: string, of: (folder: FolderStatus) => number) =>
    family(short, help, ['tenant'], () =>
      runner.status.folders.map(one => [{ tenant: one.tenant }, of(one)]),
    );
  return [
    ofTenant('recorded_total', 'Messages that the archive has recorded.', one => one.recordedMessages),
    ofTenant(
      'dropped_total',
      'Messages that the archive should have recorded, but could not.',
      one => one.droppedMessages,
    ),
    ofTenant('bytes', 'Size of the files of the archive.', one => one.bytes),
    ofTenant('files', 'Log files and Parquet files of the archive.', one => one.files),
  ];
}
