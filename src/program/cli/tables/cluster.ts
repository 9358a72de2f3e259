import { clean, type Finding } from '../../../admin/control/finding.js';
import type { LoadRow, LostRow, MemberRow, MembersReport } from '../../../admin/ops/members/report.js';
import { localText } from '../../../common/base/io/date-text.js';
import { type Columns, tableOf, width } from './table.js';

/** Formats the members of the cluster and the doctor's findings. */

const LINE_MAX = 88;

/** A lost host has only its name, its address and its time. */
type HostRow = LostRow & Partial<MemberRow>;

const COLUMNS: Columns<HostRow> = {
  '': ({ isSelf }) => (isSelf ? '*' : ''),
  NAME: ({ name }) => name,
  ADDRESS: ({ address }) => address,
  STATE: ({ state = 'lost', oneWay }) => (oneWay ? `${state}, one-way` : state),
  INCARNATION: ({ incarnation }) => incarnation,
  HEALTH: { right: ({ health = null }) => healthCell(health) },
  LOAD: { right: ({ load = null }) => loadText(load) },
  CLIENTS: { right: ({ load }) => load?.connections },
  DELAY: { right: ({ load }) => (load ? `${Math.ceil(load.loopDelayMs)} ms` : undefined) },
  'ROUND TRIP': { right: ({ roundTripMs: ms = null }) => (ms === null ? undefined : `${ms.toFixed(1)} ms`) },
  SINCE: ({ sinceMs }) => localText(sinceMs),
  VERSION: ({ version }) => version,
};
/** This column is shown only if some node does not run all modules. */
const MODULES: Columns<HostRow> = { MODULES: ({ modules }) => modules?.join(' ') || undefined };
const ALL_MODULES = 4;
const UNKNOWN = '-';

/** The members as a table, with a line of summary below it. */
export function membersText(report: MembersReport): string {
  const { members, lost, env, standing, self } = report;
  const hasPartialNodes = members.some(one => one.modules.length > 0 && one.modules.length < ALL_MODULES);
  const table = tableOf([...members, ...lost], { ...COLUMNS, ...(hasPartialNodes && MODULES) });
  const hosts = members.length === 1 ? '1 host' : `${members.length} hosts`;
  const looked = lost.length === 0 ? '' : `, ${lost.length} lost and looked for`;
  const alone = {
    member: '',
    left: '\nThis node has left the cluster and is alone until it is restarted.',
    evicted: '\nThis node was evicted from the cluster and is alone until it is restarted.',
  }[standing];
  return `${table}\n${hosts} in ${env}${looked}; * is ${clean(self.name)}, which was asked.${alone}`;
}

/** Puts Lifeguard's score into words, because 0 is the best one. A single lost packet can cause a score of 1. */
function healthCell(score: number | null): string {
  if (score === null) return UNKNOWN;
  return score === 0 ? 'good' : score === 1 ? 'fair' : 'poor';
}

/** Formats the utilization of a node's busiest thread. */
export function loadText(load: LoadRow | null): string {
  return load === null ? UNKNOWN : `${Math.round(load.utilization * 100)} %`;
}

/** A paragraph for each finding. */
export function findingsText(node: string, findings: readonly Finding[], isLone = false): string {
  const name = clean(node);
  if (findings.length === 0 && isLone) return `Nothing looks wrong on ${name}, which is in no cluster.`;
  if (findings.length === 0) return `Nothing looks wrong from ${name}, nor to the hosts that it asked.`;
  return findings
    .map(({ severity, what, remedy }) => {
      return wrapped(`${severity === 'wrong' ? '✗' : '·'} ${clean(what)}`) + wrapped(`→ ${clean(remedy)}`);
    })
    .join('\n')
    .trimEnd();
}

/** Wraps a paragraph with a hanging indent. */
function wrapped(text: string): string {
  const lines: string[] = [];
  let line = '';
  for (const word of text.split(' ')) {
    if (line !== '' && width(line) + 1 + width(word) > LINE_MAX) {
      lines.push(line);
      line = `  ${word}`;
    } else line = line === '' ? word : `${line} ${word}`;
  }
  return `${[...lines, line].join('\n')}\n`;
}
