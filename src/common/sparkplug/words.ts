/** Metrics as the command and the dashboard show them. The caller must make control characters visible. */
import type { Metric } from './sparkplug.js';

type Shown = Pick<Metric, 'name' | 'alias' | 'type' | 'isHistorical' | 'error'> & {
  readonly value?: unknown;
};

export function metricName({ name, alias }: Shown): string {
  return name ?? (alias === undefined ? 'no name' : `alias ${alias}`);
}

/** Returns JSON, in which integers of 64 bits have no quotes. */
export function metricValue({ type = '', value }: Shown, lengthMax: number): string {
  const json = JSON.stringify(value);
  const text = /^U?Int64/.test(type) ? json.replaceAll('"', '') : json;
  return text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text;
}

export function metricType({ type, isHistorical, error }: Shown): string {
  return [type, isHistorical && 'historical', error].filter(Boolean).join(', ');
}

/** Returns a line for each metric of a message in a trace, and for those that it lacks. */
export function metricLines(
  view: {
    readonly metrics: readonly Shown[];
    readonly omitted?: number | undefined;
    readonly error?: string | undefined;
  },
  valueLengthMax: number,
): string[] {
  const lines = view.metrics.map(metric => {
    const type = metricType(metric);
    return `${metricName(metric)} = ${metricValue(metric, valueLengthMax)}${type && ` (${type})`}`;
  });
  if (view.omitted !== undefined) lines.push(`and ${view.omitted} more that do not fit`);
  if (view.error !== undefined) lines.push(view.error);
  return lines;
}
