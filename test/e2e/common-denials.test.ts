/** A denial for all tenants also binds a tenant's API keys and job queues. */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { callWithBytes, streamAdmin } from '../../src/admin/api/io/client.js';
import { messagesIn } from '../../src/integrations/archive/slices.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { useBroker } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { recordingSince } from '../support/unit/integrations/archive/traffic.js';

const broker = useBroker({
  set: {
    'threads.mqtt': 1,
    'admin.port': 0,
    'archive.filters': '#',
    'events.deliveryTopics': 'data/#',
    'features.sparkplugAware': true,
  },
});
const DENIED = { status: 403, body: { error: expect.stringContaining('for all tenants forbids this key') } };
let operator: ApiClient;
let tenant: ApiClient;

const publish = (topic: string, more = {}) =>
  operator.send('POST /api/v1/publish', { topic, payload: '7', qos: 1, ...more });

beforeAll(async () => {
  operator = new ApiClient(broker);
  tenant = await operator.newKey('customer', 'administrator', 'default');
  await recordingSince(operator);
  // The tenant has declared these queues before the rules.
  const queues = { early: { filter: 'jobs/#', deadLetterTopic: 'firmware/x' }, all: { filter: 'data/#' } };
  for (const [name, queue] of Object.entries(queues))
    expect(await tenant.status(`PUT /api/v1/queues/${name}`, { ...queue, attemptsMax: 1 })).toBe(200);
  // The queue of this session keeps taking the topics that the rules will deny.
  const sleeper = await connect(broker, { version: 4, clientId: 'sleeper', clean: false });
  await sleeper.subscribe('data/#', { qos: 1 });
  await sleeper.disconnect();
  const lines = [
    'deny publish firmware/#',
    'deny subscribe data/secret/#',
    'deny subscribe spBv1.0/secret/#',
    'allow all #',
    'allow all $queue/#',
  ];
  expect(
    (await operator.run('acl', 'set', '--force', '--all-tenants', ...lines, 'allow all $dead-letters/#'))
      .code,
  ).toBe(0);
});

afterAll(async () => {
  for (const name of ['early', 'all', 'spy', 'plain', 'births'])
    await operator.send(`DELETE /api/v1/queues/${name}`);
  await operator.send('DELETE /api/v1/delayed?filter=%23');
  await operator.send('DELETE /api/v1/clients/sleeper/session');
});

it('refuses a bound key every way to publish to a denied topic', async () => {
  const message = { topic: 'firmware/x', payload: 'evil' };
  const requests: [string, unknown?][] = [
    ['POST /api/v1/publish', message],
    ['POST /api/v1/publish', { ...message, topic: '$delayed/1/firmware/x' }],
    ['POST /api/v1/publish/bulk', { messages: [{ ...message, topic: 'other' }, message] }],
    ['POST /api/v1/request', message],
    ['POST /api/v1/request', { topic: 'other', responseTopic: 'data/secret/1' }],
    ['PUT /api/v1/queues/late', { filter: 'late', deadLetterTopic: 'firmware/x' }],
    ['DELETE /api/v1/retained?filter=%23'],
    ['DELETE /api/v1/retained/stale?filter=firmware/x&olderThanSeconds=1'],
    ['POST /api/v5/publish', message],
    ['POST /api/v5/publish/bulk', [message]],
    ['DELETE /api/v5/mqtt/retainer/messages'],
    ['DELETE /api/v5/mqtt/retainer/message/firmware%2Fx'],
    [
      'PUT /api/v1/definitions/bridges/own',
      { settings: { url: 'mqtt://127.0.0.1:1', topics: [{ filter: '#' }] } },
    ],
  ];
  for (const [line, body] of requests) expect([line, await tenant.status(line, body)]).toEqual([line, 403]);
  expect(await tenant.send('POST /api/v1/publish', message)).toMatchObject(DENIED);
  expect(await tenant.status('POST /api/v1/publish', { ...message, topic: 'other' })).toBe(200);
  expect(await tenant.status('DELETE /api/v1/retained?filter=other')).toBe(200);
  expect((await publish('firmware/x')).status).toBe(200);
});

