import { type Command, Option } from 'commander';
import { call, prefixOf } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { ROLES, type Role } from '../../../admin/control/route.js';
import { DRY_RUN, printDryRun } from '../consent.js';
import {
  commandGroup,
  type NodeRequestOptions,
  nodeCommand,
  portOf,
  print,
  printCall,
} from '../node-requests.js';
import { complain } from '../report.js';
import { keysText } from '../tables/access.js';

/** Defines the commands `shoalmq keys` and `shoalmq dashboard`. */

const KEYS_HELP = `
  $ shoalmq keys create grafana --role viewer
  $ shoalmq keys create acme-backend --role publisher --tenant acme > acme.key
  $ curl -u "$(cat acme.key)" http://127.0.0.1:9465/api/v1/session
  $ shoalmq keys list
  $ shoalmq keys delete grafana

A viewer may only read, a publisher may only publish, and an administrator may do everything. A key with a tenant sees
nothing of other tenants or of the cluster. Commands use a key if --token-file names a file with KEY:SECRET.`;

type Options = NodeRequestOptions & { role: Role };

export function addAccessCommands(program: Command): void {
  const [define] = commandGroup(program, 'keys', 'manage the keys of the HTTP API', KEYS_HELP);
  define('list', 'list the keys, without their secrets')
    .option('--json', 'print JSON instead of a table')
    .action((options: Options) => printCall(options, 'GET /api/v1/keys', {}, ({ items }) => keysText(items)));
  define('create <name>', 'create a key, and print it as KEY:SECRET')
    .addOption(new Option('--role <role>', 'what the key may do').choices(ROLES).default('viewer'))
    .option('--tenant <tenant>', 'bind the key to this tenant')
    .option('--json', 'print JSON')
    .action(async (name: string, options: Options) => {
      const body = { name, role: options.role, tenant: options.tenant };
      const key = await call(portOf(options), 'POST /api/v1/keys', { body });
      if (options.json) return print(JSON.stringify(key));
      print(`${key.name}:${key.secret}`);
      complain(`the key has the role ${key.role}; its secret cannot be shown again`);
    });
  define('delete <name>', 'delete a key, and end its dashboard sessions')
    .option(...DRY_RUN)
    .action(async (name: string, options: Options) => {
      if (options.dryRun) {
        const { items } = await call(portOf(options), 'GET /api/v1/keys');
        const matching = items.filter(key => key.name === name && key.source === 'stored');
        return printDryRun(options, { keys: matching.length });
      }
      await call(portOf(options), 'DELETE /api/v1/keys/:name', { name });
      print(`the key ${clean(name)} is deleted`);
    });
  nodeCommand(program, 'dashboard', 'print a link that logs in to the dashboard once')
    .option('--json', 'print JSON')
    .action(async (options: Options) => {
      const port = portOf(options);
      const { path, validSeconds } = await call(port, 'POST /api/v1/login-links');
      const url = new URL(prefixOf(port.url) + path, port.url).href;
      if (options.json) return print(JSON.stringify({ url, validSeconds }));
      print(url);
      complain(`the link works once, within ${validSeconds / 60} minutes`);
    });
}
