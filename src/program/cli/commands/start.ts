import type { Command } from 'commander';
import { assertSecureCluster, assertSecureRpc } from '../../../broker/config/cluster.js';
import { configReader } from '../../../broker/config/config.js';
import { memoryBytesOf } from '../../../broker/config/memory.js';
import { assertSecure } from '../../../broker/config/security.js';
import { createLog, standardError } from '../../node/process/log.js';
import { SystemdNotifier } from '../../node/process/systemd.js';
import { announce } from '../announcement.js';
import { type ConfigOptions, withConfig } from '../node-requests.js';
import { report } from '../report.js';
import { stopOnSignal } from '../signals.js';
import { warningsOf, withSuggestion } from './config.js';

export const CONFIG_HELP = `
Keys come from a YAML file, then from the environment, then from --set; the later one wins:

  $ shoalmq start                                    # this machine only: tcp 1883, ws 8080
  $ shoalmq start --config shoalmq.yaml
  $ shoalmq start --set listeners.tcp.port=1884 --set node.dataDir=/var/lib/shoalmq
  $ SHOALMQ_LISTENERS__TCP__PORT=1884 shoalmq start

Sizes and times take units, as in --set limits.packetBytesMax=10MB --set limits.sessionExpirySecondsMax=30d.

To serve other machines, require logins, add users, and give each its own topics:

  $ shoalmq start --set auth.requireLogins=true
  $ shoalmq users set alice
  $ shoalmq acl set --all-tenants 'allow all devices/\${username}/#'

To make a cluster, give every node the same secret, a certificate of the cluster's authority, and the address of another node:

  $ openssl rand -base64 32 > cluster.key
  $ shoalmq start --set cluster.host=0.0.0.0 --set cluster.keyFile=cluster.key --set cluster.seeds=10.0.0.1:4800 \\
      --set cluster.tls.certFile=node.pem --set cluster.tls.keyFile=node.key --set cluster.tls.caFile=cluster-ca.pem

"shoalmq config-keys" lists every key, "shoalmq check-config" shows what is in effect.`;

export function addStartCommand(program: Command): void {
  withConfig(program.command('start').description('run a broker until SIGINT or SIGTERM'))
    .addHelpText('after', CONFIG_HELP)
    .configureOutput({ outputError: withSuggestion })
    .action(start);
}

async function start(options: ConfigOptions): Promise<void> {
  const read = configReader({ file: options.config, set: options.set, env: process.env });
  const config = await read();
  assertSecure(config);
  assertSecureCluster(config);
  assertSecureRpc(config);
  const log = createLog(config.log, 'main');
  for (const text of warningsOf(options, config)) log.warn({}, text);
  const { disableMemoryReducer, fitHeapsInto } = await import('../../node/process/garbage.js');
  fitHeapsInto(memoryBytesOf(config.node.memoryBytesMax));
  const { startNode } = await import('../../node/node.js');
  disableMemoryReducer();
  const manager = new SystemdNotifier(process.env, log);
  const stopping = new AbortController();
  const starting = startNode(config, log, undefined, read, stopping.signal).catch(error => {
    if (error !== stopping.signal.reason) throw error;
    return undefined;
  });
  const stop = async () => {
    manager.stopping();
    stopping.abort();
    await (await starting)?.stop();
  };
  const end = stopOnSignal(stop, config.shutdown.timeoutMs, log, async () => (await starting)?.reload());
  // The error that ends the process follows the lines that have led to it.
  const node = await starting.finally(() => standardError().flush());
  if (node === undefined) return;
  announce(config, node, log);
  manager.ready(() => node.isHealthy());
  void node.failed.then(error => {
    standardError().flush();
    report(error);
    process.exitCode = 1;
    end();
  });
}
