import { quote } from '../../common/clients/words.js';
import type { ClusterGap, Gap, GapReason } from './archive.js';

/** The command and the dashboard show this wherever a recording is turned on. */
export const NOT_REPLICATED =
  'The files of the archive are not replicated, and backups do not contain them. For messages that must survive the loss of a node, use a sink.';

const GAP_TEXTS: Readonly<Record<GapReason, string>> = {
  'not-recording': 'these topics were not recorded',
  'other-topics': 'only these topics were recorded',
  deleted: 'messages have expired, were deleted, or had to make room on the disk',
  crash: 'the node or one of its threads ended before it had saved all messages',
  overload: 'messages arrived faster than the archive could write them',
  'too-large': 'a message of more than 2 MiB was not recorded',
  disk: 'the disk of the archive was full or failed',
  damaged: 'a file of the archive is damaged or missing',
  restored: 'the files of this time were copied here or have lost their state, so their gaps are unknown',
  'clock-step': 'the clock was changed, so messages may have other timestamps',
  'no-answer': 'a node does not answer, and only that node has the messages of its clients',
  'node-left':
    'a node has left the cluster or has failed, and only that node has the messages of its clients',
  timeout: 'the time for reading has run out; choose a shorter period',
  unreported: 'no node has reported the outcome, as happens when events.deliveryTopics loses the topic',
};

/** A search for more topics than the operator has chosen to record has lost nothing, so people read that as a note. */
export function isLoss({ reason }: Pick<Gap, 'reason'>): boolean {
  return reason !== 'other-topics';
}

/** Returns the likely mistake in a filter that is valid in MQTT, but probably does not mean what its author thinks. */
export function doubtAbout(filter: string): string | undefined {
  if (filter.includes('*'))
    return `* is no wildcard in ${quote(filter)}; MQTT has + for one level, and # for all further levels`;
  const parts = filter.split(/[,;]/);
  if (/[,;]\s/.test(filter) || (parts.length > 1 && parts.every(part => part.includes('/'))))
    return `${quote(filter)} is one filter, although it looks like several`;
  return undefined;
}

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

/** Names the nodes that have been stopped or removed, and whose files a report lacks. */
export function leftText(left: readonly string[]): string {
  return `this lacks the files of ${nodesText(left)}, which ${left.length === 1 ? 'has' : 'have'} left the cluster`;
}

/** Says which nodes have not applied a change of the settings or a deletion. */
export function pendingText(pending: readonly string[]): string {
  const [has, it] =
    pending.length === 1 ? ['has', 'it does so when it can'] : ['have', 'they do so when they can'];
  return `${nodesText(pending)} ${has} not applied it yet; ${it}`;
}
