import { Argument, type Command } from 'commander';
import { clean } from '../../admin/finding.js';
import { type AdminPort, askAdmin } from '../../admin/io/client.js';
import type { RangesReport, StoresReport } from '../../admin/ranges.js';
import type { BalancersReport, OrderReport, RulesReport } from '../../admin/ranges-commands.js';
import { ShoalError } from '../../base/errors.js';
import { addRule } from '../arguments.js';
import { type AskingOptions, agrees, askingStores, type ConfigReader, portOf, print } from '../asking.js';
import { balancersText, rangesText, rulesText, storesText } from '../tables/kv.js';
import { addMapCommands } from './map.js';

/** Defines the commands `shoalmq kv …`, which show and control the replicated storage. */

const KV_HELP = `
The storage of a cluster is divided into ranges of keys. Each range has replicas on several stores (a store is a thread of a
node that keeps data, such as apply-0@a). The replicas elect a leader, and a write is done when a majority of the voting
replicas has it on disk. Balancers create, move, split and merge ranges by themselves, following the rules.

  $ shoalmq kv ranges --set node.dataDir=data/a          # the ranges with their leaders, replicas and state
  $ shoalmq kv stores --set node.dataDir=data/a
  $ shoalmq kv put greeting hello --set node.dataDir=data/a
  $ shoalmq kv get greeting --set node.dataDir=data/b    # the same value, from any node

Name ranges and stores as these tables do. You can ask any node: it passes the command on to the node that can do it.
"shoalmq cluster doctor" explains what looks wrong.`;

const ORDERS_HELP = `
  $ shoalmq kv transfer 1x7q apply-0@b                   # apply-0@b becomes the leader
  $ shoalmq kv move 1x7q apply-0@a apply-0@d             # the replica of a moves to d
  $ shoalmq kv split 1x7q                                # at the key that the range's service chooses
  $ shoalmq kv split 1x7q orders/                        # the upper half begins at the key orders/
  $ shoalmq kv split 9fk2 acme/pump-500                  # sessions: TENANT[/CLIENT]; retained: TENANT[/TOPIC]
  $ shoalmq kv merge 1x7q                                # with the next range

The command waits some seconds for the change and says so if it takes longer. Balancers leave the range alone for a minute;
after that they may change it again. To prevent that, stop the balancer: "shoalmq kv balancers stop NAME".`;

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

const RULES_HELP = `
  $ shoalmq kv rules
  $ shoalmq kv rules set voters=5 settleMs=300000        # in effect on all nodes within seconds
  $ shoalmq kv rules unset voters

A new value holds on all nodes of the cluster until it is unset.`;

const BALANCERS_HELP = `
  $ shoalmq kv balancers
  $ shoalmq kv balancers stop merge                      # on all nodes, until you start it again
  $ shoalmq kv balancers start merge`;

type Options = AskingOptions & { json?: true; yes?: true; force?: true };

export function addKvCommands(program: Command, reader: ConfigReader): void {
  const kv = program
    .command('kv')
    .enablePositionalOptions()
    .description('show and control the replicated storage; store small values in it')
    .addHelpText('after', KV_HELP);
  const ask = (command: Command, help = KV_HELP) => askingStores(command, reader).addHelpText('after', help);
  const show = <T extends object>(
    command: Command,
    path: string,
    text: (report: T) => string,
    help?: string,
  ) =>
    ask(command, help)
      .option('--json', 'as JSON')
      .action(async (options: Options) => {
        const found = await askAdmin<T>(portOf(options, reader), 'GET', path);
        print(options.json ? JSON.stringify(found) : text(found));
      });
  show<RangesReport>(
    kv.command('ranges').description('list the ranges with their leaders, replicas and state'),
    '/kv/ranges',
    rangesText,
  );
  show<StoresReport>(
    kv.command('stores').description('list the stores, including lost ones'),
    '/kv/stores',
    storesText,
  );
  addRangeOrders(kv, reader);
  addDangerous(kv, reader);
  const balancers = kv
    .command('balancers')
    .enablePositionalOptions()
    .description('list the balancers, which place, split and merge ranges');
  show<BalancersReport>(balancers, '/kv/balancers', balancersText, BALANCERS_HELP);
  for (const [word, running] of Object.entries({ stop: false, start: true }))
    ask(balancers.command(`${word} <name>`), BALANCERS_HELP)
      .description(`${word} a balancer on all nodes`)
      .action(async (name: string, options: Options) => {
        await askAdmin(portOf(options, reader), 'POST', '/kv/balancers', { name, running });
        print(`${name} is ${running ? 'started' : 'stopped'} on all nodes`);
      });
  const rules = kv
    .command('rules')
    .enablePositionalOptions()
    .description('list the rules that the balancers follow');
  show<RulesReport>(rules, '/kv/rules', rulesText, RULES_HELP);
  addRules(ask(rules.command('set'), RULES_HELP), ask(rules.command('unset'), RULES_HELP), reader);
  addMapCommands(kv, reader);
}

