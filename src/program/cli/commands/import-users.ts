/** Defines the command `shoalmq users import`. */

import { type Command, Option } from 'commander';
import type { ResultOf } from '../../../admin/api/calls.js';
import { type AdminPort, callPages, streamAdmin } from '../../../admin/api/io/client.js';
import { clean, list } from '../../../admin/control/finding.js';
import { HASH_ALGORITHMS, SALT_POSITIONS } from '../../../broker/auth/foreign-hashes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { wholeNumber } from '../arguments.js';
import { withCount } from '../counting.js';
import { type NodeRequestOptions, nodeCommand, portOf, printReport } from '../node-requests.js';
import { refused } from '../report.js';
import type { ImportOptions } from '../user-files/user-files.js';

const HELP = `
  $ shoalmq users import emqx-export-2026-01-31.tar.gz            # of "emqx ctl data export"
  $ shoalmq users import /etc/mosquitto/passwd                    # of mosquitto or VerneMQ
  $ shoalmq users import users.csv                                # hashes of bcrypt, argon2id or mosquitto
  $ shoalmq users import users.csv --hash sha256 --salt suffix
  $ shoalmq users import passwords.csv --hash plain --tenant acme

A table in CSV or JSON has the columns username and password, or user_id and password_hash. It may also have salt and
tenant. Plain-text passwords need --hash plain. If a row is invalid, nothing is imported. A user that already exists gets
the password from the file.`;

type Outcome = ResultOf<'POST /api/v1/users/import'>;

export function addUserImportCommand(users: Command): void {
  nodeCommand(
    users,
    'import <file>',
    "add users with their passwords or hashes, from a password file, CSV, JSON or EMQX's export",
    HELP,
  )
    .option('--tenant <tenant>', 'the tenant of all users; default: that of each row, or "default"')
    .addOption(
      new Option('--hash <algorithm>', 'the algorithm, unless the file names it').choices(HASH_ALGORITHMS),
    )
    .addOption(
      new Option('--salt <position>', 'the place of the salt beside the password').choices(SALT_POSITIONS),
    )
    .option('--iterations <number>', 'the iterations of PBKDF2', wholeNumber)
    .option('--json', 'as JSON')
    .action(importUsers);
}

/** Names the tenants that the import creates, because a cell such as `DEFAULT` may not be meant as one. */
async function newTenantWarnings(
  port: AdminPort,
  users: readonly { readonly tenant: string }[],
): Promise<string[]> {
  const tenants = new Set(users.map(({ tenant }) => tenant));
  tenants.delete(DEFAULT_TENANT);
  if (tenants.size === 0) return [];
  // A proxy may pass only the import, which must not fail for the sake of a warning.
  const known = await callPages(port, 'GET /api/v1/tenants', {}).catch(() => undefined);
  if (known === undefined) return [];
  for (const { name } of known.items) tenants.delete(name);
  if (tenants.size === 0) return [];
  const names = clean(list([...tenants].map(name => JSON.stringify(name))));
  return [`These tenants are new: ${names}. Their users log in as TENANT/USER, and have separate topics.`];
}

async function importUsers(
  file: string,
  options: NodeRequestOptions & ImportOptions & { json?: true },
): Promise<void> {
  const port = portOf(options);
  const { readUsers } = await import('../user-files/user-files.js');
  const { users, warnings } = await readUsers(file, options);
  const ofTenants = await newTenantWarnings(port, users);
  const outcome = await withCount('imported', 'user', async onCount => {
    for await (const line of streamAdmin<Outcome>(port, 'POST', '/api/v1/users/import?progress=true', {
      users,
    })) {
      if (!line.isRunning) return line;
      onCount(line.added + line.replaced + line.unchanged);
    }
    throw new ShoalError(
      'SHOAL_ADMIN_UNREACHABLE',
      'the node has ended its response before the end of the import',
    );
  });
  const { added, replaced, unchanged, failure } = outcome;
  if (failure !== undefined) {
    const stopped = `the import stopped after ${added + replaced + unchanged} of ${users.length} users: ${failure}`;
    throw refused(stopped, 'Import the file again to add the rest.');
  }
  const report = { ...outcome, warnings: [...warnings, ...ofTenants, ...(outcome.warnings ?? [])] };
  printReport(options, report, () => `users: ${added} added, ${replaced} replaced, ${unchanged} unchanged`);
}
