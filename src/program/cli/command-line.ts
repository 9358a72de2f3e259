import { Command } from 'commander';
import { packageVersion } from '../../common/base/io/version.js';
import { addAccessCommands } from './commands/access.js';
import { addArchiveCommands } from './commands/archive.js';
import { addBackupCommand } from './commands/backup.js';
import { addBanCommands } from './commands/ban.js';
import { addBridgesCommand } from './commands/bridges.js';
import { addClientCommands } from './commands/clients.js';
import { addClusterCommands } from './commands/cluster.js';
import { addCompletionCommands } from './commands/completion.js';
import { addConfigCommands } from './commands/config.js';
import { addDeadLetterCommands } from './commands/dead-letters.js';
import { addImportCommand } from './commands/import.js';
import { addKvCommands } from './commands/kv.js';
import { addLagCommands } from './commands/lag.js';
import { addMessageCommands } from './commands/messages.js';
import { addNodeCommands } from './commands/node.js';
import { addPasswdCommand } from './commands/passwd.js';
import { addQueueCommands } from './commands/queues.js';
import { addRebirthCommand } from './commands/rebirth.js';
import { addRefusalsCommand } from './commands/refusals.js';
import { addReloadCommand } from './commands/reload.js';
import { addRestoreCommand } from './commands/restore.js';
import { addServiceCommands } from './commands/services.js';
import { addSetupCommands } from './commands/setup.js';
import { addStartCommand, CONFIG_HELP } from './commands/start.js';
import { addStatusCommand } from './commands/status.js';
import { addStorageCommands } from './commands/storage.js';
import { addTenantCommands } from './commands/tenants.js';
import { addTraceCommand } from './commands/trace.js';
import { addUserCommands } from './commands/users.js';
import { groupByTask } from './help-groups.js';
import { print } from './node-requests.js';
import { acceptSynonyms, withoutOptionValue } from './suggestions.js';

/** Builds the `shoalmq` command with all its subcommands. */
export function commandLine(): Command {
  const program = new Command('shoalmq')
    .description('A decentralised, multi-tenant MQTT 3.1, 3.1.1 and 5 broker.')
    .version(packageVersion(), '-V, --version')
    // Commands such as `kv rules` have both an action and subcommands, and these take the same options.
    .enablePositionalOptions()
    .configureOutput({ outputError: (complaint, write) => write(withoutOptionValue(complaint)) })
    .showHelpAfterError('("shoalmq --help" shows how it is used)')
    .addHelpText('after', CONFIG_HELP);
  addStartCommand(program);
  addConfigCommands(program);
  addStatusCommand(program);
  addLagCommands(program);
  addClientCommands(program);
  addMessageCommands(program);
  addRebirthCommand(program);
  addRefusalsCommand(program);
  addTraceCommand(program);
  addArchiveCommands(program);
  addClusterCommands(program);
  addServiceCommands(program);
  addKvCommands(program);
  addNodeCommands(program);
  addReloadCommand(program);
  addSetupCommands(program);
  addBackupCommand(program);
  addRestoreCommand(program);
  addImportCommand(program);
  addStorageCommands(program);
  addBridgesCommand(program);
  addQueueCommands(program);
  addDeadLetterCommands(program);
  addTenantCommands(program);
  addBanCommands(program);
  addUserCommands(program);
  addAccessCommands(program);
  addCompletionCommands(program);
  addPasswdCommand(program);
  program
    .command('version')
    .description('print the version')
    .action(() => print(packageVersion()));
  acceptSynonyms(program);
  groupByTask(program);
  return program;
}
