/** Each case provokes a refusal, applies exactly what its remedy names, and then succeeds. */
import { beforeAll, expect, it, onTestFinished } from 'vitest';
import { secretOf } from '../../src/broker/auth/io/password-edit.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { useBroker } from '../support/e2e/broker.js';
import { type ConnectOptions, connect, type TestClient } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';

const broker = useBroker({
  set: { 'threads.mqtt': 1, 'admin.port': 0, 'auth.login': '[{kind: users}]', 'auth.anonymous': true },
});
const api = new ApiClient(broker);
const HASH = await secretOf('sesame', 'argon2');

async function run(...args: string[]): Promise<void> {
  const node = ['--set', `node.dataDir=${broker.settings()['node.dataDir']}`];
  const { code, stderr } = await runInProcess([...args, ...node], broker.dataDir);
  expect(code, stderr).toBe(0);
}

let tenantCount = 0;

/** A tenant of its own for one case, with the users ann and bob. They may use only the topics below `open`. */
class Tenant {
  readonly name = `t${++tenantCount}`;
  private readonly rules: string[] = [];

  async create(...settings: string[]): Promise<this> {
    const users = ['ann', 'bob'].map(name => ({ tenant: this.name, name, hash: HASH }));
    await api.send('POST /api/v1/users/import', { users });
    for (const user of ['ann', 'bob'])
      await (await eventually(() => this.logIn({ clientId: 'probe' }, user))).disconnect();
    if (settings.length > 0) await this.set(...settings);
    return this;
  }

  set(...settings: string[]) {
    return run('tenants', 'set', this.name, ...settings, '--yes');
  }

  /** Runs the command of a remedy that begins with these words. */
  follow(remedy: string, words: string, fill: (command: string) => string) {
    const command = new RegExp(`"shoalmq (${words}[^"]*)"`).exec(remedy)![1];
    return run(...fill(command).split(' '));
  }

