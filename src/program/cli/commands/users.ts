import { Argument, type Command, InvalidArgumentError, Option } from 'commander';
import { callPages } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { rulePathOf } from '../../../admin/ops/access/rule-paths.js';
import { parseRule, ruleLine, type TypedRule } from '../../../broker/auth/chain/rule-lines.js';
import { ALL_TENANTS, DEFAULT_TENANT } from '../../../common/plugin/login-name.js';
import { changeSetting, DRY_RUN, STATED, withConsent } from '../consent.js';
import {
  type NodeRequestOptions,
  nodeCommand,
  portOf,
  printReport,
  tenantOf,
  warnOfNewTenant,
} from '../node-requests.js';
import { askTwice, readLine } from '../prompt.js';
import { complain } from '../report.js';
import { rulesText, usersText } from '../tables/access.js';
import { addChainCommands, offerLogins } from './chains.js';
import { addUserImportCommand } from './import-users.js';

/** Defines the commands `shoalmq users …` and `shoalmq acl …`. */

const USERS_HELP = `
  $ shoalmq users set alice
  $ printf %s "$SECRET" | shoalmq users set bob --tenant acme --stdin    # logs in as acme/bob
  $ shoalmq users set acme/bob                                            # the same user
  $ shoalmq users list
  $ shoalmq users delete alice

The users can log in on nodes that are started with --set auth.requireLogins=true.
A new password disconnects the user's clients.`;

const ACL_HELP = `
  $ shoalmq acl set --user alice 'deny all home/secret/#' 'allow all home/#'
  $ shoalmq acl set --tenant acme 'allow publish devices/\${clientid}/#'    # for all clients of acme
  $ shoalmq acl set --all-tenants 'allow all devices/\${username}/#'       # in every tenant, also later ones
  $ shoalmq acl set --client panel 'deny publish retain=true cmd/#' 'allow publish qos=0,1 cmd/#'
  $ shoalmq acl list
  $ shoalmq acl delete --user alice
  $ shoalmq acl unmatched allow --tenant acme

A rule is allow or deny, then publish, subscribe or all, then optionally qos=0,1 and retain=true, then one filter. The
filter may have +, #, \${clientid} and \${username}; *, %c and %u are literal.

The first rule that matches decides: those of the client id, then those of the user, then those for all. Rules apply
at once. From its first allow rule on, a tenant denies every topic that no rule allows, also after its rules are deleted.
"acl unmatched allow" ends that until "acl unmatched deny", whatever rules you add meanwhile. While all tenants deny
those topics, only its rule 'allow all #' opens a single tenant.
A deny for all tenants is final, and an allow for all tenants applies where the tenant's own rules do not match.`;

type Options = NodeRequestOptions & {
  allTenants?: true;
  stdin?: true;
  scram?: true;
  user?: string;
  client?: string;
};

export function addUserCommands(program: Command): void {
  const users = program.command('users').description('manage the users that are stored in the cluster');
  const define = group(users, USERS_HELP);

  define('set <name>', 'add a user, or set its password')
    .option('--stdin', 'read the password from standard input instead of asking twice')
    .option('--scram', 'let the user log in by SCRAM-SHA-256 too')
    .option(...DRY_RUN)
    .action(async (name: string, options: Options) => {
      const port = portOf(options);
      const password = options.stdin ? await readLine(process.stdin) : await askTwice(name);
      const input = { name, tenant: options.tenant, body: { password, scram: options.scram } };
      await changeSetting({ ...options, ...STATED }, 'PUT /api/v1/users/:name', input, user =>
        usersText([user]),
      );
      await offerLogins(port);
    });
  define('list', 'list the users')
    .option('--json', 'print JSON instead of a table')
    .action(async (options: Options) => {
      const { items, warnings } = await callPages(portOf(options), 'GET /api/v1/users', {
        tenant: options.tenant,
      });
      printReport(options, { items, warnings }, () => usersText(items));
    });
  define('delete <name>', 'delete a user, and disconnect its clients; its access rules stay')
    .option(...DRY_RUN)
    .action(async (name: string, options: Options) => {
      const input = { name, tenant: options.tenant };
      await changeSetting(
        { ...options, ...STATED },
        'DELETE /api/v1/users/:name',
        input,
        () => 'the user is deleted',
      );
    });
  addUserImportCommand(users);
  addAclCommands(program);
  addChainCommands(program);
}

