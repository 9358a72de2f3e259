/** Connects the API's routes to this node. admin-port.ts loads this file at the port's first request. */
import { dashboardFiles } from '../../admin/api/io/dashboard-files.js';
import type { Gate } from '../../admin/api/io/gate.js';
import { createApiServer, type RequestListener } from '../../admin/api/io/server.js';
import { SignOn } from '../../admin/api/io/sign-on.js';
import { type ApiSources, routeTable } from '../../admin/api/table.js';
import type { Config } from '../../broker/config/config.js';
import { listenersOf, urlPathOf } from '../../broker/config/listeners.js';
import { packageVersion } from '../../common/base/io/version.js';

/** The parts of a node that the API uses. */
export type ApiNode = Pick<ApiSources, 'context' | 'reload'>;

export async function serveApi(node: ApiNode, gate: Gate): Promise<RequestListener> {
  const { config, env } = node.context;
  const dashboard = { files: dashboardFiles, webSocketListeners: () => webSocketListeners(config) };
  const signOn = new SignOn(env, () => config.admin.oidc);
  const routes = await routeTable({ ...node, version: packageVersion(), gate, signOn, dashboard });
  const { host, allowedHosts } = config.admin;
  return createApiServer({ host, allowedHosts, gate, routes, log: env.log });
}

function webSocketListeners(config: Config): ReturnType<ApiSources['dashboard']['webSocketListeners']> {
  return listenersOf(config)
    .filter(listener => listener.kind === 'ws' || listener.kind === 'wss')
    .map(({ kind, port, path }) => ({ kind, port, path: urlPathOf(path) }));
}