  /** Gives the rules that a text names to ann, or to all clients. */
  addRules(text: string, subject = ['--user', 'ann']) {
    this.rules.push(...Array.from(text.matchAll(/"(allow [^"]+)"/g), ([, rule]) => rule));
    return run('acl', 'set', '--tenant', this.name, ...subject, ...this.rules, '--yes');
  }

  logIn(more: ConnectOptions = {}, user = 'ann') {
    const login = { username: `${this.name}/${user}`, password: 'sesame' };
    return connect(broker, { version: 5, clientId: `${this.name}-lamp`, ...login, ...more });
  }

  /** Waits until `act` is refused, and returns all that the list says about it. */
  async refusalOf(act: () => Promise<unknown>): Promise<string> {
    await eventually(() => expect(act()).rejects.toThrow());
    return eventually(async () => {
      const { items } = (await api.send(`GET /api/v1/refusals?contains=${this.name}-`)).body;
      const [{ cause, remedy, clients }] = items;
      return [cause, remedy, clients[0].detail].join(' ');
    });
  }
}

type Act = (client: TestClient) => Promise<unknown>;

/** The broker answers some packets by closing the connection, which throws too. */
const publishes =
  (topic: string, options = {}, payload = 'x'): Act =>
  async client =>
    expect(await client.publish(topic, payload, { qos: 1, ...options })).toBeLessThan(0x80);
const subscribes =
  (filters: string | string[], options = {}): Act =>
  async client =>
    expect(Math.max(...(await client.subscribe(filters, { qos: 1, ...options })))).toBeLessThan(0x80);
const connects: Act = async () => undefined;

beforeAll(() => run('acl', 'set', '--all-tenants', 'allow all open/#', 'allow all $delayed/+/open/#'));

it.each([
  ['a message', publishes('home/lamp')],
  ['a delayed message', publishes('$delayed/60/home/lamp')],
  ['a filter', subscribes('home/+/state')],
  ['a shared filter', subscribes('$share/crew/home/#')],
  ['an ordered shared filter', subscribes('$oshare/crew/home/#')],
])('the rule that is named for %s allows it', async (_, act) => {
  const tenant = await new Tenant().create();
  const attempt = async () => act(await tenant.logIn());
  await tenant.addRules(await tenant.refusalOf(attempt));
  await eventually(attempt);
});

it.each<[string, string, Act, ConnectOptions?]>([
  ['limits.packetBytesMax=1024', '9000', publishes('open/a', {}, 'x'.repeat(2_000))],
  ['limits.topicLevelsMax=2', '3', publishes('open/a/b')],
  ['limits.topicLevelsMax=2', '3', subscribes('open/a/b')],
  ['limits.topicLevelBytesMax=16', '17', subscribes(`open/${'a'.repeat(17)}`)],
  ['limits.delayedBytesMax=1', '9000', publishes('$delayed/60/open/a')],
  ['limits.topicAliasMax=1', '2', publishes('open/a', { properties: { topicAlias: 2 } })],
  ['limits.qosMax=1', '2', publishes('open/a', { qos: 2 })],
  ['limits.subscriptionsPerSessionMax=1', '2', subscribes(['open/a', 'open/b'])],
  ['limits.clientIdBytesMax=23', '99', connects, { clientId: 'long-'.repeat(9) }],
  ['limits.willBytesMax=64', '999', connects, { will: { topic: 'open/a', payload: Buffer.alloc(200) } }],
  ['features.retain=false', 'true', publishes('open/a', { retain: true })],
  ['features.wildcards=false', 'true', subscribes('open/#')],
  ['features.sharedSubscriptions=false', 'true', subscribes('$share/crew/open/a')],
  ['features.subscriptionIdentifiers=false', 'true', subscribes('open/a', { id: 1 })],
  ['features.mqtt311=false', 'true', connects, { version: 4 }],
  ['quotas.connectionsMax=0', '9', connects],
  ['quotas.subscriptionsMax=0', '9', subscribes('open/a')],
])('the key that is named for %s admits the client at %s', async (setting, value, act, options = {}) => {
  const tenant = await new Tenant().create(setting);
  const clientId = `${tenant.name}-${options.clientId ?? ''}`;
  const attempt = async () => act(await tenant.logIn({ ...options, clientId }));
  const [key] = setting.split('=');
  expect(await tenant.refusalOf(attempt)).toContain(key.split('.')[1]);
  await tenant.set(`${key}=${value}`);
  await eventually(attempt);
});

it.each([
  ['tenants suspend TENANT', 'tenants resume', 'TENANT'],
  ['ban add client TENANT-lamp --tenant TENANT', 'ban remove', 'client TENANT-lamp --tenant TENANT'],
])('after "%s", the command that is named admits the client', async (cause, words, rest) => {
  const tenant = await new Tenant().create();
  const filled = (line: string) => line.replaceAll('TENANT', tenant.name);
  await run(...filled(cause).split(' '));
  const remedy = await tenant.refusalOf(() => tenant.logIn());
  await tenant.follow(remedy, words, command => filled(`${command} ${rest}`));
  await eventually(() => tenant.logIn());
});

it.each(['clients pass-sessions', 'clients kick', 'features.takeoverByOtherUsers'])(
  '%s lets another user have a client id',
  async words => {
    const tenant = await new Tenant().create();
    const stored = { clean: false, expiry: 600 };
    await (await tenant.logIn(stored)).disconnect();
    const remedy = await tenant.refusalOf(() => tenant.logIn(stored, 'bob'));
    const fill = (command: string) =>
      `${command.replace('OLD', 'ann').replace('NEW', 'bob').replace('ID', `${tenant.name}-lamp`)} --tenant ${tenant.name}`;
    expect(remedy).toContain(words);
    await (words.startsWith('features') ? tenant.set(`${words}=true`) : tenant.follow(remedy, words, fill));
    await eventually(() => tenant.logIn(stored, 'bob'));
  },
);

it('the rule that is named opens one tenant while all deny unmatched topics', async () => {
  const [tenant, other] = [await new Tenant().create(), await new Tenant().create()];
  const { status, body } = await api.send(`DELETE /api/v1/access-rules/unmatched?tenant=${tenant.name}`);
  expect(status).toBe(409);
  await tenant.addRules(body.error, []);
  await eventually(async () => publishes('any')(await tenant.logIn()));
  expect(await (await other.logIn()).publish('any', '', { qos: 1 })).toBe(0x87);
});

async function withJob(settings = {}): Promise<Tenant> {
  const tenant = await new Tenant().create();
  await api.send(`PUT /api/v1/queues/crew?tenant=${tenant.name}`, { filter: 'jobs/#', ...settings });
  onTestFinished(async () => void (await api.send(`DELETE /api/v1/queues/crew?tenant=${tenant.name}`)));
  await api.send(`POST /api/v1/publish?tenant=${tenant.name}`, { topic: 'jobs/1', payload: 'x', qos: 1 });
  return tenant;
}

function remedyFor({ name }: Tenant, what: string): Promise<string> {
  return eventually(async () => {
    const { findings } = (await api.send('GET /api/v1/status')).body;
    return findings.find(one => one.what.includes(`tenant ${name} ${what}`)).remedy;
  });
}

it.each([
  ['no rule', '$share/crew/jobs/#', ''],
  ['no rule', '$queue/crew', ''],
  ['no rule', '$share/crew/jobs/1', ''],
  ['the right to read', '$share/crew/jobs/#', '"allow subscribe jobs/#"'],
])(
  'the rules that are named give jobs to a worker with %s that subscribes to %s',
  async (_, filter, present) => {
    const tenant = await withJob();
    if (present) await tenant.addRules(present);
    await tenant.addRules(await tenant.refusalOf(async () => subscribes(filter)(await tenant.logIn())));
    const worker = await tenant.logIn();
    await eventually(() => subscribes(filter)(worker));
    await worker.receive({ topic: 'jobs/1' });
  },
);

it('the rule that is named gives a job to a worker that may join its queue, but not read', LONG, async () => {
  const tenant = await withJob();
  await tenant.addRules('"allow subscribe $queue/crew"');
  const worker = await tenant.logIn();
  await eventually(() => subscribes('$share/crew/jobs/#')(worker));
  await tenant.addRules(await remedyFor(tenant, 'can take its oldest job'));
  await worker.receive({ topic: 'jobs/1' });
});

it('the key that is named lets a full queue take a job', async () => {
  const tenant = await withJob({ messagesMax: 1 });
  const key = /raise the queue's (\w+)/.exec(await remedyFor(tenant, 'is full'))![1];
  await api.send(`PUT /api/v1/queues/crew?tenant=${tenant.name}`, { filter: 'jobs/#', [key]: 9 });
  await eventually(async () => {
    await api.send(`POST /api/v1/publish?tenant=${tenant.name}`, { topic: 'jobs/2', payload: 'x', qos: 1 });
    const [{ depth }] = (await api.send(`GET /api/v1/queues?tenant=${tenant.name}`)).body.items;
    expect(depth.messages).toBeGreaterThan(1);
  });
});
