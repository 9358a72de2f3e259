/** The tests of earlier releases that today's build must pass, and the exceptions. Add each release here. */
import {
  EIGHTH_RELEASE,
  FIFTH_RELEASE,
  FIRST_RELEASE,
  FOURTH_RELEASE,
  NINTH_RELEASE,
  SECOND_RELEASE,
  SEVENTH_RELEASE,
  SIXTH_RELEASE,
  TENTH_RELEASE,
  THIRD_RELEASE,
} from '../old-releases.js';

export interface Release {
  readonly version: string;
  readonly commit: string;
  /** Files below `test`. One whose checks a later release has kept need only be listed there. */
  readonly suites: readonly string[];
  /** The page that a test compares with `config-keys`. It is replaced by today's table. */
  readonly keysPage?: string;
  readonly exceptions: readonly Exception[];
}

/** An exception replaces one text in a test, so the rest of that test still runs. */
interface Exception {
  readonly file: string;
  readonly was: string;
  readonly is: string;
  readonly reason: string;
}

/** Sentences for people are not among the names that stay. The exit code and the error code are still checked. */
function reworded(version: string, file: string, was: string, is: string): Exception {
  return { file, was, is, reason: `Release ${version} has reworded the message.` };
}

const NEW_ROUTES: Exception = {
  file: 'e2e/api-walk.ts',
  was: "openapi.json')).body);",
  is: "openapi.json')).body).filter(one => ROUTES.map(nameOf).includes(nameOf(one)));",
  reason: 'Later releases add routes. Each route of this release must still exist.',
};

const HIDDEN_REFUSAL: Exception = {
  file: 'long/clients.test.ts',
  was: "stranger', { tenant: 'acme' })).body.error).not.",
  is: "stranger', { tenant: 'acme' })).body.error).",
  reason:
    "An administrator who named a tenant was not told of a refusal. Only a tenant's key must not learn of it.",
};

const LATE_LISTENER: readonly Exception[] = [
  { was: 'import { connectAsync,', is: 'import { connect, connectAsync,' },
  { was: 'const again = connectAsync(', is: 'const again = connect(' },
].map(change => ({
  file: 'embed/broker.test.ts',
  ...change,
  reason:
    'The test listened only after an awaited connect. With any release, a busy client reads the queued message together with the CONNACK, and misses it.',
}));

const RECENT_SUITES: readonly string[] = [
  'cli/cli',
  'cli/cluster',
  'cli/import',
  'cli/kv',
  'cli/start',
  'e2e/api',
  'e2e/enhanced-auth',
  'e2e/intercept',
  'embed/broker',
  'embed/plugins',
  'embed/web-sockets',
  'long/api-port',
  'long/clients',
  'long/emqx-api',
  'plugin/hooks',
];

