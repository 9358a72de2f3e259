/**
 * Reports how far the date is from cluster time (base/dates.ts), and compares the time with all other nodes when an mqtt
 * thread cannot wait for gossip (mqtt/dispatch/overtaken-writes.ts).
 */

import { z } from 'zod';
import { TIME_MAX_MS } from '../../../common/base/common-time.js';
import { duration } from '../../../common/base/duration.js';
import { ORDER_SKEW_MS } from '../../../common/contract/fence.js';
import { LARGE_OFFSET_MS, type NodeClock } from '../../control/clock.js';
import { type FeatureContext, feature } from '../../control/control.js';
import { type Finding, note } from '../../control/finding.js';
import { type CollectedMetric, collected } from '../../control/metrics.js';
import { NOTHING, nodeRequest } from '../../control/nodes.js';
import { COMPARE_TIME, TIME_COMPARED } from './thread.js';

/** A publisher waits for the comparison, so a silent node may delay it only this long. */
const COMPARISON_MS_MAX = 1_000;
const QUESTIONS_MAX = 10;
/** The offset stays for good and does no harm, so the status mentions it only this long after it has changed. */
const NOTE_MS = 3_600_000;

const timeMs = z.int().min(0).max(TIME_MAX_MS);

export const clockFeature = feature({
  name: 'clock',
  start({ env, nodes, threads, time }) {
    const { tell } = nodes.serve('clock', {
      tell: nodeRequest({
        request: NOTHING,
        response: z.object({ sinceMs: timeMs, nowMs: timeMs }),
        handle: () => time.tell(),
      }),
    });
    /** An answer is too early by its delay, which only hides a lag. So the question is repeated until one comes promptly. */
    const compareWith = async (host: number): Promise<void> => {
      const endMs = env.clock.monotonicMs() + COMPARISON_MS_MAX;
      for (let questions = 0; questions < QUESTIONS_MAX; questions++) {
        const askedMs = env.clock.monotonicMs();
        if (askedMs >= endMs) return;
        const deadlineMs = Math.ceil(endMs - askedMs);
        const { responses } = await tell.requestAll({}, { among: ({ id }) => id === host, deadlineMs });
        const [response] = responses;
        if (response === undefined || response.isSelf) return;
        time.hear(response.value);
        if (env.clock.monotonicMs() - askedMs <= ORDER_SKEW_MS) return;
      }
    };
    threads.onReport(COMPARE_TIME, async (_, thread) => {
      await Promise.all(nodes.members().map(({ id }) => compareWith(id)));
      threads.send(thread, TIME_COMPARED, time.steps);
    });
  },
  metrics: async (_, context) => clockMetrics(context),
  findings: async (_, { time }) => clockFindings(time),
});

export function clockMetrics({ time }: Pick<FeatureContext, 'time'>): CollectedMetric[] {
  const help =
    'How far the wall clock is ahead of cluster time, which measures expiries and ignores steps of the clock.';
  return [
    collected('gauge', 'shoalmq_clock_offset_seconds', help, [], () => [[{}, time.dates.aheadMs / 1000]]),
  ];
}

function clockFindings(time: NodeClock): Finding[] {
  const { dates, correctedAtMs } = time;
  const { aheadMs } = dates;
  if (correctedAtMs === undefined || time.nowMs() - correctedAtMs > NOTE_MS) return [];
  if (Math.abs(aheadMs) < LARGE_OFFSET_MS) return [];
  const offset = `${duration(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead of' : 'behind'}`;
  const finding = note(
    `The wall clock has stepped, and is now ${offset} the cluster's time. Dates follow the wall clock, and expiries count elapsed time.`,
    'If the clock is wrong, synchronize it with NTP. If it is right, nothing needs repair, and this note ends after an hour. Start nodes after time-sync.target.',
  );
  return [{ ...finding, sinceMs: dates.dateOf(correctedAtMs) }];
}
