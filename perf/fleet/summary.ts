import type { Machine } from '../machine.js';
import { faults } from '../measurement.js';
import { median, metric } from '../statistics.js';
import { type Figure, type Row, TRANSPORT_TITLES } from './scenes.js';

/** One run of a row on a broker. It has the load generator's JSON, or the reason why there is none. */
export interface Run {
  readonly row: string;
  readonly broker: string;
  readonly variant?: string | undefined;
  readonly result?: unknown;
  readonly failure?: string;
}

export interface Setting {
  readonly date: string;
  readonly machine: Machine;
  readonly versions: Readonly<Record<string, string>>;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
}

/** The median and the extremes of a figure over the rounds. */
export interface Range {
  readonly median: number;
  readonly low: number;
  readonly high: number;
}

export interface BrokerSummary {
  readonly broker: string;
  /** There is one entry for each figure of the row. It is undefined if the figure was not measured. */
  readonly ranges: readonly (Range | undefined)[];
  /** Each remark says why the figures are missing or do not count. */
  readonly remarks: readonly string[];
}

export interface RowSummary {
  readonly row: Row;
  readonly brokers: readonly BrokerSummary[];
}

/** Above this share of a core, the generator's own delays are part of the latency. */
const GENERATOR_CORES_MAX = 0.9;

function rangeOf(runs: readonly Run[], { path, factor }: Figure): Range | undefined {
  const values = runs.flatMap(run => metric(run.result, path) ?? []).map(value => value * factor);
  if (values.length === 0 || values.some(value => value < 0)) return undefined;
  return { median: median(values), low: Math.min(...values), high: Math.max(...values) };
}

/** Returns the range of the variant with the lowest median. */
function bestRangeOf(runs: readonly Run[], figure: Figure): Range | undefined {
  return [...new Set(runs.map(run => run.variant))]
    .map(variant => runs.filter(run => run.variant === variant))
    .flatMap(own => rangeOf(own, figure) ?? [])
    .sort((a, b) => a.median - b.median)[0];
}

function remarksOn(runs: readonly Run[]): string[] {
  const remarks = [
    ...new Set(runs.flatMap(run => (run.failure === undefined ? [] : `failed: ${run.failure}`))),
  ];
  const sum = (read: (result: unknown) => number | undefined) =>
    runs.reduce((total, run) => total + (read(run.result) ?? 0), 0);
  const wrong = sum(faults) + sum(result => metric(result, 'failed'));
  if (wrong > 0) remarks.push(`${wrong} messages or connections were lost, repeated, reordered or refused`);
  const unsent = sum(result => metric(result, 'accounts.throttled'));
  if (unsent > 0) remarks.push(`${unsent} messages were not sent, because the broker fell behind`);
  if (runs.some(({ result }) => metric(result, 'bytesPerConnection.pss')! < 0))
    remarks.push('the broker freed more memory than the clients took: raise --warmup or --scale');
  const isPaced = (result: unknown) => metric(result, 'load.ratePerPublisher') !== undefined;
  if (
    runs.some(({ result }) => isPaced(result) && metric(result, 'generator.cores')! > GENERATOR_CORES_MAX)
  ) {
    remarks.push('the load generator was at its limit');
  }
  return remarks;
}

export function summarize(rows: readonly Row[], runs: readonly Run[]): RowSummary[] {
  return rows.map(row => {
    const ofRow = runs.filter(run => run.row === row.name);
    const brokers = [...new Set(ofRow.map(run => run.broker))].map(broker => {
      const own = ofRow.filter(run => run.broker === broker);
      return { broker, ranges: row.figures.map(figure => bestRangeOf(own, figure)), remarks: remarksOn(own) };
    });
    return { row, brokers };
  });
}

/** Returns three significant digits. */
export const digits = (value: number) => value.toLocaleString('en-US', { maximumSignificantDigits: 3 });

/** Returns the table of one row. Each figure is followed by the first broker's figure divided by it. */
export function textOf({ row, brokers }: RowSummary): string {
  const cell = (range: Range | undefined, at: number, isFirst: boolean) => {
    if (range === undefined) return '-';
    const first = brokers[0]!.ranges[at];
    const hasRatio = !isFirst && first !== undefined && range.median > 0;
    return digits(range.median) + (hasRatio ? ` (${(first.median / range.median).toFixed(2)})` : '');
  };
  const table = [
    ['', ...row.figures.map(({ label, unit }) => `${label}, ${unit}`)],
    ...brokers.map(({ broker, ranges }, line) => [
      broker,
      ...ranges.map((range, at) => cell(range, at, line === 0)),
    ]),
  ];
  const widths = table[0]!.map((_, column) => Math.max(...table.map(cells => cells[column]!.length)));
  return [
    `${row.name}: ${row.title}, ${TRANSPORT_TITLES[row.transport]}`,
    ...table.map(cells =>
      `  ${cells.map((text, column) => text.padEnd(widths[column]!)).join('   ')}`.trimEnd(),
    ),
    ...brokers.flatMap(({ broker, remarks }) => remarks.map(remark => `  ${broker}: ${remark}`)),
  ].join('\n');
}
