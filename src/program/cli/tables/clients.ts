import { isUtf8 } from 'node:buffer';
import { clean } from '../../../admin/control/finding.js';
import { duration } from '../../../common/base/duration.js';
import type {
  Client,
  ClientDetails,
  ConnectionView,
  DelayedView,
  Explanation,
  MessageView,
  Page,
  SubscriptionView,
  Traffic,
} from '../../../common/clients/clients.js';
import { escapedText } from '../../../common/clients/payload-text.js';
import { counted, optionsOf, stateName } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { alignedTable, type Columns, tableOf } from './table.js';

/** Formats clients, subscriptions, messages and explanations. All text from clients passes through `clean`. */

/** Ids and topics are arguments of further commands, so they are cut only if they are absurdly long. */
const NAME_MAX = 128;
const PREVIEW_MAX = 48;
const NEVER_EXPIRES = 0xffff_ffff;
const PROTOCOLS: Readonly<Record<number, string>> = { 3: '3.1', 4: '3.1.1', 5: '5' };

function ago(atMs: number): string {
  return duration(Date.now() - atMs);
}

function stateOf(client: Client): string {
  const sinceMs = client.connection?.connectedAtMs ?? client.disconnectedAtMs;
  return `${stateName(client)}${sinceMs === undefined ? '' : ` for ${ago(sinceMs)}`}`;
}

/** Lists clients. The columns of tenants and of delays appear only if they have something to show. */
export function clientsText(clients: readonly Client[], none: string): string {
  if (clients.length === 0) return none;
  const hasTenants = clients.some(({ tenant }) => tenant !== DEFAULT_TENANT);
  const hasDelays = clients.some(({ connection }) => (connection?.delayMs ?? 0) > 0);
  const columns: Columns<Client> = {
    ...(hasTenants && { TENANT: ({ tenant }) => tenant }),
    CLIENT: ({ clientId }) => clientId,
    STATE: stateOf,
    NODE: ({ connection }) => connection?.node,
    USER: ({ connection }) => connection?.user || undefined,
    ADDRESS: ({ connection }) => connection?.address,
    SESSION: ({ persistent }) => (persistent ? 'persistent' : 'clean'),
    SUBSCRIPTIONS: ({ subscriptionCount }) => subscriptionCount,
    QUEUED: ({ queuedMessages }) => queuedMessages,
    ...(hasDelays && {
      DELAY: { right: ({ connection }) => delayText(connection?.delayMs ?? 0) },
      'UNREAD BYTES': ({ connection }) => connection?.unsentBytes,
    }),
  };
  return tableOf(clients, columns, NAME_MAX);
}

function delayText(ms: number): string {
  return ms < 2_000 ? `${ms} ms` : duration(ms);
}

export function detailsText(client: ClientDetails): string {
  const { connection, lastDisconnect: last, queuedMessages, queuedBytes, queueDropped } = client;
  const dropped = queueDropped > 0 ? `; ${queueDropped} dropped because it was full` : '';
  const rows = [
    ['client', client.clientId],
    ['tenant', client.tenant],
    ['state', stateOf(client) + (connection === undefined ? '' : `, to node ${connection.node}`)],
    ...(connection === undefined ? [] : connectionRows(connection)),
    ['session', sessionText(client)],
    ['queue', `${counted(queuedMessages, 'message')}, ${queuedBytes} bytes${dropped}`],
  ];
  if (last !== undefined) {
    const code = last.reasonCode ? ` (0x${last.reasonCode.toString(16)})` : '';
    const label = last.by === 'refusal' ? 'last refusal' : 'last disconnect';
    rows.push([
      label,
      `${ago(last.atMs)} ago, at node ${last.node}, from ${last.address}: ${last.reason}${code}`,
    ]);
  }
  return `${alignedTable(rows, new Set(), Number.POSITIVE_INFINITY)}\n\n${subscriptionsText(client)}`;
}

function connectionRows(connection: ConnectionView): string[][] {
  const { address, port, transport, keepAliveSeconds, packetBytesMax, willTopic, delayMs, unsentBytes } =
    connection;
  const protocol = [
    `MQTT ${PROTOCOLS[connection.protocolVersion]} over ${transport}`,
    ...(connection.listener === transport ? [] : [`listener ${connection.listener}`]),
    keepAliveSeconds === 0 ? 'no keep-alive' : `keep-alive ${keepAliveSeconds} s`,
    ...(packetBytesMax === undefined ? [] : [`packets up to ${packetBytesMax} bytes`]),
  ];
  return [
    ['user', connection.user || '(anonymous)'],
    ['address', port === 0 ? address : `${address} port ${port}`],
    ['protocol', protocol.join(', ')],
    ...(willTopic === undefined ? [] : [['will', willTopic]]),
    ['from client', `${trafficText(connection.received)}; the last ${ago(connection.lastReceivedAtMs)} ago`],
    ['to client', trafficText(connection.sent)],
    ['in flight', `${counted(connection.inflight, 'message')} of at most ${connection.inflightMax}`],
    ...(delayMs === 0 ? [] : [['delay', `${delayText(delayMs)}, with ${unsentBytes} bytes unread`]]),
  ];
}

