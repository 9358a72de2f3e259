import type { Command } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import type { Settings } from '../../../broker/records/definitions.js';
import { ShoalError } from '../../../common/base/errors.js';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { counted } from '../../../common/clients/words.js';
import { changeSetting, DRY_RUN, withConsent } from '../consent.js';
import { readInput, settingsText } from '../definitions.js';
import { type NodeRequestOptions, nodeCommand, portOf, printCall, printReport } from '../node-requests.js';
import { refused } from '../report.js';

/** Defines the commands of `shoalmq bridges` for the bridges that are stored in the cluster. */

const HELP = `
  $ shoalmq bridges test archive url=postgres://shoal@db/iot --topic 'sensors/#' --read password=secret.txt
  $ shoalmq bridges set archive url=postgres://shoal@db/iot --topic 'sensors/#' --read password=secret.txt
  $ shoalmq bridges set archive lingerMs=2s table=      # changes one key, and returns another to its default
  $ shoalmq bridges set fleet url=kafka://kafka:9092/up allTenants=true --topic 'devices/+/up/#'
  $ shoalmq bridges set cloud url=mqtts://example.com 'topics=[{filter: commands/#, direction: in}]' --read caPem=ca.pem

The keys are those of bridges.NAME in "shoalmq config-keys", except for the names of files. Keys that you do not
name stay as they are, but a new target needs its secrets again.`;

const PATH = '/api/v1/definitions/bridges/:name';

type Options = NodeRequestOptions & {
  all?: true;
  topic?: string[];
  read?: string[];
};

export function addStoredBridgeCommands(bridges: Command): void {
  const define = (usage: string, description: string) =>
    nodeCommand(bridges, usage, description).option('--json', 'print JSON');
  const repeated = (entry: string, all: string[] = []) => [...all, entry];
  const withSettings = (command: Command) =>
    command
      .argument('[key=value...]', 'settings; an empty value removes the key')
      .option(
        '--topic <filter>',
        'send these topics at QoS 1, in place of the present ones; can be repeated',
        repeated,
      )
      .option(
        '--read <key=file>',
        'take a value from a file, or with - from standard input; can be repeated',
        repeated,
      )
      .addHelpText('after', HELP);
  define('show <name>', 'show the settings of a stored bridge, without its secrets').action(show);
  withSettings(define('set <name>', 'add a bridge or a sink for the whole cluster, or change it'))
    .option(...DRY_RUN)
    .action(set);
  withSettings(
    define('test <name>', "report the target's answer to these settings, and store nothing"),
  ).action(test);
  define('pause <name>', 'stop sending, and go on collecting').action((name, options) =>
    pause(name, true, options),
  );
  define('resume [name]', 'send again after a pause or a restore')
    .option('--all', 'resume all bridges and sinks that a restore has paused')
    .action((name: string | undefined, options: Options, command: Command) => {
      if ((name === undefined) === (options.all === undefined))
        command.error('error: name a bridge, or pass --all');
      return name === undefined ? resumeAll(options) : pause(name, false, options);
    });
  withConsent(define('delete <name>', 'delete a stored bridge with its backlog')).action(
    async (name: string, options: Options) => {
      await changeSetting(
        options,
        `DELETE ${PATH}`,
        { name },
        done => `the bridge is deleted with ${counted(done.dropped, 'message')}`,
      );
    },
  );
}

async function find(port: AdminPort, name: string) {
  return (await call(port, 'GET /api/v1/definitions')).bridges.find(one => one.name === name);
}

async function show(name: string, options: Options): Promise<void> {
  const bridge = await find(portOf(options), name);
  if (bridge === undefined)
    throw refused(`there is no bridge ${clean(name)}`, '"shoalmq bridges" lists the bridges.');
  printReport(options, bridge, ({ settings, problem = 'A configuration file defines this bridge.' }) =>
    settings === undefined ? clean(problem) : settingsText(settings),
  );
}

/** Returns the request for the stored settings with these changes. */
async function requestOf(name: string, assignments: readonly string[], options: Options) {
  const entries: [string, unknown][] = assignments.map(split).map(([key, value]) => [key, value || null]);
  for (const [key, file] of (options.read ?? []).map(split)) entries.push([key, await readInput(file)]);
  if (options.topic) entries.push(['topics', options.topic.map(filter => ({ filter }))]);
  const present = await find(portOf(options), name);
  const settings: Settings = { ...present?.settings, ...Object.fromEntries(entries) };
  return { name, body: { settings }, ifMatch: present === undefined ? NO_VERSION : present.version };
}

/** The error does not quote the argument, because it may be a secret. */
function split(assignment: string): [key: string, value: string] {
  const [, key, value] = /^(\w+)=(.*)$/s.exec(assignment) ?? [];
  if (key !== undefined) return [key, value!];
  throw new ShoalError('SHOAL_CONFIG_INVALID', 'a setting is not of the form key=value', {
    remedy: 'Write it as in url=mqtt://example.com.',
  });
}

async function set(name: string, assignments: string[], options: Options): Promise<void> {
  const input = await requestOf(name, assignments, options);
  await changeSetting(
    options,
    `PUT ${PATH}`,
    input,
    () => 'the bridge is stored; "shoalmq bridges" shows its state',
  );
}

async function test(name: string, assignments: string[], options: Options): Promise<void> {
  const { body } = await requestOf(name, assignments, options);
  const report = await call(portOf(options), `POST ${PATH}/test`, { name, body });
  printReport(options, report, ({ results }) =>
    results.map(({ node, url, response }) => clean(`${node} to ${url}: ${response}`)).join('\n'),
  );
  const failed = report.results.find(({ isOk }) => !isOk);
  if (failed !== undefined)
    throw refused(
      'the test has failed',
      clean(failed.remedy ?? 'Check the url, the network and the server.'),
    );
}

async function pause(name: string, paused: boolean, options: Options): Promise<void> {
  await printCall(
    options,
    `POST ${PATH}/pause`,
    { name, body: { paused } },
    () => `the bridge is ${paused ? 'paused' : 'resumed'}`,
  );
}

async function resumeAll(options: Options): Promise<void> {
  const text = 'no bridge or sink is paused by a restore; "shoalmq bridges" shows their states';
  await printCall(options, 'DELETE /api/v1/definitions/restore-pause', {}, () => text);
}