function addRules(set: Command, unset: Command, reader: ConfigReader): void {
  const change = async (body: object, options: Options) => {
    const changed = await askAdmin<RulesReport>(portOf(options, reader), 'POST', '/kv/rules', body);
    print(rulesText(changed));
  };
  set
    .description('change rules on all nodes')
    .addArgument(new Argument('<rule=number...>', 'names as in "shoalmq kv rules"').argParser(addRule))
    .action((rules: Record<string, number>, options: Options) => change({ set: rules }, options));
  unset
    .description('reset rules to their defaults')
    .argument('<rules...>')
    .action((rules: string[], options: Options) => change({ unset: rules }, options));
}

// -- Orders --------------------------------------------------------------------------------------------------

function addRangeOrders(kv: Command, reader: ConfigReader): void {
  const steer = (usage: string, description: string) =>
    askingStores(kv.command(usage).description(description), reader).addHelpText('after', ORDERS_HELP);
  const give = async (path: string, body: object, options: Options, done: string) => {
    const { state } = await askAdmin<OrderReport>(portOf(options, reader), 'POST', path, body);
    print(state === 'done' ? done : `started, not finished yet; "shoalmq kv ranges" shows the progress`);
  };
  steer('transfer <range> <store>', 'make another voter the leader of a range').action(
    (range: string, to: string, options: Options) =>
      give('/kv/transfer', { range, to }, options, `${to} leads range ${range}`),
  );
  steer('split <range> [key]', 'split a range in two').action(
    (range: string, key: string | undefined, options: Options) =>
      give('/kv/split', key === undefined ? { range } : { range, key }, options, `range ${range} is split`),
  );
  steer('merge <range>', 'merge a range with the next one').action((range: string, options: Options) =>
    give('/kv/merge', { range }, options, `range ${range} is merged with the next one`),
  );
  steer('move <range> <from> <to>', 'move a replica of a range to another store').action(
    (range: string, from: string, to: string, options: Options) =>
      give('/kv/move', { range, from, to }, options, `${to} holds range ${range} instead of ${from}`),
  );
}

function addDangerous(kv: Command, reader: ConfigReader): void {
  askingStores(kv.command('recover <range> <store>'), reader)
    .description('LOSES DATA: let one store continue a range that has lost its majority for good')
    .addHelpText('after', RECOVER_HELP)
    .option('-y, --yes', 'do not ask for confirmation')
    .option('--force', 'even if the range has a leader, or could elect one')
    .action((range: string, store: string, options: Options) =>
      recover(portOf(options, reader), range, store, options),
    );
  askingStores(kv.command('forget <store>'), reader)
    .description('remove a lost store from the lists, because it is gone for good')
    .addHelpText('after', FORGET_HELP)
    .option('-y, --yes', 'do not ask for confirmation')
    .action((store: string, options: Options) =>
      forget(portOf(options, reader), store, options.yes === true),
    );
}

async function recover(port: AdminPort, range: string, store: string, options: Options): Promise<void> {
  const { ranges } = await askAdmin<RangesReport>(port, 'GET', '/kv/ranges');
  const found = ranges.find(({ id }) => id === range);
  const others = (found?.members ?? []).filter(({ name, id }) => name !== store && id !== store);
  const names = clean(others.map(({ name }) => name).join(', ')) || 'all others';
  const question = [
    `THIS LOSES DATA. ${clean(store)} continues range ${clean(range)} alone, with the data it has. What only ${names} had is lost,`,
    'although it was acknowledged. Do this only if they are gone for good.',
    `Let ${clean(store)} continue alone? [y/N] `,
  ].join('\n');
  if (!(await isConfirmed(options.yes === true, question))) return;
  const body = { range, store, forced: options.force === true };
  const { state } = await askAdmin<OrderReport>(port, 'POST', '/kv/recover', body);
  print(
    state === 'done'
      ? `${store} leads range ${range} alone; the balancers add new replicas`
      : `started, not finished yet; "shoalmq kv ranges" shows the progress`,
  );
}

async function forget(port: AdminPort, store: string, isSure: boolean): Promise<void> {
  const { ranges } = await askAdmin<RangesReport>(port, 'GET', '/kv/ranges');
  const held = ranges.filter(({ members }) =>
    members.some(({ name, id, alive }) => !alive && (name === store || id === store)),
  ).length;
  const replaced = held === 0 ? '' : ` It has replicas of ${held} ranges, which are replaced where possible.`;
  const question = `Forget ${clean(store)}? Its data is then given up.${replaced} [y/N] `;
  if (!(await isConfirmed(isSure, question))) return;
  await askAdmin(port, 'POST', '/kv/forget', { store });
  print(`${store} is forgotten`);
}

/** Asks for confirmation. Without a terminal, the command must be given `--yes`. */
async function isConfirmed(isSure: boolean, question: string): Promise<boolean> {
  if (isSure) return true;
  if (!process.stdin.isTTY)
    throw new ShoalError(
      'SHOAL_ADMIN_REFUSED',
      'this needs a confirmation, and standard input is not a terminal',
      {
        remedy: 'If you are sure, add --yes.',
      },
    );
  if (await agrees(question)) return true;
  process.stderr.write('nothing was done\n');
  process.exitCode = 1;
  return false;
}
