import { counted, quote } from '../../clients/words.js';
import type { SparkplugView, TraceEvent } from '../../contract/trace.js';
import { clean } from '../../control/finding.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { textOf } from './clients.js';

const PREVIEW_MAX = 80;
const KIND_WIDTH = 'dropped'.length;

/** Formats an event as one line, and the metrics of a Sparkplug message below it. The time is local. */
export function traceLine(event: TraceEvent): string {
  const { atMs, node, kind, tenant = DEFAULT_TENANT, clientId, address, packet, topic, qos, detail } = event;
  const time = `${new Date(atMs).toTimeString().slice(0, 8)}.${String(Math.floor(atMs) % 1_000).padStart(3, '0')}`;
  const client = clientId || address;
  const words = [
    packet,
    topic,
    qos !== undefined && `QoS ${qos}`,
    event.retain && 'retain',
    payloadOf(event),
    packet === 'CONNECT' && clientId && `from ${address}`,
  ];
  const what = [words.filter(Boolean).join(' '), detail].filter(Boolean).join(': ');
  const columns = [
    time,
    node,
    kind.padEnd(KIND_WIDTH),
    tenant !== DEFAULT_TENANT && `[${tenant}]`,
    client,
    what,
  ];
  const lines = [columns.filter(Boolean).join('  '), ...metricLines(event.sparkplug)];
  return lines.map(line => clean(line)).join('\n');
}

function metricLines(view: SparkplugView | undefined): string[] {
  if (view === undefined) return [];
  const lines = view.metrics.map(({ name, alias, type, value, isHistorical }) => {
    const text = /^U?Int64$/.test(type ?? '') ? String(value) : JSON.stringify(value);
    const shown = text.length > PREVIEW_MAX ? `${text.slice(0, PREVIEW_MAX)}…` : text;
    const facts = [type, isHistorical && 'historical'].filter(Boolean).join(', ');
    return `${name ?? (alias === undefined ? 'no name' : `alias ${alias}`)} = ${shown}${facts && ` (${facts})`}`;
  });
  if (view.omitted !== undefined) lines.push(`and ${counted(view.omitted, 'further metric')}`);
  if (view.error !== undefined) lines.push(view.error);
  return lines.map(line => `    ${line}`);
}

function payloadOf({ payloadBase64, payloadBytes, sparkplug }: TraceEvent): string | undefined {
  if (sparkplug !== undefined && sparkplug.error === undefined)
    return `(${counted(payloadBytes!, 'byte')}${sparkplug.seq === undefined ? '' : `, seq ${sparkplug.seq}`})`;
  if (payloadBase64 === undefined || payloadBytes === undefined) return undefined;
  const text = textOf({ payloadBase64, payloadBytes });
  if (text === undefined) return `(${counted(payloadBytes, 'binary byte')})`;
  return text.length > PREVIEW_MAX
    ? `${quote(text.slice(0, PREVIEW_MAX))}… (${payloadBytes} bytes)`
    : quote(text);
}
