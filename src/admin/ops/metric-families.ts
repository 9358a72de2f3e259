import { type CollectedMetric, collected, type Values } from '../control/metrics.js';

/** Returns functions that define the metrics with one prefix. A name that ends with `_total` is a counter, and any other a gauge. */
export function metricFamilies(prefix: string) {
  function family<Label extends string = never>(
    short: string,
    help: string,
    labelNames: readonly Label[],
    read: () => Values<NoInfer<Label>> | Promise<Values<NoInfer<Label>>>,
  ): CollectedMetric {
    const name = prefix + short;
    const type = short.endsWith('_total') ? 'counter' : 'gauge';
    const get = async () => {
      const values = await read();
      return collected(type, name, help, labelNames, () => values).get();
    };
    return { name, help, type, labelNames, get };
  }
  return {
    family,
    /** Defines a metric without labels. */
    single: (short: string, help: string, read: () => number) =>
      family(short, help, [], () => [[{}, read()]]),
    /** Defines a metric with one label, whose values are the keys that `read` returns. */
    labelled: (short: string, help: string, label: string, read: () => Readonly<Record<string, number>>) =>
      family(short, help, [label], () =>
        Object.entries(read()).map(([key, value]) => [{ [label]: key }, value]),
      ),
  };
}
