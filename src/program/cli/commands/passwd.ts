import type { Command } from 'commander';
import { ShoalError } from '../../../common/base/errors.js';
import { DRY_RUN, printDryRun } from '../consent.js';
import { askTwice, readLine } from '../prompt.js';

interface PasswdOptions {
  stdin?: true;
  scram?: true;
  delete?: true;
  dryRun?: true;
}

async function passwd(file: string, user: string, options: PasswdOptions, command: Command): Promise<void> {
  const { deletePassword, hasPassword, setPassword } = await import(
    '../../../broker/auth/io/password-edit.js'
  );
  if (options.dryRun && !options.delete) command.error('error: --dry-run needs --delete');
  if (options.dryRun) return printDryRun({}, { users: Number(await hasPassword(file, user)) });
  if (options.delete) {
    if (!(await deletePassword(file, user))) {
      throw new ShoalError('SHOAL_AUTH_FILE', `${file} has no user ${JSON.stringify(user)}`, {
        remedy: 'In the file, the name is what stands before the first ":" of a line.',
      });
    }
    return;
  }
  const password = options.stdin ? await readLine(process.stdin) : await askTwice(user);
  await setPassword(file, user, password, options.scram ? 'scram' : 'argon2');
}

export function addPasswdCommand(program: Command): void {
  program
    .command('passwd <file> <user>')
    .description('set or delete a password; creates the file if it is missing')
    .option('--stdin', 'read the password from standard input instead of asking twice')
    .option('--scram', 'for enhanced authentication by SCRAM-SHA-256 instead of user name and password')
    .option('--delete', 'delete the user')
    .option(...DRY_RUN)
    .addHelpText(
      'after',
      `
  $ shoalmq passwd passwords alice
  $ printf %s "$SECRET" | shoalmq passwd --stdin passwords acme/bob   # user bob of tenant acme
  $ shoalmq passwd --delete passwords alice

A running broker reads changes within seconds.`,
    )
    .action(passwd);
}
