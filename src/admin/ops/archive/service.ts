/** The answers of one node about its archive. */
import { z } from 'zod';
import { bufferOf } from '../../../common/base/bytes.js';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { loadCollector } from '../../../common/base/io/collector.js';
import { within } from '../../../common/base/io/timeout.js';
import type { FolderStatus, Gap, Selection } from '../../../integrations/archive/archive.js';
import { gapsOf, type NodeGaps } from '../../../integrations/archive/gaps.js';
import type { CountPart, SeriesPart } from '../../../integrations/archive/io/search.js';
import type { CountQuery, Found } from '../../../integrations/archive/io/tasks.js';
import type { SeriesQuery } from '../../../integrations/archive/series.js';
import type { PageQuery, Slice } from '../../../integrations/archive/slices.js';
import type { FeatureContext } from '../../control/control.js';
import { type NodeRequest, nodeRequest, objectOf } from '../../control/nodes.js';
import type { ArchiveRecord } from './record.js';
import type { ArchiveRunner } from './runner.js';

/** A node answers within this time, unless its disk hangs or it has to read many files with overlapping dates. */
export const QUERY_DEADLINE_MS = 5000;
export const STATUS_DEADLINE_MS = 1500;
/** Further queries fail at once, so that they do not pile up behind a hung disk. */
const QUERIES_MAX = 64;

export interface NodeStatus {
  readonly servesClients: boolean;
  readonly folders: readonly FolderStatus[];
  readonly problem?: string | undefined;
  /** True if the node has recorded something or has had files since its start. */
  readonly hasRun: boolean;
  /** The other nodes that may have files, including those that have left the cluster. */
  readonly peers: readonly string[];
  /** The `changedAtMs` of the requested tenant's record on this node. */
  readonly appliedAtMs: number;
}

export interface NodeAnswer<Result> extends NodeGaps {
  readonly servesClients: boolean;
  readonly result?: Result | undefined;
}

/** The `changedAtMs` of the tenant's record on the asking node, or 0. */
export interface Known {
  readonly changedAtMs: number;
}

/** Asks for the files up to a serial. */
export type PartRequest<Query> = Query & Known & { readonly serialMax: number };

/** Only a request between nodes has `host`. */
type PageRequest = PageQuery & Known & { readonly host?: number };

interface SentSlice extends Omit<Slice, 'entries'> {
  /** Only the answer to this node itself has them as bytes. */
  readonly entries?: Buffer;
  readonly entriesBase64?: string;
}

function sentSliceOf({ entries, reached }: Slice, { host }: PageRequest): SentSlice {
  // A buffer from another thread arrives as a Uint8Array.
  const bytes = bufferOf(entries);
  if (host === undefined) return { entries: bytes, reached };
  return { entriesBase64: bytes.toString('base64'), reached };
}

export function receivedSliceOf({ entries, entriesBase64, reached }: SentSlice): Slice {
  return { entries: entries ?? Buffer.from(entriesBase64!, 'base64'), reached };
}

export interface ArchiveService {
  readonly status: NodeRequest<{ tenant?: string | undefined }, NodeStatus>;
  readonly page: NodeRequest<PageRequest, NodeAnswer<SentSlice>>;
  readonly series: NodeRequest<PartRequest<SeriesQuery>, NodeAnswer<SeriesPart>>;
  readonly count: NodeRequest<PartRequest<CountQuery>, NodeAnswer<CountPart>>;
}