export const RELEASES: readonly Release[] = [
  {
    version: '0.1.0',
    commit: FIRST_RELEASE,
    suites: ['cli/cli', 'cli/kv', 'e2e/enhanced-auth', 'plugin/hooks'],
    keysPage: 'README.md',
    exceptions: [
      reworded('0.2.0', 'cli/cli.test.ts', 'Once more: ', 'Repeat the password: '),
      reworded('0.2.0', 'cli/kv.test.ts', 'begun, and not seen done yet', 'started, not finished yet'),
      reworded('0.2.0', 'cli/kv.test.ts', 'say --yes', 'add --yes'),
    ],
  },
  {
    version: '0.2.0',
    commit: SECOND_RELEASE,
    suites: ['cli/cluster', 'cli/import', 'cli/start', 'embed/broker'],
    exceptions: [
      ...LATE_LISTENER,
      {
        file: 'cli/cluster.test.ts',
        was: 'no node of a cluster runs',
        is: 'no node runs',
        reason: 'The message became wrong when standalone nodes got an administration port.',
      },
      {
        file: 'cli/start.test.ts',
        was: 'SIGHUP: files of passwords',
        is: 'SIGHUP: the configuration',
        reason: 'The message became wrong when the signal began to reload the whole configuration.',
      },
      reworded('0.3.0', 'cli/cluster.test.ts', 'acme canary=1 =9', 'acme gold=1 =9'),
      ...[
        { was: 'bind_interface eth0', is: 'max_keepalive 60' },
        { was: 'bind_interface has no match', is: 'max_keepalive binds only MQTT 5 clients' },
      ].map(change => ({
        file: 'cli/import.test.ts',
        ...change,
        reason:
          'The import left out bind_interface, and so could open a listener on other interfaces than mosquitto.',
      })),
      reworded('0.3.0', 'cli/import.test.ts', "are in ./data'", "are in ' + join(directory, 'data')"),
    ],
  },
  {
    version: '0.3.0',
    commit: THIRD_RELEASE,
    suites: ['e2e/api', 'embed/plugins', 'long/clients'],
    exceptions: [
      NEW_ROUTES,
      HIDDEN_REFUSAL,
      {
        file: 'e2e/clients-suite.ts',
        was: "'maybe shared-group'",
        is: "'yes delivered'",
        reason: 'Explain said "maybe" of the only member of a group, which gets every message.',
      },
    ],
  },
  {
    version: '0.4.0',
    commit: FOURTH_RELEASE,
    suites: RECENT_SUITES,
    exceptions: [
      NEW_ROUTES,
      HIDDEN_REFUSAL,
      ...LATE_LISTENER,
      {
        file: 'e2e/api.test.ts',
        was: 'retained: true }])).body.message,\n  ).toContain(\'"0.retained"\')',
        is: "retained: true }])).headers.warning).toContain('0.retained')",
        reason: 'A harmless field was refused, although 0.3.0 had accepted it. It now gets a warning.',
      },
      {
        file: 'e2e/api.test.ts',
        was: 'address=10.0.0.0/8',
        is: 'address=10.0.0.0/33',
        reason: 'A search for a range found nothing and warned. It now finds the clients in that range.',
      },
    ],
  },
  {
    version: '0.5.0',
    commit: FIFTH_RELEASE,
    suites: RECENT_SUITES,
    exceptions: [NEW_ROUTES, HIDDEN_REFUSAL, ...LATE_LISTENER],
  },
  {
    version: '0.6.0',
    commit: SIXTH_RELEASE,
    suites: RECENT_SUITES,
    exceptions: [NEW_ROUTES, HIDDEN_REFUSAL],
  },
  {
    version: '0.7.0',
    commit: SEVENTH_RELEASE,
    suites: RECENT_SUITES,
    exceptions: [NEW_ROUTES, HIDDEN_REFUSAL],
  },
  {
    version: '0.8.0',
    commit: EIGHTH_RELEASE,
    suites: [...RECENT_SUITES, 'e2e/definitions'],
    exceptions: [NEW_ROUTES],
  },
  {
    version: '0.9.0',
    commit: NINTH_RELEASE,
    suites: [...RECENT_SUITES, 'e2e/definitions', 'e2e/requests'],
    exceptions: [
      NEW_ROUTES,
      {
        file: 'e2e/definitions.test.ts',
        was: '{ links: [dead] }, 409);',
        is: "{ links: [{ kind: 'unknown' }] }, 400);",
        reason:
          'A chain whose server had not started yet was refused, although 0.8.0 had stored it. It now gets a warning.',
      },
      {
        file: 'e2e/requests.test.ts',
        was: "await device.publish(responseTopic, 'repeated', { qos: 1, retain: true });",
        is: '',
        reason: 'A call ignored a response that its device had retained.',
      },
    ],
  },
  {
    version: '0.10.0',
    commit: TENTH_RELEASE,
    suites: [
      ...RECENT_SUITES,
      'e2e/careful-commands',
      'e2e/definitions',
      'e2e/requests',
      'e2e/stale-retained',
    ],
    exceptions: [
      NEW_ROUTES,
      {
        file: 'e2e/past-messages.ts',
        was: '  await broker.stop();',
        is: `  await broker.stop();
          if (behindMs === 100 * DAY_MS)
            for (const name of ['ranges', 'ranges-made'])
              (await import('node:fs')).rmSync(join(broker.dataDir, 'data', name), { recursive: true });`,
        reason:
          'The test sets the time back by editing a file of the node. The time of a store no longer goes back, so it begins without one.',
      },
    ],
  },
];
