/** One sink and one set of rules for all tenants, and commands that find a device's tenant. */
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { freePort } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { define } from '../support/e2e/definitions.js';
import { HttpServer } from '../support/e2e/http-target.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';

const target = new HttpServer();
const topics = [{ filter: 'up/#' }];
const DENIED = 0x87;

beforeAll(() => target.start());
afterAll(() => target.remove());

async function start(more: object = {}) {
  const port = await freePort();
  const broker = new FileBroker();
  const users = ['early', 'late', 'later'].flatMap(tenant => [`${tenant}/ann`, `${tenant}/bob`]);
  const auth = { passwordFile: broker.file('passwords', passwordsOf(...users)) };
  await broker.write({ listeners: { tcp: { port }, ws: { enabled: false } }, auth, ...more }).start();
  return {
    broker,
    api: broker.api,
    client: (username: string, clientId = username.split('/')[1]!) =>
      connect(at(port), { version: 5, username, password: 'pw', clientId }),
    run: (line: string, ...more: string[]) =>
      runInProcess(
        [...line.split(' '), ...more, '--set', `node.dataDir=${broker.settings()['node.dataDir']}`],
        broker.folder,
      ),
  };
}

function expectWritten(sink: string, ...expected: string[]): Promise<void> {
  return eventually(async () => {
    const written = (await target.read(sink)).map(({ tenant, payload }) => `${tenant} ${payload}`);
    expect([...new Set(written)].sort()).toEqual(expected.sort());
  });
}

it('a stored sink collects for present and later tenants, and shows a tenant nothing of the others', async () => {
  const { broker, api, client, run } = await start();
  const early = await client('early/ann');
  const settings = {
    ...target.settings('all'),
    topics,
    allTenants: true,
    reconnectMinMs: 10,
    reconnectMaxMs: 50,
  };
  await define(broker, 'PUT /bridges/all', { settings: { ...settings, paused: true } });
  await early.publish('up/1', 'first', { qos: 1 });
  await (await client('late/ann')).publish('up/1', 'first', { qos: 1 });
  await api.send('POST /api/v1/publish?tenant=api', { topic: 'up/1', payload: 'first', qos: 1 });
  expect((await run('bridges')).stdout).toMatch(/^all +\(all\) .* paused +3 /m);

  const bound = await api.newKey('late', 'administrator', 'late');
  expect((await bound.send('GET /api/v1/bridges')).body).toEqual({ items: [], missing: [] });
  const session = `/api/v1/clients/${encodeURIComponent('$bridge/all')}`;
  expect(await bound.status(`DELETE ${session}/session`)).toBe(403);
  const explained = await bound.send(`GET ${session}/explain?topic=up/1`);
  expect([explained.status, JSON.stringify(explained.body).includes(`${target.port}`)]).toEqual([200, false]);

  await broker.kill9();
  await broker.launch();
  await define(broker, 'POST /bridges/all/pause', { paused: false });
  const first = ['api first', 'early first', 'late first'];
  await expectWritten('all', ...first);

  target.statusOf = records => (records.some(({ payload }) => `${payload}` === 'bad') ? 400 : 200);
  await (await client('early/ann')).publish('up/1', 'bad', { qos: 1 });
  await eventually(async () =>
    expect((await api.send('GET /api/v1/dead-letters')).body.items).toMatchObject([
      { tenant: 'early', source: 'all' },
    ]),
  );
  expect((await bound.send('GET /api/v1/dead-letters')).body.items).toEqual([]);
  expect((await run('dead-letters list all --tenant early --json')).stdout).toContain(
    "the broker's log has the cause",
  );
  const [{ id, reason }] = (await api.send('GET /api/v1/dead-letters/messages?source=all&tenant=early')).body
    .items;
  expect(reason).toMatch(new RegExp(`^[^4]*under the id ${id}$`));
  await eventually(async () => expect(broker.log()).toMatch(new RegExp(`early.*${id}.*answered with 400`)));
  target.statusOf = () => 200;
  expect((await run('dead-letters resend all --tenant early')).code).toBe(0);

  const deletions = ['late', 'default'].map(tenant =>
    eventually(async () =>
      expect((await api.send(`DELETE /api/v1/tenants/${tenant}`)).body).toEqual({ deleted: true }),
    ),
  );
  await Promise.all(deletions);
  expect((await api.send('GET /api/v1/clients?tenant=late')).body.items).toEqual([]);
  await (await client('late/ann')).publish('up/1', 'again', { qos: 1 });
  await expectWritten('all', ...first, 'early bad', 'late again');

  await define(broker, 'DELETE /bridges/all');
  expect((await api.send('GET /api/v1/clients?prefix=%24bridge')).body.items).toMatchObject([
    { clientId: '$bridge/dead/all' },
  ]);
});

