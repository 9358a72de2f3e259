import { type CollectedMetric, collected } from '../../control/metrics.js';
import type { OverdueRules } from './feature.js';

/** Returns the gauge that has one series for each rule with a period. */
export function overdueMetrics(rules: Pick<OverdueRules, 'counts'>): CollectedMetric[] {
  return [
    collected(
      'gauge',
      'shoalmq_devices_overdue',
      'Devices that are overdue by the rule with this prefix. Each node reports the number for the whole cluster.',
      ['tenant', 'prefix'],
      () =>
        [...rules.counts()]
          .filter(([{ periodSeconds }]) => periodSeconds !== undefined)
          .map(([{ tenant, prefix }, count]) => [{ tenant, prefix }, count]),
    ),
  ];
}
