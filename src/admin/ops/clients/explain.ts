import { duration } from '../../../common/base/duration.js';
import type {
  Client,
  ExplainRequest,
  Explanation,
  Forecast,
  SubscriptionView,
} from '../../../common/clients/clients.js';
import { type CopyForecast, maybe, refused } from '../../../common/clients/forecast.js';
import type { Described, Inspection } from '../../../common/clients/requests.js';
import { counted, quote, silenceOf } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { QUEUE_ID_PREFIX } from '../../../common/contract/queues.js';
import { matches, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import {
  clientOf,
  describeDisconnect,
  describeOne,
  inspect,
  listClients,
  listSubscriptions,
  mayCrossTenants,
} from './listing.js';
import type { RequestContext } from './request-context.js';

const FILTERS_NAMED_MAX = 5;

/** The verdicts from the best to the worst. A client gets a message if it gets any copy of it. */
const VERDICTS = ['yes', 'later', 'maybe', 'no'];

/**
 * Follows a message along its path to a client, and reports the first thing that would stop it. The thread that has the
 * client decides (mqtt/operator/forecast.ts). This file adds what only the whole cluster knows.
 */
export async function explain(context: RequestContext, request: ExplainRequest): Promise<Explanation> {
  const seesAllTenants = mayCrossTenants(request);
  const described = await describeOne(context, request);
  const client = clientOf(described, context.silent);
  const facts: string[] = [];
  if (client !== undefined) facts.push(stateOf(context, client));
  if (client?.clientId.startsWith(BRIDGE_ID_PREFIX))
    facts.push(`Its queue holds ${counted(client.queuedMessages, 'message')}.`);
  if (described.lastDisconnect !== undefined && client?.connected !== true)
    facts.push(sentence(describeDisconnect(context, described.lastDisconnect)));
  const finding =
    (await explainTap(context, described, request)) ??
    (client === undefined
      ? await explainAbsence(context, described, seesAllTenants)
      : await explainDelivery(context, client, described, request, facts));
  const { tenant, clientId } = described;
  facts.push(...((await inspect(context, { tenant, clientId }))?.sources ?? []));
  if (context.missing.length > 0) facts.push(sentence(silenceOf(context.missing)));
  return { ...finding, facts, missing: context.missing };
}

function sentence(clause: string): string {
  return `${clause[0]!.toUpperCase()}${clause.slice(1)}.`;
}

function stateOf(
  context: RequestContext,
  { clientId, connection, connected, disconnectedAtMs }: Client,
): string {
  const nowMs = context.access.clock.clusterMs();
  if (connection === undefined) {
    if (connected) return 'The client has a stored session, which is in use.';
    return `The client has a stored session, and has not been connected for ${duration(nowMs - (disconnectedAtMs ?? nowMs))}.`;
  }
  const { node, address, user, connectedAtMs } = connection;
  if (clientId.startsWith(QUEUE_ID_PREFIX)) return `The client is a queue, which runs on node ${node}.`;
  if (clientId.startsWith(BRIDGE_ID_PREFIX)) return `The client is a bridge, which runs on node ${node}.`;
  const as = user === '' ? 'without a user name' : `as user ${quote(user)}`;
  return `The client has been connected to node ${node} for ${duration(nowMs - connectedAtMs)}, from ${address}, ${as}.`;
}

const NODE_MISSING: Forecast = {
  verdict: 'maybe',
  reason: 'node-missing',
  summary: 'Unknown: the client may be connected to a node that did not answer.',
  remedy: 'Run "shoalmq cluster doctor", and ask again when all nodes answer.',
};

/** A sink that is not durable has no session. Returns undefined for all other clients. */
async function explainTap(
  context: RequestContext,
  { tenant, clientId, live }: Described,
  { topic, qos = 1, payloadBytes = 0 }: ExplainRequest,
): Promise<Forecast | undefined> {
  if (live !== undefined || !clientId.startsWith(BRIDGE_ID_PREFIX)) return undefined;
  const probe = { topic, qos, payloadBytes, subscriptions: [] };
  const inspection = await inspect(context, { tenant, clientId, probe });
  return inspection?.tapped && (inspection.obstacle ?? inspection.tapped);
}

async function explainAbsence(
  context: RequestContext,
  described: Described,
  seesAllTenants: boolean,
): Promise<Forecast> {
  const { tenant, clientId, lastDisconnect } = described;
  const others = seesAllTenants
    ? await listClients(context, { clientIds: [clientId], limit: 1, skip: 0 })
    : undefined;
  const other = others?.items.find(client => client.tenant !== tenant);
  if (other !== undefined)
    return {
      verdict: 'no',
      reason: 'another-tenant',
      summary: `No: the client belongs to tenant ${quote(other.tenant)}, and the topic to tenant ${quote(tenant)}.`,
      remedy: `Messages never pass between tenants. Publish as a user of tenant ${quote(other.tenant)}, or ask about that tenant.`,
    };
  if (context.silent.length > 0) return NODE_MISSING;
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
  context: RequestContext,
  client: Client,
  { stored }: Described,
  { topic, qos = 1, payloadBytes = 0 }: ExplainRequest,
  facts: string[],
): Promise<Forecast> {
  const { tenant, clientId } = client;
  const { items: matching } = await listSubscriptions(context, { tenant, clientId, topic, skip: 0 });
  // A queue stores QoS 0 messages too.
  const storedQos = clientId.startsWith(QUEUE_ID_PREFIX) ? qos || 1 : qos;
  const probe = { topic, qos: storedQos, payloadBytes, subscriptions: matching, queue: stored?.queue };
  const inspection = await inspect(context, { tenant, clientId, probe });
  if (inspection?.copies === undefined || (client.connected && client.connection === undefined))
    return NODE_MISSING;
  if (inspection.queueBound !== undefined) facts.push(inspection.queueBound);
  // No subscription is matched with the topic of a delayed message.
  if (inspection.obstacle?.reason.startsWith('delay')) return inspection.obstacle;
  if (matching.length > 0) facts.push(`The topic matches its subscription to ${named(matching)}.`);
  else if (inspection.refused !== undefined)
    facts.push(
      `Its subscription to ${quote(inspection.refused.filter)} was refused: ${inspection.refused.reason}.`,
    );
  if (inspection.obstacle !== undefined) return inspection.obstacle;
  if (inspection.copies.length === 0) {
    const { items: all } = await listSubscriptions(context, { tenant, clientId, skip: 0 });
    facts.push(
      all.length === 0
        ? 'It has no subscription.'
        : `It subscribes to ${named(all, client.subscriptionCount)}.`,
    );
    return explainMismatch(all, topic, inspection);
  }
  if (matching.every(({ noLocal }) => noLocal))
    facts.push('No Local is set, so it does not get its own messages.');
  if (inspection.seenAtMs === 0)
    facts.push('Its last user is no longer known, so its rights will be checked only when it connects.');
  const forecasts = await Promise.all(
    inspection.copies.map(copy =>
      copy.queue === undefined
        ? inGroup(context, client, copy)
        : inQueue(
            context,
            { tenant, clientId: QUEUE_ID_PREFIX + copy.queue, topic, qos, payloadBytes },
            copy,
          ),
    ),
  );
  forecasts.sort((one, other) => VERDICTS.indexOf(one.verdict) - VERDICTS.indexOf(other.verdict));
  const best = forecasts[0]!;
  // A copy that could be sent now has not decided the verdict, so it depends on the choice of its group.
  if (best.verdict === 'later' && inspection.copies.some(({ forecast }) => forecast.verdict === 'yes'))
    facts.push('It would get another copy at once if its shared group chose it.');
  return best;
}

/** A member gets a job only if the queue's own session has room for it. */
async function inQueue(
  context: RequestContext,
  request: ExplainRequest,
  copy: CopyForecast,
): Promise<Forecast> {
  const { reason, verdict, remedy, drop } = await explain(context, request);
  if (drop === undefined) return copy.forecast;
  const summary = `No: the queue ${quote(copy.queue!)} has no room for the message.`;
  return { verdict, reason, summary, remedy, drop: drop as Forecast['drop'] };
}

/** A shared group gives a message to one member, and to one that is not connected only if none is. */
async function inGroup(
  context: RequestContext,
  client: Client,
  { forecast, shared }: CopyForecast,
): Promise<Forecast> {
  // The message may wait in the queue of another absent member, and move to this one when it has returned.
  const mayMove = !client.connected && forecast.reason === 'queue-full';
  if (shared === undefined || (forecast.verdict === 'no' && !mayMove)) return forecast;
  const { items, cursor } = await listSubscriptions(context, {
    tenant: client.tenant,
    filter: shared.filter,
    skip: 0,
  });
  const others = items.filter(({ clientId }) => clientId !== client.clientId);
  const isComplete = cursor === undefined && context.silent.length === 0;
  const group = `the shared group ${quote(shared.group)}`;
  if (!client.connected && others.some(({ node }) => node !== undefined))
    return refused(
      'shared-group',
      `a connected member of ${group} would get the message`,
      'Let the client connect.',
    );
  if (isComplete && others.every(({ connected }) => client.connected && !connected)) return forecast;
  return maybe('shared-group', `one member of ${group} gets the message, and connected members come first`);
}

function named(subscriptions: readonly SubscriptionView[], count = subscriptions.length): string {
  const names = subscriptions
    .slice(0, FILTERS_NAMED_MAX)
    .map(({ filter, qos }) => `${quote(filter)} at QoS ${qos}`);
  return names.join(', ') + (count > names.length ? ` and ${count - names.length} more` : '');
}

function explainMismatch(
  all: readonly SubscriptionView[],
  topic: string,
  { refused: last }: Inspection,
): Forecast {
  if (last !== undefined && matches(plainFilterOf(last.filter) ?? '', topic))
    return {
      verdict: 'no',
      reason: last.reasonCode === NOT_AUTHORIZED ? 'denied' : 'no-subscription',
      summary: `No: the client asked for ${quote(last.filter)}, which matches the topic, but was refused.`,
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
  if (filter.startsWith('$queue/'))
    return `The filter ${quote(filter)} is an ordinary one, because the queue did not exist. See "shoalmq queues".`;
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
