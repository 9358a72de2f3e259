/** Merges the answers of all nodes to a query. */

import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import type { Scope } from '../../../common/clients/clients.js';
import { MODULE } from '../../../common/contract/hosts.js';
import { overlaps } from '../../../common/topic/topic.js';
import type { ClusterGap, GapReason, Selection, TimeRange } from '../../../integrations/archive/archive.js';
import type { Count } from '../../../integrations/archive/changes.js';
import { clusterGaps, type NodeGaps } from '../../../integrations/archive/gaps.js';
import type { Part } from '../../../integrations/archive/io/search.js';
import type { CountQuery } from '../../../integrations/archive/io/tasks.js';
import { joinGaps } from '../../../integrations/archive/joined-gaps.js';
import type { Completeness, MessagePage } from '../../../integrations/archive/pages.js';
import { recordedFromMs } from '../../../integrations/archive/ranges.js';
import { RecordView } from '../../../integrations/archive/record.js';
import { type Chart, Downsampler, type SeriesQuery } from '../../../integrations/archive/series.js';
import {
  mergeSlices,
  messagesIn,
  type PageQuery,
  startsIn,
  timestampOf,
} from '../../../integrations/archive/slices.js';
import { doubtAbout, isLoss } from '../../../integrations/archive/words.js';
import type { FeatureContext } from '../../control/control.js';
import type { NodeName, NodeRequest } from '../../control/nodes.js';
import { TopicRights } from '../clients/topic-rights.js';
import { recordsFeature } from '../records/feature.js';
import {
  type ArchiveService,
  type Known,
  type NodeAnswer,
  type PartRequest,
  receivedSliceOf,
} from './service.js';

/** A chart or a count reads files for at most this long, and reports the rest of its range as a gap. */
const READING_MS_MAX = 10_000;
/** In these gaps, messages may exist that a count has not seen. */
const UNCOUNTED: readonly GapReason[] = ['no-answer', 'node-left', 'timeout', 'damaged'];
/** A page with more objects would keep the main thread busy. */
const PAGE_MESSAGES_MAX = 4000;
/** A page of an export has room for the slices of several nodes, which would otherwise be sent again. */
const EXPORT_BYTES_MAX = 4 * 2 ** 20;

type QueryContext = Pick<FeatureContext, 'nodes' | 'hosts' | 'time' | 'env' | 'use'>;

function rightsOf({ use }: QueryContext, scope: Scope): TopicRights {
  return new TopicRights(use(recordsFeature).records, scope);
}

export async function findMessages(
  service: ArchiveService,
  context: QueryContext,
  query: PageQuery & Known & Scope,
): Promise<MessagePage> {
  const limit = Math.min(query.limit, PAGE_MESSAGES_MAX);
  const { entries, ...page } = await findEntries(service, context, { ...query, limit });
  return { items: messagesIn(entries), ...page };
}

/** Returns a page as the entries of a slice. */
export async function findEntries(
  service: ArchiveService,
  context: QueryContext,
  query: PageQuery & Known & Scope,
  isExport = false,
): Promise<Omit<MessagePage, 'items'> & { readonly entries: Buffer }> {
  const { responses, missing } = await service.page.requestAll(query);
  const slices = responses.flatMap(({ value: { result } }) => (result ? receivedSliceOf(result) : []));
  const { entries, reached } = mergeSlices(slices, query, isExport ? EXPORT_BYTES_MAX : undefined);
  const answers = new Map(responses.map(({ name, value }) => [name, value]));
  const reachedMs = reached === undefined ? undefined : timestampOf(reached);
  const completeness = completenessOf(context, answers, missing, query);
  return {
    entries: readablePart(entries, rightsOf(context, query)),
    cursor: reached,
    reachedMs,
    ...completeness,
  };
}

function readablePart(entries: Buffer, rights: TopicRights): Buffer {
  if (!rights.isLimited) return entries;
  const view = new RecordView(entries);
  const starts = startsIn(view);
  const readable = starts.flatMap((start, at) => {
    const topic = entries.toString('utf8', view.read(start).topicStart, view.clientStart);
    return rights.mayRead(topic) ? [entries.subarray(start, starts[at + 1])] : [];
  });
  return Buffer.concat(readable);
}

export async function chartTopic(
  service: ArchiveService,
  context: QueryContext,
  query: SeriesQuery & Known & Scope,
  signal: AbortSignal,
): Promise<Chart & Completeness> {
  rightsOf(context, query).require({ action: 'subscribe', topic: query.topic });
  const sampler = new Downsampler(query);
  const completeness = await readParts(service.series, context, query, signal, part =>
    sampler.addChart(part),
  );
  return { ...sampler.chart, ...completeness };
}

