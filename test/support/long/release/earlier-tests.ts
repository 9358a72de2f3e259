/** The tests of the previous release that today's build must pass, and the exceptions. */

/** Files below `test`. */
export const SUITES: readonly string[] = [
  'e2e/api',
  'e2e/careful-commands',
  'e2e/definitions',
  'e2e/enhanced-auth',
  'e2e/intercept',
  'e2e/requests',
  'e2e/stale-retained',
  'long/api/api-port',
  'long/api/clients',
  'long/api/emqx-api',
  'unit/common/plugin/hooks',
  'unit/program/cli/cli',
  'unit/program/cli/cluster',
  'unit/program/cli/import',
  'unit/program/cli/kv',
  'unit/program/cli/start',
  'unit/program/embed/broker',
  'unit/program/embed/plugins',
  'unit/program/embed/web-sockets',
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
    file: 'support/e2e/api-walk.ts',
    was: "openapi.json')).body);",
    is: "openapi.json')).body).filter(one => ROUTES.map(nameOf).includes(nameOf(one)));",
    reason: 'This release adds routes.',
  },
];
