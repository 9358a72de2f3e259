import { Argument, type Command } from 'commander';
import { clean } from '../../admin/finding.js';
import { askAdmin } from '../../admin/io/client.js';
import type { ServicesReport } from '../../admin/services.js';
import type { TrafficReport } from '../../admin/traffic.js';
import type { Directive } from '../../rpc/traffic.js';
import { type AskingOptions, asking, type ConfigReader, portOf, print } from '../asking.js';
import { addWeight, servicesText, trafficText } from '../tables/services.js';
import { addPlaceCommands } from './places.js';

/** The commands `shoalmq services` and `shoalmq traffic …`. */

const SERVICES_HELP = `
  $ shoalmq services --set node.dataDir=data/a
  $ shoalmq services --json --config shoalmq.yaml`;

const TRAFFIC_HELP = `
A directive says which servers get the calls for tenants whose ids begin with a prefix: a weight from 0 to 10 for each
group (rpc.groups of a node), =WEIGHT for servers of no group. The longest prefix that fits applies. Without a directive, calls go
to servers of no group. A change is in effect on all nodes within two seconds.

A directive whose groups are all groups of stores (storage.groups; =WEIGHT for the default one) also decides where the sessions and
retained messages of those tenants are kept: each tenant is moved to one of the groups, drawn by weight.

  $ shoalmq traffic set acme canary=1 =9     # a tenth of the calls for tenants acme... goes to canary
  $ shoalmq traffic set '' eu=10             # for all tenants without a directive of their own
  $ shoalmq traffic get
  $ shoalmq traffic unset acme`;

type Options = AskingOptions & { json?: true; service?: string };

export function addServiceCommands(program: Command, reader: ConfigReader): void {
  const ask = (command: Command, help: string) => asking(command, reader).addHelpText('after', help);
  ask(program.command('services'), SERVICES_HELP)
    .description('list the services that nodes offer each other, and the state of their servers')
    .option('--json', 'as JSON')
    .action(async (options: Options) => {
      const found = await askAdmin<ServicesReport>(portOf(options, reader), 'GET', '/services');
      print(options.json ? JSON.stringify(found) : servicesText(found));
    });
  const traffic = program
    .command('traffic')
    .description(
      'show and change which servers get the calls of which tenants, and which stores keep what they store',
    )
    .addHelpText('after', TRAFFIC_HELP);
  const one = (command: Command) =>
    ask(command, TRAFFIC_HELP).option(
      '--service <name>',
      'only for this service; default: all that the node knows',
    );
  addPlaceCommands(traffic, reader);
  one(traffic.command('set').description('make or replace a directive'))
    .argument('<prefix>', 'how the tenant ids begin')
    .addArgument(new Argument('<group=weight...>', 'weight of each group').argParser(addWeight))
    .action((prefix: string, weights: Directive['weights'], options: Options) =>
      change(reader, '/traffic/set', { prefix, weights }, options),
    );
  one(traffic.command('unset <prefix>').description('remove a directive')).action(
    (prefix: string, options: Options) => change(reader, '/traffic/unset', { prefix }, options),
  );
  one(
    traffic
      .command('get [prefix]')
      .description('list the directives, or those whose prefix begins like this one'),
  )
    .option('--json', 'as JSON')
    .action(async (prefix: string | undefined, options: Options) => {
      const all = await askAdmin<TrafficReport>(portOf(options, reader), 'GET', '/traffic');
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

async function change(reader: ConfigReader, path: string, body: object, options: Options): Promise<void> {
  const { service } = options;
  const full = service === undefined ? body : { ...body, service };
  const { services } = await askAdmin<{ services: string[] }>(portOf(options, reader), 'POST', path, full);
  print(`done for ${clean(services.join(', '))}`);
}
