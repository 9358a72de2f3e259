import type { Command } from 'commander';
import { hasOutgrown } from '../../../admin/control/consent.js';
import { countText } from '../../../admin/control/consequences.js';
import { clean } from '../../../admin/control/finding.js';
import type { Abandoned } from '../../../common/clients/clients.js';
import { silenceOf } from '../../../common/clients/words.js';
import { confirmDeletion, printDryRun, withConsent } from '../consent.js';
import { printReport } from '../node-requests.js';
import { refused } from '../report.js';
import { type TenantOptions, TenantRequests } from '../tenant-requests.js';

/** Defines the command `shoalmq clients end-abandoned`. */

const HELP = `
A persistent session is abandoned when its client has been offline for over seven days. The command counts such sessions of
one tenant and their queued messages, and asks before it deletes them. A client that returns meanwhile keeps its session.

  $ shoalmq clients end-abandoned --dry-run
  $ shoalmq clients end-abandoned --tenant acme news/today    # only those that receive this topic`;

const REMEDY = 'Run the command again when that is resolved. It then ends the remaining sessions.';

/** The request returns when it has visited all sessions of the tenant. */
const WAIT_MS = 600_000;

export function addEndAbandonedCommand(clients: Command): void {
  const requests = new TenantRequests(HELP, REMEDY);
  const summary = 'delete the sessions whose clients have been offline for over seven days';
  withConsent(requests.command(clients, 'end-abandoned [topic]', summary)).action(
    async (topic: string | undefined, options: TenantOptions & { readonly yes?: true }) => {
      const send = (dryRun: boolean) =>
        requests.request(options, 'DELETE /api/v1/abandoned-sessions', { topic, dryRun }, WAIT_MS);
      for (let shown: number[] | undefined; options.dryRun || !options.yes;) {
        const found = await send(true);
        if (found.missing.length > 0) throw refused(clean(silenceOf(found.missing)), REMEDY);
        const { sessions: abandonedSessions, queuedMessages } = found;
        if (options.dryRun) return printDryRun(options, { abandonedSessions, queuedMessages });
        if (shown && !hasOutgrown(shown, [abandonedSessions, queuedMessages])) break;
        shown = [abandonedSessions, queuedMessages];
        if (found.sessions === 0)
          return printReport(options, found, () => 'there is no such abandoned session');
        await confirmDeletion(`this ends ${countsText(found)}`, options);
      }
      const ended = await send(false);
      const text = `ended ${countsText(ended)}`;
      if (ended.missing.length > 0) throw refused(`${text}, but ${clean(silenceOf(ended.missing))}`, REMEDY);
      printReport(options, ended, () => text);
    },
  );
}

function countsText({ sessions, queuedMessages }: Abandoned): string {
  return `${countText('abandonedSessions', sessions)} with ${countText('queuedMessages', queuedMessages)}`;
}
