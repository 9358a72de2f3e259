/** Joins the nodes' reports on their bridges, and finds what is wrong with them. */

import { servesTenant } from '../../../broker/config/bridge-tenants.js';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { duration } from '../../../common/base/duration.js';
import type { Client, Clients } from '../../../common/clients/clients.js';
import { counted } from '../../../common/clients/words.js';
import {
  type Backlog,
  BRIDGE_ID_PREFIX,
  BRIDGE_STATES,
  type BridgeDrop,
  type BridgeRow,
  type BridgeStatus,
  type BridgesReport,
  type Leftover,
} from '../../../common/contract/bridges.js';
import { ALL_TENANTS, DEFAULT_TENANT } from '../../../common/plugin/login-name.js';
import { clean, type Finding, note, since, wrong } from '../../control/finding.js';
import type { Responses } from '../../control/nodes.js';
import { bridgeSessions } from './sessions.js';

/** The count of a bridge's lost messages when its node last looked, and the time at which that count last rose. */
export interface Losses {
  readonly count: number;
  readonly atMs?: number | undefined;
}

export type NodeBridge = BridgeStatus & { readonly losses?: Losses | undefined };

/** The other reasons for a drop are no loss: the message was not meant for the other side, or is no longer current. */
const LOSSES: readonly BridgeDrop[] = [
  'offline',
  'congested',
  'too_large',
  'refused',
  'malformed',
  'poison',
  'dead_letter',
];
/** A bridge counts as faulty for this long after it has lost a message. */
const LOSS_MS = 60_000;

/** Adds a new reading of a bridge to its losses. The first reading only sets the count, which may be of any age. */
export function withLosses(before: Losses | undefined, row: BridgeRow, nowMs: number): Losses | undefined {
  // The queue's count is unknown while its store does not answer.
  if (row.backlog === undefined) return before;
  const count = LOSSES.reduce(
    (sum, reason) => sum + row.in.dropped[reason] + row.out.dropped[reason],
    row.backlog.dropped,
  );
  return { count, atMs: before !== undefined && count > before.count ? nowMs : before?.atMs };
}

/**
 * Returns each bridge once, sorted by name, as the thread or node that has come furthest with it reports it. A bridge that
 * runs everywhere has the sums of all reports, and the worst state.
 */
export function oneForEach<Row extends NodeBridge>(rows: readonly Row[]): Row[] {
  const rank = ({ state }: BridgeStatus) => BRIDGE_STATES.indexOf(state);
  const byName = new Map<string, Row>();
  for (const row of rows.toSorted((one, other) => rank(one) - rank(other))) {
    const better = byName.get(row.name);
    if (better === undefined) byName.set(row.name, row);
    else if (better.durable === false && row.durable === false) byName.set(row.name, withSums(row, better));
  }
  return [...byName.values()].sort((one, other) => (one.name < other.name ? -1 : 1));
}

function withSums<Row extends NodeBridge>(worse: Row, other: Row): Row {
  const sum = <Counts extends object>(one: Counts, more: Counts) =>
    Object.fromEntries(
      Object.entries(one).map(([key, count]) => [key, count + more[key as never]]),
    ) as Counts;
  const losses = [worse.losses, other.losses].filter(one => one !== undefined);
  const lossTimes = losses.flatMap(({ atMs }) => atMs ?? []);
  return {
    ...worse,
    ...(worse.problem === undefined && { node: undefined }),
    rejectionLagMs: worse.rejectionLagMs ?? other.rejectionLagMs,
    stuck: worse.stuck ?? other.stuck,
    oldestAgeMs: Math.max(worse.oldestAgeMs ?? 0, other.oldestAgeMs ?? 0) || undefined,
    connects: worse.connects + other.connects,
    out: {
      forwarded: worse.out.forwarded + other.out.forwarded,
      dropped: sum(worse.out.dropped, other.out.dropped),
    },
    backlog: sum(worse.backlog!, other.backlog!),
    losses: losses[0] && {
      count: losses.reduce((total, { count }) => total + count, 0),
      atMs: lossTimes.length === 0 ? undefined : Math.max(...lossTimes),
    },
  };
}

