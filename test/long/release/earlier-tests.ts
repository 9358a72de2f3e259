/** The tests of the previous release that today's build must pass, and the exceptions. */

/** Files below `test`. */
export const SUITES: readonly string[] = [
  'cli/cli',
  'cli/cluster',
  'cli/import',
  'cli/kv',
  'cli/start',
  'e2e/api',
  'e2e/careful-commands',
  'e2e/definitions',
  'e2e/enhanced-auth',
  'e2e/intercept',
  'e2e/requests',
  'e2e/stale-retained',
  'embed/broker',
  'embed/plugins',
  'embed/web-sockets',
  'long/api-port',
  'long/clients',
  'long/emqx-api',
  'plugin/hooks',
];

/** An exception replaces one text in a test, so the rest of that test still runs. */
interface Exception {
  readonly file: string;
  readonly was: string;
  readonly is: string;
  readonly reason: string;
}

export const EXCEPTIONS: readonly Exception[] = [
  {
    file: 'setup.ts',
    was: 'import fc from',
    is: 'import * as fc from',
    reason: "The tests run with today's libraries, and fast-check 5 has no default export.",
  },
  {
    file: 'e2e/api-walk.ts',
    was: "openapi.json')).body);",
    is: "openapi.json')).body).filter(one => ROUTES.map(nameOf).includes(nameOf(one)));",
    reason: 'This release adds routes.',
  },
  {
    file: 'e2e/api-walk.ts',
    was: 'toEqual(ROUTES.map(nameOf).sort());',
    is: 'toEqual(ROUTES.map(nameOf).filter(name => !/storage.(format|upgrade)/.test(name)).sort());',
    reason: 'A standalone node upgrades its format by itself, so two routes are removed.',
  },
  {
    file: 'e2e/api.test.ts',
    was: "      warnings: [expect.stringContaining('auth.rights')],\n",
    is: '',
    reason: 'Stored rules apply without a chain.',
  },
  {
    file: 'e2e/api.test.ts',
    was: 'warnings: { length: 2 },',
    is: 'warnings: { length: 1 },',
    reason: 'Stored rules apply without a chain.',
  },
  {
    file: 'e2e/api.test.ts',
    was: 'no effect.*stored rules have no effect/',
    is: 'no effect/',
    reason: 'Stored rules apply without a chain.',
  },
  {
    file: 'e2e/api.test.ts',
    was: 'it takes filter, tenant',
    is: 'it takes filter, cursor, tenant',
    reason: 'The route has a new parameter.',
  },
  {
    file: 'e2e/careful-commands.test.ts',
    was: "'1 tenant, 0 stored sessions, 0 retained messages, 1 user'",
    is:
      "'1 tenant, 0 stored sessions, 0 queued messages, 0 retained messages, 0 delayed messages, 0 archived messages, " +
      '0 bridges and sinks, 0 messages that wait for bridges and sinks, 0 job queues, 0 jobs, 0 dead letters, 1 user, ' +
      "2 access rules, 0 overdue rules, 0 bans, 0 API keys'",
    reason: 'The deletion of a tenant counts every kind of data.',
  },
  {
    file: 'e2e/definitions.test.ts',
    was: "toBe('1003\\n')",
    is: "toBe('3\\n')",
    reason: 'A data directory no longer has a mark that shuts out releases before 0.8.0.',
  },
  {
    file: 'embed/plugins.test.ts',
    was: "'shoalmq/dist/src/plugin/plugin.js'",
    is: "'shoalmq/plugin'",
    reason: 'The import path of 0.1.0 is removed.',
  },
  {
    file: 'plugin/hooks.test.ts',
    was: 'expect(decide({})).toEqual(',
    is: 'expect(decide({})).toMatchObject(',
    reason: 'A decision also says whether its user is verified.',
  },
  {
    file: 'plugin/hooks.test.ts',
    was: "expect(decide({ userName: 'a/b' })).toEqual(",
    is: "expect(decide({ userName: 'a/b' })).toMatchObject(",
    reason: 'A decision also says whether its user is verified.',
  },
  {
    file: 'e2e/api-walk.ts',
    was: '.error?.issues, what)',
    is: '.error?.issues.find(({ path }) => !/^(sole|(messages|bytes|ageSeconds)Max|mayGrow|hasDefaultAttempts|waits|dropped|data_retention_period|max_shard_.*)$/.test(path.at(-1))), what)',
    reason: 'These fields are removed, or describe limits that no longer have a default.',
  },
];
