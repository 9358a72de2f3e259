import { Argument, type Command } from 'commander';
import type { ResultOf } from '../../../admin/api/calls.js';
import { call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import type { TrafficReport } from '../../../admin/ops/members/traffic.js';
import type { Directive } from '../../../cluster/rpc/traffic.js';
import {
  commandGroup,
  type NodeRequestOptions,
  nodeCommand,
  portOf,
  print,
  printCall,
} from '../node-requests.js';
import { addWeight, servicesText, trafficText } from '../tables/services.js';
import { addPlaceCommands } from './places.js';

/** The commands `shoalmq services` and `shoalmq traffic …`. */

const SERVICES_HELP = `
  $ shoalmq services --set node.dataDir=data/a
  $ shoalmq services --json --config shoalmq.yaml`;

const TRAFFIC_HELP = `
A directive assigns the tenants whose ids begin with a prefix to groups of stores (storage.groups). It gives each group a
weight from 0 to 10; =WEIGHT stands for the default group. The sessions and retained messages of each tenant are moved to
one of the groups, chosen by weight. The longest matching prefix applies, and a change reaches all nodes within two seconds.

Only the directives of the service kv have an effect, and only if all their groups are groups of stores. Directives do not
steer the calls between nodes: each of those calls is addressed to one particular node.

  $ shoalmq traffic set acme gold=1 =9       # a tenth of the tenants acme... is kept in the group gold
  $ shoalmq traffic set '' eu=10             # for all tenants without a directive of their own
  $ shoalmq traffic get
  $ shoalmq traffic unset acme`;

type Options = NodeRequestOptions & { service?: string };

export function addServiceCommands(program: Command): void {
  nodeCommand(
    program,
    'services',
    'list the services that nodes offer each other, and the state of their servers',
    SERVICES_HELP,
  )
    .option('--json', 'as JSON')
    .action((options: Options) => printCall(options, 'GET /services', {}, servicesText));
  const about = 'show and change which group of stores keeps the data of which tenants';
  const [define, traffic] = commandGroup(program, 'traffic', about, TRAFFIC_HELP);
  const one = (usage: string, description: string) =>
    define(usage, description).option(
      '--service <name>',
      'only for this service; default: all that the node knows',
    );
  addPlaceCommands(traffic);
  one('set', 'make or replace a directive')
    .argument('<prefix>', 'how the tenant ids begin')
    .addArgument(new Argument('<group=weight...>', 'weight of each group').argParser(addWeight))
    .action(async (prefix: string, weights: Directive['weights'], options: Options) => {
      const body = { prefix, weights, service: options.service };
      printChange(await call(portOf(options), 'POST /traffic/set', { body }));
    });
  one('unset <prefix>', 'remove a directive').action(async (prefix: string, options: Options) => {
    const body = { prefix, service: options.service };
    printChange(await call(portOf(options), 'POST /traffic/unset', { body }));
  });
  one('get [prefix]', 'list the directives, or those whose prefix begins like this one')
    .option('--json', 'as JSON')
    .action(async (prefix: string | undefined, options: Options) => {
      const all = await call(portOf(options), 'GET /traffic');
      const { service } = options;
      const services = all.services.filter(({ name }) => service === undefined || name === service);
      print(options.json ? trafficJson(services, prefix ?? '') : trafficText({ services }, prefix ?? ''));
    });
}

function trafficJson(services: TrafficReport['services'], prefix: string): string {
  const wanted = services.map(({ name, directives }) => {
    return { name, directives: directives.filter(directive => directive.prefix.startsWith(prefix)) };
  });
  return JSON.stringify({ services: wanted });
}

function printChange({ services }: ResultOf<'POST /traffic/set'>): void {
  print(`done for ${clean(services.join(', '))}`);
}
