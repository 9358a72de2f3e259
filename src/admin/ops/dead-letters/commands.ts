/** Lists dead letters, sends them again, and deletes them. Each function may throw a ClientsError. */

import { bufferOf } from '../../../common/base/bytes.js';
import type { Dates } from '../../../common/base/dates.js';
import {
  ClientsError,
  type MessageView,
  type Page,
  type Paging,
  type Preview,
  type Scope,
} from '../../../common/clients/clients.js';
import { viewOf } from '../../../common/clients/message-view.js';
import { messageIn, newEntry, type RawEntry } from '../../../common/clients/raw-entries.js';
import { quote } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import {
  DEAD_LETTERS_ID_PREFIX,
  expirySecondsFor,
  type LetterAge,
  QUEUE_SOURCE_PREFIX,
  unwrapLetter,
} from '../../../common/contract/dead-letters.js';
import { decodeOrigin } from '../../../common/contract/origin.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import { markResent } from '../../../integrations/bridge/letters.js';
import { uuidOf } from '../../../integrations/connector/sink-record.js';
import { PREVIEW_BYTES_DEFAULT } from '../clients/messages.js';
import {
  type OwnSession,
  ownSessions,
  type Removal,
  readEntries,
  removeEntries,
} from '../clients/own-queues.js';
import { type ClusterAccess, RequestContext } from '../clients/request-context.js';
import { type LettersReport, reportLetters, type SourceName } from './report.js';

export type SourceKind = 'bridge' | 'sink' | 'queue';

export interface LetterSources {
  readonly access: ClusterAccess;
  readonly dates: Dates;
  readonly limits: LetterAge;
  /** Returns undefined if no node has a source of this name. */
  kindOf(name: SourceName): Promise<SourceKind | undefined>;
  /** Returns the filters of a queue and of its members' subscriptions. A worker gets no job with another topic. */
  filtersOf(queue: SourceName): Promise<string[]>;
}

export interface LetterView extends MessageView {
  readonly number: number;
  readonly id: string;
  readonly reason: string;
  readonly givenUpAtMs: number;
  readonly clientId?: string | undefined;
  readonly user?: string | undefined;
}

/** One letter, the rest of an earlier request, or else all letters that exist now. */
export interface Selection extends SourceName {
  readonly number?: number | undefined;
  readonly cursor?: string | undefined;
}

export interface Progress {
  readonly count: number;
  readonly cursor?: string | undefined;
}

export function listLetters(
  sources: LetterSources,
  query: SourceName & Scope & Paging & Preview,
): Promise<Page<LetterView>> {
  const context = new RequestContext(sources.access);
  const { payloadBytesMax = PREVIEW_BYTES_DEFAULT } = query;
  return context.messagePage(query, async scan => {
    const { entries, next } = await readEntries(context, sessionOf(sources, query), {
      ...scan,
      payloadBytesMax,
    });
    return { items: sources.dates.within(entries.map(letterOf)), next };
  });
}

export async function getLetter(
  sources: LetterSources,
  name: SourceName & Scope & { readonly number: number },
): Promise<LetterView> {
  const scan = { from: String(name.number), limit: 1, payloadBytesMax: Number.MAX_SAFE_INTEGER };
  const context = new RequestContext(sources.access);
  const [entry] = (await readEntries(context, sessionOf(sources, name), scan)).entries;
  if (entry?.seq !== name.number) throw noSuchLetter(name);
  return context.rightsOf(name).readable(sources.dates.within(letterOf(entry)));
}

/** Counts the letters of one source. Their end is read first, so that the selection has no uncounted letter. */
export async function selectLetters(
  sources: LetterSources,
  name: SourceName,
): Promise<LettersReport & { readonly selection: string }> {
  const scan = { from: '0', limit: 1, payloadBytesMax: 0 };
  const { endSeq } = await readEntries(new RequestContext(sources.access), sessionOf(sources, name), scan);
  const { items, missing } = await reportLetters(sources.access, name.tenant);
  return { items: items.filter(({ source }) => source === name.source), missing, selection: `0-${endSeq}` };
}

