import { type Command, Help } from 'commander';

/** The headings of `shoalmq --help`. They appear in the order in which their first commands were added. */
const TASKS: Readonly<Record<string, readonly string[]>> = {
  'Run a broker:': ['start', 'check-config', 'config-keys', 'reload'],
  'Find out what happens:': [
    'status',
    'lag',
    'clients',
    'explain',
    'refusals',
    'trace',
    'archive',
    'dashboard',
  ],
  'Send and pass on messages:': [
    'publish',
    'request',
    'retained',
    'delayed',
    'bridges',
    'queues',
    'dead-letters',
    'rebirth',
  ],
  'Operate a cluster:': ['cluster', 'node'],
  'Save and move data:': ['export', 'apply', 'backup', 'restore', 'import', 'storage'],
  'Control access:': ['passwd', 'users', 'acl', 'chains', 'ban', 'tenants', 'keys'],
  'Get help:': ['completion', 'version'],
};

/** The main help only names these commands, because an operator seldom needs them. */
const ADVANCED = ['kv', 'services', 'traffic'];
const ADVANCED_HEADING = 'Advanced commands:';

export function groupByTask(program: Command): void {
  for (const [heading, names] of Object.entries({ ...TASKS, [ADVANCED_HEADING]: ADVANCED }))
    for (const command of program.commands) if (names.includes(command.name())) command.helpGroup(heading);
  program.commandsGroup('Get help:').helpCommand(true);
  program.configureHelp({
    formatItemList(heading, items, helper) {
      if (heading === ADVANCED_HEADING) return [];
      const lines = Help.prototype.formatItemList.call(helper, heading, items, helper);
      if (heading !== 'Get help:') return lines;
      return [...lines, `${ADVANCED_HEADING} ${ADVANCED.join(', ')} (see "shoalmq help COMMAND")`, ''];
    },
  });
}
