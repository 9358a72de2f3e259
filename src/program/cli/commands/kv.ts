import { Argument, type Command } from 'commander';
import type { InputOf, ResultOf, RouteName } from '../../../admin/api/calls.js';
import { call } from '../../../admin/api/io/client.js';
import { addRule } from '../arguments.js';
import { type NodeRequestOptions, portOf, print, printReport, withStoreOptions } from '../node-requests.js';
import { balancersText, rangesText, rulesText, storesText } from '../tables/kv.js';
import { addMapCommands } from './map.js';
import { addRecoveryCommands, NOT_FINISHED } from './recovery.js';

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

const RULES_HELP = `
  $ shoalmq kv rules
  $ shoalmq kv rules set voters=5 settleMs=300000        # in effect on all nodes within seconds
  $ shoalmq kv rules unset voters

A new value holds on all nodes of the cluster until it is unset.`;

const BALANCERS_HELP = `
  $ shoalmq kv balancers
  $ shoalmq kv balancers stop merge                      # on all nodes, until you start it again
  $ shoalmq kv balancers start merge
  $ shoalmq kv balancers stop upgrade                    # keeps the formats of a cluster, but not those of a lone node
  $ shoalmq kv balancers stop upgrade --group gold       # each group of stores has balancers of its own`;

type Report = Extract<RouteName, `GET /kv/${string}`>;
type Order = `POST /kv/${'transfer' | 'split' | 'merge' | 'move'}`;

export function addKvCommands(program: Command): void {
  const kv = program
    .command('kv')
    .enablePositionalOptions()
    .description('show and control the replicated storage; store small values in it')
    .addHelpText('after', KV_HELP);
  const define = (command: Command, help = KV_HELP) => withStoreOptions(command).addHelpText('after', help);
  const show = <Name extends Report>(
    command: Command,
    name: Name,
    text: (report: ResultOf<Name>) => string,
    help?: string,
  ) =>
    define(command, help)
      .option('--json', 'as JSON')
      .action(async (options: NodeRequestOptions) =>
        printReport(options, (await call<Report>(portOf(options), name)) as ResultOf<Name>, text),
      );
  show(
    kv.command('ranges').description('list the ranges with their leaders, replicas and state'),
    'GET /kv/ranges',
    rangesText,
  );
  show(
    kv.command('stores').description('list the stores, including lost ones'),
    'GET /kv/stores',
    storesText,
  );
  addRangeOrders(kv);
  addRecoveryCommands(kv);
  const balancers = kv
    .command('balancers')
    .enablePositionalOptions()
    .description('list the balancers, which place, split and merge ranges');
  show(balancers, 'GET /kv/balancers', balancersText, BALANCERS_HELP);
  for (const [word, running] of Object.entries({ stop: false, start: true }))
    define(balancers.command(`${word} <name>`), BALANCERS_HELP)
      .description(`${word} a balancer on all nodes`)
      .action(async (name: string, options: NodeRequestOptions) => {
        await call(portOf(options), 'POST /kv/balancers', { body: { name, running } });
        print(`${name} is ${running ? 'started' : 'stopped'} on all nodes`);
      });
  const rules = kv
    .command('rules')
    .enablePositionalOptions()
    .description('list the rules that the balancers follow');
  show(rules, 'GET /kv/rules', rulesText, RULES_HELP);
  addRules(define(rules.command('set'), RULES_HELP), define(rules.command('unset'), RULES_HELP));
  addMapCommands(kv);
}

function addRules(set: Command, unset: Command): void {
  const change = async (body: InputOf<'POST /kv/rules'>['body'], options: NodeRequestOptions) =>
    print(rulesText(await call(portOf(options), 'POST /kv/rules', { body })));
  set
    .description('change rules on all nodes')
    .addArgument(new Argument('<rule=number...>', 'names as in "shoalmq kv rules"').argParser(addRule))
    .action((rules: Record<string, number>, options: NodeRequestOptions) => change({ set: rules }, options));
  unset
    .description('reset rules to their defaults')
    .argument('<rules...>')
    .action((rules: string[], options: NodeRequestOptions) => change({ unset: rules }, options));
}

// -- Orders --------------------------------------------------------------------------------------------------

function addRangeOrders(kv: Command): void {
  const steer = (usage: string, description: string) =>
    withStoreOptions(kv.command(usage).description(description)).addHelpText('after', ORDERS_HELP);
  const give = async <Name extends Order>(
    name: Name,
    input: InputOf<Name>,
    options: NodeRequestOptions,
    done: string,
  ) => {
    const { state } = await call<Order>(portOf(options), name, input);
    print(state === 'done' ? done : NOT_FINISHED);
  };
  steer('transfer <range> <store>', 'make another voter the leader of a range').action(
    (range: string, to: string, options: NodeRequestOptions) =>
      give('POST /kv/transfer', { body: { range, to } }, options, `${to} leads range ${range}`),
  );
  steer('split <range> [key]', 'split a range in two').action(
    (range: string, key: string | undefined, options: NodeRequestOptions) =>
      give('POST /kv/split', { body: { range, key } }, options, `range ${range} is split`),
  );
  steer('merge <range>', 'merge a range with the next one').action(
    (range: string, options: NodeRequestOptions) =>
      give('POST /kv/merge', { body: { range } }, options, `range ${range} is merged with the next one`),
  );
  steer('move <range> <from> <to>', 'move a replica of a range to another store').action(
    (range: string, from: string, to: string, options: NodeRequestOptions) =>
      give(
        'POST /kv/move',
        { body: { range, from, to } },
        options,
        `${to} holds range ${range} instead of ${from}`,
      ),
  );
}
