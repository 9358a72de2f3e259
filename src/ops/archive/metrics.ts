import type { FolderStatus } from '../../archive/archive.js';
import { type CollectedMetric, collected } from '../../control/metrics.js';
import type { ArchiveRunner } from './runner.js';

/** Returns the `shoalmq_archive_*` metrics, which have a series for each tenant with files on this node. */
export function archiveMetrics(runner: Pick<ArchiveRunner, 'status'>): CollectedMetric[] {
  const family = (short: string, help: string, of: (folder: FolderStatus) => number) =>
    collected(
      short.endsWith('_total') ? 'counter' : 'gauge',
      `shoalmq_archive_${short}`,
      help,
      ['tenant'],
      () => runner.status.folders.map(folder => [{ tenant: folder.tenant }, of(folder)]),
    );
  return [
    family('recorded_total', 'Messages that the archive has recorded.', one => one.recordedMessages),
    family(
      'dropped_total',
      'Messages that the archive should have recorded, but could not.',
      one => one.droppedMessages,
    ),
    family('bytes', 'Size of the files of the archive.', one => one.bytes),
    family('files', 'Log files and Parquet files of the archive.', one => one.files),
  ];
}