function trafficText({ bytes, packets, messages, dropped }: Traffic): string {
  const count = messages[0] + messages[1] + messages[2];
  const byQos =
    count === 0
      ? ''
      : ` (${messages.flatMap((some, qos) => (some > 0 ? `${some} at QoS ${qos}` : [])).join(', ')})`;
  return `${counted(count, 'message')}${byQos}, ${dropped} dropped; ${counted(packets, 'packet')}, ${bytes} bytes`;
}

function sessionText({ persistent, expirySeconds, expiresAtMs }: Client): string {
  if (!persistent) return 'clean: it ends with the connection';
  if (expirySeconds === NEVER_EXPIRES) return 'persistent: it never expires';
  if (expiresAtMs !== undefined) return `persistent: it expires in ${duration(expiresAtMs - Date.now())}`;
  return `persistent: it expires ${duration(expirySeconds * 1_000)} after the connection`;
}

function subscriptionsText({ subscriptions, subscriptionCount }: ClientDetails): string {
  if (subscriptions.length === 0) return 'It has no subscription.';
  const rows = subscriptions.map(one => [one.filter, String(one.qos), optionsOf(one) || '-']);
  const more = subscriptionCount - subscriptions.length;
  return (
    alignedTable([['SUBSCRIPTION', 'QOS', 'OPTIONS'], ...rows], new Set(), NAME_MAX) +
    (more > 0 ? `\nand ${more} more` : '')
  );
}

export function receiversText({ items }: Page<SubscriptionView>): string {
  if (items.length === 0) return 'No client would receive the topic.';
  const columns: Columns<SubscriptionView> = {
    CLIENT: ({ clientId }) => clientId,
    STATE: stateName,
    NODE: ({ node }) => node,
    SUBSCRIPTION: ({ filter }) => filter,
    QOS: ({ qos }) => String(qos),
    OPTIONS: one => optionsOf(one) || undefined,
  };
  return tableOf(items, columns, NAME_MAX);
}

export function explanationText({
  summary,
  facts,
  remedy,
}: Pick<Explanation, 'summary' | 'facts' | 'remedy'>): string {
  const lines = [summary, ...facts.map(fact => `  - ${fact}`), ...(remedy === undefined ? [] : [remedy])];
  return lines.map(clean).join('\n');
}

/** Returns a payload as text, or undefined if it is binary. A payload that was cut may end within a character. */
export function textOf({
  payloadBase64,
  payloadBytes,
}: Pick<MessageView, 'payloadBase64' | 'payloadBytes'>): string | undefined {
  const bytes = Buffer.from(payloadBase64, 'base64');
  const cuts = bytes.length < payloadBytes ? [0, 1, 2, 3] : [0];
  const whole = cuts.map(cut => bytes.subarray(0, bytes.length - cut)).find(isUtf8);
  return whole === undefined || whole.includes(0) ? escapedText(bytes) : whole.toString();
}

export function payloadText(message: MessageView): string {
  const lines = textOf(message)?.trimEnd().split(/\r?\n/);
  if (lines === undefined) return `(${message.payloadBytes} binary bytes; redirect the output to get them)`;
  return lines.map(line => clean(line.replaceAll('\t', '  '))).join('\n');
}

export function previewOf(message: Pick<MessageView, 'payloadBase64' | 'payloadBytes'>): string {
  const text = [...(textOf(message)?.replace(/\s+/g, ' ') ?? '(binary)')];
  return text.length > PREVIEW_MAX ? `${text.slice(0, PREVIEW_MAX - 1).join('')}…` : text.join('');
}

export function delayedText({ items }: Page<DelayedView>): string {
  if (items.length === 0) return 'No delayed message matches.';
  const rows = items.map(message => [
    message.id,
    duration(Math.max(0, message.dueAtMs - Date.now())),
    message.topic,
    String(message.qos),
    message.clientId ?? '(API)',
    previewOf(message),
  ]);
  return alignedTable([['ID', 'DUE IN', 'TOPIC', 'QOS', 'FROM', 'PAYLOAD'], ...rows], new Set([1]), NAME_MAX);
}

export function retainedText({ items }: Page<MessageView>): string {
  if (items.length === 0) return 'No retained message matches.';
  const rows = items.map(message => [
    message.topic,
    String(message.qos),
    ago(message.publishedAtMs),
    String(message.payloadBytes),
    `${message.isWill ? '(last will) ' : ''}${previewOf(message)}`,
  ]);
  return alignedTable([['TOPIC', 'QOS', 'AGE', 'BYTES', 'PAYLOAD'], ...rows], new Set([2, 3]), NAME_MAX);
}
