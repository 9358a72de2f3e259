/** Formats the rankings of devices and the history of one. `alignedTable` cleans all text from clients. */

import type { RuleRow } from '../../../admin/ops/overdue/routes.js';
import { duration } from '../../../common/base/duration.js';
import { localText } from '../../../common/base/io/date-text.js';
import {
  type DeviceView,
  expectationText,
  isTrafficView,
  noDeviceText,
  sharingText,
  TRAFFIC_VIEWS,
} from '../../../common/clients/device-views.js';
import type { Device, DeviceRanking } from '../../../common/clients/devices.js';
import { counted, quote } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { alignedTable, type Columns, tableOf } from './table.js';

const CELL_MAX = 160;

const wideTable = <Row>(items: readonly Row[], columns: Columns<Row>) => tableOf(items, columns, CELL_MAX);

function ago(atMs: number | undefined): string | undefined {
  return atMs === undefined ? undefined : `${duration(Date.now() - atMs)} ago`;
}

export function rankingText(view: DeviceView, { items, traffic }: DeviceRanking): string {
  if (items.length === 0) return `${noDeviceText(view)}.`;
  const hasTenants = items.some(({ tenant }) => tenant !== DEFAULT_TENANT);
  const hasNodes = new Set(items.map(({ connections }) => connections[0]!.node)).size > 1;
  return wideTable(items, {
    ...(hasTenants && { TENANT: ({ tenant }) => tenant }),
    CLIENT: ({ clientId }) => clientId,
    ...(items.some(({ folded }) => folded) && { IDS: ({ folded }) => folded?.ids ?? 1 }),
    STATE: ({ state }) => state,
    ...(hasNodes && { NODE: ({ connections }) => connections[0]!.node }),
    ADDRESS: ({ connections }) => connections[0]!.address,
    ...columnsOf(view, traffic),
  });
}

function columnsOf(view: DeviceView, total: Device['traffic']): Columns<Device> {
  const lastEnd = ({ connections }: Device) => connections.find(({ by }) => by !== undefined);
  if (isTrafficView(view)) {
    const figure = TRAFFIC_VIEWS[view];
    return {
      'MESSAGES IN': ({ traffic }) => traffic.messagesIn,
      'BYTES IN': ({ traffic }) => traffic.bytesIn,
      'MESSAGES OUT': ({ traffic }) => traffic.messagesOut,
      'BYTES OUT': ({ traffic }) => traffic.bytesOut,
      PERCENT: ({ traffic }) => Math.round(100 * Math.min(1, traffic[figure] / total[figure])),
    };
  }
  if (view === 'overdue')
    return {
      'LAST PUBLISH': ({ lastPublishAtMs }) => ago(lastPublishAtMs) ?? 'never',
      'EXPECTED WITHIN': expectationText,
      OVERDUE: overdueText,
    };
  if (view === 'gone' || view === 'changing-ids')
    return { LEFT: one => ago(lastEnd(one)?.endedAtMs), REASON: one => lastEnd(one)?.reason };
  if (view === 'reconnecting')
    return { RECONNECTS: one => one.reconnects, REASON: one => sharingText(one) ?? lastEnd(one)?.reason };
  return {
    CONNECTED: ({ connections }) => ago(connections[0]!.connectedAtMs),
    'LAST PUBLISH': ({ lastPublishAtMs }) => ago(lastPublishAtMs),
  };
}

function overdueText({ expected, possiblyReplacedBy }: Device): string | undefined {
  if (expected === undefined) return undefined;
  const { status, dueAtMs } = expected;
  return {
    'on-time': possiblyReplacedBy ? `not yet, and it may be ${possiblyReplacedBy} now` : 'no',
    overdue: `for ${duration(Date.now() - dueAtMs)}${possiblyReplacedBy ? `, unless it is ${possiblyReplacedBy} now` : ''}`,
    grace: `in ${duration(dueAtMs - Date.now())}, because the broker was down`,
    unknown: 'unknown',
    folded: 'unknown, because the ids may be several devices',
  }[status];
}

export function rulesText(rules: readonly RuleRow[]): string {
  if (rules.length === 0)
    return 'There is no rule, so overdue devices are estimated, and nobody is notified.';
  return wideTable(rules, {
    ...(rules.some(({ tenant }) => tenant !== DEFAULT_TENANT) && { TENANT: ({ tenant }) => tenant }),
    PREFIX: ({ prefix }) => prefix || '(all)',
    PERIOD: ({ periodSeconds }) => (periodSeconds === undefined ? 'exempt' : exactDuration(periodSeconds)),
    SOURCE: ({ source }) => source,
    OVERDUE: ({ overdue }) => overdue,
  });
}

/** Returns a setting as the command takes it, without rounding. */
function exactDuration(seconds: number): string {
  const units = Object.entries({ d: 86_400, h: 3_600, min: 60, s: 1 });
  const [unit, size] = units.find(([, one]) => seconds % one === 0)!;
  return `${seconds / size}${unit}`;
}

export function historyText(device: Device): string {
  const { messagesIn, bytesIn, messagesOut, bytesOut } = device.traffic;
  const facts = [
    ['client', device.clientId],
    ['tenant', device.tenant],
    ['state', [device.state, sharingText(device)].filter(Boolean).join('; ')],
    ['last publish', ago(device.lastPublishAtMs) ?? 'none is on record'],
    ...(device.expected
      ? [
          ['expected within', expectationText(device)!],
          ['overdue', overdueText(device)!],
        ]
      : []),
    ...(device.exemptBy === undefined
      ? []
      : [['overdue', `never, by the rule for ${quote(device.exemptBy)}`]]),
    ...(device.folded
      ? [['changing ids', `${device.folded.ids} that begin with ${quote(device.folded.prefix)}`]]
      : []),
    ['reconnects', `${device.reconnects} in about an hour`],
    ['from client', `${counted(messagesIn, 'message')}, ${bytesIn} bytes in about 5 min`],
    ['to client', `${counted(messagesOut, 'message')}, ${bytesOut} bytes in about 5 min`],
  ];
  const connections = wideTable(device.connections, {
    CONNECTED: ({ connectedAtMs }) => localText(connectedAtMs),
    FOR: ({ connectedAtMs, endedAtMs = Date.now() }) => duration(endedAtMs - connectedAtMs),
    NODE: ({ node }) => node,
    USER: ({ user }) => user || undefined,
    ADDRESS: ({ address }) => address,
    END: ({ reason }) => reason,
  });
  return `${alignedTable(facts, new Set(), Number.POSITIVE_INFINITY)}\n\n${connections}`;
}
