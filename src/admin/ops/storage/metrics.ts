import { BALANCERS } from '../../../storage/kv/balance/balancer-loop.js';
import { type BalancerReport, decodeResponse, encodeOrder } from '../../../storage/kv/balance/order-codec.js';
import type { CollectedMetric } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import { type LagRow, ownLags } from './lags.js';
import { RANGE_STATES, type RangeRow, rangesReport, STORE_STATES, storesReport } from './ranges.js';
import type { KvSource } from './ranges-commands.js';
import { TIMERS } from './timers.js';

const { family } = metricFamilies('shoalmq_kv_');

export interface KvMetricsSource extends KvSource {
  /** The number of store frames dropped since the start because a buffer was full. */
  readonly dropped: { readonly out: number; readonly in: number };
}

/** How long a scrape waits for the balancer reports of this node's stores. */
const REPORT_TIMEOUT_MS = 1_000;

/** Returns the `shoalmq_kv_*` metrics: the replicated storage as this node sees it, summed over all groups. */
export function kvMetrics(...groups: readonly KvMetricsSource[]): CollectedMetric[] {
  const ranges = () => groups.map(kv => rangesReport(kv.statuses.view()).ranges);
  const dropped = (direction: 'in' | 'out') =>
    [{ direction }, groups.reduce((sum, kv) => sum + kv.dropped[direction], 0)] as const;
  return [
    family('stores', 'Stores of the cluster as this node sees them.', ['state'], () => {
      const stores = groups.flatMap(kv => storesReport(kv.statuses.view(), kv.ownStores, 0).stores);
      return STORE_STATES.map(
        state => [{ state }, stores.filter(store => store.state === state).length] as const,
      );
    }),
    family(
      'ranges',
      'Replicated ranges by state, as this node sees them; alert on the states "no_quorum" and "no_leader".',
      ['service', 'state'],
      () => {
        const rows = ranges().flat();
        return servicesOf(rows).flatMap(service =>
          RANGE_STATES.map(state => {
            const count = rows.filter(row => row.service === service && row.state === state).length;
            return [{ service, state: state.replace('-', '_') }, count] as const;
          }),
        );
      },
    ),
    family(
      'key_spaces',
      'Number of separately created data sets (key spaces) of a service, not counting empty ones. Above 1, nodes have created the service independently, and an operator must act.',
      ['service'],
      () => {
        const all = ranges();
        return servicesOf(all.flat()).map(
          service => [{ service }, Math.max(...all.map(rows => keySpaces(rows, service)))] as const,
        );
      },
    ),
    family(
      'relay_dropped_total',
      'Frames between stores that the main thread dropped under congestion; they are sent again.',
      ['direction'],
      () => [dropped('out'), dropped('in')],
    ),
    ...lagMetrics(groups),
    balancerMetric(
      groups,
      'commands',
      'Commands issued by the balancers of this node.',
      ({ commands }) => commands,
    ),
    balancerMetric(
      groups,
      'command_failures',
      'Balancer commands that were refused or failed.',
      ({ failures }) => failures,
    ),
  ];
}

/** These gauges have a sample for each replica of this node that is behind. */
function lagMetrics(groups: readonly KvMetricsSource[]): CollectedMetric[] {
  const gauge = (name: string, help: string, figureOf: (lag: LagRow) => number | null) =>
    family(name, help, ['store', 'range', 'step'], () =>
      ownLags(groups).flatMap(lag => {
        const { store, range, step } = lag;
        const figure = figureOf(lag);
        return figure === null ? [] : [[{ store, range, step }, figure] as const];
      }),
    );
  return [
    gauge(
      'lag_done_bytes',
      'Bytes that a lagging replica has processed in the current step of catching up.',
      lag => lag.doneBytes,
    ),
    gauge(
      'lag_left_bytes',
      'Bytes that a lagging replica has yet to process in the current step of catching up.',
      lag => lag.leftBytes,
    ),
    gauge(
      'lag_left_seconds',
      'Estimated time until a lagging replica finishes the current step of catching up.',
      ({ leftMs }) => leftMs && leftMs / 1000,
    ),
    gauge(
      'lag_restarts',
      'Times that copying the range to a lagging replica has started over.',
      lag => lag.restarts,
    ),
  ];
}

function keySpaces(rows: readonly RangeRow[], service: string): number {
  const held = rows.filter(row => row.service === service && !row.pristine);
  return new Set(held.map(({ genesis }) => genesis)).size;
}

function servicesOf(rows: readonly RangeRow[]): readonly string[] {
  return [...new Set(rows.map(({ service }) => service))].sort();
}

/** Creates a balancer metric. The store threads hold the figures, so each scrape queries them. */
function balancerMetric(
  groups: readonly KvMetricsSource[],
  short: string,
  help: string,
  statistic: (report: BalancerReport) => number,
): CollectedMetric {
  return family(`balancer_${short}_total`, help, ['balancer'], async () => {
    const requested = groups.flatMap(kv => kv.ownStores.map(store => reportsOf(kv, store)));
    const reports = (await Promise.all(requested)).flat();
    return BALANCERS.map(({ name: balancer }) => {
      const value = reports
        .filter(row => row.name === balancer)
        .reduce((sum, row) => sum + statistic(row), 0);
      return [{ balancer }, value];
    });
  });
}

async function reportsOf(kv: KvMetricsSource, store: number): Promise<readonly BalancerReport[]> {
  const result = await TIMERS.inTime(kv.steer(store, BALANCERS_ORDER), REPORT_TIMEOUT_MS);
  const response = result?.kind === 'ok' ? decodeResponse(result.value) : undefined;
  return response?.kind === 'balancers' ? response.balancers : [];
}

const BALANCERS_ORDER = encodeOrder({ kind: 'balancers' });
