import { openAdminServer } from '../admin/io/server.js';
import { TIMERS } from '../admin/io/timers.js';
import { announceUrl, renewToken } from '../admin/io/token.js';
import { maintenanceRoutes } from '../admin/maintenance-routes.js';
import { clusterRoutes } from '../admin/members-routes.js';
import { findingOfGroup, placeFindings } from '../admin/places-doctor.js';
import { placeRoutes } from '../admin/places-routes.js';
import { examineKv } from '../admin/ranges-probe.js';
import { kvRoutes, mountInGroup } from '../admin/ranges-routes.js';
import { serviceRoutes } from '../admin/services-routes.js';
import type { Env } from '../base/env.js';
import type { Scope } from '../base/scope.js';
import type { Config } from '../config/config.js';
import { isLoopback } from '../config/security.js';
import { formatAddress } from '../underlay/io/address.js';
import type { ControlPlane } from './control-plane.js';

/** How long `cluster doctor` waits for the placement of tenants. Stores that do not answer are a separate finding. */
const PLACES_MS = 4_000;

import { reachable } from './process/hint.js';

/** Opens the admin port and writes its URL to the data directory. `scope` owns everything that is opened. */
export async function openAdmin(
  { admin: { host, port }, node: { dataDir } }: Config,
  { clock, log }: Env,
  scope: Scope,
  { groups, cluster, maintenance, tenantMover: { places, obstacleFor } }: ControlPlane,
): Promise<void> {
  const token = renewToken(dataDir);
  const all = [...groups.byName];
  const kv = all.flatMap(([group, relay]) => [...mountInGroup(group, kvRoutes(relay, clock, TIMERS))]);
  const examine = async () => {
    const storeFindings = all.map(async ([group, relay]) =>
      (await examineKv(relay, clock)).map(finding => findingOfGroup(group, finding)),
    );
    const placementFindings = TIMERS.inTime(places.report(), PLACES_MS).then(report =>
      report === undefined ? [] : placeFindings(report, obstacleFor),
    );
    return (await Promise.all([...storeFindings, placementFindings])).flat();
  };
  const routes = new Map([
    ...clusterRoutes(cluster, examine),
    ...serviceRoutes(cluster),
    ...maintenanceRoutes(maintenance),
    ...placeRoutes(places),
    ...kv,
  ]);
  const server = scope.own(await openAdminServer({ host, port, token, routes }));
  if (!isLoopback(host))
    log.warn({ host }, 'the admin port is not on loopback, so its token crosses the network unencrypted');
  scope.own(announceUrl(dataDir, `http://${formatAddress(reachable(host), server.port)}`));
}