export function serveArchive(
  { nodes, node, config, time }: FeatureContext,
  runner: ArchiveRunner,
  stored: ReadonlyMap<string, ArchiveRecord>,
): ArchiveService {
  const servesClients = config.services.mqtt.enabled;
  let queries = 0;
  async function answer<Result>(
    { tenant, fromMs, toMs, filter, changedAtMs }: Selection & Known,
    find: () => Promise<Found<Result>>,
  ): Promise<NodeAnswer<Result> | undefined> {
    // A node that has been away must not answer before it has learned of the deletions that it has missed.
    if ((stored.get(tenant)?.changedAtMs ?? 0) < changedAtMs) return undefined;
    if (!runner.isRunning) {
      const gaps: Gap[] = runner.problem === undefined ? [] : [{ fromMs, toMs, reason: 'disk' }];
      return { servesClients, gaps, peers: [] };
    }
    if (queries === QUERIES_MAX) return undefined;
    queries++;
    // The previous page is garbage now. If V8 collected in the middle of a page, it would enlarge its young generation.
    if (!node.isEmbedded) loadCollector()({ type: 'minor' });
    const found = await inTime(
      find().finally(() => queries--),
      QUERY_DEADLINE_MS,
    );
    if (found?.coverage === undefined) return found && { servesClients, gaps: [], peers: found.peers };
    const { result, coverage, peers } = found;
    const periods = coverage.periods.map(one => ({ ...one, fromMs: time.dates.dateOf(one.fromMs) }));
    const gaps = gapsOf({ ...coverage, periods }, filter).filter(
      gap => gap.fromMs < toMs && gap.toMs > fromMs,
    );
    const hadClients = periods.some(({ filters }) => filters.some(one => one !== EVENTS_FILTER));
    return { servesClients: servesClients || hadClients, result, sinceMs: periods[0]?.fromMs, gaps, peers };
  }
  return nodes.serve('archive', {
    status: nodeRequest({
      request: z.object({ tenant: z.string().optional() }),
      response: objectOf<NodeStatus>(),
      deadlineMs: 2 * STATUS_DEADLINE_MS,
      handle: ({ tenant }) => statusOf(runner, stored, servesClients, tenant),
    }),
    page: nodeRequest({
      request: objectOf<PageRequest>(),
      response: objectOf<NodeAnswer<SentSlice>>(),
      deadlineMs: QUERY_DEADLINE_MS,
      async handle(query) {
        const found = await answer(query, () => runner.call('page', query));
        return found && { ...found, result: found.result && sentSliceOf(found.result, query) };
      },
    }),
    series: nodeRequest({
      request: objectOf<PartRequest<SeriesQuery>>(),
      response: objectOf<NodeAnswer<SeriesPart>>(),
      deadlineMs: QUERY_DEADLINE_MS,
      handle: query => answer({ ...query, filter: query.topic }, () => runner.call('series', query)),
    }),
    count: nodeRequest({
      request: objectOf<PartRequest<CountQuery>>(),
      response: objectOf<NodeAnswer<CountPart>>(),
      deadlineMs: QUERY_DEADLINE_MS,
      // A node whose archive has failed may have files, which it cannot count.
      handle: query =>
        runner.problem === undefined ? answer(query, () => runner.call('count', query)) : undefined,
    }),
  });
}

async function statusOf(
  runner: ArchiveRunner,
  stored: ReadonlyMap<string, ArchiveRecord>,
  servesClients: boolean,
  tenant: string | undefined,
): Promise<NodeStatus> {
  const appliedAtMs = (tenant !== undefined && stored.get(tenant)?.changedAtMs) || 0;
  const isAsked = runner.isRunning && runner.problem === undefined;
  const current = isAsked ? await inTime(runner.call('status', undefined), STATUS_DEADLINE_MS) : undefined;
  const folders = (current ?? runner.status).folders.filter(one => one.tenant === (tenant ?? one.tenant));
  const isLate = isAsked && current === undefined;
  const { problem, hasRun } = runner;
  const peers = (current ?? runner.status).peers.map(({ name }) => name);
  return { servesClients, folders, problem, hasRun, peers, appliedAtMs: isLate ? 0 : appliedAtMs };
}

/** Resolves to undefined if the archive thread fails or takes longer. The runner logs a failure of the thread. */
export function inTime<Value>(task: Promise<Value>, ms: number): Promise<Value | undefined> {
  return within(ms, task).catch(() => undefined);
}
