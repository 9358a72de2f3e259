import type { Command } from 'commander';
import { call } from '../../api/io/client.js';
import { ShoalError } from '../../base/errors.js';
import { counted, quote } from '../../clients/words.js';
import { list } from '../../control/finding.js';
import { confirmDeletion, readText } from '../definitions.js';
import { type NodeRequestOptions, portOf, print, warn, withNodeOptions } from '../node-requests.js';
import { complain } from '../report.js';

/** Defines the commands `shoalmq export` and `shoalmq apply`. */

const HELP = `
  $ shoalmq export >setup.yaml
  $ shoalmq apply setup.yaml --dry-run
  $ BRIDGES_CLOUD_PASSWORD=… shoalmq apply setup.yaml --url staging:9465 --token-file staging.key

The file has the sections tenants, accessRules and users, and the sections auth, bridges, queues, devices and archive of the
configuration file. A value may refer to an environment variable as \${NAME}. docs/fleet.md has an example of each section.`;

const FILE_BYTES_MAX = 64 * 2 ** 20;
/** The code 1 means a failure. */
const DIFFERENCES_CODE = 2;

interface Options extends NodeRequestOptions {
  readonly tenant?: string;
  readonly users?: true;
  readonly dryRun?: true;
  readonly check?: true;
  readonly prune?: true;
  readonly force?: true;
  readonly yes?: true;
  readonly startBridges?: true;
}

export function addSetupCommands(program: Command): void {
  const define = (usage: string, description: string) =>
    withNodeOptions(program.command(usage).description(description))
      .option('--tenant <tenant>', 'only the settings of this tenant')
      .addHelpText('after', HELP);
  define('export', "print the cluster's stored settings as YAML, without secrets")
    .option('--users', 'include the users with the hashes of their passwords')
    .action(runExport);
  define(
    'apply <file>',
    'show how the cluster differs from such a file, and change it; - reads standard input',
  )
    .option('--dry-run', 'only show the differences')
    .option('--check', `only show the differences, and exit with ${DIFFERENCES_CODE} if there are any`)
    .option('--start-bridges', 'start new bridges and sinks; by default they are paused')
    .option('--prune', 'delete the settings that the file lacks, with their messages')
    .option('--force', 'make changes although they may lock clients out')
    .option('-y, --yes', 'do not ask before messages, tenants or chains are deleted')
    .action(runApply);
}

async function runExport(options: Options): Promise<void> {
  const { exportSetup } = await import('../setup/export.js');
  const [port, { tenant }] = [portOf(options), options];
  const { text, variables, omissions } = await exportSetup({ port, tenant }, options.users === true);
  // A misspelt name must fail, instead of giving an empty file.
  if (tenant !== undefined && /^onlyTenant: .*\n(users: \[\]\n)?$/.test(text))
    await call(port, 'GET /api/v1/tenants/:name', { name: tenant });
  process.stdout.write(text);
  if (variables.length > 0)
    complain(`"shoalmq apply" needs the secrets in these environment variables: ${variables.join(', ')}`);
  if (omissions.length > 0)
    throw new ShoalError('SHOAL_ADMIN_REFUSED', `the export is incomplete: ${list(omissions)}`, {
      remedy: 'Store these settings again, or delete them.',
    });
}

async function runApply(file: string, options: Options): Promise<void> {
  const [{ SetupDocument }, { planChanges }, { changeText, makeChanges, summaryOf }] = await Promise.all([
    import('../setup/document.js'),
    import('../setup/plan.js'),
    import('../setup/apply.js'),
  ]);
  const document = new SetupDocument(
    file === '-' ? 'standard input' : file,
    await readText(file, FILE_BYTES_MAX),
    process.env,
  );
  const { stages, kept, undeclaredTenants } = await planChanges(document, {
    ...options,
    port: portOf(options),
  });
  const changes = stages.flatMap(stage => stage.changes);
  if (undeclaredTenants.length > 0)
    warn(
      `These tenants are not in the section "tenants", and have no stored settings so far: ${list(undeclaredTenants.map(quote))}.`,
    );
  if (kept.length > 0)
    complain(
      `the file lacks ${counted(kept.length, 'stored setting')}, which only --prune deletes: ${list(kept)}`,
    );
  if (changes.length === 0) return print('there are no differences');
  print(changes.map(changeText).join('\n'));
  const isTrial = options.dryRun || options.check;
  print(`${summaryOf(changes)}${isTrial ? '; nothing was changed' : ''}`);
  if (options.check) process.exitCode = DIFFERENCES_CODE;
  if (isTrial) return;
  const losing = changes.filter(({ loss }) => loss !== undefined).map(({ title }) => `the ${title}`);
  if (losing.length > 0) await confirmDeletion(`this causes the losses above, for ${list(losing)}`, options);
  await makeChanges(stages);
}
