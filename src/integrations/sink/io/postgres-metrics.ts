/** The table in PostgreSQL that has a row for each Sparkplug metric. The rows of a message travel as a JSON array. */
import { flatMetrics, type Metric, type Payload } from '../../../common/sparkplug/sparkplug.js';
import type { SparkplugTopic } from '../../../common/sparkplug/topics.js';
import type { Table } from './postgres-statement.js';

export const METRICS_TABLE: Table = {
  name: 'sparkplug_metrics',
  key: 'id, position, "timestamp"',
  columns: {
    id: ['uuid not null', 'id::uuid'],
    position: ['integer not null', 'position'],
    '"timestamp"': [
      'timestamptz not null',
      "timestamptz 'epoch' + coalesce(metric_ms, ms) * interval '1 millisecond'",
    ],
    tenant: ['text not null', 'tenant'],
    group_id: ['text not null', "split_part(topic, '/', 2)"],
    message_type: ['text not null', "split_part(topic, '/', 3)"],
    edge_node: ['text not null', "split_part(topic, '/', 4)"],
    device: ['text', "nullif(split_part(topic, '/', 5), '')"],
    name: ['text', 'name'],
    alias: ['numeric', 'alias'],
    type: ['text', 'type'],
    value: ['jsonb', 'value'],
    number: ['numeric', 'number'],
    details: ['jsonb', 'details'],
  },
  join: `, jsonb_to_recordset(convert_from(payload, 'UTF8')::jsonb) as metrics
    (position integer, metric_ms int8, name text, alias numeric, type text, value jsonb, number numeric, details jsonb,
    is_event boolean)`,
};

/** Leaves out the rows of births and deaths without metrics, which a user's statement or table may not expect. */
export const METRICS_WITHOUT_EVENTS: Table = {
  ...METRICS_TABLE,
  join: `${METRICS_TABLE.join} where is_event is null`,
};

/** Returns a row if the table `$1` demands a column that the row of an event leaves empty. */
export const REFUSES_EVENTS = `select from pg_attribute where attrelid = to_regclass($1) and attnotnull
  and attname in ('name', 'alias', 'type', 'value', 'number', 'details')`;

export function rowsOf({ metrics, timestamp: sentAt }: Payload, topic: SparkplugTopic): string {
  if (metrics.length === 0 && /BIRTH|DEATH/.test(topic.type))
    return JSON.stringify([{ position: 0, metric_ms: timeOf(sentAt), is_event: true }]);
  const rows = flatMetrics(metrics).map((metric, position) => {
    const { name, alias, type, value, timestamp, isHistorical, isTransient, metadata, properties } = metric;
    const details = {
      isHistorical: isHistorical || undefined,
      isTransient: isTransient || undefined,
      metadata,
      properties,
      error: metric.error,
    };
    return {
      position,
      metric_ms: timeOf(timestamp) ?? timeOf(sentAt),
      name,
      alias,
      type,
      value,
      number: numberOf(metric),
      details: Object.values(details).some(Boolean) ? details : undefined,
    };
  });
  // PostgreSQL cannot store U+0000 in a text, and controllers pad their strings with it.
  return JSON.stringify(rows).replace(/\\(\\|u0000)/g, (whole, rest) => (rest === '\\' ? whole : '\ufffd'));
}

/** A time that is too large for a number is also too large for PostgreSQL. */
function timeOf(timestamp: Payload['timestamp']): number | undefined {
  return typeof timestamp === 'number' ? timestamp : undefined;
}

/** An integer of an unknown type may be a negative one, so it has no number. */
function numberOf({ type, value }: Metric): number | string | undefined {
  if (type === undefined) return undefined;
  if (typeof value === 'number' || typeof value === 'boolean') return Number(value);
  return typeof value === 'string' && /^(U?Int\d+|DateTime)$/.test(type) ? value : undefined;
}
