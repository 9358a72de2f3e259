import type { Command } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean, list } from '../../../admin/control/finding.js';
import { affectedWords, holeWords } from '../../../admin/ops/storage/holes.js';
import type { AffectedReport } from '../../../admin/ops/storage/recovery-commands.js';
import { isConfirmed } from '../consent.js';
import { type NodeRequestOptions, portOf, print, withStoreOptions } from '../node-requests.js';
import { isRefusal, refused } from '../report.js';

/** Defines the commands `shoalmq kv recover`, `recreate` and `forget`, which give up data after a loss. */

const RECOVER_HELP = `
LOSES DATA. For a range that has lost a majority of its voters for good, and so can never elect a leader again: the named
store continues alone with the data it has. What only the others had is lost, although it was acknowledged. If one of them
still runs somewhere, stop it and remove its data directory first: it must not come back with its old data.

  $ shoalmq kv ranges                                    # which range has no quorum, and which of its stores are alive
  $ shoalmq kv recover 1x7q apply-0@a

If the lost nodes still have their disks, start them again instead: then nothing is lost.`;

const FORGET_HELP = `
The cluster remembers a lost store, because its data may come back. Use this when the store is gone for good: ranges that
have a replica on it then replace that replica at once, if another store can take it. A store that does come back after all
is listed again.

  $ shoalmq kv forget apply-0@c`;

const RECREATE_HELP = `
LOSES DATA. For keys whose replicas are all gone for good: the named store creates an empty range in their place, so that
their clients can connect and store again. The service is sessions, retained or map. A lost store that comes back after
this deletes its replica of those keys.

  $ shoalmq cluster doctor                               # which keys are missing, and whose data they held
  $ shoalmq kv recreate sessions apply-0@a

If the lost nodes still have their disks, start them again instead: then nothing is lost.`;

export const NOT_FINISHED = 'started, not finished yet; "shoalmq kv ranges" shows the progress';

export function addRecoveryCommands(kv: Command): void {
  const confirmed = (usage: string, description: string, help: string) =>
    withStoreOptions(kv.command(usage))
      .description(description)
      .addHelpText('after', help)
      .option('-y, --yes', 'do not ask for confirmation');
  confirmed(
    'recover <range> <store>',
    'LOSES DATA: let one store continue a range that has lost its majority for good',
    RECOVER_HELP,
  )
    .option('--force', 'even if the range has a leader, or could elect one')
    .action((range: string, store: string, options: NodeRequestOptions) =>
      recover(portOf(options), range, store, options),
    );
  confirmed(
    'recreate <service> <store>',
    'LOSES DATA: create empty ranges in place of those that have lost all their replicas',
    RECREATE_HELP,
  ).action((service: string, store: string, options: NodeRequestOptions) =>
    recreate(portOf(options), service, store, options.yes === true),
  );
  confirmed(
    'forget <store>',
    'remove a lost store from the lists, because it is gone for good',
    FORGET_HELP,
  ).action((store: string, options: NodeRequestOptions) =>
    forget(portOf(options), store, options.yes === true),
  );
}

async function recover(
  port: AdminPort,
  range: string,
  store: string,
  options: NodeRequestOptions,
): Promise<void> {
  const { ranges } = await call(port, 'GET /kv/ranges');
  const found = ranges.find(({ id }) => id === range);
  const others = (found?.members ?? []).filter(({ name, id }) => name !== store && id !== store);
  const names = clean(others.map(({ name }) => name).join(', ')) || 'all others';
  const effects =
    found === undefined
      ? []
      : affectedLines((await affectedBy(port, range, store)) ?? { ...found, tenants: null, more: 0 });
  const request = [
    `THIS LOSES DATA. ${clean(store)} continues range ${clean(range)} alone, with the data it has. What only ${names} had is lost,`,
    'although it was acknowledged. Do this only if they are gone for good.',
    ...effects,
    `Let ${clean(store)} continue alone? [y/N] `,
  ].join('\n');
  if (!(await isConfirmed(options.yes === true, request))) return;
  const body = { range, store, forced: options.force === true };
  const { state } = await call(port, 'POST /kv/recover', { body });
  print(
    state === 'done' ? `${store} leads range ${range} alone; the balancers add new replicas` : NOT_FINISHED,
  );
  if (options.yes) effects.forEach(print);
}

/** Returns undefined if the node refuses. The recovery then reports a wrong name. */
async function affectedBy(
  port: AdminPort,
  range: string,
  store: string,
): Promise<AffectedReport | undefined> {
  try {
    return await call(port, 'POST /kv/affected', { body: { range, store } });
  } catch (error) {
    if (isRefusal(error)) return undefined;
    throw error;
  }
}

function affectedLines(report: AffectedReport): string[] {
  const { tenants, more } = report;
  const keys = `This affects ${affectedWords(report)}.`;
  if (tenants === null || tenants.length === 0) return [keys];
  const counts = tenants.map(({ name, count }) => `${clean(name)} ${count.toLocaleString('en')}`);
  return [
    keys,
    `By tenant, the replica holds: ${counts.join(', ')}${more > 0 ? `, and some of ${more} more` : ''}.`,
  ];
}

async function recreate(port: AdminPort, service: string, store: string, isSure: boolean): Promise<void> {
  const { holes = [] } = await call(port, 'GET /kv/ranges');
  const lost = holes.filter(hole => hole.service === service);
  if (lost.length === 0)
    throw refused(
      `no keys of ${clean(service)} have lost all their replicas`,
      'The services are sessions, retained and map. "shoalmq cluster doctor" says what is wrong, and what helps.',
    );
  const stores = [...new Set(lost.flatMap(hole => hole.stores))];
  const request = [
    'THIS LOSES DATA. Empty ranges take the place of',
    ...lost.map(hole => `  ${holeWords(hole)}`),
    `Do this only if the disks of ${clean(list(stores)) || 'the nodes that had this data'} are gone for good.`,
    'Create the empty ranges? [y/N] ',
  ].join('\n');
  if (!(await isConfirmed(isSure, request))) return;
  const report = await call(port, 'POST /kv/recreate', { body: { service, store } });
  print(
    report.state === 'done'
      ? `${store} has created the empty ranges; the balancers add new replicas`
      : NOT_FINISHED,
  );
  for (const hole of report.holes) print(`Lost are ${holeWords(hole)}.`);
}

async function forget(port: AdminPort, store: string, isSure: boolean): Promise<void> {
  const { ranges } = await call(port, 'GET /kv/ranges');
  const held = ranges.filter(({ members }) =>
    members.some(({ name, id, alive }) => !alive && (name === store || id === store)),
  ).length;
  const replaced = held === 0 ? '' : ` It has replicas of ${held} ranges, which are replaced where possible.`;
  const request = `Forget ${clean(store)}? Its data is then given up.${replaced} [y/N] `;
  if (!(await isConfirmed(isSure, request))) return;
  await call(port, 'POST /kv/forget', { body: { store } });
  print(`${store} is forgotten`);
}