export async function reportBridges(
  { responses, missing }: Pick<Responses<readonly NodeBridge[]>, 'responses' | 'missing'>,
  clients: Pick<Clients, 'list'>,
  nowMs: number,
  tenant?: string,
): Promise<BridgesReport> {
  const rows = oneForEach(
    responses
      .flatMap(({ name, value }) =>
        value.map(one => (one.state === 'unassigned' ? one : { ...one, node: name })),
      )
      .filter(row => tenant === undefined || servesTenant(row, tenant)),
  );
  const names = rows.map(({ name }) => name);
  const sessions = await bridgeSessions(clients, names, tenant);
  const items = withBacklogs(sessions, rows, tenant).map(({ losses, ...row }) => ({
    ...row,
    lastLossMs: withLosses(losses, row, nowMs)?.atMs,
  }));
  return { items, missing };
}

/** The backlog of a sink for all tenants is the sum of its queues, or its queue in the given tenant. */
export function withBacklogs<Row extends BridgeStatus>(
  sessions: readonly Client[],
  rows: readonly Row[],
  tenant?: string,
): (Row & BridgeRow)[] {
  return rows.map(row => {
    const own = sessions.filter(
      one => servesTenant(row, one.tenant) && one.clientId === BRIDGE_ID_PREFIX + row.name,
    );
    const sumOf = (key: 'queuedMessages' | 'queuedBytes' | 'queueDropped') =>
      own.reduce((sum, one) => sum + one[key], 0);
    const unstored = row.tenant === (tenant ?? row.tenant) ? row.unstored : undefined;
    const backlog: Backlog = {
      messages: sumOf('queuedMessages') + (unstored?.messages ?? 0),
      bytes: sumOf('queuedBytes') + (unstored?.bytes ?? 0),
      dropped: sumOf('queueDropped'),
    };
    return { ...row, backlog: row.backlog ?? (own.length > 0 ? backlog : undefined) };
  });
}

export function bridgeFindings({ items, leftovers = [] }: BridgesReport, atMs: number): Finding[] {
  const ofRows = items.flatMap(row => {
    const [state, loss] = [stateFinding(row, atMs), lossFinding(row, atMs)];
    const found = [
      state && { ...state, sinceMs: row.sinceMs },
      stuckFinding(row),
      loss,
      lagFinding(row),
      birthsFinding(row),
    ];
    return found.flatMap(one => (one === undefined ? [] : { ...one, node: row.node }));
  });
  return [...ofRows, ...leftovers.map(leftoverFinding)];
}

function leftoverFinding({ tenant, name, backlog }: Leftover): Finding {
  const option = tenant === DEFAULT_TENANT ? '' : ` --tenant ${clean(tenant)}`;
  return (backlog.messages === 0 ? note : wrong)(
    `No bridge reads the queue of the former bridge ${name}, which holds ${counted(backlog.messages, 'message')} and collects further ones.`,
    `Put the bridge back, give the messages to a sink with "shoalmq bridges hand-over ${name} SINK${option}", or discard them with "shoalmq clients kick --end-session '${BRIDGE_ID_PREFIX}${name}'${option}".`,
  );
}

function birthsFinding({ name, tenant, missingBirths }: BridgeRow): Finding | undefined {
  if (!missingBirths?.count) return undefined;
  const { count, edgeNodes } = missingBirths;
  const more = count > edgeNodes.length ? ` and ${count - edgeNodes.length} more` : '';
  const option = tenant === DEFAULT_TENANT ? '' : ` --tenant ${clean(tenant)}`;
  return note(
    `The sink ${name} writes Sparkplug values without names or types, because it has no valid birth of ${clean(edgeNodes.join(', '))}${more}.`,
    `Ask for one with "shoalmq rebirth GROUP/EDGE_NODE${option}", or set sparkplugRebirth, so that the sink asks by itself. A birth must define every metric of the later data.`,
  );
}

