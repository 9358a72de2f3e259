import type { Command } from 'commander';
import { clean } from '../../../admin/control/finding.js';
import type { Passed } from '../../../common/clients/clients.js';
import { counted, quote, silenceOf } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { printReport } from '../node-requests.js';
import { refused } from '../report.js';
import { type TenantOptions, TenantRequests } from '../tenant-requests.js';

/** Defines the command `shoalmq clients pass-sessions`. */

const HELP = `
A persistent session belongs to the user who has created it. The new user resumes a passed session with its subscriptions and
its queue. A connected client stays connected, but is refused the next time that it logs in as the old user.

  $ shoalmq clients pass-sessions --from fleet-2025 --to fleet-2026
  $ shoalmq clients pass-sessions --from ann --to bob --tenant acme
  $ shoalmq clients pass-sessions tablet-7 tablet-8 --to bob    # these sessions, whoever owns them`;

const REMEDY = 'Run the command again when that is resolved. It then passes the remaining sessions.';

/** The request returns when all sessions are passed. */
const WAIT_MS = 600_000;

interface PassOptions extends TenantOptions {
  readonly from?: string;
  readonly to: string;
}

export function addPassSessionsCommand(clients: Command): void {
  const requests = new TenantRequests(HELP, REMEDY);
  requests
    .command(clients, 'pass-sessions [ids...]', "pass a user's sessions to another user, with their queues")
    .option('--from <user>', 'their present owner; required without client ids')
    .requiredOption('--to <user>', 'their new owner')
    .action(async (ids: string[], options: PassOptions, command: Command) => {
      const { from, to } = options;
      if (from === undefined && ids.length === 0) command.error('error: give --from, or some client ids');
      const body = { from, to, clientIds: ids.length === 0 ? undefined : ids };
      const result = await requests.request(options, 'POST /api/v1/pass-sessions', { body }, WAIT_MS);
      requireComplete(result, options);
      printReport(options, result, ({ passed }) => passedText(passed, to));
    });
}

function passedText(passed: number, to: string): string {
  return clean(`${counted(passed, 'session')} passed to the user ${quote(to)}`);
}

function requireComplete({ passed, missing }: Passed, { to, tenant = DEFAULT_TENANT }: PassOptions): void {
  if (missing.length > 0)
    throw refused(`${passedText(passed, to)}, but ${clean(silenceOf(missing))}`, REMEDY);
  if (passed === 0)
    throw refused(
      clean(`the tenant ${tenant} has no such session`),
      'Name users without their tenant, and give the tenant with --tenant.',
    );
}
