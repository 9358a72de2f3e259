/** Generated setups travel through `shoalmq export` and `shoalmq apply`, from one node to an empty cluster of three. */
import { afterAll, expect, it } from 'vitest';
import { stringify } from 'yaml';
import { escaped } from '../../../src/broker/config/variables.js';
import { type Broker, useBroker } from '../../support/e2e/broker.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { cases, randomFor } from '../../support/seed.js';
import { runInProcess } from '../../support/unit/program/cli/in-process.js';

const LOGS_AUDIT = { 'log.level': 'info' };
const source = useBroker({ set: { 'admin.port': 0, 'threads.mqtt': 1 } });
const hosts = useCluster(LOGS_AUDIT);

// The bridges and queues of the last setup have sessions, which must end with them.
afterAll(() => run(source, ['apply', '-', '--prune', '--yes'], 'tenants: {}'));

/** YAML, a URL or JavaScript would each misread some of these names. */
const NAMES = [
  'acme',
  'Acme',
  '007',
  '1e3',
  'null',
  'no',
  'a b',
  'a: b',
  '#x',
  '*y',
  'Köln',
  '__proto__',
  `$${'{HOME}'}`,
  '50%',
  '..',
];
const SECRET = `s3cret ${'x'.repeat(32)}`;
const URL = 'http://127.0.0.1:1/s3cret';
const ENV = new Proxy<NodeJS.ProcessEnv>(
  {},
  {
    get: (_, name) =>
      /^(BRIDGES|AUTH)_/.test(String(name)) ? (String(name).endsWith('URL') ? URL : SECRET) : undefined,
  },
);

function generate(round: number): string {
  const random = randomFor(`setup ${round}`);
  const pick = <Item>(items: readonly Item[]) => items[random.below(items.length)]!;
  const some = <Item>(items: readonly Item[]) => items.filter(() => random.chance(0.4));
  const maybe = (fields: object) => Object.fromEntries(some(Object.entries(fields)));
  const tenants = ['default', ...some(NAMES)];
  const rules = () =>
    some([
      'deny publish retain=true a/#',
      `deny all ${pick(NAMES)}x`.replace(/#/, ''),
      `allow subscribe qos=0,1 $${'{clientid}'}/#`,
      'allow all #',
    ]);
  const targets = () => [
    {
      url: 'mqtt://127.0.0.1:1',
      username: pick(NAMES),
      password: SECRET,
      ...maybe({ version: '3.1.1', inflightMax: 100, cleanStart: true }),
    },
    { url: URL, ...maybe({ headers: { B: SECRET, A: SECRET }, gzip: true, lingerMs: '2s' }) },
    {
      url: ['kafka://127.0.0.1:1/a', 'kafka://127.0.0.1:2/a'],
      ...maybe({ kafkaKey: 'clientid', sparkplugRebirth: false }),
    },
  ];
  const setup = {
    tenants: new Map(
      tenants.map(name => [
        name,
        maybe({
          quotas: { connectionsMax: random.below(99), queuedBytesMax: '5MB' },
          limits: { qosMax: 1 },
          features: { retain: false },
        }),
      ]),
    ),
    accessRules: tenants.flatMap(tenant =>
      some([{}, { user: pick(NAMES) }, { client: pick(NAMES) }]).map(whom => ({
        tenant,
        ...whom,
        rules: rules(),
      })),
    ),
    users: some(tenants).map(tenant => ({ tenant, name: 'ann', password: SECRET })),
    auth: maybe({
      login: [
        { kind: 'users' },
        { kind: 'jwt', secret: SECRET, ...maybe({ issuer: [pick(NAMES)], leewaySeconds: 0 }) },
      ],
      rights: [{ kind: 'rules' }],
    }),
    bridges: Object.fromEntries([
      ...some(tenants).map((tenant, at) => [
        `b${round}-${at}`,
        { tenant, ...pick(targets()), topics: [{ filter: 'a/#', ...maybe({ qos: random.below(3) }) }] },
      ]),
      ...some([['all', { allTenants: true, url: URL, topics: [{ filter: '#' }] }]]),
    ]),
    queues: new Map(
      some(tenants).map(tenant => [
        `${tenant}/crew`,
        {
          filter: 'jobs/#',
          ...maybe({ attemptsMax: 5, bytesMax: '1MiB', whenFull: 'refuse', order: 'topic' }),
        },
      ]),
    ),
    devices: {
      rules: some(tenants).map(tenant => ({
        tenant,
        ...maybe({ prefix: '0012' }),
        ...pick([{ exempt: true }, { periodSeconds: '1h' }]),
      })),
    },
    archive: {
      tenants: some(tenants).map(tenant => ({
        tenant,
        filters: ['a/#'],
        ...maybe({ keepDays: pick([7, 30]) }),
      })),
    },
  };
  return escaped(stringify(setup));
}

async function run(broker: Broker, args: string[], input = ''): Promise<string> {
  const node = ['--set', `node.dataDir=${broker.settings()['node.dataDir']}`];
  const { code, stdout, stderr } = await runInProcess([...args, ...node], broker.dataDir, input, ENV);
  expect(code, `${stderr}\n${input}`).toBe(0);
  return stdout;
}

it.each(Array.from({ length: cases(3) }, (_, round) => round))(
  'setup %i is exported as it was applied, and applied only once',
  async round => {
    const [first, second, third] = hosts.map(({ broker }) => broker);
    const written = generate(round);
    await run(source, ['apply', '-', '--prune', '--yes'], written);
    const text = await run(source, ['export', '--users']);
    expect(text).not.toContain('s3cret');
    await run(first, ['apply', '-', '--prune', '--yes'], text);
    await eventually(async () => expect(await run(second, ['export', '--users'])).toBe(text));
    for (const file of [text, written])
      expect(await run(third, ['apply', '-', '--prune'], file)).toBe('there are no differences\n');
    expect(third.log()).not.toContain('"audit":true');
  },
);
