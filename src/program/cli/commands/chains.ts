import { Argument, type Command } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import type { ChainDefinition } from '../../../admin/ops/definitions/report.js';
import { effectText, rightsEffectText, WITHOUT_CHAIN } from '../../../admin/ops/definitions/words.js';
import { failureText } from '../../../admin/ops/servers/words.js';
import { CHAIN_NAMES, type ChainName } from '../../../broker/config/stored-chains.js';
import { yaml } from '../../../broker/config/yaml-syntax.js';
import type { Chain, Settings } from '../../../broker/records/definitions.js';
import { ShoalError } from '../../../common/base/errors.js';
import { isObject } from '../../../common/base/json.js';
import { changeSetting, withConsent } from '../consent.js';
import { readInput, settingsText } from '../definitions.js';
import { type NodeRequestOptions, portOf, printReport, withNodeOptions } from '../node-requests.js';
import { askPassword, readLine } from '../prompt.js';
import { refused } from '../report.js';

/** Defines the commands `shoalmq chains …`. */

const HELP = `
  $ shoalmq chains test login users --user alice    # tries her password, and counts the clients that would be refused
  $ shoalmq chains set login users                  # requires logins on all nodes
  $ shoalmq chains set login users '{kind: jwt, jwksUrl: "https://id.example.com/keys"}'
  $ shoalmq chains set rights rules                 # denies all that "shoalmq acl" does not allow, in every tenant
  $ shoalmq chains undo login

The sources are those of auth.login and auth.rights (docs/authentication.md), except for files and plugins.
A node whose configuration names sources uses those instead.`;

const PATH = '/api/v1/definitions/chains/:name';
const SOURCES = { stored: 'stored in the cluster', file: 'defined by the configuration', none: 'not set' };

type Options = NodeRequestOptions & {
  file?: string;
  anonymous?: true;
  user?: string;
  stdin?: true;
  client?: string;
  topic?: string;
};

export function addChainCommands(program: Command): void {
  const withOptions = (command: Command) =>
    withNodeOptions(command).option('--json', 'print JSON').addHelpText('after', HELP);
  const chains = withOptions(
    program.command('chains').description('show or set the sources of logins and rights'),
  ).action(show);
  const define = (verb: string, description: string) =>
    withOptions(chains.command(verb).description(description)).addArgument(
      new Argument('<chain>', 'the chain').choices(CHAIN_NAMES),
    );
  const withSources = (command: Command) =>
    command
      .argument('[sources...]', 'each is a kind, or a mapping in YAML')
      .option('--file <file>', 'read a YAML list of further sources, or with - standard input')
      .option('--anonymous', 'also admit clients without a user name');
  withConsent(withSources(define('set', 'store a chain for the whole cluster')))
    .option('--force', 'store it although a failing source replaces a working one')
    .action(async (name: ChainName, sources: string[], options: Options) => {
      await changeSetting(options, `PUT ${PATH}`, { name, body: await chainOf(sources, options) }, chainText);
    });
  withSources(define('test', 'try these sources, or else the stored ones, and change nothing'))
    .option('--user <name>', 'try a login with this user name')
    .option('--stdin', 'read its password from standard input instead of asking')
    .option('--client <id>', 'try a login with this client id')
    .option('--topic <topic>', 'try the rights for this topic too')
    .action(test);
  for (const [verb, description, route] of [
    ['undo', 'return to the chain before the last change, or to none', `POST ${PATH}/undo`],
    ['delete', 'delete a stored chain', `DELETE ${PATH}`],
  ] as const)
    withConsent(define(verb, description)).action(async (name: ChainName, options: Options) => {
      await changeSetting(options, route, { name }, chainText);
    });
}

async function show(options: Options): Promise<void> {
  const { chains, missing } = await call(portOf(options), 'GET /api/v1/definitions');
  printReport(options, { chains, missing }, () => chains.map(chainText).join('\n\n'));
}

