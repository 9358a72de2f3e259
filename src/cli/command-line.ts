import { performance } from 'node:perf_hooks';
import { Command } from 'commander';
import { openAuth } from '../auth/io/open-auth.js';
import { ShoalError } from '../base/errors.js';
import { packageVersion } from '../base/io/version.js';
import { amountWord, unitOf } from '../base/units.js';
import { assertSecureCluster, assertSecureRpc, readClusterKeys, readTls } from '../config/cluster.js';
import {
  type Config,
  configReader,
  ignoredValues,
  overriddenDataDir,
  pointedThousands,
  queueCaps,
  sectionsLeftOff,
  withoutSecrets,
} from '../config/config.js';
import { contradictions } from '../config/contradictions.js';
import { configMarkdown, configTable } from '../config/keys.js';
import { authSettingsOf } from '../config/listeners.js';
import { assertSecure } from '../config/security.js';
import { yaml } from '../config/sources.js';
import { createLog } from '../node/process/log.js';
import { SystemdNotifier } from '../node/process/systemd.js';
import { announce } from './announcement.js';
import { addAccessCommands } from './commands/access.js';
import { addBackupCommands } from './commands/backup.js';
import { addBanCommands } from './commands/ban.js';
import { addBridgesCommand } from './commands/bridges.js';
import { addClientCommands } from './commands/clients.js';
import { addClusterCommands } from './commands/cluster.js';
import { addCompletionCommands } from './commands/completion.js';
import { addDeadLetterCommands } from './commands/dead-letters.js';
import { addImportCommand } from './commands/import.js';
import { addKvCommands } from './commands/kv.js';
import { addMessageCommands } from './commands/messages.js';
import { addNodeCommands } from './commands/node.js';
import { addQueueCommands } from './commands/queues.js';
import { addRefusalsCommand } from './commands/refusals.js';
import { addReloadCommand } from './commands/reload.js';
import { addServiceCommands } from './commands/services.js';
import { addStatusCommand } from './commands/status.js';
import { addStorageCommands } from './commands/storage.js';
import { addTenantCommands } from './commands/tenants.js';
import { addTraceCommand } from './commands/trace.js';
import { addUserCommands } from './commands/users.js';
import { groupByTask } from './help-groups.js';
import { type ConfigOptions, configOf, print, unloadedFileHint, withConfig } from './node-requests.js';
import { askTwice, readLine } from './prompt.js';
import { report } from './report.js';
import { stopOnSignal } from './signals.js';
import { acceptSynonyms, suggestionFor, withoutOptionValue } from './suggestions.js';

const CONFIG_HELP = `
Keys come from a YAML file, then from the environment, then from --set; the later one wins:

  $ shoalmq start                                    # this machine only: tcp 1883, ws 8080
  $ shoalmq start --config shoalmq.yaml
  $ shoalmq start --set listeners.tcp.port=1884 --set node.dataDir=/var/lib/shoalmq
  $ SHOALMQ_LISTENERS__TCP__PORT=1884 shoalmq start

Sizes and times take units, as in --set limits.packetBytesMax=10MB --set limits.sessionExpirySecondsMax=30d.

To serve other machines, give clients passwords (or let everybody in with auth.anonymous=true):

  $ shoalmq passwd passwords alice
  $ shoalmq start --set auth.passwordFile=passwords

To make a cluster, give every node the same secret, a certificate of the cluster's authority, and the address of another node:

  $ openssl rand -base64 32 > cluster.key
  $ shoalmq start --set cluster.host=0.0.0.0 --set cluster.keyFile=cluster.key --set cluster.seeds=10.0.0.1:4800 \\
      --set cluster.tls.certFile=host.pem --set cluster.tls.keyFile=host.key --set cluster.tls.caFile=ca.pem

"shoalmq config-keys" lists every key, "shoalmq check-config" shows what is in effect.`;

/** Appends a "did you mean" hint to an error message of commander. */
function withSuggestion(complaint: string, write: (text: string) => void): void {
  const meant = suggestionFor(complaint, process.argv.slice(2));
  const shown = withoutOptionValue(complaint);
  write(meant === undefined ? shown : `${shown.replace(/\.?\n$/, '')}; did you mean ${meant}?\n`);
}

function warningsOf({ config: file, set }: ConfigOptions, config: Config): string[] {
  const hint = unloadedFileHint(file);
  return [
    ...(hint === undefined ? [] : [hint]),
    ...ignoredValues(file),
    ...pointedThousands({ file, set, env: process.env }),
    ...overriddenDataDir({ file, env: process.env }, config),
    ...contradictions(config),
    ...sectionsLeftOff({ file, set, env: process.env }, config),
    ...queueCaps({ file, set, env: process.env }, config),
  ];
}

// -- start -------------------------------------------------------------------------------------------------

