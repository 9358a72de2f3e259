import type { Client, ExplainRequest, Explanation, Subscription } from '../../clients/clients.js';
import { lengthBytes, publishBytes } from '../../clients/message-view.js';
import type { Described, Inspection } from '../../clients/questions.js';
import { counted, duration, quote, silenceOf } from '../../clients/words.js';
import { matches, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../topic/topic.js';
import type { Inquiry } from './inquiry.js';
import {
  clientOf,
  describeDisconnect,
  describeOne,
  inspect,
  listClients,
  listSubscriptions,
} from './listing.js';

type Finding = Omit<Explanation, 'facts' | 'missing'>;

/** A client that exists, and a message that one of its subscriptions matches. */
interface Delivery {
  readonly client: Client;
  readonly matching: readonly Subscription[];
  readonly inspection: Inspection;
  readonly topic: string;
  readonly payloadBytes: number;
  /** The QoS at which the client would get the message. */
  readonly qos: number;
}

const FILTERS_NAMED_MAX = 5;

/** Follows a message along its path to a client, and reports the first thing that would stop it. */
export async function explain(inquiry: Inquiry, request: ExplainRequest): Promise<Explanation> {
  const seesAllTenants = request.seesAllTenants ?? request.tenant === undefined;
  const described = await describeOne(inquiry, request, seesAllTenants);
  const client = clientOf(described, inquiry.silent);
  const facts: string[] = [];
  if (client !== undefined) facts.push(stateOf(inquiry, client));
  if (described.lastDisconnect !== undefined && client?.connected !== true)
    facts.push(sentence(describeDisconnect(inquiry, described.lastDisconnect)));
  const finding =
    client === undefined
      ? await explainAbsence(inquiry, described, seesAllTenants)
      : await explainDelivery(inquiry, client, request, facts);
  if (inquiry.missing.length > 0) facts.push(sentence(silenceOf(inquiry.missing)));
  return { ...finding, facts, missing: inquiry.missing };
}

function sentence(clause: string): string {
  return `${clause[0]!.toUpperCase()}${clause.slice(1)}.`;
}

function stateOf(inquiry: Inquiry, { connection, connected, disconnectedAtMs }: Client): string {
  const nowMs = inquiry.surroundings.clock.wallMs();
  if (connection === undefined) {
    if (connected) return 'The client has a stored session, which is in use.';
    return `The client has a stored session, and has not been connected for ${duration(nowMs - (disconnectedAtMs ?? nowMs))}.`;
  }
  const { node, address, user, connectedAtMs } = connection;
  const as = user === '' ? 'without a user name' : `as user ${quote(user)}`;
  return `The client has been connected to node ${node} for ${duration(nowMs - connectedAtMs)}, from ${address}, ${as}.`;
}

const NODE_MISSING: Finding = {
  verdict: 'maybe',
  reason: 'node-missing',
  summary: 'Unknown: the client may be connected to a node that did not answer.',
  remedy: 'Run "shoalmq cluster doctor", and ask again when all nodes answer.',
};

async function explainAbsence(
  inquiry: Inquiry,
  described: Described,
  seesAllTenants: boolean,
): Promise<Finding> {
  const { tenant, clientId, lastDisconnect } = described;
  const others = seesAllTenants
    ? await listClients(inquiry, { clientIds: [clientId], limit: 1, skip: 0 })
    : undefined;
  const other = others?.items.find(client => client.tenant !== tenant);
  if (other !== undefined)
    return {
      verdict: 'no',
      reason: 'another-tenant',
      summary: `No: the client belongs to tenant ${quote(other.tenant)}, and the topic to tenant ${quote(tenant)}.`,
      remedy: `Messages never pass between tenants. Publish as a user of tenant ${quote(other.tenant)}, or ask about that tenant.`,
    };
  if (inquiry.silent.length > 0) return NODE_MISSING;
  return {
    verdict: 'no',
    reason: 'not-connected',
    summary: 'No: the client is not connected, and it has no stored session.',
    remedy:
      lastDisconnect === undefined
        ? 'Check the spelling of the client id, and that the client reaches this broker.'
        : lastDisconnect.by === 'refusal'
          ? 'Remove the cause of the refusal.'
          : 'To get messages later, the client must connect with a session expiry, or in MQTT 3 without a clean session.',
  };
}

async function explainDelivery(
  inquiry: Inquiry,
  client: Client,
  { topic, qos = 1, payloadBytes = 0 }: ExplainRequest,
  facts: string[],
): Promise<Finding> {
  const { tenant, clientId } = client;
  const [{ items: matching }, inspection] = await Promise.all([
    listSubscriptions(inquiry, { tenant, clientId, topic, skip: 0 }),
    inspect(inquiry, { tenant, clientId, topic }),
  ]);
  const isUnseen = inspection === undefined || (client.connected && client.connection === undefined);
  if (isUnseen) return NODE_MISSING;
  if (matching.length > 0) facts.push(`The topic matches its subscription to ${named(matching)}.`);
  else if (inspection.refused !== undefined)
    facts.push(
      `Its subscription to ${quote(inspection.refused.filter)} was refused: ${inspection.refused.reason}.`,
    );
  if (inspection.denial !== undefined)
    return {
      verdict: 'no',
      reason: 'denied',
      summary: `No: the client may not read this topic, because ${inspection.denial}.`,
      remedy: `Allow its user to read the topic${matching.length > 0 ? '' : ', and let the client subscribe again'}.`,
    };
  if (matching.length === 0) {
    const { items: all } = await listSubscriptions(inquiry, { tenant, clientId, skip: 0 });
    facts.push(
      all.length === 0
        ? 'It has no subscription.'
        : `It subscribes to ${named(all, client.subscriptionCount)}.`,
    );
    return explainMismatch(all, topic, inspection);
  }
  const effective = Math.min(qos, Math.max(...matching.map(subscription => subscription.qos)));
  if (matching.every(({ noLocal }) => noLocal))
    facts.push('No Local is set, so it does not get its own messages.');
  const delivery = { client, matching, inspection, topic, payloadBytes, qos: effective };
  return tooLarge(delivery) ?? dropped(delivery) ?? delivered(delivery);
}

function named(subscriptions: readonly Subscription[], count = subscriptions.length): string {
  const names = subscriptions
    .slice(0, FILTERS_NAMED_MAX)
    .map(({ filter, qos }) => `${quote(filter)} at QoS ${qos}`);
  return names.join(', ') + (count > names.length ? ` and ${count - names.length} more` : '');
}

function explainMismatch(all: readonly Subscription[], topic: string, { refused }: Inspection): Finding {
  if (refused !== undefined && matches(plainFilterOf(refused.filter) ?? '', topic))
    return {
      verdict: 'no',
      reason: refused.reasonCode === NOT_AUTHORIZED ? 'denied' : 'no-subscription',
      summary: `No: the client asked for ${quote(refused.filter)}, which matches the topic, but was refused.`,
      remedy: 'Remove the cause of the refusal, or let the client subscribe to a narrower filter.',
    };
  const hints = all.flatMap(({ filter }) => nearMiss(plainFilterOf(filter)!, topic) ?? []);
  return {
    verdict: 'no',
    reason: 'no-subscription',
    summary: 'No: the client has no subscription that matches the topic.',
    remedy: hints[0] ?? 'Let the client subscribe to the topic.',
  };
}

const NOT_AUTHORIZED = 0x87;

function plainFilterOf(text: string): string | undefined {
  const parsed = parseFilter(text, PROTOCOL_TOPIC_LIMITS);
  return parsed.kind === 'invalid' ? undefined : parsed.filter;
}

/** Names the common mistake, if any, by which a filter misses a topic. */
function nearMiss(filter: string, topic: string): string | undefined {
  const differs = (how: string) => `The filter ${quote(filter)} misses the topic only by ${how}.`;
  const matchesAfter = (change: (text: string) => string) => matches(change(filter), change(topic));
  if (matchesAfter(text => text.toLowerCase())) return differs('upper and lower case');
  if (matchesAfter(text => text.replace(/^\/|\/$/g, '')))
    return differs('a slash at the beginning or the end');
  if (matchesAfter(text => text.replace(/\s/g, ''))) return differs('blanks');
  if (matchesAfter(text => text.replace(/^\$/, '')) && /^[+#]/.test(filter))
    return `A filter that begins with a wildcard, such as ${quote(filter)}, matches no topic that begins with $.`;
  if (filter.includes('*'))
    return `The * in ${quote(filter)} is no wildcard; MQTT has + for one level and # for the rest.`;
  if (!filter.endsWith('#') && matches(`${filter}/#`, topic))
    return `The topic has more levels than ${quote(filter)}; the filter ${quote(`${filter}/#`)} would match it.`;
  return undefined;
}

function tooLarge({ client, matching, inspection, topic, payloadBytes, qos }: Delivery): Finding | undefined {
  const topicBytes = Buffer.byteLength(topic);
  const ids = matching.flatMap(({ subscriptionId }) => subscriptionId ?? []);
  const idBytes = ids.reduce((sum, id) => sum + 1 + lengthBytes(id), 0);
  const received = publishBytes(topicBytes, qos, 0, payloadBytes);
  const sent = publishBytes(topicBytes, qos, idBytes, payloadBytes);
  const finding = { verdict: 'no', reason: 'packet-too-large' } as const;
  const { packetBytesMax: brokerMax } = inspection.limits;
  if (received > brokerMax)
    return {
      ...finding,
      summary: `No: the packet would have ${received} bytes, and the broker accepts at most ${brokerMax}.`,
      remedy: 'Publish smaller messages, or raise limits.packetBytesMax.',
    };
  const clientMax = client.connection?.packetBytesMax;
  if (clientMax === undefined || sent <= clientMax) return undefined;
  return {
    ...finding,
    summary: `No: the packet would have ${sent} bytes, and the client accepts at most ${clientMax}.`,
    remedy: 'Publish smaller messages, or raise the Maximum Packet Size of the client.',
  };
}

const READ_FASTER =
  'Make the client read and acknowledge faster, or spread its load over a shared subscription.';

function dropped({ client, inspection, payloadBytes, qos }: Delivery): Finding | undefined {
  const { connection, persistent, queuedMessages, queuedBytes } = client;
  if (qos === 0 && connection === undefined)
    return {
      verdict: 'no',
      reason: 'not-connected',
      summary: 'No: the client is not connected, and messages at QoS 0 are not queued.',
      remedy: 'Publish and subscribe at QoS 1 or 2.',
    };
  if (qos === 0 && inspection.isOutputFull)
    return {
      verdict: 'no',
      reason: 'slow-subscriber',
      summary: `No: the client has not read ${connection?.unsentBytes} bytes of output, so messages at QoS 0 are dropped.`,
      remedy: READ_FASTER,
    };
  const { queueMessagesMax, queueBytesMax, queueDropPolicy } = inspection.limits;
  const held = queuedMessages + (persistent ? (connection?.inflight ?? 0) : 0);
  const isQueued = qos > 0 && (persistent || mustWait(client, inspection));
  const isWithinLimits = held < queueMessagesMax && queuedBytes + payloadBytes <= queueBytesMax;
  const { budget } = inspection;
  if (!isQueued || (isWithinLimits && (persistent || budget === undefined))) return undefined;
  if (budget !== undefined) return overBudget(client, budget, held, payloadBytes);
  const key = held < queueMessagesMax ? 'limits.queueBytesMax' : 'limits.queueMessagesMax';
  const full = `its queue is full with ${counted(held, 'message')} of ${queuedBytes} bytes`;
  const remedy = `${connection === undefined ? 'Let the client connect' : 'Make the client acknowledge faster'}, or raise ${key}.`;
  return queueDropPolicy === 'newest' || payloadBytes > queueBytesMax
    ? { verdict: 'no', reason: 'queue-full', summary: `No: ${full}.`, remedy }
    : {
        verdict: 'later',
        reason: 'queue-full',
        summary: `Later: ${full}, so the oldest would be dropped.`,
        remedy,
      };
}

function overBudget(
  { persistent, queuedBytes, queueDropped }: Client,
  { bytesMax, isExhausted }: NonNullable<Inspection['budget']>,
  held: number,
  payloadBytes: number,
): Finding | undefined {
  // Only a drop shows that the store has no more room for a stalled session.
  const isFull = isExhausted && (!persistent || queueDropped > 0);
  if (!isFull && queuedBytes + payloadBytes <= bytesMax) return undefined;
  return {
    verdict: 'no',
    reason: 'queue-full',
    summary: `No: its queue holds ${counted(held, 'message')} of ${queuedBytes} bytes, and the node's budget for connected sessions has no more room for it.`,
    remedy: 'Make the client acknowledge faster, or raise limits.connectedQueuesBytesMax.',
  };
}

function mustWait({ connection, queuedMessages }: Client, { isOutputFull }: Inspection): boolean {
  return (
    connection === undefined ||
    queuedMessages > 0 ||
    isOutputFull ||
    connection.inflight >= connection.inflightMax
  );
}

function delivered({ client, matching, inspection, qos }: Delivery): Finding {
  const { connection, queuedMessages } = client;
  if (matching.every(({ group }) => group !== undefined))
    return {
      verdict: 'maybe',
      reason: 'shared-group',
      summary: `Maybe: one member of the shared group ${quote(matching[0]!.group!)} gets the message, and connected members come first.`,
    };
  if (connection === undefined)
    return {
      verdict: 'later',
      reason: 'not-connected',
      summary: `Later: the client is not connected, so the message would wait in its queue, which holds ${counted(queuedMessages, 'message')}.`,
    };
  if (qos > 0 && mustWait(client, inspection))
    return {
      verdict: 'later',
      reason: 'slow-subscriber',
      summary: `Later: the client is slow, with ${counted(connection.inflight, 'message')} unacknowledged and ${queuedMessages} queued.`,
      remedy: READ_FASTER,
    };
  return {
    verdict: 'yes',
    reason: 'delivered',
    summary: `Yes: the client would get the message at QoS ${qos}.`,
  };
}