function chainText(chain: ChainDefinition): string {
  const { name, source, links, notes, problem, failures = [], anonymousListeners } = chain;
  const anonymous = anonymousListeners === undefined ? chain.anonymous : anonymousListeners.length > 0;
  const lines = [
    `${name}: ${SOURCES[source]}${anonymous ? '; anonymous clients are admitted too' : ''}`,
    links.length > 0 ? settingsText(links) : source === 'none' && !problem && WITHOUT_CHAIN[name],
    problem && `Clients are refused: ${clean(problem)}.`,
    ...failures.map(failureText).map(clean),
    ...notes.map(clean),
  ];
  return lines.filter(Boolean).join('\n');
}

async function chainOf(sources: readonly string[], { file, anonymous }: Options): Promise<Chain> {
  const texts = file === undefined ? sources : [...sources, await readInput(file)];
  return { links: texts.flatMap(sourcesOf), anonymous };
}

function sourcesOf(text: string): Settings[] {
  try {
    return [yaml().parse(text, { logLevel: 'error' })]
      .flat()
      .map(one => (isObject(one) ? one : { kind: one }));
  } catch {
    // The parser's message would quote the text, which may hold a secret.
    throw new ShoalError('SHOAL_CONFIG_INVALID', 'a source is not valid YAML', {
      remedy: 'Put quotes around each value that has a comma or a placeholder.',
    });
  }
}

async function test(name: ChainName, sources: string[], options: Options): Promise<void> {
  const { user: username, client: clientId, topic } = options;
  const port = portOf(options);
  const given = await chainOf(sources, options);
  const { links, anonymous } =
    given.links.length > 0
      ? given
      : (await call(port, 'GET /api/v1/definitions')).chains.find(one => one.name === name)!;
  const password = await passwordOf(options);
  const client =
    (username ?? password ?? clientId ?? topic) === undefined
      ? undefined
      : { username, password, clientId, topic };
  const result = await call(port, `POST ${PATH}/test`, { name, body: { links, anonymous, client } });
  const lines = result.verdicts.map(
    ({ action, isAllowed, reason }) => `${action} is ${isAllowed ? 'allowed' : 'refused'}: ${clean(reason)}`,
  );
  const { failures = [] } = result;
  if (name === 'rights' && failures.length === 0) lines.push('All nodes can apply the chain.');
  const effect = name === 'login' ? effectText(result) : rightsEffectText(result.subscriptions);
  printReport(options, result, () => [...lines, ...failures.map(failureText).map(clean), effect].join('\n'));
  if (failures.length > 0)
    throw refused('the server of a source cannot be used', 'Start that server, or correct the source.');
  if (result.verdicts[0]?.isAllowed === false)
    throw refused('the login is refused', 'Correct the login or the chain.');
}

async function passwordOf({ user, stdin }: Options): Promise<string | undefined> {
  if (stdin) return readLine(process.stdin);
  if (user === undefined || !process.stdin.isTTY) return undefined;
  return askPassword(`Password for ${user}:`);
}

/** Tells an operator at a terminal how to require logins, if the broker has none. It does not ask, because scripts have terminals too. */
export async function offerLogins(port: AdminPort): Promise<void> {
  if (!process.stderr.isTTY) return;
  try {
    const { chains } = await call(port, 'GET /api/v1/definitions');
    if (
      !chains.some(({ name, source, links }) => name === 'login' && source === 'none' && links.length === 0)
    )
      return;
    const counts = await call(port, `POST ${PATH}/test`, {
      name: 'login',
      body: { links: [{ kind: 'users' }] },
    });
    process.stderr.write(
      `To require logins, start each node with auth.requireLogins: true. ${effectText(counts)}\n`,
    );
  } catch (error) {
    // A tenant's key and a site with only files get no offer.
    if (!(error instanceof ShoalError)) throw error;
  }
}
