import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { clean } from '../../admin/finding.js';
import { type AdminPort, askAdmin } from '../../admin/io/client.js';
import { groupWords, type PlacesReport } from '../../admin/places.js';
import { ShoalError } from '../../base/errors.js';
import { DEFAULT_GROUP } from '../../config/services.js';
import { type AskingOptions, asking, type ConfigReader, portOf, print } from '../asking.js';
import { complain } from '../report.js';
import { placesText } from '../tables/services.js';

/** The commands `shoalmq traffic place` and `places`: whose stores keep what a tenant stores. */

const HELP = `
Sessions and retained messages of all tenants are kept together, unless a tenant is placed in a group. Each group in
storage.groups has a thread and files of its own on every node that keeps it (storage.keeps), so that its tenants have disks
and processors to themselves.

  $ shoalmq traffic place acme gold          # what acme has stored moves there, and what it stores from now on
  $ shoalmq traffic place acme default       # back to all others
  $ shoalmq traffic places

While a tenant is moved, its clients with persistent sessions are disconnected, none can connect, and nothing can be stored for
it. If the command is interrupted, the nodes go on. "shoalmq traffic set" places all tenants with a prefix, future ones too.`;

const LOOK_MS = 100;
const SAY_MS = 5_000;

type Options = AskingOptions & { json?: true };

export function addPlaceCommands(traffic: Command, reader: ConfigReader): void {
  const ask = (command: Command) => asking(command, reader).addHelpText('after', HELP);
  ask(
    traffic
      .command('place <tenant> <group>')
      .description('have the stores of one group keep what a tenant stores'),
  ).action((tenant: string, group: string, options: Options) =>
    place(portOf(options, reader), tenant, group === DEFAULT_GROUP ? '' : group),
  );
  ask(traffic.command('places').description('list the tenants that are placed in a group'))
    .option('--json', 'as JSON')
    .action(async (options: Options) => {
      const found = await askAdmin<PlacesReport>(portOf(options, reader), 'GET', '/traffic/places');
      print(options.json ? JSON.stringify(found) : placesText(found));
    });
}

async function place(port: AdminPort, tenant: string, group: string): Promise<void> {
  await askAdmin(port, 'POST', '/traffic/place', { tenant, group });
  for (let saidMs = performance.now(); ; await sleep(LOOK_MS)) {
    const { places } = await askAdmin<PlacesReport>(port, 'GET', '/traffic/places');
    const { group: now = '', to, copied = 0 } = places.find(one => one.tenant === tenant) ?? {};
    if (to === undefined && now === group) break;
    if (to !== group)
      throw new ShoalError('SHOAL_ADMIN_REFUSED', `${clean(tenant)} was placed elsewhere meanwhile`);
    if (performance.now() - saidMs < SAY_MS) continue;
    saidMs = performance.now();
    complain(`${copied.toLocaleString('en')} records so far`);
  }
  print(`${clean(tenant)} is kept by the stores of ${groupWords(group)}`);
}
