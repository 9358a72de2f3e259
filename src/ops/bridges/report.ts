/** Joins the nodes' reports on their bridges, and finds what is wrong with them. */
import { type Clients, ClientsError } from '../../clients/clients.js';
import {
  type Backlog,
  BRIDGE_ID_PREFIX,
  BRIDGE_STATES,
  type BridgeRow,
  type BridgeStatus,
  type BridgesReport,
} from '../../contract/bridges.js';
import { clean, type Finding, note, since, wrong } from '../../control/finding.js';
import type { StatsSource } from '../monitor/stats-service.js';

export interface BridgeSources {
  readonly stats: Pick<StatsSource, 'all'>;
  readonly clients: Pick<Clients, 'list'>;
}

/** Returns each bridge once, as the node that has come furthest with it reports it. */
export async function reportBridges(
  { stats, clients }: BridgeSources,
  tenant?: string,
): Promise<BridgesReport> {
  const nodes = await stats.all();
  const rank = ({ state }: BridgeStatus) => BRIDGE_STATES.indexOf(state);
  const rows = nodes
    .flatMap(({ name, answer }) =>
      (answer?.bridges ?? []).map(one => (one.state === 'unassigned' ? one : { ...one, node: name })),
    )
    .filter(row => tenant === undefined || row.tenant === tenant)
    .sort((one, other) =>
      one.name === other.name ? rank(one) - rank(other) : one.name < other.name ? -1 : 1,
    )
    .filter((row, at, all) => row.name !== all[at - 1]?.name);
  return {
    items: await withBacklogs(clients, rows),
    missing: nodes.filter(({ answer }) => answer === undefined).map(({ name }) => name),
  };
}

export async function withBacklogs(
  clients: BridgeSources['clients'],
  rows: readonly BridgeStatus[],
): Promise<BridgeRow[]> {
  if (rows.length === 0) return [];
  const clientIds = rows.map(({ name }) => BRIDGE_ID_PREFIX + name);
  const sessions = await clients.list({ clientIds, limit: SESSIONS_MAX }).then(
    ({ items }) => items,
    error => {
      if (error instanceof ClientsError) return [];
      throw error;
    },
  );
  return rows.map((row, at) => {
    const found = sessions.find(
      ({ tenant, clientId }) => tenant === row.tenant && clientId === clientIds[at],
    );
    const backlog: Backlog | undefined = found && {
      messages: found.queuedMessages + (found.connection?.inflight ?? 0),
      bytes: found.queuedBytes,
      dropped: found.queueDropped,
    };
    return { ...row, backlog };
  });
}

/** A bridge that has changed its tenant leaves a session in the old one, so there can be more sessions than bridges. */
const SESSIONS_MAX = 1_000;

export function bridgeFindings({ items }: BridgesReport, atMs: number): Finding[] {
  return items.flatMap(row => [stateFinding(row, atMs), lossFinding(row)]).filter(one => one !== undefined);
}

function stateFinding(
  { name, url, state, sinceMs, problem, backlog }: BridgeRow,
  atMs: number,
): Finding | undefined {
  if (state === 'unassigned')
    return wrong(
      `No node runs the bridge ${name}.`,
      'Put the bridge into the configuration of a node that serves clients, is ready and is not drained.',
    );
  if (problem === undefined) return undefined;
  if (state === 'connected')
    return wrong(
      `The bridge ${name} is connected, but ${clean(problem)}.`,
      "Grant the subscription to the bridge's user, or remove the topic from the bridge.",
    );
  const waiting = backlog === undefined ? '' : ` Its queue holds ${backlog.messages} messages.`;
  return wrong(
    `The bridge ${name} to ${url} has been disconnected${since(sinceMs, atMs)}: ${clean(problem)}.${waiting}`,
    problem.includes('taken over')
      ? `Give bridges.${name}.clientId a value that no other client of that broker uses.`
      : `Check the other broker, the network and bridges.${name}. The bridge keeps trying by itself.`,
  );
}

function lossFinding({ name, backlog }: BridgeRow): Finding | undefined {
  if (backlog === undefined || backlog.dropped === 0) return undefined;
  return note(
    `The queue of the bridge ${name} was full and has lost ${backlog.dropped} messages.`,
    'Raise the queueMessagesMax and queueBytesMax of the bridge until the queue holds the messages of an outage.',
  );
}
