/** Merges the answers of all nodes to a query. */
import type { ClusterGap, TimeRange } from '../../archive/archive.js';
import { clusterGaps } from '../../archive/gaps.js';
import { joinGaps } from '../../archive/joined-gaps.js';
import type { Completeness, MessagePage } from '../../archive/pages.js';
import { Downsampler, type Series, type SeriesQuery } from '../../archive/series.js';
import { mergeSlices, type PageQuery, timestampOf } from '../../archive/slices.js';
import { MODULE } from '../../contract/hosts.js';
import type { FeatureContext } from '../../control/control.js';
import type { NodeName } from '../../control/nodes.js';
import type { ArchiveService, Known, NodeAnswer } from './service.js';

/** A chart reads files for at most this long, and reports the rest of its range as a gap. */
const SERIES_MS_MAX = 10_000;

type QueryContext = Pick<FeatureContext, 'nodes' | 'hosts' | 'time' | 'env'>;

export interface Chart extends Completeness {
  readonly series: readonly Series[];
  readonly messages: number;
}

export async function findMessages(
  service: ArchiveService,
  context: QueryContext,
  query: PageQuery & Known,
): Promise<MessagePage> {
  const { responses, missing } = await service.page.requestAll(query);
  const { messages, reached } = mergeSlices(
    responses.flatMap(({ value }) => value.result ?? []),
    query,
  );
  const answers = new Map(responses.map(({ name, value }) => [name, value]));
  const reachedMs = reached === undefined ? undefined : timestampOf(reached);
  return { items: messages, cursor: reached, reachedMs, ...completenessOf(context, answers, missing, query) };
}

export async function chartTopic(
  service: ArchiveService,
  context: QueryContext,
  query: SeriesQuery & Known,
  signal: AbortSignal,
): Promise<Chart> {
  const { nodes, env } = context;
  const deadlineMs = env.clock.monotonicMs() + SERIES_MS_MAX;
  const sampler = new Downsampler(query);
  const answers = new Map<string, NodeAnswer<unknown>>();
  const missing = nodes.lost();
  const further: ClusterGap[] = [];
  let messages = 0;
  const readNode = async ({ id, name }: NodeName): Promise<unknown> => {
    for (let serialMax = Number.MAX_SAFE_INTEGER; ; ) {
      const outcome = await service.series.request(id, { ...query, serialMax });
      if (outcome.kind !== 'ok') return missing.push(name);
      const { result, gaps } = outcome.value;
      answers.set(name, outcome.value);
      further.push(
        ...gaps.filter(({ reason }) => reason === 'damaged').map(gap => ({ ...gap, nodes: [name] })),
      );
      for (const series of result?.series ?? []) sampler.addSeries(series);
      messages += result?.messages ?? 0;
      if (result?.rest === undefined) return;
      if (signal.aborted || env.clock.monotonicMs() > deadlineMs)
        return further.push({
          fromMs: query.fromMs,
          toMs: result.rest.toMs,
          reason: 'timeout',
          nodes: [name],
        });
      serialMax = result.rest.serial;
    }
  };
  await Promise.all(nodes.members().map(readNode));
  const completeness = completenessOf(context, answers, missing.sort(), query);
  const gaps = joinGaps([...completeness.gaps, ...further], query);
  return { series: sampler.series, messages, gaps, missing: completeness.missing };
}

/** A node without clients has no messages, so its silence is no gap. */
function completenessOf(
  { hosts, time }: QueryContext,
  answers: ReadonlyMap<string, NodeAnswer<unknown>>,
  silent: readonly string[],
  { fromMs, toMs }: TimeRange,
): Completeness {
  const others = hosts().hosts.filter(({ modules }) => (modules & MODULE.MQTT) === 0);
  const missing = silent.filter(name => !others.some(host => host.name === name));
  const serving = new Map([...answers].filter(([, { servesClients }]) => servesClients));
  const range = { fromMs, toMs: Math.min(toMs, time.dates.dateOf(time.nowMs()) + 1) };
  return { gaps: clusterGaps(serving, missing, range), missing };
}