function addAclCommands(program: Command): void {
  const acl = program.command('acl').description('manage the access rules that are stored in the cluster');
  const define = group(acl, ACL_HELP);
  const targeted = (command: Command) =>
    withConsent(command)
      .option('--user <name>', 'the rules of this user; default: those for all clients of the tenant', named)
      .addOption(
        new Option('--client <id>', 'the rules of this client id').argParser(named).conflicts('user'),
      )
      .addOption(new Option('--all-tenants', 'the rules that apply within every tenant').conflicts('tenant'));
  targeted(define('set', 'replace the rules of a user, a client id or all clients'))
    .argument('<rules...>', 'rules such as "allow publish home/#"', withRule)
    .option('--force', "store the tenant's first allow rule although it may lock clients out")
    .action(async (rules: TypedRule[], options: Options) => {
      const [path, subject] = rulePathOf(subjectOf(options));
      const input = { ...subject, body: { rules, force: options.force } };
      await changeSetting(options, `PUT ${path}`, input, list => rulesText([list]));
    });
  define('list', 'list the rules')
    .option('--json', 'print JSON instead of a table')
    .action(async (options: Options) => {
      const { items, warnings } = await callPages(portOf(options), 'GET /api/v1/access-rules', {
        tenant: options.tenant,
      });
      printReport(options, { items, warnings }, () => rulesText(items));
    });
  targeted(define('delete', 'delete the rules of a user, a client id or all clients')).action(
    async (options: Options) => {
      const [path, subject] = rulePathOf(subjectOf(options));
      await changeSetting(options, `DELETE ${path}`, subject, () => 'the rules are deleted');
    },
  );
  define('unmatched', 'allow or deny the topics that no stored rule matches')
    .addArgument(new Argument('<permission>', 'what becomes of these topics').choices(['allow', 'deny']))
    .addOption(
      new Option('--all-tenants', 'the setting that applies within every tenant').conflicts('tenant'),
    )
    .option('--force', 'deny them although that may lock clients out')
    .option(...DRY_RUN)
    .action(setUnmatched);
}

async function setUnmatched(permission: 'allow' | 'deny', options: Options): Promise<void> {
  const path = '/api/v1/access-rules/unmatched';
  const scope = options.allTenants ? ALL_TENANTS : ((await tenantOf(options)) ?? DEFAULT_TENANT);
  const where = options.allTenants ? 'for all tenants' : `in the tenant ${clean(scope)}`;
  await warnOfNewTenant(options);
  if (permission === 'deny')
    await changeSetting(
      options,
      `PUT ${path}`,
      { body: { scope } },
      () => `the topics that no rule allows are denied ${where}`,
    );
  else
    await changeSetting(
      { ...options, ...STATED },
      `DELETE ${path}`,
      { scope },
      () => `the topics that no rule matches are allowed ${where}`,
    );
}

/** Gives a group of commands its help, and returns a function that adds a command to it. */
function group(parent: Command, help: string) {
  parent.addHelpText('after', help);
  return (usage: string, description: string): Command =>
    nodeCommand(parent, usage, description, help).option(
      '--tenant <tenant>',
      usage === 'list' ? 'only this tenant' : 'the tenant; default: "default"',
      named,
    );
}

/** An empty variable in a script must not turn the rules of one user into rules for all. */
function named(text: string): string {
  if (text === '') throw new InvalidArgumentError('The name is empty.');
  return text;
}

function subjectOf({ user, client, tenant, allTenants }: Options) {
  const kind = user !== undefined ? 'user' : client !== undefined ? 'client' : 'all';
  return { tenant: allTenants ? ALL_TENANTS : tenant, kind, name: user ?? client ?? '' } as const;
}

function withRule(line: string, earlier: TypedRule[] = []): TypedRule[] {
  const rule = parseRule(line);
  if (rule === undefined)
    throw new InvalidArgumentError('Write a rule in quotes, such as "allow publish home/#".');
  const blanks = line.slice(line.trimEnd().length);
  if (blanks.startsWith(' ') && !line.trimEnd().endsWith('"'))
    complain(
      `the blank after the topic ${JSON.stringify(rule.topic)} is left out; if it belongs to the topic, write '${ruleLine({ ...rule, topic: rule.topic + blanks })}'`,
    );
  return [...earlier, rule];
}
