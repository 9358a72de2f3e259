/** Hands the backlog of a removed bridge (leftovers.ts) to a sink. */

import { z } from 'zod';
import { SESSION_EXPIRY_NEVER } from '../../../broker/codec/codec.js';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { bufferOf } from '../../../common/base/bytes.js';
import type { Data } from '../../../common/base/data.js';
import { type Clients, ClientsError, PAGE_ITEMS_MAX } from '../../../common/clients/clients.js';
import { messageIn, type RawEntry } from '../../../common/clients/raw-entries.js';
import { quote, silenceOf } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX, type BridgeRow, type BridgesReport } from '../../../common/contract/bridges.js';
import type { Message } from '../../../common/contract/message.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import { removeEntries } from '../clients/own-queues.js';
import { type ClusterAccess, RequestContext } from '../clients/request-context.js';
import { Reordering, withId } from './reorder.js';

export interface HandOver {
  readonly tenant: string;
  readonly name: string;
  readonly to: string;
}

export const handOverStep = z.object({
  count: z.int(),
  isDone: z.boolean().describe('Repeat the request until this is true.'),
  isOrdered: z
    .boolean()
    .optional()
    .describe('With isDone: false if the target may get newer messages before those that were handed over.'),
});
export type HandOverStep = Data<typeof handOverStep>;

/** The clocks of two nodes are taken to differ by at most this much. */
const CLOCK_SKEW_MS = 1_000;

/** The unfinished reorderings, by their request. One that is lost with its node begins again. */
export type Reorderings = Map<string, Reordering>;

/** Moves messages for a few seconds, and ends the session once all are in their place. @throws ClientsError. */
export async function handOver(
  { access, clients }: { readonly access: ClusterAccess; readonly clients: Clients },
  report: BridgesReport,
  request: HandOver,
  reorderings: Reorderings,
): Promise<HandOverStep> {
  const { tenant, name, to } = request;
  const sink = successorIn(report, request);
  const client = { tenant, clientId: BRIDGE_ID_PREFIX + name };
  const filters = (await clients.subscriptions({ ...client, limit: PAGE_ITEMS_MAX })).items.map(
    one => one.filter,
  );
  if (filters.length > 0) await clients.unsubscribe(client, filters);
  const convert = (entry: RawEntry) =>
    entry.ids.length === 0 && hasCollected(sink, messageIn(entry)) ? undefined : withId(entry, request);
  const context = new RequestContext(access);
  const { count, rest } = await removeEntries(context, {
    from: { ...client, expirySeconds: SESSION_EXPIRY_NEVER },
    fromSeq: 0,
    to: { clientId: BRIDGE_ID_PREFIX + to, convert },
  });
  if (rest !== undefined || (await clients.get(client)).queuedMessages > 0) return { count, isDone: false };
  const key = JSON.stringify([tenant, name, to]);
  // A sink that is writing would send the moved messages twice, and has probably sent newer ones already.
  const mayReorder = sink.state !== 'connected' && sink.durable !== false;
  const reordering = reorderings.get(key) ?? (mayReorder ? new Reordering(sink) : undefined);
  reorderings.delete(key);
  const hasFinished = await reordering?.proceed(context).catch(unlessFull);
  if (hasFinished === false) {
    reorderings.set(key, reordering!);
    return { count, isDone: false };
  }
  await clients.endSession(client);
  const isFirst = hasFinished ?? sink.backlog?.messages === 0;
  return { count, isDone: true, isOrdered: isFirst && sink.out.forwarded === 0 };
}

/** Ignores a full queue. Such a queue cannot be reordered, but the hand-over must still end. */
function unlessFull(error: unknown): undefined {
  if (!(error instanceof ClientsError) || error.kind !== 'conflict') throw error;
  return undefined;
}

function successorIn(
  { items, leftovers = [], missing }: BridgesReport,
  { tenant, name, to }: HandOver,
): BridgeRow {
  if (missing.length > 0)
    throw new ClientsError('unavailable', `${silenceOf(missing)}, and may still have the bridge`);
  if (!leftovers.some(one => one.name === name))
    throw items.some(one => one.name === name)
      ? new ClientsError(
          'conflict',
          `a node still has the bridge ${quote(name)}; remove it there, and reload`,
        )
      : new ClientsError('not-found', `tenant ${quote(tenant)} has no backlog of a bridge ${quote(name)}`);
  const sink = items.find(one => one.name === to && sinkKindOf(one.url));
  if (sink === undefined)
    throw new ClientsError('not-found', `tenant ${quote(tenant)} has no sink ${quote(to)}`);
  if (sink.state === 'starting' || sink.state === 'unassigned')
    throw new ClientsError('conflict', `the sink ${quote(to)} has not started; try again`);
  return { ...sink, tenant };
}

/** Returns true if the sink has certainly got the message through a subscription of its own. */
function hasCollected({ subscribedAtMs, topics = [], backlog, out }: BridgeRow, message: Message): boolean {
  if (subscribedAtMs === undefined || backlog?.dropped !== 0 || out.dropped.offline > 0) return false;
  return (
    message.qos > 0 &&
    message.publishedAtMs > subscribedAtMs + CLOCK_SKEW_MS &&
    topics.some(({ filter, qos }) => qos > 0 && matchesBytes(filter, bufferOf(message.topic)))
  );
}