export async function countMessages(
  service: ArchiveService,
  context: QueryContext,
  query: CountQuery & Known,
  signal: AbortSignal,
): Promise<Count & Completeness> {
  let messages = 0;
  const { gaps, missing } = await readParts(service.count, context, query, signal, part => {
    messages += part.messages;
  });
  const uncounted = gaps.filter(({ reason }) => UNCOUNTED.includes(reason));
  return { messages, isComplete: uncounted.length === 0, gaps: uncounted, missing };
}

/** Lets each node read its files part by part. */
async function readParts<Query extends TimeRange & Known, Result extends Part>(
  ask: NodeRequest<PartRequest<Query>, NodeAnswer<Result>>,
  context: QueryContext,
  query: Query,
  signal: AbortSignal,
  take: (part: Result) => void,
): Promise<Completeness> {
  const { nodes, env } = context;
  const deadlineMs = env.clock.monotonicMs() + READING_MS_MAX;
  const answers = new Map<string, NodeAnswer<unknown>>();
  const missing = nodes.lost();
  const further: ClusterGap[] = [];
  const readNode = async ({ id, name }: NodeName): Promise<unknown> => {
    for (let serialMax = Number.MAX_SAFE_INTEGER; ;) {
      const outcome = await ask.request(id, { ...query, serialMax });
      if (outcome.kind !== 'ok') return missing.push(name);
      const { result, gaps } = outcome.value;
      if (result !== undefined) take(result);
      answers.set(name, outcome.value);
      // Only the part that has met them knows these gaps.
      const met = gaps.filter(({ reason }) => reason === 'damaged' || reason === 'overload');
      further.push(...met.map(gap => ({ ...gap, nodes: [name] })));
      if (result?.rest === undefined) return;
      const { serial, toMs } = result.rest;
      if (signal.aborted || env.clock.monotonicMs() > deadlineMs)
        return further.push({ fromMs: query.fromMs, toMs, reason: 'timeout', nodes: [name] });
      serialMax = serial;
    }
  };
  await Promise.all(nodes.members().map(readNode));
  const completeness = completenessOf(context, answers, missing.sort(), query);
  return { gaps: joinGaps([...completeness.gaps, ...further], query), missing: completeness.missing };
}

/** Says which topics a search leaves out although no gap shows it. `recorded` has the present filters. */
export function notesOn(
  { filter, fromMs, toMs }: Omit<Selection, 'tenant'>,
  gaps: readonly ClusterGap[],
  recorded: readonly string[],
): string[] {
  if (filter === undefined) {
    const isExplained = !gaps.every(isLoss) || recordedFromMs(fromMs, gaps) >= toMs;
    return isExplained
      ? []
      : ['a topic that begins with $ is recorded only if a filter names it, because # does not match it'];
  }
  const unmatched = /^[+#]/.test(filter) ? recorded.filter(one => one.startsWith('$')) : [];
  const doubt = doubtAbout(filter);
  return [
    ...(unmatched.length === 0
      ? []
      : [`${filter[0]} does not match these recorded topics: ${unmatched.join(', ')}`]),
    ...(doubt === undefined ? [] : [doubt]),
  ];
}

/** A node without clients has at most the events of its queues, so its gaps concern only a search for those. */
function completenessOf(
  { hosts, time }: QueryContext,
  answers: ReadonlyMap<string, NodeAnswer<unknown>>,
  silent: readonly string[],
  { fromMs, toMs, filter = '#' }: Omit<Selection, 'tenant'>,
): Completeness {
  const wantsEvents = overlaps(filter, EVENTS_FILTER);
  const peersOf = ({ peers }: NodeGaps) => peers.filter(({ isStore }) => wantsEvents || !isStore);
  const stores = [...answers.values()].flatMap(peersOf).flatMap(({ name, isStore }) => (isStore ? name : []));
  const others = hosts().hosts.filter(({ modules }) => (modules & MODULE.MQTT) === 0);
  const missing = silent.filter(name => stores.includes(name) || !others.some(host => host.name === name));
  const recording = new Map<string, NodeGaps>();
  for (const [name, answer] of answers)
    if (answer.servesClients || stores.includes(name) || (wantsEvents && answer.sinceMs !== undefined))
      recording.set(name, { ...answer, peers: peersOf(answer) });
  const range = { fromMs, toMs: Math.min(toMs, time.dates.dateOf(time.nowMs()) + 1) };
  return { gaps: clusterGaps(recording, missing, range), missing };
}
