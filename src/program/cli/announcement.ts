import type { Config } from '../../broker/config/config.js';
import type { Log } from '../../common/base/env.js';
import { packageVersion } from '../../common/base/io/version.js';
import type { RunningNode } from '../node/node.js';
import { isPretty } from '../node/process/log.js';
import { print } from './node-requests.js';

/** Prints the node's listeners to standard output. If the log is JSON, it logs them too. */
export function announce(config: Config, node: RunningNode, log: Log): void {
  if (!isPretty(config.log)) logStart(config, node, log);
  printStart(config, node);
}

function logStart(config: Config, { listeners, admin, clusterAddress }: RunningNode, log: Log): void {
  for (const { name, host, port } of listeners) log.info({ listener: name, host, port }, 'listening');
  log.info(
    { version: packageVersion(), node: config.node.name, clusterAddress, adminUrl: admin?.url },
    'started',
  );
}

/** Returns the modules that this node runs, and the modules that it leaves to other nodes. */
function modulesOf({ services }: Config): [own: string[], others: string[]] {
  const names = Object.entries(services);
  return [
    names.filter(([, { enabled }]) => enabled).map(([name]) => name),
    names.filter(([name, { enabled }]) => !enabled && name !== 'api').map(([name]) => name),
  ];
}

function printStart(config: Config, { listeners, admin, clusterAddress }: RunningNode): void {
  const { name, dataDir } = config.node;
  const place = config.storage.kind === 'memory' ? 'memory alone' : dataDir;
  print(`ShoalMQ ${packageVersion()}, node ${name}, data in ${place}`);
  for (const { name, host, port, hint } of listeners) printPort(name, host, port, hint);
  if (admin !== undefined) {
    // A login link goes only to a terminal, because others can read a file or a journal.
    const hint = process.stdout.isTTY
      ? admin.loginLink()
      : `${admin.url}/ ("shoalmq dashboard" prints a login link)`;
    printPort('api', admin.host, admin.port, `dashboard: ${hint}`);
  }
  const [own, others] = modulesOf(config);
  if (others.length > 0)
    print(`has  ${own.join(', ') || 'no module'}; leaves ${others.join(', ')} to other nodes of the cluster`);
  if (clusterAddress === undefined) return;
  const command = `shoalmq cluster members --set node.dataDir=${dataDir}`;
  print(`host ${clusterAddress.padEnd(21)} of the cluster ${config.cluster.env}; ${command}`);
}

/** A Unix socket has the port 0. */
function printPort(name: string, host: string, port: number, hint: string): void {
  const address = port === 0 ? host : `${host.includes(':') ? `[${host}]` : host}:${port}`;
  print(`${name.padEnd(4)} ${address.padEnd(21)} ${hint}`);
}
