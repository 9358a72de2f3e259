import { type CounterBlock, METRICS, type MetricFamily } from '../../common/base/metrics.js';

/** One thread's counters and the name that its `thread` label gets. */
export interface ThreadCounters {
  readonly thread: string;
  readonly block: CounterBlock;
}

export interface Sample {
  readonly metricName?: string;
  readonly labels: Record<string, string>;
  readonly value: number;
}

/** The interface that a prom-client registry requires of a metric, and the labels that docs/metrics.md lists. */
export interface CollectedMetric {
  readonly name: string;
  readonly help: string;
  readonly type: string;
  /** The names of the labels of each sample, apart from `thread` and a histogram's `le`. */
  readonly labelNames: readonly string[];
  get(): Promise<{ name: string; help: string; type: string; values: Sample[]; aggregator: string }>;
}

/** Returns every metric family of `base/metrics.ts`. Each scrape reads the counters of all threads. */
export function collectFamilies(threads: () => readonly ThreadCounters[]): CollectedMetric[] {
  return METRICS.map(family => {
    const { name, help, type } = family;
    const combinations = labelCombinations(family);
    return {
      name,
      help,
      type,
      labelNames: family.labels.map(label => label.name),
      get: async () => {
        const values = threads().flatMap(counters =>
          type === 'histogram' ? histogramSamples(family, counters) : samples(combinations, counters),
        );
        return { name, help, type, values, aggregator: 'sum' };
      },
    };
  });
}

interface Combination {
  readonly index: number;
  readonly labels: Record<string, string>;
}

/** Returns the labels of each value of a family. It skips unused slots, whose label value is empty. */
export function labelCombinations({ base, size, labels, type }: MetricFamily): Combination[] {
  if (type === 'histogram') return [];
  const combinations: Combination[] = [];
  for (let offset = 0; offset < size; offset += 1) {
    let rest = offset;
    const entries = labels.toReversed().map(({ name, values }): [string, string] => {
      const value = values[rest % values.length]!;
      rest = Math.floor(rest / values.length);
      return [name, value];
    });
    if (entries.some(([, value]) => value === '')) continue;
    combinations.push({ index: base + offset, labels: Object.fromEntries(entries.reverse()) });
  }
  return combinations;
}

function samples(combinations: readonly Combination[], { thread, block }: ThreadCounters): Sample[] {
  return combinations.map(({ index, labels }) => ({
    labels: { ...labels, thread },
    value: block.values[index]!,
  }));
}

/** Returns cumulative buckets, as the Prometheus text format requires. */
function histogramSamples({ name, base, bounds }: MetricFamily, { thread, block }: ThreadCounters): Sample[] {
  const { values } = block;
  let count = 0;
  const buckets = [...bounds, Number.POSITIVE_INFINITY].map((bound, offset) => {
    count += values[base + offset]!;
    const le = bound === Number.POSITIVE_INFINITY ? '+Inf' : String(Number(bound.toPrecision(9)));
    return { metricName: `${name}_bucket`, labels: { le, thread }, value: count };
  });
  // The count comes from the buckets, not from the stored count, which the thread may have raised meanwhile.
  return [
    ...buckets,
    { metricName: `${name}_sum`, labels: { thread }, value: values[base + bounds.length + 1]! },
    { metricName: `${name}_count`, labels: { thread }, value: count },
  ];
}

export type Values<Label extends string = never> = readonly (readonly [
  labels: Readonly<Record<Label, string>>,
  value: number,
])[];

/** Creates a metric family whose values are read at each scrape. */
export function collected<Label extends string = never>(
  type: 'counter' | 'gauge',
  name: string,
  help: string,
  labelNames: readonly Label[],
  read: () => Values<NoInfer<Label>>,
): CollectedMetric {
  const get = async () => {
    const values: Sample[] = read().map(([labels, value]) => ({ labels, value }));
    return { name, help, type, values, aggregator: 'sum' };
  };
  return { name, help, type, labelNames, get };
}
