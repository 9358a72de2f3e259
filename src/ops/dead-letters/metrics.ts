import { type CollectedMetric, collected } from '../../control/metrics.js';
import { TIMERS } from '../storage/timers.js';
import type { DeadLetterControl } from './feature.js';
import { reportLetters, type SourceRow } from './report.js';

/** A scrape waits this long for the stores, and then leaves the series out. */
const READ_MS_MAX = 2_000;
const LABEL_NAMES = ['tenant', 'source'] as const;

/** Returns the `shoalmq_dead_letters_*` metrics, with a series for each source that has dead letters. */
export function deadLetterMetrics(letters: DeadLetterControl): CollectedMetric[] {
  const readRows = async () =>
    letters.runsSource && letters.mayHaveLetters
      ? ((await TIMERS.inTime(reportLetters(letters.access), READ_MS_MAX))?.items ?? [])
      : [];
  let reading: Promise<readonly SourceRow[]> | undefined;
  const family = (short: string, help: string, of: (row: SourceRow) => number): CollectedMetric => {
    const name = `shoalmq_dead_letters_${short}`;
    const type = 'gauge';
    const get = async () => {
      const rows = await (reading ??= readRows().finally(() => (reading = undefined)));
      return collected(type, name, help, LABEL_NAMES, () =>
        rows.map(row => [{ tenant: row.tenant, source: row.source }, of(row)]),
      ).get();
    };
    return { name, help, type, labelNames: LABEL_NAMES, get };
  };
  return [
    family('messages', 'Dead letters that are kept.', row => row.messages),
    family('bytes', 'Bytes of the dead letters that are kept.', row => row.bytes),
    family('full', '1 while the space for dead letters is nearly or completely full.', row =>
      Number(row.isFull),
    ),
  ];
}
