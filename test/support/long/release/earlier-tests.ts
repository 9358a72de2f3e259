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
    file: 'e2e/cluster-host.ts',
    was: ', set, env, transports);',
    is: ", seed ? set : { 'cluster.bootstrapExpect': 1, ...set }, env, transports);",
    reason: 'An empty node founds a cluster alone only with this key.',
  },
  {
    file: 'e2e/api-walk.ts',
    was: "openapi.json')).body);",
    is: "openapi.json')).body).filter(one => ROUTES.map(nameOf).includes(nameOf(one)));",
    reason: 'This release adds routes.',
  },
  {
    file: 'e2e/api-walk.ts',
    was: "all.filter(one => one.route.role !== 'public')",
    is: "all.filter(({ route }) => route.role !== 'public' && !/^GET .*unmatched$/.test(nameOf(route)))",
    reason: 'A viewer, who may read the rules, may now also read whether unmatched topics are denied.',
  },
  {
    file: 'e2e/careful-commands.test.ts',
    was: "'queues delete crew', 'bridges",
    is: "'queues delete crew --yes', 'bridges",
    reason: 'The deletion of jobs needs consent.',
  },
  {
    file: 'e2e/definitions.test.ts',
    was: '}}`)).stdout',
    is: "}}`, '--yes')).stdout",
    reason: 'A chain that disconnects clients needs consent.',
  },
  {
    file: 'e2e/api.test.ts',
    was: "stringContaining('auth.login')",
    is: "stringContaining('auth.requireLogins')",
    reason: 'The warning now advises the one way to require a login that the manual teaches.',
  },
];
