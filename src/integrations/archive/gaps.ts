/** Decides for which times an answer may lack messages. In doubt, a gap is too wide rather than too narrow. */
import { covers, overlaps } from '../../common/topic/topic.js';
import type { ClusterGap, Gap, TimeRange } from './archive.js';
import { joinGaps, spanning } from './joined-gaps.js';

/** A node keeps this many gaps per tenant. Beyond that, it joins old ones. */
const GAPS_MAX = 256;
/** Losses for the same reason that are at most this far apart form one gap. */
const JOINED_MS = 1000;

/** A time with the same filters. It lasts until the next period begins. */
export interface FilterPeriod {
  readonly fromMs: number;
  readonly filters: readonly string[];
}

/** One node's knowledge of the completeness of a tenant's files. */
export interface Coverage {
  /** The periods in their order. The recording began with the first. */
  readonly periods: readonly FilterPeriod[];
  readonly gaps: readonly Gap[];
  /** Some messages before this date have been deleted. */
  readonly deletedUntilMs: number;
}

/** Another node that has recorded. `toMs` is absent while it is in the cluster. */
export interface Peer {
  readonly name: string;
  readonly fromMs: number;
  readonly toMs?: number | undefined;
  /** True if it has no clients, and records only the events of its queues. A node has an entry for each role. */
  readonly isStore?: true | undefined;
}

/** The part of a node's answer that concerns completeness. */
export interface NodeGaps {
  /** The date at which the node began to record the tenant. It is absent if the node has no files of the tenant. */
  readonly sinceMs?: number | undefined;
  readonly gaps: readonly Gap[];
  readonly peers: readonly Peer[];
}

/** Returns the gaps with one more. */
export function withGap(gaps: readonly Gap[], added: Gap): Gap[] {
  const isNear = ({ reason, fromMs, toMs }: Gap) =>
    reason === added.reason && fromMs <= added.toMs + JOINED_MS && added.fromMs <= toMs + JOINED_MS;
  const result = [...gaps.filter(gap => !isNear(gap)), gaps.filter(isNear).reduce(spanning, added)];
  if (result.length <= GAPS_MAX) return result;
  const laterOf = (at: number) =>
    result.findIndex((gap, index) => index > at && gap.reason === result[at]!.reason);
  const first = result.findIndex((_, at) => laterOf(at) >= 0);
  result[first] = spanning(result[first]!, result.splice(laterOf(first), 1)[0]!);
  return result;
}

/** Returns the gaps of one node since it began to record, for the topics of a filter. */
export function gapsOf({ periods, gaps, deletedUntilMs }: Coverage, filter = '#'): Gap[] {
  const unrecorded = periods.flatMap(({ fromMs, filters }, at): Gap[] => {
    const toMs = periods[at + 1]?.fromMs ?? Number.MAX_SAFE_INTEGER;
    if (filters.some(recorded => covers(recorded.split('/'), filter.split('/')))) return [];
    if (!filters.some(recorded => overlaps(recorded, filter)))
      return [{ fromMs, toMs, reason: 'not-recording' }];
    return [{ fromMs, toMs, reason: 'other-topics', filters }];
  });
  const deleted: Gap = { fromMs: periods[0]?.fromMs ?? 0, toMs: deletedUntilMs, reason: 'deleted' };
  return [deleted, ...unrecorded, ...gaps];
}

/**
 * Returns the gaps of a cluster. `answers` has the nodes that record, by name. A node that has joined later than the
 * recording began lacks nothing from before its arrival, but one that has lost its files does.
 */
export function clusterGaps(
  answers: ReadonlyMap<string, NodeGaps>,
  missing: readonly string[],
  range: TimeRange,
): ClusterGap[] {
  const all = [...answers.values()];
  const peers = all.flatMap(answer => answer.peers);
  const earliestMs = Math.min(range.toMs, ...all.flatMap(({ sinceMs }) => sinceMs ?? []));
  const gaps: ClusterGap[] = [];
  // Without an answer, nothing is known of the recording, unless the cluster has no node that could record.
  if (answers.size > 0 || missing.length === 0)
    gaps.push({ fromMs: 0, toMs: earliestMs, reason: 'not-recording', nodes: [...answers.keys()] });
  for (const [name, { sinceMs = range.toMs, gaps: own }] of answers) {
    const seen = peers.filter(peer => peer.name === name).map(({ fromMs }) => fromMs);
    const fromMs = Math.max(earliestMs, seen.length === 0 ? 0 : Math.min(...seen));
    const late: Gap = { fromMs, toMs: sinceMs, reason: 'not-recording' };
    gaps.push(...[late, ...own].map(gap => ({ ...gap, nodes: [name] })));
  }
  for (const { name, fromMs, toMs = range.toMs } of peers)
    if (!answers.has(name) && !missing.includes(name))
      gaps.push({ fromMs, toMs, reason: 'node-left', nodes: [name] });
  if (missing.length > 0) gaps.push({ fromMs: 0, toMs: range.toMs, reason: 'no-answer', nodes: missing });
  return joinGaps(gaps, range);
}

/** Returns the peers after a look at the cluster. Those that had left before `keptFromMs` are forgotten. */
export function updatePeers(
  peers: readonly Peer[],
  present: readonly string[],
  nowMs: number,
  keptFromMs: number,
): Peer[] {
  const known = peers.map(({ name, fromMs, toMs = nowMs }) =>
    present.includes(name) ? { name, fromMs } : { name, fromMs, toMs },
  );
  const added = present.filter(name => !peers.some(peer => peer.name === name));
  const kept = known.filter(({ toMs = nowMs }) => toMs >= keptFromMs);
  return [...kept, ...added.map(name => ({ name, fromMs: nowMs }))].slice(-GAPS_MAX);
}
