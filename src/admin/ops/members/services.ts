import { z } from 'zod';
import type { Rpc } from '../../../cluster/rpc/rpc.js';
import type { ServerRow } from '../../../cluster/rpc/service-view.js';
import type { HostView } from '../../../cluster/underlay/underlay.js';
import { type Data, model, texts } from '../../../common/base/data.js';
import type { Reports } from './contacts.js';
import { CONDITION, loadRow, type MembersReport, VIEWPOINT } from './report.js';
import { directiveSchema } from './traffic.js';

/** A server is `disconnected` if the last connection to it broke or could not be opened. */
export const SERVER_STATES = ['serving', 'draining', 'disconnected'] as const;

/** The counts are those of the asked node's calls and streams, since it has known the server. */
const serverSchema = model('Server', {
  ...CONDITION,
  id: z.string(),
  host: z.string(),
  address: z.string(),
  groups: texts.describe('An empty list means the untagged group.'),
  attributes: z.record(z.string(), z.string()),
  version: z.string(),
  state: z.enum(SERVER_STATES),
  isLocal: z.boolean(),
  underWay: z.int(),
  begun: z.int(),
  failed: z.int(),
});
export type ServiceServer = Data<typeof serverSchema>;
export type ServerState = ServiceServer['state'];

const serviceSchema = model('Service', {
  name: z.string(),
  isFollowed: z
    .boolean()
    .describe('False if the asked node neither serves nor calls it, and so knows only its hosts.'),
  hosts: texts.describe('The hosts that serve or call the service.'),
  servers: z.array(serverSchema),
  traffic: z.array(directiveSchema),
});
export type ServiceRow = Data<typeof serviceSchema>;

export const servicesSchema = model('Services', { ...VIEWPOINT, services: z.array(serviceSchema) });
export type ServicesReport = Data<typeof servicesSchema>;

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

function serverRow(row: ServerRow, host: string, responses: Reports): ServiceServer {
  const { announcement, isLocal, underWay, begun, failed } = row;
  const { id, address, groups, attributes, version } = announcement;
  const response = responses.get(row.host);
  const report = response?.kind === 'ok' ? response.value : undefined;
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
