import { clean } from '../../../admin/control/finding.js';
import { counted, quote } from '../../../common/clients/words.js';
import type { TraceEvent } from '../../../common/contract/trace.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { metricLines } from '../../../common/sparkplug/words.js';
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
  const metrics = event.sparkplug === undefined ? [] : metricLines(event.sparkplug, PREVIEW_MAX);
  const lines = [columns.filter(Boolean).join('  '), ...metrics.map(line => `    ${line}`)];
  return lines.map(clean).join('\n');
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