it('shows a bound key no message of a denied topic', async () => {
  const key = { name: 'viewer', role: 'viewer', tenant: 'default' };
  const port = {
    url: operator.url,
    token: `viewer:${(await operator.send('POST /api/v1/keys', key)).body.secret}`,
  };
  const lines = streamAdmin<{ topic?: string }>(port, 'GET', '/api/v1/trace?clientId=meter');
  const trace = lines[Symbol.asyncIterator]();
  await trace.next();
  const device = await connect(broker, { version: 5, clientId: 'meter' });
  for (const topic of ['data/secret', 'data/open']) {
    await device.publish(topic, '7', { qos: 1, retain: true });
    await device.publish(`$delayed/3600/${topic}`, '7', { qos: 1 });
  }
  let event: { topic?: string };
  do event = (await trace.next()).value;
  while (event.topic === undefined);
  expect(event.topic).toBe('data/open');
  await trace.return!();

  const topicsOf = async (api: ApiClient, path: string): Promise<string[]> => {
    const { items } = (await api.send(`GET /api/v1/${path}`)).body;
    const messages = items.map(item => item.message ?? item).filter(item => item.payloadBase64);
    return messages.map(({ topic }) => topic).sort();
  };
  const lists = ['retained', 'retained/children?parent=data', 'delayed', 'archive/messages?filter=data/%23'];
  for (const path of [...lists, 'clients/$bridge%2Fqueue%2Fall/queue']) {
    await eventually(async () =>
      expect(await topicsOf(operator, path)).toEqual(['data/open', 'data/secret']),
    );
    expect([path, await topicsOf(tenant, path)]).toEqual([path, ['data/open']]);
  }
  const { id } = (await operator.send('GET /api/v1/delayed?filter=data/secret')).body.items[0];
  for (const path of [
    'v1/retained/message?topic=data/secret',
    'v1/trace/payload?topic=data/secret&node=a&id=any',
    `v1/delayed/${id}`,
    'v1/archive/series?topic=data/secret',
    'v5/mqtt/retainer/message/data%2Fsecret',
    `v5/mqtt/delayed/messages/a/${id}`,
  ])
    expect([path, await tenant.status(`GET /api/${path}`)]).toEqual([path, 403]);
  const [, entries] = await callWithBytes(port, 'GET /api/v1/archive/export', {});
  expect(
    messagesIn(entries)
      .map(({ topic }) => topic)
      .filter(topic => topic.startsWith('data')),
  ).toEqual(['data/open']);
});

it('names no denied topic to a bound key, in any list or cursor', async () => {
  await publish('data/secret/a/b', { retain: true });
  await publish('data/visible', { retain: true });
  const textOf = async (api: ApiClient, path: string) => {
    const { status, body } = await api.send(`GET /api/${path}`);
    expect([path, status]).toEqual([path, 200]);
    return JSON.stringify(body) + Buffer.from(body.cursor ?? '', 'base64url');
  };
  for (const path of [
    'v5/mqtt/retainer/messages',
    'v5/mqtt/delayed/messages',
    'v1/retained?filter=data/%23&limit=1',
    'v1/retained/children?parent=data',
    'v1/retained/children?parent=data&limit=1',
    'v1/retained/children?parent=data/secret',
    'v1/queues',
    'v1/queues/all',
    'v1/archive/timeline?clientId=sleeper',
  ]) {
    await eventually(async () => expect(await textOf(operator, path), path).toContain('secret'));
    expect.soft(await textOf(tenant, path), path).not.toContain('secret');
  }
  for (const list of ['retained?filter=data/%23', 'retained/children?parent=data']) {
    const { cursor } = (await tenant.send(`GET /api/v1/${list}&limit=1`)).body;
    const { items } = (await tenant.send(`GET /api/v1/${list}&cursor=${cursor}`)).body;
    expect(items).toMatchObject([{ topic: 'data/visible' }]);
  }
  expect(
    (await tenant.send('GET /api/v5/mqtt/retainer/messages?topic=data/%23&limit=1&page=2')).body,
  ).toMatchObject({
    data: [{ topic: 'data/visible' }],
    meta: { count: 2, hasnext: false },
  });
});

it('lets no job queue carry a message past a denial', async () => {
  const listener = await connect(broker, { version: 5 });
  await listener.subscribe(['firmware/#', '$dead-letters/#'], { qos: 1 });
  const worker = await connect(broker, { version: 5 });
  await worker.subscribe('$queue/all', { qos: 1 });
  await publish('data/last');
  for (let topic = ''; topic !== 'data/last';) {
    topic = (await worker.receive()).topic;
    expect(topic).not.toBe('data/secret');
  }
  await worker.disconnect();

  for (const [name, filter, topic] of [
    ['early', 'jobs/#', 'jobs/1'],
    ['spy', 'data/secret/#', 'data/secret/1'],
    ['plain', 'plain', 'plain'],
  ]) {
    const deadLetterTopic = name === 'early' ? 'firmware/x' : undefined;
    await operator.send(`PUT /api/v1/queues/${name}`, { filter, deadLetterTopic, ageSecondsMax: 1 });
    await publish(topic);
    const letters = `GET /api/v1/dead-letters/messages?source=queue/${name}`;
    await eventually(async () => expect((await operator.send(letters)).body.items).toHaveLength(1));
    expect((await tenant.send(letters)).body.items).toHaveLength(name === 'spy' ? 0 : 1);
  }
  expect((await listener.receive()).topic).toBe('$dead-letters/queue/plain');
});

it('reveals no denied Sparkplug birth through its certificate', async () => {
  const filter = '$sparkplug/certificates/#';
  const listener = await connect(broker, { version: 5 });
  await listener.subscribe('$dead-letters/queue/births', { qos: 1 });
  expect(await tenant.status('PUT /api/v1/queues/births', { filter, ageSecondsMax: 1 })).toBe(200);
  const node = await connect(broker, { version: 5 });
  for (const group of ['secret', 'open']) await node.publish(`spBv1.0/${group}/NBIRTH/n`, group, { qos: 1 });
  const topicsOf = async (api: ApiClient) =>
    (await api.send(`GET /api/v1/retained?filter=${encodeURIComponent(filter)}`)).body.items.map(
      ({ topic }) => topic,
    );
  await eventually(async () => expect(await topicsOf(operator)).toHaveLength(2));
  expect.soft(await topicsOf(tenant)).toEqual(['$sparkplug/certificates/spBv1.0/open/NBIRTH/n']);
  expect(String((await listener.receive()).payload)).toBe('open');
});