async function start(options: ConfigOptions): Promise<void> {
  const read = configReader({ file: options.config, set: options.set, env: process.env });
  const config = read();
  assertSecure(config);
  assertSecureCluster(config);
  assertSecureRpc(config);
  const log = createLog(config.log, 'main');
  for (const text of warningsOf(options, config)) log.warn({}, text);
  const { startNode } = await import('../node/node.js');
  (await import('../node/process/garbage.js')).disableMemoryReducer();
  const manager = new SystemdNotifier(process.env, log);
  const starting = startNode(config, log, undefined, read);
  const stop = async () => {
    manager.stopping();
    await (await starting).stop();
  };
  const end = stopOnSignal(stop, config.shutdown.timeoutMs, log, async () => (await starting).reload());
  const node = await starting;
  announce(config, node, log);
  manager.ready(() => node.isHealthy());
  void node.failed.then(error => {
    report(error);
    process.exitCode = 1;
    end();
  });
}

// -- check-config, config-keys -----------------------------------------------------------------------------

function withUnit(key: unknown, value: unknown): unknown {
  if (typeof value !== 'number') return value;
  const word = amountWord(value, unitOf(String(key)));
  return /^\d+$/.test(word) ? value : word;
}

async function checkConfig(options: ConfigOptions & { units?: true }): Promise<void> {
  const config = configOf(options);
  // Scripts read the numbers, so a pipe gets units only on request.
  const hasUnits = options.units ?? process.stdout.isTTY;
  process.stdout.write(yaml().stringify(withoutSecrets(config), hasUnits ? withUnit : null));
  for (const text of warningsOf(options, config)) process.stderr.write(`warning: ${text}\n`);
  assertSecure(config);
  assertSecureCluster(config);
  assertSecureRpc(config);
  readClusterKeys(config);
  readTls(config, 'cluster');
  readTls(config, 'rpc');
  const { checkListenerFiles } = await import('../node/threads/listeners.js');
  await checkListenerFiles(config, text => process.stderr.write(`warning: ${text}\n`));
  for (const feature of (await import('../ops/ops.js')).FEATURES) await feature.check?.(config);
  const clock = { wallMs: () => Date.now(), monotonicMs: () => performance.now() };
  const log = createLog(config.log, 'main');
  await (await import('../node/admin-port.js')).checkAdminFiles(config, log);
  const auth = await openAuth(authSettingsOf(config), { clock, log, random: { u32: () => 0 } });
  await auth.close();
}

function configKeys({ markdown }: { markdown?: true }): void {
  if (markdown) {
    print(configMarkdown());
    return;
  }
  const rows = configTable();
  const width = Math.max(...rows.map(({ key }) => key.length));
  for (const { key, default: initial, type, meaning, isLive } of rows) {
    print(`${key.padEnd(width)}  ${initial === '' ? '(none)' : initial}`);
    print(`${' '.repeat(width)}  ${meaning}; takes ${type}; ${isLive ? 'reloadable' : 'needs a restart'}`);
  }
}

// -- passwd ------------------------------------------------------------------------------------------------

interface PasswdOptions {
  stdin?: true;
  scram?: true;
  delete?: true;
}

async function passwd(file: string, user: string, options: PasswdOptions): Promise<void> {
  const { deletePassword, setPassword } = await import('../auth/io/password-edit.js');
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

// -- the command -------------------------------------------------------------------------------------------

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
  withConfig(program.command('start').description('run a broker until SIGINT or SIGTERM'))
    .addHelpText('after', CONFIG_HELP)
    .configureOutput({ outputError: withSuggestion })
    .action(start);
  withConfig(program.command('check-config').description('check the configuration and print it as YAML'))
    .option('--units', 'print sizes and times as 2GiB and 30d; this is the default on a terminal')
    .addHelpText(
      'after',
      '\nPrints every key in effect, including defaults. If "start" would refuse it, says why and exits with 1.',
    )
    .configureOutput({ outputError: withSuggestion })
    .action(checkConfig);
  program
    .command('config-keys')
    .description('list every configuration key with its default and meaning')
    .option('--markdown', 'as a Markdown table')
    .action(configKeys);
  addStatusCommand(program);
  addClientCommands(program);
  addMessageCommands(program);
  addRefusalsCommand(program);
  addTraceCommand(program);
  addClusterCommands(program);
  addServiceCommands(program);
  addKvCommands(program);
  addNodeCommands(program);
  addReloadCommand(program);
  addBackupCommands(program);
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

function addPasswdCommand(program: Command): void {
  program
    .command('passwd <file> <user>')
    .description('set or delete a password; creates the file if it is missing')
    .option('--stdin', 'read the password from standard input instead of asking twice')
    .option('--scram', 'for enhanced authentication by SCRAM-SHA-256 instead of user name and password')
    .option('--delete', 'delete the user')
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
