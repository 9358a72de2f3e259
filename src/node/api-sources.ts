import { dashboardFiles } from '../api/io/dashboard-files.js';
import type { Gate } from '../api/io/gate.js';
import { createApiServer, type RequestListener } from '../api/io/server.js';
import { type ApiSources, routeTable } from '../api/table.js';
import type { Env } from '../base/env.js';
import { packageVersion } from '../base/io/version.js';
import { isAdminExposed } from '../config/cluster.js';
import type { Config } from '../config/config.js';
import { listenersOf } from '../config/listeners.js';
import { type Finding, note, wrong } from '../control/finding.js';
import { accessFindings, unusedLink } from '../ops/access/doctor.js';
import type { ApiKeys } from '../ops/access/keys.js';
import { bridgeFindings, reportBridges } from '../ops/bridges/report.js';
import type { Alarm } from '../ops/monitor/reports.js';
import { findingOfGroup, placeFindings } from '../ops/places/places-doctor.js';
import { examineKv } from '../ops/storage/ranges-probe.js';
import { TIMERS } from '../ops/storage/timers.js';
import type { ControlPlane } from './control-plane.js';

/** Connects the API's routes to this node. admin-port.ts loads this file at the port's first request. */

/** How long `cluster doctor` waits for the placement of tenants. Stores that do not answer are a separate finding. */
const PLACES_MS = 4_000;

/** The parts of a node that the API uses. */
export interface ApiNode {
  readonly config: Config;
  readonly env: Env;
  readonly control: ControlPlane;
}

const UNENCRYPTED = note(
  'The administration port of this node is open beyond loopback without TLS, so its token, API keys and sessions cross the network unencrypted.',
  'Set admin.tls.certFile and admin.tls.keyFile, or bind admin.host to 127.0.0.1.',
);

export function serveApi(
  { config, env, control }: ApiNode,
  gate: Gate,
  keys: ApiKeys,
): Promise<RequestListener> {
  const sources: ApiSources = {
    version: packageVersion(),
    env,
    timers: TIMERS,
    gate,
    keys,
    records: control.records,
    unusedLink: link => unusedLink(config, link),
    dashboard: { files: dashboardFiles, webSocketListeners: () => webSocketListeners(config) },
    stats: control.stats,
    usage: control.usage.exchange,
    traces: control.traces.hub,
    cluster: control.cluster,
    self: control.remote.list.self,
    examine: async () => [
      ...(await examine(env, control)),
      ...accessFindings(config, control.records),
      ...(isAdminExposed(config) ? [UNENCRYPTED] : []),
    ],
    clients: control.clients,
    maintenance: control.maintenance,
    reload: () => control.reloads.reload(),
    places: control.tenantMover.places,
    groups: control.groups.byName,
  };
  return createApiServer({ host: config.admin.host, gate, routes: routeTable(sources), log: env.log });
}

function webSocketListeners(config: Config): ReturnType<ApiSources['dashboard']['webSocketListeners']> {
  return listenersOf(config)
    .filter(listener => listener.kind === 'ws' || listener.kind === 'wss')
    .map(({ kind, port, path }) => ({ kind, port, path }));
}

async function examine({ clock }: Env, control: ControlPlane): Promise<Finding[]> {
  const { groups, tenantMover, cluster, stats } = control;
  const ofBridges = reportBridges(control).then(report => bridgeFindings(report, clock.wallMs()));
  const storeFindings = [...groups.byName].map(async ([group, relay]) =>
    (await examineKv(relay, clock)).map(finding => findingOfGroup(group, finding)),
  );
  const placementFindings = TIMERS.inTime(tenantMover.places.report(), PLACES_MS).then(report =>
    report === undefined ? [] : placeFindings(report, tenantMover.obstacleFor),
  );
  // In a cluster, the findings about members cover the nodes themselves.
  const alarms = cluster === undefined ? (await stats.alarms()).items : [];
  return [
    ...alarms.map(findingOf),
    ...(await Promise.all([...storeFindings, placementFindings, ofBridges])).flat(),
  ];
}

/** Full queues are the doing of clients, so they do not make a node faulty. */
function findingOf({ name, what, remedy }: Alarm): Finding {
  return (name === 'full-queues' ? note : wrong)(what, remedy);
}
