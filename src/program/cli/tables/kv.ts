import { clean } from '../../../admin/control/finding.js';
import type { MapListed } from '../../../admin/ops/map/commands.js';
import { holeWords } from '../../../admin/ops/storage/holes.js';
import { lagWords } from '../../../admin/ops/storage/lag-words.js';
import type { MemberRow, RangeRow, RangesReport, StoresReport } from '../../../admin/ops/storage/ranges.js';
import type { BalancersReport, RulesReport } from '../../../admin/ops/storage/ranges-commands.js';
import { duration } from '../../../common/base/duration.js';
import { bytesText } from '../../../common/base/units.js';
import { counted } from '../../../common/clients/words.js';
import { alignedTable, type Columns, tableOf } from './table.js';

/** Formats the reports on the replicated storage as tables. */

const NONE = '-';

const RANGE_COLUMNS: Columns<RangeRow> = {
  RANGE: ({ id }) => id,
  SERVICE: ({ service }) => service,
  FROM: ({ from }) => from || NONE,
  TO: ({ to }) => to || NONE,
  STATE: ({ state }) => state.replace('-', ' '),
  LEADER: ({ leader }) => leader?.name,
  VOTERS: votersText,
  EPOCH: ({ epoch }) => epoch,
  SIZE: { right: ({ bytes }) => bytesText(bytes) },
  WRITES: { right: ({ writesPerSecond }) => rateText(writesPerSecond) },
  READS: { right: ({ queriesPerSecond }) => rateText(queriesPerSecond) },
  SESSIONS: { right: ({ sessions }) => sessions || NONE },
  BUSY: { right: ({ applyShare }) => (applyShare ? `${(applyShare * 100).toFixed(1)}%` : NONE) },
};

/** A line for each range, with a summary below them. */
export function rangesText({ ranges, holes = [] }: RangesReport): string {
  if (ranges.length + holes.length === 0)
    return 'No store has reported its ranges yet; try again in a moment.';
  const table = tableOf(ranges, RANGE_COLUMNS);
  const unhealthy = ranges.filter(({ state }) => state === 'no-leader' || state === 'no-quorum').length;
  const trouble =
    unhealthy === 0 ? '' : `\n${unhealthy} cannot be read or written: "shoalmq cluster doctor" says why.`;
  const missing = holes.map(hole => `\nNo running store has ${holeWords(hole)}.`).join('');
  const behind = ranges
    .flatMap(({ members }) => members.map(({ lag }) => (lag ? `\n${lagWords(lag)}` : '')))
    .join('');
  return `${table}\n${counted(ranges.length, 'range')}.${behind}${missing}${trouble}`;
}

function votersText({ members }: RangeRow): string {
  const voters = members.filter(({ role }) => role === 'voter').map(memberText);
  const learners = members.filter(({ role }) => role === 'learner').map(member => `+${memberText(member)}`);
  return [voters.join(' '), ...learners].join(' ');
}

function memberText({ name, alive, lag }: MemberRow): string {
  if (lag !== undefined) return `${name}(behind)`;
  return alive ? name : `${name}(lost)`;
}

const STORE_COLUMNS: Columns<StoresReport['stores'][number]> = {
  '': ({ isOwn }) => (isOwn ? '*' : ''),
  STORE: ({ name }) => name,
  ID: ({ id }) => id,
  STATE: ({ state }) => state,
  FOR: { right: ({ sinceMs }) => duration(sinceMs) },
  TAKES: ({ services }) => services.join(', ') || NONE,
  LEADS: ({ leads }) => leads,
  REPLICAS: ({ replicas }) => replicas,
  SIZE: { right: ({ bytes }) => bytesText(bytes) },
  CORES: ({ cores }) => cores,
  SESSIONS: { right: ({ sessions }) => sessions || NONE },
  ZONE: ({ zone }) => zone || NONE,
};

