/** Reads the queues of the broker's own sessions, and moves their entries. */
import { ClientsError } from '../../../common/clients/clients.js';
import {
  type Appended,
  isQueued,
  type NewEntry,
  type RawEntries,
  type RawEntry,
} from '../../../common/clients/raw-entries.js';
import type { StoredSession } from '../../../common/clients/requests.js';
import { type ClientKey, SLICE_ITEMS_MAX } from '../../../common/clients/scan.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { describe, findClients } from './listing.js';
import { type RequestContext, unwrap } from './request-context.js';

export type OwnSession = ClientKey & StoredSession;

/** The entries from `fromSeq` up to, and without, `endSeq`. By default they end where the queue ends at the first read. */
export interface SeqSpan {
  readonly fromSeq: number;
  readonly endSeq?: number | undefined;
}

export interface Removal extends SeqSpan {
  /** The session and the expiry that it gets. Its connection is closed, if it has one. */
  readonly from: ClientKey & { readonly expirySeconds: number };
  /** The removal ends before the first entry for which this returns true. */
  endsAt?(entry: RawEntry): boolean;
  /** The entries for which this returns true stay where they are. */
  skips?(entry: RawEntry): boolean;
  /** The session of the same tenant that gets the entries first. `convert` returns undefined for one that it does not need. */
  readonly to?: { readonly clientId: string; convert(entry: RawEntry): NewEntry | undefined };
}

/** A request stops after this time, and tells its caller how to go on. */
const REMOVAL_MS_MAX = 2_000;
const WHOLE = Number.MAX_SAFE_INTEGER;

/** Returns the stored sessions whose client ids have a prefix and pass a test. */
export async function ownSessions(
  context: RequestContext,
  filter: { readonly tenant: string | undefined; readonly prefix: string },
  isWanted: (key: ClientKey) => boolean = () => true,
): Promise<OwnSession[]> {
  const all = { limit: WHOLE, skip: 0 };
  const { items } = await context.page(all, scan => findClients(context, { ...scan, filter }));
  const described = await describe(context, items.filter(isWanted), false);
  return described.flatMap(({ tenant, clientId, stored }) => (stored ? { tenant, clientId, ...stored } : []));
}

/** Reads one slice of a queue from the replica that has come furthest. A session that does not exist has no entries. */
export async function readEntries(
  context: RequestContext,
  { tenant, clientId }: ClientKey,
  scan: { readonly from: string; readonly limit: number; readonly payloadBytesMax: number },
): Promise<RawEntries & { readonly next?: string | undefined }> {
  const responses = await context.requestAll('queue', { ...scan, tenant, clientId, isRaw: true });
  const slices = responses.flatMap(one => (one?.raw === undefined ? [] : { ...one.raw, next: one.next }));
  const [newest] = slices.sort((one, other) => other.endSeq - one.endSeq);
  if (newest !== undefined) return newest;
  if (context.silent.length > 0) throw context.notFound('no node has these messages');
  return { entries: [], endSeq: 0 };
}

/**
 * Removes entries in order, each after its new queue has it, so a failure can repeat a message and loses none. Resolves with
 * the number of those that were moved, or removed if there is no `to`, and with the span that remains.
 */
export async function removeEntries(
  context: RequestContext,
  removal: Removal,
): Promise<{ readonly count: number; readonly rest?: SeqSpan }> {
  const { clock } = context.access;
  const dueMs = clock.monotonicMs() + REMOVAL_MS_MAX;
  let span: SeqSpan = removal;
  let count = 0;
  do {
    const slice = await removeSlice(context, removal, span);
    count += slice.count;
    if (slice.kind === 'finished') return { count };
    span = slice.rest;
  } while (clock.monotonicMs() < dueMs);
  return { count, rest: span };
}

type RemovedSlice =
  | { readonly kind: 'finished'; readonly count: number }
  | { readonly kind: 'unfinished'; readonly count: number; readonly rest: SeqSpan };

/** Moves or removes the first entries of `span`. Throws if entries remain, and the new queue takes no more. */
async function removeSlice(context: RequestContext, removal: Removal, span: SeqSpan): Promise<RemovedSlice> {
  const { from, to } = removal;
  const scan = { from: String(span.fromSeq), limit: SLICE_ITEMS_MAX, payloadBytesMax: to ? WHOLE : 0 };
  const slice = await readEntries(context, from, scan);
  const endSeq = span.endSeq ?? slice.endSeq;
  const firstBeyond = slice.entries.findIndex(one => one.seq >= endSeq || removal.endsAt?.(one));
  const isLastSlice = firstBeyond >= 0 || slice.next === undefined;
  const within = firstBeyond < 0 ? slice.entries : slice.entries.slice(0, firstBeyond);
  const entries = within.filter(one => !removal.skips?.(one));

  const results = await copy(context, removal, entries);
  const removedSeqs = entries.map(({ seq }) => seq).filter(seq => isQueued(results.get(seq) ?? 'queued'));
  if (removedSeqs.length > 0) unwrap(await context.requestAny('editQueue', { ...from, removedSeqs }));

  const count = to ? [...results.values()].filter(isQueued).length : entries.length;
  if (isLastSlice && removedSeqs.length === entries.length) return { kind: 'finished', count };
  const problem = [...results.values()].find(result => result !== 'queued');
  if (problem !== undefined) throw refusalOf(problem, to!.clientId);
  return { kind: 'unfinished', count, rest: { fromSeq: Number(slice.next), endSeq } };
}

/** Returns the result for each entry that the new queue needs, by its sequence number. */
async function copy(
  context: RequestContext,
  { from: { tenant }, to }: Removal,
  all: readonly RawEntry[],
): Promise<Map<number, Appended>> {
  const entries = all.flatMap(entry => {
    const converted = to?.convert(entry);
    return converted === undefined ? [] : { ...converted, seq: entry.seq };
  });
  if (entries.length === 0) return new Map();
  const results = await context.requestAny('appendEntries', { tenant, clientId: to!.clientId, entries });
  return new Map(entries.map(({ seq }, at) => [seq, results[at]!]));
}

function refusalOf(result: Appended, clientId: string): ClientsError {
  const name = clientId.slice(BRIDGE_ID_PREFIX.length);
  const rest = 'the remaining messages are kept, so try again later';
  if (result === 'failed') return new ClientsError('unavailable', `the store did not answer; ${rest}`);
  return new ClientsError(
    'conflict',
    `${name} ${result === 'gone' ? 'has not started' : 'has no room'}; ${rest}`,
  );
}
