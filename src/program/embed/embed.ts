/**
 * The `embed` component runs a whole broker inside another Node.js program, such as a test, a gateway or a desktop
 * application. `import { startBroker } from 'shoalmq'` loads the bundled form of this file.
 *
 * | file | holds |
 * | --- | --- |
 * | broker.ts | the public types |
 * | embedded-broker.ts | the implementation of `Broker` |
 * | program-hooks.ts | the adapter from the program's callbacks to the plugin hooks |
 * | program-client.ts | the program's own MQTT client, which needs no socket |
 * | inline-tasks.ts | the pools that run the server's workers in the calling thread |
 *
 * The broker is the server's own node (`node/node.ts`) with its stores, limits and settings. Its workers are tasks of
 * the calling thread that communicate through the same rings, so they can call the program's functions directly.
 *
 * Invariants:
 * - After `close` has resolved, no timer, socket or file is left, so a program with nothing else to do exits.
 * - With `storage: 'memory'`, nothing is written to disk.
 * - The program's listeners run between the broker's steps, never within one, so an error that they throw is the
 *   program's own.
 * - The program may do everything on its broker, and appears in no list of clients and no event.
 * - A broken invariant of the broker is an uncaught error of the program. The server would restart the thread instead.
 */
import { assertSecureCluster, assertSecureRpc, isClustered } from '../../broker/config/cluster.js';
import { loadConfig } from '../../broker/config/config.js';
import { assertSecure } from '../../broker/config/security.js';
import { startNode } from '../node/node.js';
import { createLog } from '../node/process/log.js';
import { assertNodeVersion, blamePermissionModel } from '../node/process/runtime.js';
import type { Broker, BrokerOptions } from './broker.js';
import { EmbeddedBroker } from './embedded-broker.js';
import { poolsFor } from './inline-tasks.js';
import { ProgramHooks } from './program-hooks.js';

export type {
  AuthDecision,
  Authenticator,
  Authorizer,
  AuthRequest,
  Hooks,
  Identity,
  Observer,
} from '../../common/plugin/plugin.js';
export type {
  Broker,
  BrokerEvents,
  BrokerOptions,
  ClientInfo,
  Message,
  MessageProperties,
  PublishOptions,
  QoS,
  ReceivedMessage,
  SubscribeOptions,
} from './broker.js';

/**
 * Starts a broker in this thread.
 *
 * @throws an error whose `code` says what is wrong (`SHOAL_LISTEN_IN_USE`, `SHOAL_CONFIG_INVALID`, …), with everything
 *   closed again.
 */
export async function startBroker(options: BrokerOptions = {}): Promise<Broker> {
  assertNodeVersion();
  const config = loadConfig({ set: [], env: {}, values: settingsOf(options) });
  const wantsAdmin = Object.keys(options.settings ?? {}).some(key => key.startsWith('admin.'));
  if (!wantsAdmin && !isClustered(config)) config.admin.enabled = false;
  if (options.authenticate === undefined) assertSecure(config);
  assertSecureCluster(config);
  assertSecureRpc(config);
  const hooks = new ProgramHooks(options);
  const log = createLog(config.log, 'main');
  const node = await startNode(config, log, await poolsFor(hooks, options.threads ?? 1)).catch(error => {
    throw blamePermissionModel(error);
  });
  return new EmbeddedBroker(node, hooks);
}

function settingsOf({ host = '127.0.0.1', ...options }: BrokerOptions): Record<string, unknown> {
  return {
    'storage.kind': options.storage ?? 'memory',
    'listeners.tcp.host': host,
    'listeners.tcp.port': options.port ?? 0,
    'listeners.ws.enabled': options.webSocketPort !== undefined,
    'listeners.ws.host': host,
    'listeners.ws.port': options.webSocketPort ?? 0,
    // The container's memory belongs to the program, whose own use must not slow down the broker.
    'node.memoryBytesMax': 'off',
    'metrics.enabled': false,
    'sys.intervalSeconds': 0,
    'log.level': 'error',
    ...(options.dataDir === undefined ? {} : { 'node.dataDir': options.dataDir }),
    ...options.settings,
    'threads.mqtt': 1,
    'threads.apply': 1,
    'threads.pin': 'off',
  };
}
