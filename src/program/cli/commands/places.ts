import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { groupWords } from '../../../admin/ops/places/places.js';
import { DEFAULT_GROUP } from '../../../broker/config/services.js';
import { type NodeRequestOptions, nodeCommand, portOf, print, printCall } from '../node-requests.js';
import { complain, refused } from '../report.js';
import { copiedText, placesText } from '../tables/services.js';

/** Defines the commands `shoalmq traffic place` and `places`, which assign tenants to store groups. */

const HELP = `
Sessions and retained messages of all tenants are kept together, unless a tenant is placed in a group. Each group in
storage.groups has a thread and files of its own on every node that keeps it (storage.keeps), so that its tenants have disks
and processors to themselves.

  $ shoalmq traffic place acme gold          # moves the data of acme to gold, where it stays from now on
  $ shoalmq traffic place acme default       # moves it back to the default group
  $ shoalmq traffic places

While a tenant is moved, its clients with persistent sessions are disconnected, none can connect, and nothing can be stored for
it. If the command is interrupted, the move continues. "shoalmq traffic set" places all tenants with a prefix, future ones too.`;

const POLL_MS = 100;
const PROGRESS_INTERVAL_MS = 5_000;

export function addPlaceCommands(traffic: Command): void {
  const define = (usage: string, description: string) => nodeCommand(traffic, usage, description, HELP);
  define(
    'place <tenant> <group>',
    'move the sessions and retained messages of a tenant to a group of stores',
  ).action((tenant: string, group: string, options: NodeRequestOptions) =>
    place(portOf(options), tenant, group === DEFAULT_GROUP ? '' : group),
  );
  define('places', 'list the tenants that are placed in a group')
    .option('--json', 'as JSON')
    .action((options: NodeRequestOptions) => printCall(options, 'GET /traffic/places', {}, placesText));
}

async function place(port: AdminPort, tenant: string, group: string): Promise<void> {
  await call(port, 'POST /traffic/place', { body: { tenant, group } });
  for (let printedMs = performance.now(); ; await sleep(POLL_MS)) {
    const { places } = await call(port, 'GET /traffic/places');
    const { group: now = '', to, ...progress } = places.find(one => one.tenant === tenant) ?? {};
    if (to === undefined && now === group) break;
    if (to !== group) throw refused(`${clean(tenant)} was placed elsewhere meanwhile`);
    if (performance.now() - printedMs < PROGRESS_INTERVAL_MS) continue;
    printedMs = performance.now();
    complain(copiedText(progress));
  }
  print(`${clean(tenant)} is kept by the stores of ${groupWords(group)}`);
}