it('rules, configured sinks and the commands about one device cover all tenants', async () => {
  const sink = (name: string, more: object) => ({
    [name]: { ...target.settings(name), topics, allTenants: true, ...more },
  });
  const { api, client, run } = await start({
    bridges: { ...sink('memory', { durable: false }), ...sink('disk', { storeQos0: true }) },
  });
  const [ann, bob] = [await client('early/ann'), await client('late/bob')];
  await bob.subscribe('news');
  // biome-ignore lint/suspicious/noTemplateCurlyInString: a placeholder of access rules
  const setRule = () => run('acl set --all-tenants', 'allow publish up/${username}');
  expect((await setRule()).stderr).toContain('1 connected client, such as bob of the tenant late.');
  await run('acl set --tenant late --user bob', 'allow all news');
  expect((await setRule()).stdout).toMatch(/^\(all\) +all +allow/m);
  await eventually(async () => expect(await ann.publish('other', 'x', { qos: 1 })).toBe(DENIED));
  const newcomer = await client('later/ann');
  await newcomer.publish('up/ann', 'own');
  expect(await newcomer.publish('up/bob', 'foreign', { qos: 1 })).toBe(DENIED);
  await bob.publish('up/bob', 'own', { qos: 1 });
  for (const name of ['memory', 'disk']) await expectWritten(name, 'later own', 'late own');
  expect((await api.send('GET /api/v1/tenants')).body.items).not.toContainEqual(
    expect.objectContaining({ name: '' }),
  );

  expect(await run('clients kick ann')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('"early", "later"'),
  });
  await Promise.all([ann.ping(), newcomer.ping()]);
  expect((await run('clients kick bob')).stdout).toContain('bob of the tenant late is disconnected');
  expect(JSON.parse((await run('clients history bob --json')).stdout)).toMatchObject({ tenant: 'late' });
  const bound = await api.newKey('early', 'viewer', 'early');
  for (const [id, items] of Object.entries({ ann: ['early'], bob: [] }))
    expect((await bound.send(`GET /api/v1/devices/${id}/tenants`)).body.items).toEqual(items);
});

it('a restore brings the rules, the sink and the backlog of every tenant', { tags: 'long' }, async () => {
  const [original, copy] = await Promise.all([start(), start()]);
  const settings = { ...target.settings('restored'), topics, allTenants: true };
  await define(original.broker, 'PUT /bridges/restored', { settings: { ...settings, paused: true } });
  await original.run('acl set --all-tenants', 'deny all private');
  for (const user of ['early/ann', 'late/ann'])
    await (await original.client(user)).publish('up/1', 'before', { qos: 1 });
  const file = join(original.broker.folder, 'backup');
  expect(await original.api.run('backup', file)).toMatchObject({ code: 0 });
  expect(await copy.api.run('restore', file)).toMatchObject({ code: 0 });

  // This tenant is new, and comes while the sink is still paused.
  const newcomer = await copy.client('later/ann');
  expect(await newcomer.publish('private', 'x', { qos: 1 })).toBe(DENIED);
  await newcomer.publish('up/1', 'after', { qos: 1 });
  expect(await target.read('restored')).toEqual([]);
  expect(await copy.run('bridges resume restored')).toMatchObject({ code: 0 });
  await expectWritten('restored', 'early before', 'late before', 'later after');
});
