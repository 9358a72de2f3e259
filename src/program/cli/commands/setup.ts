import type { Command } from 'commander';
import { call } from '../../../admin/api/io/client.js';
import { digestIn } from '../../../admin/control/consent.js';
import { list } from '../../../admin/control/finding.js';
import { counted } from '../../../common/clients/words.js';
import { consequencesText, requireConsent } from '../consent.js';
import { readText } from '../definitions.js';
import { type NodeRequestOptions, nodeCommand, portOf, print, warn } from '../node-requests.js';
import { complain, refused } from '../report.js';
import type { Plan } from '../setup/plan.js';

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
  readonly users?: true;
  readonly check?: true;
  readonly prune?: true;
  readonly startBridges?: true;
}

export function addSetupCommands(program: Command): void {
  const define = (usage: string, description: string) =>
    nodeCommand(program, usage, description, HELP).option(
      '--tenant <tenant>',
      'only the settings of this tenant',
    );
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
    .option('--force', 'accept that clients are locked out, also by a first allow rule or a broken source')
    .option('-y, --yes', 'accept the consequences without a question')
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
    throw refused(
      `the export is incomplete: ${list(omissions)}`,
      'Store these settings again, or delete them.',
    );
}

async function runApply(name: string, options: Options): Promise<void> {
  const [
    { SetupDocument },
    { setupSchema },
    { planChanges },
    { adopt, changeText, isWithin, makeChanges, summaryOf, takeLock, warnOfUnusedKinds },
  ] = await Promise.all([
    import('../setup/document.js'),
    import('../setup/kinds.js'),
    import('../setup/plan.js'),
    import('../setup/apply.js'),
  ]);
  const document = new SetupDocument(
    name === '-' ? 'standard input' : name,
    await readText(name, FILE_BYTES_MAX),
    process.env,
  );
  const file = document.parse(setupSchema);
  const context = { ...options, port: portOf(options) };
  const isTrial = options.dryRun || options.check;
  const run = new AbortController();
  try {
    const lostLock = isTrial ? undefined : await takeLock(context.port, run.signal);
    let plan = await planChanges(document, file, context);
    for (let shown: Plan | undefined; ;) {
      const changes = plan.stages.flat();
      // After a question, the plan is made again, and shown again only if something is new.
      if (shown !== undefined && isWithin(plan, shown)) {
        plan = { ...plan, consequences: shown.consequences };
        break;
      }
      shown = plan;
      for (const text of plan.warnings) warn(text);
      const lacking = reportKept(plan, options);
      if (changes.length === 0) {
        if (!isTrial) await adopt(plan, context);
        return print(`there are no differences${lacking && `, except ${lacking}`}`);
      }
      print(
        `${changes.map(changeText).join('\n')}\n${consequencesText(plan.consequences)}${summaryOf(changes)}${isTrial ? '; nothing was changed' : ''}`,
      );
      if (options.check) process.exitCode = DIFFERENCES_CODE;
      if (isTrial && !changes.some(({ kind }) => kind.section === 'auth'))
        await warnOfUnusedKinds(changes, context);
      if (isTrial) return;
      if (!(await requireConsent(plan.consequences, options))) {
        // An option was given before anything was counted, so it accepts any count.
        plan = { ...plan, consequences: plan.consequences.map(one => ({ ...one, id: digestIn(one.id) })) };
        break;
      }
      plan = await planChanges(document, file, context);
    }
    await adopt(plan, context);
    await makeChanges(plan, context, lostLock);
    await warnOfUnusedKinds(plan.stages.flat(), context);
  } finally {
    run.abort();
  }
}

/** A file may be meant to hold only some sections, so the settings of the others are named only by `--check`. */
function reportKept({ kept }: Plan, { check }: Options): string {
  const titles = kept.flatMap(({ title, hasSection }) => (check || hasSection ? title : []));
  if (titles.length > 0)
    complain(
      `the file lacks ${counted(titles.length, 'stored setting')}, which only --prune deletes: ${list(titles)}`,
    );
  return kept.length === 0 ? '' : `${counted(kept.length, 'stored setting')} that the file lacks`;
}