export function storesText({ stores }: StoresReport): string {
  if (stores.length === 0) return 'No store has reported yet; try again in a moment.';
  const lost = stores.filter(({ state }) => state === 'lost').length;
  const words = lost === 0 ? '' : `, ${lost} lost`;
  const table = tableOf(stores, STORE_COLUMNS);
  return `${table}\n${counted(stores.length, 'store')}${words}; * are those of the asked node.`;
}

const BALANCER_COLUMNS: Columns<BalancersReport['balancers'][number]> = {
  BALANCER: ({ name }) => name,
  STATE: ({ running, resting }) =>
    running ? `running${resting.length > 0 ? `, backing off at ${resting.join(' ')}` : ''}` : 'stopped',
  COMMANDS: ({ commands }) => commands,
  FAILED: ({ failures }) => failures,
  LAST: ({ last: [latest] }) =>
    latest && `${latest.command} (${latest.store}, ${duration(latest.agoMs)} ago)`,
};

export function balancersText({ balancers, silent }: BalancersReport): string {
  const quiet =
    silent.length === 0 ? '' : `\nDid not answer, and are not counted: ${clean(silent.join(', '))}.`;
  return `${tableOf(balancers, BALANCER_COLUMNS, LAST_MAX)}${quiet}`;
}

/** The widest cell for a balancer's last command, which may name several stores. */
const LAST_MAX = 120;

export function rulesText({ rules }: RulesReport): string {
  const rows = rules.map(({ name, value, initial }) => [
    value === initial ? '' : '*',
    name,
    String(value),
    value === initial ? '' : `instead of ${initial}`,
    RULE_TEXTS[name] ?? '',
  ]);
  return alignedTable([['', 'RULE', 'VALUE', '', 'MEANING'], ...rows], new Set([2]), LAST_MAX);
}

const RULE_TEXTS: Readonly<Record<string, string>> = {
  voters: 'voters of a range, an odd number',
  learners: 'learners of a range; -1: one on each node that has no voter',
  replaceAfterMs: 'a store that is lost for this long is replaced, if another can take its place',
  deadAfterMs: 'a member is removed after its store has been alive this long without the replica',
  bootstrapAfterMs: 'a service without a range gets its first one after one to two times this delay',
  placementSlack: 'fraction by which the costs of two stores may differ',
  splitBytes: 'a range larger than this is split',
  splitWritesPerSecond: 'a range with more writes per second is split',
  splitQueryMicros: 'a range whose reads take longer is split',
  splitFanOut: 'a range with a topic that has more receivers is split',
  splitSessions: 'a range with more sessions is split, if there are more stores than replicas',
  splitSessionBytes: 'a range of sessions larger than this is split, if there are more stores than replicas',
  splitApplyShare:
    'a range of sessions that takes more of a thread is split, if there are more stores than replicas',
  spreadSessions: 'a range with this many sessions is split if the stores cannot be loaded evenly otherwise',
  rangesPerCoreMax: 'a store that leads this many ranges per core splits no more of them',
  mergeBytes: 'two cold neighbouring ranges that are together smaller than this are merged',
  mergeWritesPerSecond: 'two neighbouring ranges are cold if together they have fewer writes per second',
  settleMs: 'a range is left alone for this long after a split or merge',
};

export function listedText({ entries, more }: MapListed & { readonly outcome: 'listed' }): string {
  if (entries.length === 0) return 'No keys.';
  const rows = entries.map(({ key, bytes, revision, modifiedAtMs }) => [
    key,
    String(bytes),
    String(revision),
    new Date(modifiedAtMs).toISOString(),
  ]);
  const table = alignedTable([['KEY', 'BYTES', 'REVISION', 'MODIFIED'], ...rows], new Set([1, 2]), KEY_MAX);
  const last = entries.at(-1)!.key;
  return more ? `${table}\nThere are more: --after ${JSON.stringify(clean(last))}` : table;
}

/** The longest possible key. Keys are never truncated, because an operator may have to type them again. */
const KEY_MAX = 512;

function rateText(perSecond: number): string {
  return perSecond === 0 ? NONE : `${perSecond < 10 ? perSecond.toFixed(1) : Math.round(perSecond)}/s`;
}
