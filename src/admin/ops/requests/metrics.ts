import type { CollectedMetric } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import type { WaitingCalls } from './waiting-calls.js';

const { single, labelled } = metricFamilies('shoalmq_device_');

export function requestMetrics(calls: WaitingCalls): CollectedMetric[] {
  return [
    single('requests_waiting', 'Calls that wait for the response of a device.', () => calls.count),
    labelled('requests_total', 'Requests to devices that have ended.', 'outcome', () =>
      Object.fromEntries(calls.outcomes),
    ),
  ];
}
