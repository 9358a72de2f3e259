import { openHttp } from '../admin/io/http.js';
import { announceUrl, renewToken } from '../admin/io/token.js';
import type { RequestListener } from '../api/io/server.js';
import type { Env } from '../base/env.js';
import type { Scope } from '../base/scope.js';
import type { Config } from '../config/config.js';
import { isLoopback } from '../config/security.js';
import { formatAddress } from '../underlay/io/address.js';
import type { ControlPlane } from './control-plane.js';
import { reachable } from './process/hint.js';

/**
 * Opens the admin port and writes its URL to the data directory. `scope` owns everything that is opened. The API is
 * loaded at the first request, so it adds nothing to the start-up time and the memory of a node that nobody asks.
 */
export async function openAdmin(
  config: Config,
  env: Env,
  scope: Scope,
  control: ControlPlane,
): Promise<void> {
  const { host, port } = config.admin;
  const { dataDir } = config.node;
  const token = renewToken(dataDir);
  let api: Promise<RequestListener> | undefined;
  const server = scope.own(
    await openHttp('admin', host, port, async (request, response) => {
      api ??= import('./api-sources.js').then(({ serveApi }) => serveApi(config, env, control, token));
      (await api)(request, response);
    }),
  );
  if (!isLoopback(host))
    env.log.warn({ host }, 'the admin port is not on loopback, so its token crosses the network unencrypted');
  scope.own(announceUrl(dataDir, `http://${formatAddress(reachable(host), server.port)}`));
}
