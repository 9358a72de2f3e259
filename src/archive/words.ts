import type { ClusterGap, Gap, GapReason } from './archive.js';

/** The command and the dashboard show this wherever a recording is turned on. */
export const NOT_REPLICATED =
  'The files of the archive are not replicated, and backups do not contain them. For messages that must survive the loss of a node, use a sink.';

const GAP_TEXTS: Readonly<Record<GapReason, string>> = {
  'not-recording': 'these topics were not recorded',
  'other-topics': 'only some topics were recorded',
  deleted: 'messages have expired, were deleted, or had to make room on the disk',
  crash: 'the node or one of its threads ended before it had saved all messages',
  overload: 'messages arrived faster than the archive could write them',
  'too-large': 'a message of more than 2 MiB was not recorded',
  disk: 'the disk of the archive was full or failed',
  damaged: 'a file of the archive is damaged or missing',
  'clock-step': 'the clock was changed, so messages may have other timestamps',
  'no-answer': 'a node does not answer, and only that node has the messages of its clients',
  'node-left': 'a node has left the cluster, and only that node has the messages of its clients',
  timeout: 'the search ran out of time; choose a shorter period',
};

/** Says why messages may be missing in a gap. */
export function gapText({ reason, filters }: Pick<Gap, 'reason' | 'filters'>): string {
  return filters === undefined ? GAP_TEXTS[reason] : `${GAP_TEXTS[reason]}: ${filters.join(', ')}`;
}

/** Describes a gap with its time and its nodes. */
export function gapLine(gap: ClusterGap, dateText: (dateMs: number) => string): string {
  const end = dateText(gap.toMs);
  const time = gap.fromMs === 0 ? `before ${end}` : `${dateText(gap.fromMs)} to ${end}`;
  return `${time}${gap.nodes.length === 0 ? '' : `, ${nodesText(gap.nodes)}`}: ${gapText(gap)}`;
}

export function nodesText(nodes: readonly string[]): string {
  return `${nodes.length === 1 ? 'node' : 'nodes'} ${nodes.join(', ')}`;
}

/** Says which nodes have not applied a change of the settings or a deletion. */
export function pendingText(pending: readonly string[]): string {
  const [has, it] =
    pending.length === 1 ? ['has', 'it does so when it can'] : ['have', 'they do so when they can'];
  return `${nodesText(pending)} ${has} not applied it yet; ${it}`;
}
