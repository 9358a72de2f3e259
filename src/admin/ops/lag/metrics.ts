import type { MonotonicClock } from '../../../common/base/env.js';
import type { CollectedMetric } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import type { Entry, Lag, Readings } from './readings.js';
import { inTurns } from './table.js';

const { family } = metricFamilies('shoalmq_lag_');

/** A row keeps its place among the series for this long, even if it ends, so new names cannot flood the time-series database. */
const HOLD_MS = 600_000;
const NAME_LENGTH_MAX = 256;

/** Chooses the rows of one kind that have series of their own. */
export class Places {
  private readonly countMax: number;
  /** The time at which each row has got its place, by its key. */
  private readonly sinceMs = new Map<string, number>();

  constructor(countMax: number) {
    this.countMax = countMax;
  }

  /** Gives the places that are free, or were held long enough, to the first of these rows. */
  assign(entries: readonly Entry[], nowMs: number): void {
    const { sinceMs, countMax } = this;
    const named = entries.filter(({ lag }) => lag.name.length <= NAME_LENGTH_MAX);
    // A row that keeps up takes no place from another.
    const rankOf = ({ key, lag }: Entry) => (lag.state !== 'current' ? 0 : sinceMs.has(key) ? 1 : 2);
    const ranked = named.toSorted((one, other) => rankOf(one) - rankOf(other));
    const first = inTurns(ranked.map(({ key, lag }) => ({ key, tenant: lag.tenant }))).slice(0, countMax);
    const wanted = new Set(first.map(({ key }) => key));
    for (const [key, since] of sinceMs) if (!wanted.has(key) && nowMs - since >= HOLD_MS) sinceMs.delete(key);
    for (const key of wanted) if (!sinceMs.has(key) && sinceMs.size < countMax) sinceMs.set(key, nowMs);
  }

  has({ key }: Entry): boolean {
    return this.sinceMs.has(key);
  }
}

/** The rows of one series. Those without a place share the series with an empty tenant and name. */
type Series = readonly [labels: Pick<Lag, 'tenant' | 'kind' | 'name'>, lags: readonly Lag[]];

/** Returns the `shoalmq_lag_*` metrics. Every node reports the whole cluster. Single sessions have no series. */
export function lagMetrics(
  readings: Pick<Readings, 'read'>,
  clock: MonotonicClock,
  groupsMax: number,
): CollectedMetric[] {
  const placesOfKinds = new Map<Lag['kind'], Places>();
  const seriesOf = ([kind, entries]: [Lag['kind'], Entry[]]): Series[] => {
    if (kind === 'session') return [];
    const places = placesOfKinds.getOrInsertComputed(kind, () => new Places(groupsMax));
    places.assign(entries, clock.monotonicMs());
    const { own = [], others = [] } = Object.groupBy(entries, one => (places.has(one) ? 'own' : 'others'));
    const series = own.map(({ lag }): Series => [{ tenant: lag.tenant, kind, name: lag.name }, [lag]]);
    if (others.length > 0) series.push([{ tenant: '', kind, name: '' }, others.map(({ lag }) => lag)]);
    return series;
  };
  const readSeries = async () =>
    [...Map.groupBy((await readings.read()).entries, ({ lag }) => lag.kind)].flatMap(seriesOf);
  let reading: Promise<Series[]> | undefined;
  const gauge = (short: string, help: string, of: (lag: Lag) => number | undefined, join = sum) =>
    family(short, help, ['tenant', 'kind', 'name'], async () => {
      // The families of one scrape share one reading.
      const series = await (reading ??= readSeries().finally(() => (reading = undefined)));
      return series.flatMap(([labels, lags]) => {
        const values = lags.map(of).filter(value => value !== undefined);
        return values.length === 0
          ? []
          : [[labels, values.reduce((one, other) => join(one, other))] as const];
      });
    });
  return [
    gauge('messages', 'Unacknowledged messages.', lag => lag.messages),
    gauge('bytes', 'Bytes of those messages.', lag => lag.bytes),
    gauge('oldest_seconds', 'Age of the oldest, or 0.', lag => (lag.oldestAgeMs ?? 0) / 1_000, Math.max),
    gauge('in_per_second', 'Rate at which messages arrive.', lag => lag.inPerSecond),
    gauge('out_per_second', 'Rate at which they leave.', lag => lag.outPerSecond),
    gauge(
      'drain_seconds',
      'Time until the backlog is gone. Absent while it is not shrinking.',
      ({ drainMs }) => drainMs && drainMs / 1_000,
      Math.max,
    ),
    gauge('members', 'Connected members.', lag => lag.connectedMembers),
    gauge('offline_members', 'Offline members.', lag => lag.offlineMembers),
  ];
}

function sum(one: number, other: number): number {
  return one + other;
}
