import { queueKey } from '../../../common/contract/queues.js';
import type { CollectedMetric } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import type { QueueControl } from './feature.js';
import { type QueueRow, readSessions, rowOf } from './report.js';

const { family } = metricFamilies('shoalmq_queue_');

/** A scrape waits this long for the stores, and then leaves the depths out. */
const DEPTH_MS_MAX = 2_000;

/** Returns the `shoalmq_queue_*` metrics. Only the node that runs a queue has its series. */
export function queueMetrics(queues: QueueControl): CollectedMetric[] {
  const readRows = async (): Promise<QueueRow[]> => {
    const rows = queues.own().flatMap(one => (one.status === undefined ? [] : rowOf(one, '')));
    if (rows.length === 0) return rows;
    const sessions = await queues.timers.inTime(readSessions(queues.clients, undefined), DEPTH_MS_MAX);
    return rows.map(row => ({ ...row, depth: sessions?.get(queueKey(row))?.depth }));
  };
  let reading: Promise<QueueRow[]> | undefined;
  const ofQueues = (short: string, help: string, of: (row: QueueRow) => number | undefined) =>
    family(short, help, ['tenant', 'queue'], async () => {
      // The families of one scrape share one request to the stores.
      const rows = await (reading ??= readRows().finally(() => (reading = undefined)));
      const known = rows.filter(row => of(row) !== undefined);
      return known.map(row => [{ tenant: row.tenant, queue: row.name }, of(row)!]);
    });
  return [
    ofQueues('running', '1 while the queue hands out jobs.', row => Number(row.state === 'running')),
    ofQueues('depth_messages', 'Stored jobs, including those in flight.', row => row.depth?.messages),
    ofQueues('depth_bytes', 'Bytes of the stored jobs.', row => row.depth?.bytes),
    ofQueues('oldest_seconds', 'Age of the oldest job, or 0.', ({ oldest }) =>
      oldest === undefined ? 0 : Math.max(0, queues.clock.wallMs() - oldest.publishedAtMs) / 1_000,
    ),
    ofQueues('members', 'Connected workers.', row => row.members),
    ofQueues(
      'inflight_messages',
      'Jobs that workers have received but not yet acknowledged.',
      row => row.inflight,
    ),
    ofQueues('acknowledged_total', 'Jobs that workers have acknowledged.', row => row.counts.acknowledged),
    ofQueues('failed_attempts_total', 'Attempts that have failed.', row => row.counts.failedAttempts),
    ofQueues('dead_letters_total', 'Jobs that became dead letters.', row => row.counts.deadLettered),
    ofQueues(
      'refused_total',
      'Jobs that were refused because the queue was full.',
      row => row.depth?.dropped,
    ),
  ];
}
