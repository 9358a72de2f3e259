/** Formats the reports of `shoalmq archive`. */
import type { ResultOf } from '../../../admin/api/calls.js';
import { clean } from '../../../admin/control/finding.js';
import { localText } from '../../../common/base/io/date-text.js';
import { bytesText } from '../../../common/base/units.js';
import { counted, quote, silenceOf } from '../../../common/clients/words.js';
import { inWholeSeconds } from '../../../integrations/archive/joined-gaps.js';
import type { Completeness, MessagePage } from '../../../integrations/archive/pages.js';
import { gapLine, isLoss } from '../../../integrations/archive/words.js';
import { previewOf } from './clients.js';
import { alignedTable } from './table.js';

type ArchiveReport = ResultOf<'GET /api/v1/archive'>;
export type TenantReport = ArchiveReport['items'][number];

const NAME_MAX = 300;

export function archiveText({ items }: ArchiveReport): string {
  if (items.length === 0) return 'The archive is off. "shoalmq archive on FILTER" starts a recording.';
  return items.map(report => `${settingsText(report)}\n${nodesTable(report)}`).join('\n\n');
}

export function settingsText({ tenant, source, filters, keepDays, bytesMax }: TenantReport): string {
  const topics = filters.length === 0 ? 'nothing' : filters.map(quote).join(', ');
  const limits = `Files are kept for ${counted(keepDays, 'day')}, up to ${bytesText(bytesMax)} on each node.`;
  const origin = source === 'file' ? ' The configuration file sets this.' : '';
  return clean(`Tenant ${tenant} is set to record ${topics}. ${limits}${origin}`);
}

function nodesTable({ nodes }: TenantReport): string {
  const rows = nodes.map(one => [
    one.node,
    `${one.isRecording ? 'recording' : 'off'}${one.isDeleting ? ', deleting' : ''}`,
    bytesText(one.bytes),
    String(one.files),
    one.oldestMs === undefined ? '-' : localText(one.oldestMs),
    String(one.recordedMessages),
    String(one.droppedMessages),
  ]);
  const header = ['NODE', 'STATE', 'SIZE', 'FILES', 'OLDEST MESSAGE', 'RECORDED', 'DROPPED'];
  const problems = nodes.flatMap(({ node, problem }) =>
    problem === undefined ? [] : clean(`The archive of node ${node} lacks messages: ${problem}.`),
  );
  return [alignedTable([header, ...rows], new Set([2, 3, 5, 6]), NAME_MAX), ...problems].join('\n');
}

export function archivedText({ items, gaps, notes = [] }: MessagePage): string {
  if (items.length === 0) {
    if (gaps.some(isLoss))
      return 'The archive has no matching message, but such messages may have been published during its gaps.';
    return gaps.length + notes.length === 0
      ? 'No message matches, and the archive has no gap in this time.'
      : 'No message on the recorded topics matches.';
  }
  const rows = items.map(message => [
    localText(message.timestamp),
    message.topic,
    String(message.qos),
    `${message.clientid ?? '(API)'}${message.kind === 'will' ? ' (last will)' : ''}`,
    previewOf(message),
  ]);
  return alignedTable([['TIME', 'TOPIC', 'QOS', 'FROM', 'PAYLOAD'], ...rows], new Set(), NAME_MAX);
}

/** Returns one line for each gap and note, and one for the nodes that did not answer. */
export function gapLines({ gaps, missing, notes = [] }: Completeness): string[] {
  const silence = missing.length === 0 ? [] : [`the result is incomplete, because ${silenceOf(missing)}`];
  const lines = inWholeSeconds(gaps).map(gap =>
    isLoss(gap) ? `gap ${gapLine(gap, localText)}` : `note: ${gapLine({ ...gap, nodes: [] }, localText)}`,
  );
  return [...lines, ...notes.map(note => `note: ${note}`), ...silence].map(clean);
}
