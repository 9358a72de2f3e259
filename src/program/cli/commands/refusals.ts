import { type Command, Option } from 'commander';
import { type RefusalKind, refusalKind } from '../../../common/clients/refusals.js';
import { type NodeRequestOptions, nodeCommand, printCall } from '../node-requests.js';
import { refusalsText } from '../tables/refusals.js';

/** Defines the command `shoalmq refusals`. */

const HELP = `
  $ shoalmq refusals                       # why does a device not get in?
  $ shoalmq refusals 10.1.4.               # only the clients from these addresses
  $ shoalmq refusals --kind message --tenant acme

The list covers the last day on all running nodes. Each cause shows its latest clients; search to find earlier ones.`;

type Options = NodeRequestOptions & { kind?: RefusalKind };

export function addRefusalsCommand(program: Command): void {
  nodeCommand(program, 'refusals', 'list the refused connections, subscriptions and messages', HELP)
    .argument('[text]', 'a part of the client id, user, address or topic')
    .addOption(new Option('--kind <kind>', 'only refusals of this kind').choices(refusalKind.options))
    .option('--tenant <tenant>', 'only this tenant, and clients that have not logged in; default: all')
    .option('--json', 'print JSON')
    .action(async (contains: string | undefined, options: Options) => {
      const { tenant, kind } = options;
      await printCall(options, 'GET /api/v1/refusals', { tenant, kind, contains }, refusalsText);
    });
}
