/**
 * Room `embed`: a whole broker within another Node.js program, for its tests, its gateway, its desktop application. This
 * file is what `import { startBroker } from 'shoalmq'` loads, in the form that `node/bundle.js` gives it.
 *
 *   broker.ts          everything the program can say and hear; types alone
 *   embedded-broker.ts what answers it
 *   program-hooks.ts   the program's functions in the place of a plugin
 *   program-client.ts  the program itself as a client, without a socket
 *   inline-tasks.ts    what the server runs in worker threads, run in this one
 *
 * It is the server's own node (`node/node.ts`) with its stores, limits and settings. Its threads are tasks of the calling
 * thread, which talk through the same rings, so the program's functions can be called as they are.
 *
 * Invariants
 * - Nothing is left when `close` has resolved: no timer, socket or file. A program that has nothing else to do ends then.
 * - Nothing is written anywhere with `storage: 'memory'`.
 * - The program is called between the broker's own steps, never within one: what it throws is its own error.
 * - The program may do everything on its broker, and is in no list and no event.
 * - An invariant of the broker that breaks is an uncaught error of the program. The server would start the thread again.
 */
import { assertSecureCluster, assertSecureRpc } from '../config/cluster.js';
import { loadConfig } from '../config/config.js';
import { assertSecure } from '../config/security.js';
import { startNode } from '../node/node.js';
import { createLog } from '../node/process/log.js';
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
} from '../plugin/plugin.js';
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
} from './broker.js';

/**
 * Starts a broker in this thread.
 *
 * @throws an error whose `code` says what is wrong (`SHOAL_LISTEN_IN_USE`, `SHOAL_CONFIG_INVALID`, …), with everything
 *   closed again.
 */
export async function startBroker(options: BrokerOptions = {}): Promise<Broker> {
  const config = loadConfig({ set: [], env: {}, values: settingsOf(options) });
  if (options.authenticate === undefined) assertSecure(config);
  assertSecureCluster(config);
  assertSecureRpc(config);
  const hooks = new ProgramHooks(options);
  const log = createLog(config.log, 'main');
  const node = await startNode(config, log, await poolsFor(hooks, options.threads ?? 1));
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
    'metrics.enabled': false,
    'sys.intervalSeconds': 0,
    'log.level': 'error',
    ...(options.dataDir === undefined ? {} : { 'node.dataDir': options.dataDir }),
    ...options.settings,
    'threads.mqtt': 1,
    'threads.match': 1,
    'threads.apply': 1,
    'threads.pin': 'off',
  };
}
