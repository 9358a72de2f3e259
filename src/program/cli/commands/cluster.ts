import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import type { HostName } from '../../../admin/ops/members/report.js';
import { isConfirmed } from '../consent.js';
import { commandGroup, type NodeRequestOptions, portOf, print } from '../node-requests.js';
import { refused, report } from '../report.js';
import { findingsText, membersText } from '../tables/cluster.js';

/** The commands `shoalmq cluster …`. They ask a running node through its administration port. */

const CLUSTER_HELP = `
These commands ask a running node on this machine. Name it as you started it, or by its data directory:

  $ shoalmq cluster members --config shoalmq.yaml
  $ shoalmq cluster members --set node.dataDir=/var/lib/shoalmq
  $ shoalmq cluster members --url http://127.0.0.1:9465 --token-file /var/lib/shoalmq/admin.token

With three nodes on one machine:

  $ shoalmq cluster doctor --set node.dataDir=data/a      # what looks wrong, and what to do about it
  $ shoalmq cluster members --watch --set node.dataDir=data/a
  $ shoalmq cluster evict c --set node.dataDir=data/a     # c is out until its process starts again
  $ shoalmq cluster leave --set node.dataDir=data/b       # b continues alone`;

const WATCH_MS = 1_000;
const CLEAR_SCREEN = '\u001b[H\u001b[2J\u001b[3J';

export function addClusterCommands(program: Command): void {
  const [define] = commandGroup(
    program,
    'cluster',
    'show and change the cluster that a running node is in',
    CLUSTER_HELP,
  );
  define('members', 'list the hosts that the node sees, including lost ones')
    .option('-w, --watch', 'repeat every second until Ctrl-C')
    .option('--json', 'as JSON, one line each time')
    .action((options: MembersOptions) => members(portOf(options), options));
  define('doctor', 'explain what looks wrong; exit with 1 if anything does')
    .option('--json', 'as JSON')
    .action((options: NodeRequestOptions) => doctor(portOf(options), options.json === true));
  define(
    'evict <host>',
    'remove a running or lost host, by name or id, from the cluster until its process starts again',
  )
    .option('-y, --yes', 'do not ask for confirmation')
    .action((host: string, options: NodeRequestOptions) =>
      evict(portOf(options), host, options.yes === true),
    );
  define('leave', 'let the node leave the cluster; it continues to serve its clients alone').action(
    (options: NodeRequestOptions) => leave(portOf(options)),
  );
}

// -- members -----------------------------------------------------------------------------------------------

type MembersOptions = NodeRequestOptions & { watch?: true };

async function members(port: AdminPort, { watch, json }: MembersOptions): Promise<void> {
  const fetchText = async () => {
    const found = await call(port, 'GET /cluster/members');
    return json ? JSON.stringify(found) : membersText(found);
  };
  if (!watch) return print(await fetchText());
  for (;;) {
    try {
      const text = await fetchText();
      print(process.stdout.isTTY && !json ? CLEAR_SCREEN + text : text);
    } catch (error) {
      // The node may be restarting.
      report(error);
    }
    await sleep(WATCH_MS);
  }
}

// -- doctor ------------------------------------------------------------------------------------------------

async function doctor(port: AdminPort, isJson: boolean): Promise<void> {
  const response = await call(port, 'GET /cluster/doctor');
  const { self, findings } = response;
  print(isJson ? JSON.stringify(response) : findingsText(self.name, findings, self.address === ''));
  if (findings.some(({ severity }) => severity === 'wrong')) process.exitCode = 1;
}

// -- evict, leave ------------------------------------------------------------------------------------------

async function evict(port: AdminPort, wanted: string, isSure: boolean): Promise<void> {
  const { members: running, lost, self } = await call(port, 'GET /cluster/members');
  const lostOnly = lost.filter(({ name }) => !running.some(one => one.name === name));
  const host = theHost([...running, ...lostOnly], wanted);
  const words = `${host.name} (${host.address}, id ${host.id})`;
  const own = host.id === self.id ? ' It is the asked node itself.' : '';
  const request = `Evict ${words}?${own} It stays out until its process starts again. [y/N] `;
  if (!(await isConfirmed(isSure || !process.stdin.isTTY, request))) return;
  await call(port, 'POST /cluster/evict', { body: { id: host.id } });
  print(`evicted ${words}`);
}

function theHost(all: readonly HostName[], wanted: string): HostName {
  const named = all.filter(({ name }) => name === wanted);
  const [host, ...others] = named.length > 0 ? named : all.filter(({ id }) => String(id) === wanted);
  if (host === undefined) {
    const names = all.map(({ name }) => name).join(', ');
    const message = `no host of the cluster is called ${JSON.stringify(wanted)}; there are ${names}`;
    throw refused(message);
  }
  if (others.length > 0) {
    const list = named.map(({ id, address }) => `${id} (${address})`).join(', ');
    const message = `${named.length} hosts are called ${wanted}, name one by its id: ${list}`;
    throw refused(message);
  }
  return host;
}

async function leave(port: AdminPort): Promise<void> {
  const { left } = await call(port, 'POST /cluster/leave');
  print(`${left.name} has left the cluster and continues alone; restart it to let it join again`);
}
