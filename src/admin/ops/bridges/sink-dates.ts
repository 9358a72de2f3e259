import { SINK_PERIODS } from '../../../broker/records/definitions.js';
import { prefixOf, RecordsError } from '../../../broker/records/records.js';
import type { Period } from '../../../common/base/dates.js';
import type { FeatureContext } from '../../control/control.js';
import { recordsFeature } from '../records/feature.js';
import { SAVE_SINK_DATES, SINK_DATES } from './thread.js';

/** Saves the dates of this node's sinks (sink/sink-dates.ts) as records, and gives the mqtt threads those of all sinks. */
export function keepSinkDates({ threads, use }: FeatureContext): void {
  const { records } = use(recordsFeature);
  const all = new Map<string, readonly Period[]>();
  /** The sinks whose requests are under way. A sink repeats its request until it sees the result. */
  const saving = new Set<string>();
  records.watch(SINK_PERIODS, (key, periods) => {
    const sink = key.slice(prefixOf(SINK_PERIODS).length);
    if (periods === undefined) all.delete(sink);
    else all.set(sink, periods);
    threads.publish(SINK_DATES, all);
  });
  threads.onReport(SAVE_SINK_DATES, ([sink, periods]) => {
    if (saving.has(sink)) return;
    saving.add(sink);
    void records
      .update(SINK_PERIODS, sink, () => periods)
      .catch(error => {
        if (!(error instanceof RecordsError)) throw error;
      })
      .finally(() => saving.delete(sink));
  });
}
