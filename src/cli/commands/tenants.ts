import { type Command, InvalidArgumentError } from 'commander';
import { askAdmin } from '../../api/io/client.js';
import { ShoalError } from '../../base/errors.js';
import { clean } from '../../control/finding.js';
import type { TenantRow } from '../../ops/tenants/routes.js';
import { changeSettings, NO_SETTINGS, SECTIONS, SETTINGS, valueOfText } from '../../tenants/settings.js';
import { type AskingOptions, agrees, allPages, asking, type ConfigReader, portOf, print } from '../asking.js';
import { complain } from '../report.js';
import { tenantsText, tenantText } from '../tables/tenants.js';

/** Defines the commands `shoalmq tenants …`. */

const HELP = `
  $ shoalmq tenants set acme quotas.connectionsMax=1000 limits.qosMax=1 features.retain=false
  $ shoalmq tenants set acme quotas.connectionsMax=     # an empty value removes a setting
  $ shoalmq tenants show acme
  $ shoalmq tenants list
  $ shoalmq tenants suspend acme
  $ shoalmq tenants delete acme

Quotas apply to the whole cluster. Limits and features replace those of the nodes for the tenant's clients.`;

const KEYS_HELP = `\nThe keys are:${SECTIONS.flatMap(section =>
  Object.keys(SETTINGS[section]).map(key => `\n  ${section}.${key}`),
).join('')}`;

const PATH = '/api/v1/tenants';

type Options = AskingOptions & { json?: true; yes?: true };
type Changes = Readonly<Record<string, Readonly<Record<string, unknown>>>>;

function pathOf(name: string): string {
  return `${PATH}/${encodeURIComponent(name)}`;
}

export function addTenantCommands(program: Command, reader: ConfigReader): void {
  const tenants = program
    .command('tenants')
    .description('list, limit, suspend and delete tenants')
    .addHelpText('after', HELP);
  const ask = (usage: string, description: string) =>
    asking(tenants.command(usage).description(description), reader).addHelpText('after', HELP);
  const reporting = (usage: string, description: string) =>
    ask(usage, description).option('--json', 'print JSON');
  const report = async (name: string, options: Options, changes?: object) => {
    const row = await askAdmin<TenantRow>(
      portOf(options, reader),
      changes ? 'PUT' : 'GET',
      pathOf(name),
      changes,
    );
    print(options.json ? JSON.stringify(row) : tenantText(row));
  };
  const setSuspended = (suspended: boolean) => async (name: string, options: Options) => {
    // A misspelt name must fail, instead of creating a tenant.
    await askAdmin(portOf(options, reader), 'GET', pathOf(name));
    await report(name, options, { suspended });
  };
  reporting('list', 'list the tenants with their usage').action(async (options: Options) => {
    const items = await allPages<TenantRow>(portOf(options, reader), PATH, undefined);
    print(options.json ? JSON.stringify({ items }) : tenantsText(items));
  });
  reporting('show <name>', "show a tenant's usage, quotas and settings").action(
    (name: string, options: Options) => report(name, options),
  );
  reporting('set <name>', 'create a tenant, or change its settings')
    .argument('[settings...]', 'settings such as quotas.connectionsMax=1000', withSetting, {})
    .addHelpText('after', KEYS_HELP)
    .action((name: string, changes: Changes, options: Options) => report(name, options, changes));
  reporting('suspend <name>', "disconnect and refuse a tenant's clients, and keep its data").action(
    setSuspended(true),
  );
  reporting('resume <name>', "admit a suspended tenant's clients again").action(setSuspended(false));
  ask('delete <name>', 'delete a tenant with its sessions, retained messages, users, rules, bans and keys')
    .option('-y, --yes', 'do not ask')
    .action((name: string, options: Options) => deleteTenant(name, options, reader));
}

async function deleteTenant(name: string, options: Options, reader: ConfigReader): Promise<void> {
  const port = portOf(options, reader);
  const { usage } = await askAdmin<TenantRow>(port, 'GET', pathOf(name));
  const data = `${usage.persistentSessions} stored sessions and ${usage.retainedMessages} retained messages`;
  const question = `Delete ${clean(name)} with ${data}, and its users, rules and keys? [y/N] `;
  if (!options.yes && !(process.stdin.isTTY && (await agrees(question))))
    throw new ShoalError('SHOAL_ADMIN_REFUSED', 'nothing was deleted', {
      remedy: 'Answer with "y", or add --yes.',
    });
  while (!(await askAdmin<{ deleted: boolean }>(port, 'DELETE', pathOf(name))).deleted)
    complain('the deletion goes on');
  print(`the tenant ${clean(name)} is deleted`);
}

function withSetting(entry: string, earlier: Changes): Changes {
  const [, section = '', key = '', text] = /^(\w+)\.(\w+)=(.*)$/s.exec(entry) ?? [];
  if (text === undefined)
    throw new InvalidArgumentError('Write a setting such as quotas.connectionsMax=1000.');
  const changes = { ...earlier, [section]: { ...earlier[section], [key]: valueOfText(text) } };
  const checked = changeSettings(NO_SETTINGS, changes);
  if (typeof checked === 'string') throw new InvalidArgumentError(`It is refused, because ${checked}.`);
  return changes;
}
