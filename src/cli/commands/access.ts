import { type Command, Option } from 'commander';
import { askAdmin } from '../../api/io/client.js';
import { clean } from '../../control/finding.js';
import { ROLES, type Role } from '../../control/route.js';
import type { KeyRow } from '../../ops/access/key-routes.js';
import { type AskingOptions, asking, type ConfigReader, portOf, print } from '../asking.js';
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

type Options = AskingOptions & { json?: true; role: Role; tenant?: string };

export function addAccessCommands(program: Command, reader: ConfigReader): void {
  const keys = program
    .command('keys')
    .description('manage the keys of the HTTP API')
    .addHelpText('after', KEYS_HELP);
  const ask = (usage: string, description: string) =>
    asking(keys.command(usage).description(description), reader).addHelpText('after', KEYS_HELP);
  ask('list', 'list the keys, without their secrets')
    .option('--json', 'print JSON instead of a table')
    .action(async (options: Options) => {
      const page = await askAdmin<{ items: KeyRow[] }>(portOf(options, reader), 'GET', '/api/v1/keys');
      print(options.json ? JSON.stringify(page) : keysText(page.items));
    });
  ask('create <name>', 'create a key, and print it as KEY:SECRET')
    .addOption(new Option('--role <role>', 'what the key may do').choices(ROLES).default('viewer'))
    .option('--tenant <tenant>', 'bind the key to this tenant')
    .option('--json', 'print JSON')
    .action(async (name: string, options: Options) => {
      const body = { name, role: options.role, tenant: options.tenant };
      const key = await askAdmin<KeyRow & { secret: string }>(
        portOf(options, reader),
        'POST',
        '/api/v1/keys',
        body,
      );
      if (options.json) return print(JSON.stringify(key));
      print(`${key.name}:${key.secret}`);
      complain(`the key has the role ${key.role}; its secret cannot be shown again`);
    });
  ask('delete <name>', 'delete a key, and end its dashboard sessions').action(
    async (name: string, options: Options) => {
      await askAdmin(portOf(options, reader), 'DELETE', `/api/v1/keys/${encodeURIComponent(name)}`);
      print(`the key ${clean(name)} is deleted`);
    },
  );
  asking(program.command('dashboard').description('print a link that logs in to the dashboard once'), reader)
    .option('--json', 'print JSON')
    .action(async (options: Options) => {
      const port = portOf(options, reader);
      const { path, validSeconds } = await askAdmin<{ path: string; validSeconds: number }>(
        port,
        'POST',
        '/api/v1/login-links',
      );
      const url = new URL(path, port.url).href;
      if (options.json) return print(JSON.stringify({ url, validSeconds }));
      print(url);
      complain(`the link works once, within ${validSeconds / 60} minutes`);
    });
}