/** Moves letters to the end of the queue of `to`. No other subscriber of their topics gets them again. */
export async function resendLetters(
  sources: LetterSources,
  selection: Selection,
  to: string,
): Promise<Progress> {
  const { tenant } = selection;
  const kind = await sources.kindOf({ tenant, source: to });
  if (kind === undefined)
    throw new ClientsError(
      'not-found',
      `tenant ${quote(tenant)} has no bridge, sink or queue ${quote(to)}; name one to send to, as NAME or queue/NAME`,
    );
  const filters = kind === 'queue' ? await sources.filtersOf({ tenant, source: to }) : undefined;
  const convert = (entry: RawEntry) => {
    const { message } = unwrapLetter(messageIn(entry));
    // A bridge reads its queue as an MQTT client, for which an id would be no valid subscription identifier.
    if (kind === 'bridge') return newEntry(markResent(message, selection.source), []);
    if (filters === undefined) return newEntry(message, entry.ids);
    const topic = bufferOf(message.topic);
    if (!filters.some(filter => matchesBytes(filter, topic))) throw noWorker(to, entry.seq, String(topic));
    // A job that was given up for its age would otherwise come back at once.
    message.publishedAtMs = sources.access.clock.clusterMs();
    return newEntry(message, entry.ids);
  };
  return removeLetters(sources, selection, { to: { clientId: BRIDGE_ID_PREFIX + to, convert } });
}

export async function removeLetters(
  sources: LetterSources,
  selection: Selection,
  how: Pick<Removal, 'to' | 'endsAt'> = {},
): Promise<Progress> {
  const { number, cursor } = selection;
  const [fromSeq = 0, endSeq] =
    number === undefined ? (cursor?.split('-').map(Number) ?? []) : [number, number + 1];
  const removal = { ...how, from: sessionOf(sources, selection), fromSeq, endSeq };
  const { count, rest } = await removeEntries(new RequestContext(sources.access), removal);
  if (number !== undefined && count === 0) throw noSuchLetter(selection);
  return { count, cursor: rest && number === undefined ? `${rest.fromSeq}-${rest.endSeq}` : undefined };
}

/**
 * Deletes the letters that are too old, and gives the sessions the expiry that suits the limit. A source whose store does
 * not answer is left for the next call.
 */
export async function expireLetters(
  sources: LetterSources,
  onExpired: (name: SourceName, count: number) => void,
): Promise<void> {
  const { deadLetterSecondsMax } = sources.limits;
  const oldestMs =
    sources.access.clock.clusterMs() - (deadLetterSecondsMax ?? Number.POSITIVE_INFINITY) * 1_000;
  const endsAt = (entry: RawEntry) => unwrapLetter(messageIn(entry)).givenUpAtMs > oldestMs;
  const expire = async (name: SourceName, from?: string): Promise<void> => {
    const { count, cursor } = await removeLetters(sources, { ...name, cursor: from }, { endsAt });
    if (count > 0) onExpired(name, count);
    if (cursor !== undefined) await expire(name, cursor);
  };
  const context = new RequestContext(sources.access);
  const sweep = async ({ tenant, clientId, expirySeconds }: OwnSession) => {
    const name = { tenant, source: clientId.slice(DEAD_LETTERS_ID_PREFIX.length) };
    const wanted = sessionOf(sources, name);
    if (expirySeconds !== wanted.expirySeconds) await context.requestAny('editQueue', wanted);
    if (deadLetterSecondsMax !== undefined) await expire(name);
  };
  for (const session of await ownSessions(context, { tenant: undefined, prefix: DEAD_LETTERS_ID_PREFIX }))
    await sweep(session).catch(error => {
      if (!(error instanceof ClientsError)) throw error;
    });
}

function sessionOf({ limits }: LetterSources, { tenant, source }: SourceName): Removal['from'] {
  return { tenant, clientId: DEAD_LETTERS_ID_PREFIX + source, expirySeconds: expirySecondsFor(limits) };
}

function letterOf(entry: RawEntry): LetterView {
  const { seq, ids, payloadBytes } = entry;
  const { message, reason, givenUpAtMs } = unwrapLetter(messageIn(entry));
  const origin = message.origin === null ? undefined : decodeOrigin(bufferOf(message.origin));
  return {
    number: seq,
    id: uuidOf(ids),
    reason,
    givenUpAtMs,
    clientId: origin?.clientId || undefined,
    user: origin?.user || undefined,
    ...viewOf(message, payloadBytes, givenUpAtMs),
    payloadBytes,
  };
}

function noWorker(queue: string, number: number, topic: string): ClientsError {
  const group = queue.slice(QUEUE_SOURCE_PREFIX.length);
  return new ClientsError(
    'conflict',
    `no worker of ${quote(queue)} could take dead letter ${number}, because its topic ${quote(topic)} is outside the queue's filter; ` +
      `the remaining letters are kept, so name another queue, or first subscribe a worker to $share/${group}/#`,
  );
}

function noSuchLetter({ tenant, source, number }: Selection): ClientsError {
  return new ClientsError(
    'not-found',
    `${quote(source)} of tenant ${quote(tenant)} has no dead letter ${number}`,
  );
}
