import { describe, expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { walkSuite } from '../support/e2e/api-walk.js';
import { useBroker } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';

const RETAINED_BYTES_MAX = 10_000;
const broker = useBroker({
  set: { 'threads.mqtt': 1, 'admin.port': 0, 'limits.retainedBytesMax': RETAINED_BYTES_MAX },
});

it("the node's figures below $SYS are hidden from a key of the default tenant", async () => {
  const api = new ApiClient(broker);
  const own = await api.newKey('of-default', 'viewer', 'default');
  const [filter, topic] = ['$SYS/#', '$SYS/broker/version'].map(encodeURIComponent);
  for (const path of [
    `v1/retained/message?topic=${topic}`,
    `v1/retained?filter=${filter}`,
    'v1/retained/children?parent=$SYS',
    `v5/mqtt/retainer/messages?topic=${filter}`,
    `v5/mqtt/retainer/message/${topic}`,
  ]) {
    await eventually(async () => expect(await api.status(`GET /api/${path}`), path).toBe(200));
    expect(await own.status(`GET /api/${path}`), path).toBe(403);
  }
  expect((await own.send('GET /api/v1/retained/children')).body.items).toEqual([]);
});

it.each([0, 1])(
  'a message of QoS %i is refused if a quota or a limit keeps it from being retained',
  async qos => {
    const api = new ApiClient(broker);
    const retain = (tenant: string, topic: string, payload: string) =>
      api.status(`POST /api/v1/publish?tenant=${tenant}`, { topic, payload, qos, retain: true });
    await api.send(`PUT /api/v1/tenants/small${qos}`, { quotas: { retainedMessagesMax: 1 } });
    expect([await retain(`small${qos}`, 'a', 'x'), await retain(`small${qos}`, 'b', 'x')]).toEqual([
      200, 503,
    ]);
    expect(await retain('large', 'a', 'x'.repeat(RETAINED_BYTES_MAX))).toBe(503);
  },
);

it('takes the tenant in the query or the body, and refuses any other way', async () => {
  const api = new ApiClient(broker);
  const message = { topic: 'ways', payload: 'x', qos: 1, retain: true };
  await api.send('POST /api/v1/publish', message);
  await api.send('POST /api/v5/publish', { ...message, tenant: 'ways', clientid: 'deprecated' });
  expect((await api.send('DELETE /api/v1/retained?filter=ways&tenant_id=ways')).body.error).toBe(
    'this route does not use the query parameter "tenant_id"; it takes filter, cursor, tenant',
  );
  expect(
    (await api.send('POST /api/v5/publish/bulk', [{ ...message, tenant: 'ways' }])).body.message,
  ).toContain('"0.tenant"');
  expect((await api.send('DELETE /api/v1/retained?filter=ways', { tenant: 'ways' })).body).toEqual({
    deleted: 1,
  });
  expect((await api.send('DELETE /api/v1/retained?filter=ways')).body).toEqual({ deleted: 1 });
  expect(
    (await api.send('POST /api/v1/keys?tenant=ways', { name: 'ways', role: 'viewer' })).body.tenant,
  ).toBe('ways');
});

it('reads TENANT/USER as a login, and warns of users that no listener consults', async () => {
  const api = new ApiClient(broker);
  const put = async (query: string) =>
    (await api.send(`PUT /api/v1/access-rules/users/acme%2Fbob${query}`, { rules: [] })).body;
  for (const query of ['', '?tenant=acme'])
    expect(await put(query)).toMatchObject({
      tenant: 'acme',
      name: 'bob',
    });
  expect(await put('?tenant=default')).toMatchObject({
    tenant: 'default',
    name: 'acme/bob',
    warnings: [expect.stringContaining('whole name')],
  });
  // The record with the whole name goes first, so that rules of earlier releases can be deleted.
  for (const status of [204, 204, 404])
    expect(await api.status('DELETE /api/v1/access-rules/users/acme%2Fbob')).toBe(status);
  const own = await api.newKey('of-beta', 'administrator', 'beta');
  expect((await own.send('PUT /api/v1/access-rules/users/acme%2Fbob', { rules: [] })).body.tenant).toBe(
    'beta',
  );
  expect((await api.send('PUT /api/v1/users/acme%2Fbob', { password: 'secret' })).body).toMatchObject({
    tenant: 'acme',
    name: 'bob',
    warnings: [expect.stringContaining('auth.requireLogins')],
  });
  const findings = JSON.stringify((await api.send('GET /cluster/doctor')).body);
  expect([/stored users have no effect/.test(findings), /stored rules/.test(findings)]).toEqual([
    true,
    false,
  ]);
});

it("lists the bans for all tenants among a tenant's, except for its own key", async () => {
  const api = new ApiClient(broker);
  const own = await api.newKey('of-banning', 'viewer', 'banning');
  await api.send('POST /api/v1/bans', { kind: 'clientId', who: 'everywhere' });
  await api.send('POST /api/v1/bans', { kind: 'clientId', who: 'here', tenant: 'banning' });
  const listed = async (caller: ApiClient) =>
    (await caller.send('GET /api/v1/bans?tenant=banning')).body.items.map(({ who }) => who);
  expect([await listed(api), await listed(own)]).toEqual([['everywhere', 'here'], ['here']]);
});

it.each([
  ['clients?prefix=sensor-*', 'no wildcard'],
  ['clients?node=zz', 'No node is called "zz"'],
  ['clients?address=10.0.0.0/33', 'not one IP address'],
  ['clients?client_id=a', '"client_id"'],
  ['subscriptions?filter=a/%23/b', 'The filter'],
])('says why %s cannot be understood', async (search, words) => {
  expect((await new ApiClient(broker).send(`GET /api/v1/${search}`)).body.warnings).toEqual([
    expect.stringContaining(words),
  ]);
});

it('finds clients by an address or a range', async () => {
  await connect(broker, { version: 5, clientId: 'in-range' });
  const counts = {
    '127.0.0.1': 1,
    '127.0.0.0/8': 1,
    '::ffff:7f00:0/120': 1,
    '127.0.0.2/31': 0,
    '10.0.0.0/8': 0,
  };
  for (const [range, count] of Object.entries(counts)) {
    const { body } = await new ApiClient(broker).send(`GET /api/v1/clients?prefix=in-range&address=${range}`);
    expect([body.items.length, body.warnings], range).toEqual([count, undefined]);
  }
});

it("refuses a tenant's key any change to a bridge", async () => {
  const own = await new ApiClient(broker).newKey('of-bridged', 'administrator', 'bridged');
  const id = encodeURIComponent('$bridge/cloud');
  const requests: [string, unknown?][] = [
    [`POST /api/v1/clients/${id}/kick`],
    [`DELETE /api/v1/clients/${id}/session`],
    [`POST /api/v1/clients/${id}/subscribe`, { subscriptions: [{ filter: '#' }] }],
    [`POST /api/v1/clients/${id}/unsubscribe`, { filters: ['#'] }],
    [`DELETE /api/v5/clients/${id}`],
    [`POST /api/v5/clients/${id}/subscribe`, { topic: '#' }],
    [`POST /api/v5/clients/${id}/unsubscribe/bulk`, [{ topic: '#' }]],
    ['POST /api/v5/clients/kickout/bulk', ['$bridge/cloud']],
  ];
  for (const [line, body] of requests) expect(await own.status(line, body), line).toBe(403);
});

it('lets commands take other verbs and a bare address, and warns of a new tenant', async () => {
  const api = new ApiClient(broker);
  const published = await api.run(
    'publish',
    'a',
    'b',
    '-q',
    '1',
    '-r',
    '--tenant',
    'acmee',
    '--url',
    new URL(api.url).host,
  );
  expect(published).toMatchObject({ code: 0, stderr: expect.stringContaining('The tenant "acmee" is new') });
  expect((await api.run('keys', 'add', 'guessed')).stdout).toMatch(/^guessed:/);
});

walkSuite(() => broker);

describe('a parameter that its route does not use', () => {
  const message = { topic: 'a', payload: 'x' };

  it.each<[string, object?]>([
    ['POST /api/v1/publish?_=1700000000', message],
    ['POST /api/v1/publish?tenant=extras&tenant_id=extras', message],
    ['POST /api/v1/config/reload?tenant=default'],
    ['PUT /api/v1/tenants/extras?tenant=extras', {}],
    ['DELETE /api/v1/retained?filter=none&_=1'],
    ['POST /api/v5/publish', { ...message, client_id: 'backend' }],
    ['POST /api/v5/publish/bulk', [{ ...message, retained: false }]],
  ])('gets a warning in %s', async (line, body) => {
    const { status, headers } = await new ApiClient(broker).send(line, body);
    expect([status < 300, headers.warning]).toEqual([true, expect.stringContaining('does not use')]);
  });

  it('does not keep a program for EMQX from sending back the queue that it has read', async () => {
    const api = new ApiClient(broker);
    const queue = { name: 'crew', topic_filter: 'jobs/#', dispatch_strategy: 'random' };
    const { body } = await api.send('POST /api/v5/queues', queue);
    expect(await api.status('PUT /api/v5/queue/crew', body)).toBe(200);
    expect(await api.status('DELETE /api/v5/queue/crew')).toBe(204);
  });

  it.each<[string, string, object?]>([
    ['POST /api/v5/publish?tennant=acme', 'tennant', message],
    ['POST /api/v1/bans?tenant_id=default', 'tenant_id', { kind: 'user', who: 'x' }],
    ['POST /api/v1/bans?seconds=5', 'seconds', { kind: 'user', who: 'x' }],
    ['POST /api/v1/config/reload?tenant=acme', 'tenant'],
    ['POST /api/v1/kick?node=b', 'node', { filter: { all: true } }],
    ['POST /cluster/leave', 'name', { name: 'b' }],
    ['POST /kv/map/delete', 'expect', { key: 'a', expect: 1 }],
    ['DELETE /api/v1/users/ann?dry_run=true', 'dry_run'],
    ['DELETE /api/v5/banned?who=ann', 'who'],
    [
      'PUT /api/v1/access-rules/all',
      'ipaddr',
      { rules: [{ permission: 'allow', action: 'all', topic: '#', ipaddr: '::1' }] },
    ],
  ])('stops %s, which "%s" was meant to limit', async (line, name, sent) => {
    const { status, body } = await new ApiClient(broker).send(line, sent);
    expect([status, body.error ?? body.message]).toEqual([400, expect.stringContaining(`"${name}"`)]);
  });
});

it('the OpenAPI document leaves the lists of names open in responses, and closed in requests', async () => {
  const { schemas } = (await new ApiClient(broker).send('GET /api/v1/openapi.json')).body.components;
  for (const name of ['GetAlarmsResult', 'GetBridgesResult', 'PostPublishResult', 'Queue'])
    expect(JSON.stringify(schemas[name]), name).not.toContain('"enum"');
  expect(schemas.ApiKey.properties.role['x-extensible-enum']).toContain('viewer');
  expect(schemas.PostKeysBody.properties.role.enum).toContain('viewer');
});