function stuckFinding({ name, stuck }: BridgeRow): Finding | undefined {
  if (stuck === undefined) return undefined;
  return wrong(
    `The bridge ${name} holds back the topic ${clean(stuck.topic)}, because its oldest message keeps failing: ${clean(stuck.reason)}.`,
    `Repair the target. The messages are kept meanwhile. ${skipRemedy(name, 'that')}`,
  );
}

function skipRemedy(name: string, which: string): string {
  return `If ${which} message is at fault, move it to the dead letters with "shoalmq bridges skip ${name}".`;
}

function lagFinding({ name, rejectionLagMs }: BridgeRow): Finding | undefined {
  if (rejectionLagMs === undefined) return undefined;
  return wrong(
    `The bridge ${name} is ${duration(rejectionLagMs)} behind, because its target rejects records and each takes many requests to find.`,
    'Its dead letters name the publishers and the reasons. Correct those publishers, or let the target accept such records.',
  );
}

function stateFinding(
  { name, tenant, url, state, sinceMs, problem, remedy, backlog, stuck }: BridgeRow,
  atMs: number,
): Finding | undefined {
  if (state === 'unassigned')
    return wrong(
      `No node runs the bridge ${name}.`,
      'Put the bridge into the configuration of a node that serves clients, is ready and is not drained.',
    );
  const waiting = backlog === undefined ? '' : ` Its queue holds ${counted(backlog.messages, 'message')}.`;
  if (state === 'paused')
    return note(
      `The bridge ${name} is paused.${waiting}`,
      `Resume it before its queue is full, in the dashboard or with "shoalmq bridges resume ${name}".`,
    );
  if (problem === undefined) return undefined;
  if (state === 'connected')
    return wrong(
      `The bridge ${name} is connected, but ${clean(problem)}.`,
      tenant === ALL_TENANTS
        ? 'The sink keeps trying by itself. Check the stores of that tenant with "shoalmq cluster doctor".'
        : "Grant the subscription to the bridge's user, or remove the topic from the bridge.",
    );
  const skip = backlog?.messages && stuck === undefined ? ` ${skipRemedy(name, 'its oldest')}` : '';
  return wrong(
    `The bridge ${name} to ${url} has been disconnected${since(sinceMs, atMs)}: ${clean(problem)}.${waiting}`,
    remedy ??
      (problem.includes('taken over')
        ? `Give bridges.${name}.clientId a value that no other client of that broker uses.`
        : `Check the ${sinkKindOf(url) ? 'server' : 'other broker'}, the network and bridges.${name}. The bridge keeps trying by itself.${skip}`),
  );
}

function lossFinding({ name, backlog, lastLossMs, ...flows }: BridgeRow, atMs: number): Finding | undefined {
  const full = backlog?.dropped ?? 0;
  const enlarge =
    'Raise the queueMessagesMax and queueBytesMax of the bridge until the queue holds the messages of an outage.';
  if (lastLossMs === undefined || atMs - lastLossMs > LOSS_MS)
    return full === 0
      ? undefined
      : note(`The queue of the bridge ${name} was full and has lost ${counted(full, 'message')}.`, enlarge);
  const counts = LOSSES.map(
    reason => [reason, flows.in.dropped[reason] + flows.out.dropped[reason]] as const,
  );
  const words = [['queue_full', full] as const, ...counts].filter(([, count]) => count > 0);
  return wrong(
    `The bridge ${name} has ${words.every(([reason]) => reason === 'dead_letter') ? 'given up' : 'lost'} messages within the last minute. In all: ${words.map(([reason, count]) => `${count} ${reason}`).join(', ')}.`,
    full > 0
      ? enlarge
      : flows.in.dropped.dead_letter + flows.out.dropped.dead_letter > 0
        ? `Dead letters can be read and sent again, in the dashboard or with "shoalmq dead-letters". They are also published, by default to $dead-letters/${name}.`
        : 'docs/bridges.md#state-and-backlog explains each reason, and the log of its node has details.',
  );
}
