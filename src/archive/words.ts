import type { Gap, GapReason } from './archive.js';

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
