import type { Rpc } from '../../rpc/rpc.js';
import type { ServerRow } from '../../rpc/service-view.js';
import type { Directive } from '../../rpc/traffic.js';
import type { HostView } from '../../underlay/underlay.js';
import type { Reports } from './peers.js';
import { type LoadRow, loadRow, type MembersReport } from './report.js';

/** The response of `GET /services`: the RPC services of the cluster, as one node knows them. */
export interface ServicesReport extends Pick<MembersReport, 'self' | 'standing' | 'atMs'> {
  /** The services, sorted by name. */
  readonly services: readonly ServiceRow[];
}

export interface ServiceRow {
  readonly name: string;
  /**
   * True if the queried node serves or calls the service, and so knows its servers and directives. Otherwise it knows
   * only `hosts`, and one of those hosts must be asked for the details.
   */
  readonly isFollowed: boolean;
  /** The names of the hosts that serve or call the service. */
  readonly hosts: readonly string[];
  readonly servers: readonly ServiceServer[];
  readonly traffic: readonly Directive[];
}

export interface ServiceServer {
  readonly id: string;
  /** The name of the server's host. */
  readonly host: string;
  readonly address: string;
  /** The server's groups. An empty list means the untagged group. */
  readonly groups: readonly string[];
  readonly attributes: Readonly<Record<string, string>>;
  readonly version: string;
  /** The server's state, as the queried node sees it. */
  readonly state: ServerState;
  /** True if the server runs in the queried process. */
  readonly isLocal: boolean;
  /** The queried node's calls and streams to this server: in flight now, and begun and failed since it became known. */
  readonly underWay: number;
  readonly begun: number;
  readonly failed: number;
  /** The health score of the server's node, or null if that node did not answer. */
  readonly health: number | null;
  readonly load: LoadRow | null;
}

/** A server is `disconnected` if the last connection to it broke or could not be opened. */
export const SERVER_STATES = ['serving', 'draining', 'disconnected'] as const;
export type ServerState = (typeof SERVER_STATES)[number];

export function serverState({ announcement, brokenForMs }: ServerRow): ServerState {
  return announcement.draining ? 'draining' : brokenForMs >= 0 ? 'disconnected' : 'serving';
}

/** The inputs of a services report. `hosts` are the hosts in the membership view. */
export interface ServicesSources {
  readonly report: MembersReport;
  readonly hosts: readonly HostView[];
  /** The node's RPC layer, or undefined once the node has stopped serving and calling. */
  readonly rpc: Rpc | undefined;
  readonly answers: Reports;
}

/** The prefix of the overlay agent of every service. It must match rpc/rpc.ts. */
const AGENT_PREFIX = 'rpc.';

export function servicesReport(sources: ServicesSources): ServicesReport {
  const { report, hosts, rpc } = sources;
  const { self, standing, atMs } = report;
  if (rpc === undefined) return { self, standing, atMs, services: [] };
  const followed = new Set(rpc.services());
  const names = new Set([...followed, ...hosts.flatMap(({ record }) => servicesOf(record.agents))]);
  const services = [...names].sort().map(name => serviceRow(name, followed.has(name), sources));
  return { self, standing, atMs, services };
}

function servicesOf(agents: readonly string[]): string[] {
  return agents
    .filter(agent => agent.startsWith(AGENT_PREFIX))
    .map(agent => agent.slice(AGENT_PREFIX.length));
}

function serviceRow(name: string, isFollowed: boolean, { hosts, rpc, answers }: ServicesSources): ServiceRow {
  const carriers = hosts.filter(({ record }) => record.agents.includes(AGENT_PREFIX + name));
  const byId = new Map(hosts.map(({ record }) => [record.id, record.name]));
  const view = isFollowed ? rpc?.view(name) : undefined;
  return {
    name,
    isFollowed,
    hosts: carriers.map(({ record }) => record.name).sort(),
    servers: (view?.servers() ?? [])
      .filter(({ host }) => byId.has(host))
      .map(row => serverRow(row, byId.get(row.host)!, answers))
      .sort((left, right) => (left.host < right.host ? -1 : left.host > right.host ? 1 : 0)),
    traffic: view?.traffic() ?? [],
  };
}

function serverRow(row: ServerRow, host: string, answers: Reports): ServiceServer {
  const { announcement, isLocal, underWay, begun, failed } = row;
  const { id, address, groups, attributes, version } = announcement;
  const answer = answers.get(row.host);
  const report = answer?.kind === 'ok' ? answer.value : undefined;
  const health = report?.health ?? null;
  const load = report === undefined ? null : loadRow(report);
  return {
    id,
    host,
    address,
    groups,
    attributes,
    version,
    state: serverState(row),
    isLocal,
    underWay,
    begun,
    failed,
    health,
    load,
  };
}
