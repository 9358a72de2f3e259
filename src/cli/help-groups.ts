import type { Command } from 'commander';

/** The headings of `shoalmq --help`. They appear in the order in which their first commands were added. */
const TASKS: Readonly<Record<string, readonly string[]>> = {
  'Run a broker:': ['start', 'check-config', 'config-keys', 'reload'],
  'Find out what happens:': ['status', 'clients', 'explain', 'refusals', 'trace', 'archive', 'dashboard'],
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
  'Operate a cluster:': ['cluster', 'node', 'kv', 'services', 'traffic'],
  'Save and move data:': ['backup', 'restore', 'import', 'storage'],
  'Control access:': ['passwd', 'users', 'acl', 'chains', 'ban', 'tenants', 'keys'],
  'Get help:': ['completion', 'version'],
};

export function groupByTask(program: Command): void {
  for (const [heading, names] of Object.entries(TASKS))
    for (const command of program.commands) if (names.includes(command.name())) command.helpGroup(heading);
  program.commandsGroup('Get help:').helpCommand(true);
}
