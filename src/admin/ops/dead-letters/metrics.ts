import type { CollectedMetric } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import { TIMERS } from '../storage/timers.js';
import type { LetterSources } from './commands.js';
import { reportLetters, type SourceRow } from './report.js';

const { family } = metricFamilies('shoalmq_dead_letters_');

/** A scrape waits this long for the stores, and then leaves the series out. */
const READ_MS_MAX = 2_000;

interface MeasuredLetters extends Pick<LetterSources, 'access'> {
  readonly runsSource: boolean;
  readonly mayHaveLetters: boolean;
}

/** Returns the `shoalmq_dead_letters_*` metrics, with a series for each source that has dead letters. */
export function deadLetterMetrics(letters: MeasuredLetters): CollectedMetric[] {
  const readRows = async () =>
    letters.runsSource && letters.mayHaveLetters
      ? ((await TIMERS.inTime(reportLetters(letters.access), READ_MS_MAX))?.items ?? [])
      : [];
  let reading: Promise<readonly SourceRow[]> | undefined;
  const ofSources = (short: string, help: string, of: (row: SourceRow) => number) =>
    family(short, help, ['tenant', 'source'], async () => {
      const rows = await (reading ??= readRows().finally(() => (reading = undefined)));
      return rows.map(row => [{ tenant: row.tenant, source: row.source }, of(row)]);
    });
  return [
    ofSources('messages', 'Dead letters that are kept.', row => row.messages),
    ofSources('bytes', 'Bytes of the dead letters that are kept.', row => row.bytes),
    ofSources('full', '1 while the space for dead letters is nearly or completely full.', row =>
      Number(row.isFull),
    ),
  ];
}
