import { type Command, InvalidArgumentError } from 'commander';
import { awaitDeletion, type InputOf } from '../../../admin/api/calls.js';
import { call, callPages } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import {
  changeSettings,
  NO_SETTINGS,
  SECTIONS,
  SETTINGS,
  type Section,
  valueOfText,
} from '../../../broker/tenants/settings.js';
import { changeSetting, DRY_RUN, STATED, withConsent } from '../consent.js';
import { commandGroup, type NodeRequestOptions, portOf, print, printReport } from '../node-requests.js';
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

type Changes = Pick<InputOf<'PUT /api/v1/tenants/:name'>['body'], Section>;

export function addTenantCommands(program: Command): void {
  const [define] = commandGroup(program, 'tenants', 'list, limit, suspend and delete tenants', HELP);
  const reporting = (usage: string, description: string) =>
    define(usage, description).option('--json', 'print JSON');
  const show = (name: string, options: NodeRequestOptions) =>
    call(portOf(options), 'GET /api/v1/tenants/:name', { name });
  const change = async (name: string, body: Changes & { suspended?: boolean }, options: NodeRequestOptions) =>
    void (await changeSetting(options, 'PUT /api/v1/tenants/:name', { name, body }, tenantText));
  const setSuspended = (suspended: boolean) => async (name: string, options: NodeRequestOptions) => {
    // A misspelt name must fail, instead of creating a tenant.
    await show(name, options);
    await change(name, { suspended }, { ...options, ...STATED });
  };
  reporting('list', 'list the tenants with their usage').action(async (options: NodeRequestOptions) => {
    const { items } = await callPages(portOf(options), 'GET /api/v1/tenants', {});
    printReport(options, { items }, () => tenantsText(items));
  });
  reporting('show <name>', "show a tenant's usage, quotas and settings").action(
    async (name: string, options: NodeRequestOptions) =>
      printReport(options, await show(name, options), tenantText),
  );
  withConsent(reporting('set <name>', 'create a tenant, or change its settings'))
    .argument('[settings...]', 'settings such as quotas.connectionsMax=1000', withSetting, {})
    .addHelpText('after', KEYS_HELP)
    .action(change);
  reporting('suspend <name>', "disconnect and refuse a tenant's clients, and keep its data")
    .option(...DRY_RUN)
    .action(setSuspended(true));
  reporting('resume <name>', "admit a suspended tenant's clients again").action(setSuspended(false));
  withConsent(define('delete <name>', 'delete a tenant with all its messages and settings')).action(
    async (name: string, options: NodeRequestOptions) => {
      const route = 'DELETE /api/v1/tenants/:name';
      const first = await changeSetting(options, route, {
        name,
        ifMatch: (await show(name, options)).version,
      });
      if (first === undefined) return;
      await awaitDeletion(
        first,
        () => call(portOf(options), route, { name }),
        text => complain(`the deletion of ${clean(name)} ${text}`),
      );
      print(`the tenant ${clean(name)} is deleted`);
    },
  );
}

function withSetting(entry: string, earlier: Changes): Changes {
  const [, section = '', key = '', text] = /^(\w+)\.(\w+)=(.*)$/s.exec(entry) ?? [];
  if (text === undefined)
    throw new InvalidArgumentError('Write a setting such as quotas.connectionsMax=1000.');
  const changes = {
    ...earlier,
    [section]: { ...earlier[section as Section], [key]: valueOfText(key, text) },
  };
  const checked = changeSettings(NO_SETTINGS, changes);
  if (typeof checked === 'string') throw new InvalidArgumentError(`It is refused, because ${checked}.`);
  return changes;
}
