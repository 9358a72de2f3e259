import { type CollectedMetric, collected } from '../../control/metrics.js';
import type { WaitingCalls } from './waiting-calls.js';

export function requestMetrics(calls: WaitingCalls): CollectedMetric[] {
  return [
    collected(
      'gauge',
      'shoalmq_device_requests_waiting',
      'Calls that wait for the response of a device.',
      [],
      () => [[{}, calls.count]],
    ),
    collected(
      'counter',
      'shoalmq_device_requests_total',
      'Requests to devices that have ended.',
      ['outcome'],
      () => Array.from(calls.outcomes, ([outcome, count]) => [{ outcome }, count]),
    ),
  ];
}
