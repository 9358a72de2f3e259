import { type Command, Option } from 'commander';
import { clean } from '../../../admin/control/finding.js';
import { quote } from '../../../common/clients/words.js';
import { durationSeconds } from '../arguments.js';
import { changeSetting, DRY_RUN } from '../consent.js';
import { printReport } from '../node-requests.js';
import { rulesText } from '../tables/devices.js';
import { type TenantOptions, TenantRequests } from '../tenant-requests.js';

/** Defines the commands `shoalmq clients rules list`, `set` and `delete`. */

const HELP = `
A device is overdue when it has not published for longer than the period of its rule. The rule with the longest prefix wins.
Choose a period that forgives a late or missed report.

  $ shoalmq clients rules set meter- --period 40min    # for meters that report every 15 minutes
  $ shoalmq clients rules set meter-test- --exempt
  $ shoalmq clients rules set '' --period 1d           # all other devices of the tenant
  $ shoalmq clients rules list
  $ shoalmq clients rules delete meter-`;

const REMEDY = '"shoalmq clients rules list" shows the rules, and --help how the command is used.';

interface SetOptions extends TenantOptions {
  readonly period?: number;
  readonly exempt?: true;
}

export function addOverdueRuleCommands(clients: Command): void {
  const requests = new TenantRequests(HELP, REMEDY);
  const rules = requests.group(clients, 'rules', 'say how long devices may go without publishing');
  requests
    .command(rules, 'list', 'list the rules, each with the number of its overdue devices')
    .action(async (options: TenantOptions) =>
      printReport(options, await requests.request(options, 'GET /api/v1/overdue-rules', {}), ({ items }) =>
        rulesText(items),
      ),
    );
  requests
    .command(rules, 'set <prefix>', 'set the rule for the client ids that begin with a prefix')
    .option('--period <duration>', 'the longest time without a PUBLISH, such as 40min', durationSeconds)
    .addOption(new Option('--exempt', 'these devices are never overdue').conflicts('period'))
    .option(...DRY_RUN)
    .action(async (prefix: string, options: SetOptions, command: Command) => {
      const { period: periodSeconds, exempt } = options;
      if (periodSeconds === undefined && !exempt) command.error('error: give --period or --exempt');
      const input = { tenant: options.tenant, body: { prefix, periodSeconds, exempt } };
      await changeSetting(options, 'PUT /api/v1/overdue-rules', input, () =>
        clean(`the rule for the prefix ${quote(prefix)} is set`),
      ).catch(requests.addRemedy);
    });
  requests
    .command(rules, 'delete <prefix>', 'delete the rule for a prefix')
    .option(...DRY_RUN)
    .action(async (prefix: string, options: TenantOptions) => {
      const input = { tenant: options.tenant, prefix };
      await changeSetting(options, 'DELETE /api/v1/overdue-rules', input, () =>
        clean(`the rule for the prefix ${quote(prefix)} is deleted`),
      ).catch(requests.addRemedy);
    });
}
