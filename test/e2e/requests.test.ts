/** Asks devices over HTTP on one node. long/devices/requests.test.ts has clusters, real clients and the dashboard. */
import { join } from 'node:path';
import type { IPublishPacket } from 'mqtt-packet';
import { afterEach, expect, it } from 'vitest';
import { TENANT_LOAD_MAX } from '../../src/admin/ops/requests/waiting-calls.js';
import { ApiClient, type Response } from '../support/e2e/api-client.js';
import { Broker, useBroker, useBrokers } from '../support/e2e/broker.js';
import { type ConnectOptions, connect, type TestClient, unique } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';

const LONG = { tags: ['long'] };
const broker = useBroker({ set: { 'threads.mqtt': 2, 'admin.port': 0 } });
const others = useBrokers();
const api = new ApiClient(broker);

const ask = (body: object, caller = api) =>
  caller.send('POST /api/v1/request', { timeoutSeconds: 60, ...body });
const textOf = ({ status, body }: Response) =>
  status === 200 ? atob(body.payloadBase64) : `${status} ${body.error}`;
const expectWaiting = (count: number) =>
  eventually(async () => expect(await broker.metric('shoalmq_device_requests_waiting')).toBe(count));

async function newDevice(options: ConnectOptions = {}) {
  const topic = unique('device');
  const device = await connect(broker, { version: 5, ...options });
  await device.subscribe(topic, { qos: 1 });
  return { device, topic, responseTopic: `${topic}/result` };
}

function respond(
  device: TestClient,
  { properties }: IPublishPacket,
  payload: string,
  retain = false,
): Promise<number> {
  const { responseTopic, correlationData } = properties!;
  return device.publish(responseTopic!, payload, { qos: 1, retain, properties: { correlationData } });
}

/** Returns whether anything subscribes to a topic. */
async function isHeard(topic: string): Promise<boolean> {
  return (await api.send('POST /api/v1/publish', { topic, payload: '', qos: 1 })).body.result === 'published';
}

afterEach(() => expectWaiting(0));

it.each([{}, { responseTopic: 'shared', requireCorrelationData: true }])(
  'each caller gets its own response, and no late one, with %j',
  async options => {
    const { device, topic } = await newDevice();
    expect(textOf(await ask({ topic, timeoutSeconds: 1, ...options }))).toMatch(/^504 .*may have got/);
    const late = await device.receive({ qos: 0 });
    const calls = ['a', 'b'].map(payload => ask({ topic, payload, ...options }));
    const requests = [await device.receive(), await device.receive()];
    await respond(device, late, 'late');
    await device.publish(late.properties!.responseTopic!, 'without Correlation Data', { qos: 1 });
    for (const request of requests.reverse())
      await respond(device, request, `for ${request.payload}`, request === requests[0]);
    expect((await Promise.all(calls)).map(textOf)).toEqual(['for a', 'for b']);
  },
);

it("a named topic serves one call, which gets a new retained message, but no stored one and no other tenant's", async () => {
  const { device, ...topics } = await newDevice({ version: 4 });
  const { responseTopic } = topics;
  await device.publish(responseTopic, 'stored', { qos: 1, retain: true });
  const call = ask(topics);
  await device.receive();
  expect(textOf(await ask(topics))).toMatch(/^409 another call/);
  expect(textOf(await ask({ ...topics, tenant: 'acme' }))).toMatch(/^404/);
  expect((await api.send(`GET /api/v1/receivers?topic=${responseTopic}`)).body).toMatchObject({
    items: [],
    missing: [],
  });
  await api.send('POST /api/v1/publish?tenant=acme', { topic: responseTopic, payload: 'foreign', qos: 1 });
  for (const payload of ['first', 'second']) device.post(responseTopic, payload, { retain: true });
  expect(textOf(await call)).toBe('first');
  await device.expectNoMore();
  await eventually(async () => expect(await isHeard(responseTopic)).toBe(false));
});

it('a call may ignore the retained status that a device publishes on its response topic', async () => {
  const { device, topic, responseTopic } = await newDevice({ version: 4 });
  const calls = [
    async () => textOf(await ask({ topic, responseTopic, ignoreRetained: true })),
    async () =>
      (await api.run('request', topic, '--response-topic', responseTopic, '--ignore-retained')).stdout,
  ];
  for (const call of calls) {
    const response = call();
    await device.receive();
    device.post(responseTopic, 'status', { retain: true });
    device.post(responseTopic, 'answer');
    expect(await response).toBe('answer');
  }
});

it('a JSON field tells the responses of MQTT 3 apart, and is added without another change', async () => {
  const { device, ...topics } = await newDevice({ version: 4 });
  const askWith = (payload: string) => ask({ ...topics, payload, correlationField: 'id' });
  const [calls, received]: [Promise<Response>[], string[]] = [[], []];
  for (const payload of ['{"id":7}', ' { }', '{"n": 12345678901234567890}']) {
    calls.push(askWith(payload));
    received.push(...(await device.receiveTexts(1)));
  }
  expect(received.map(text => text.replace(/"[\w-]{16}"/, 'ID'))).toEqual([
    '{"id":7}',
    ' {"id":ID }',
    '{"id":ID,"n": 12345678901234567890}',
  ]);
  expect((await askWith('{"id":7}')).status).toBe(409);
  for (const payload of ['text', 'null', '{}', '{"id":[7]}', '{"id":8}', ...received.toReversed()])
    device.post(topics.responseTopic, payload);
  expect((await Promise.all(calls)).map(textOf)).toEqual(received);
});

it('a faulty or forbidden call publishes nothing', async () => {
  const { device, topic, responseTopic } = await newDevice();
  for (const fault of [
    ...['#', 'a/+', '', '$SYS/broker/uptime', '$share/g/t', topic].map(one => ({ responseTopic: one })),
    ...['', '[]', '{"id":1e30}'].map(payload => ({ payload, responseTopic, correlationField: 'id' })),
    { payload: '{}', correlationField: 'id' },
    { topic: `$delayed/1/${topic}` },
    { retain: true },
    { properties: { messageExpiryInterval: 600 } },
    { timeoutSeconds: 61 },
    { qos: 3 },
    { payloadBase64: '!' },
  ])
    expect((await ask({ topic, ...fault })).status, JSON.stringify(fault)).toBe(400);
  for (const role of ['viewer', 'publisher'])
    expect((await ask({ topic }, await api.newKey(role, role))).status).toBe(403);
  expect((await ask({ topic }, await api.newKey('of-bolt', 'administrator', 'bolt'))).status).toBe(404);
  await api.send('PUT /api/v1/tenants/bolt', { suspended: true });
  expect(textOf(await ask({ topic, tenant: 'bolt' }))).toMatch(/^409 .*suspended/);
  await device.expectNoMore();
});

it('a key that is deleted meanwhile gets no response', async () => {
  const { device, topic } = await newDevice();
  const call = ask({ topic }, await api.newKey('brief', 'administrator')).catch(error => error.code);
  const request = await device.receive();
  await api.send('DELETE /api/v1/keys/brief');
  await respond(device, request, 'private');
  expect(await call).toBe('ECONNRESET');
});

it('a tenant at its bound locks nobody out, and callers that leave free their places', LONG, async () => {
  const { topic } = await newDevice();
  const { secret } = (await api.send('POST /api/v1/keys', { name: 'busy', role: 'administrator' })).body;
  await api.send('PUT /api/v1/queues/idle?tenant=acme', { filter: topic });
  await eventually(async () =>
    expect((await api.send('GET /api/v1/queues/idle?tenant=acme')).body.state).toBe('running'),
  );
  const leavings: AbortController[] = [];
  for (const [tenant, count] of [
    ['default', TENANT_LOAD_MAX.calls],
    ['acme', 100],
  ] as const) {
    const body = JSON.stringify({ topic, tenant, qos: 1, timeoutSeconds: 60 });
    const options = { method: 'POST', body, headers: { Authorization: `Basic ${btoa(`busy:${secret}`)}` } };
    for (let i = 0; i < count; i++) {
      leavings.push(new AbortController());
      fetch(`${api.url}/api/v1/request`, { ...options, signal: leavings.at(-1)!.signal }).catch(
        () => undefined,
      );
    }
    await expectWaiting(leavings.length);
  }
  expect(textOf(await ask({ topic }))).toMatch(/^429 500 requests of this tenant/);
  expect(await api.status('DELETE /api/v1/queues/idle?tenant=acme')).toBe(204);
  for (const leaving of leavings) leaving.abort();
  await expectWaiting(0);
  expect(await broker.metric('shoalmq_device_requests_total', /cancelled/)).toBeGreaterThanOrEqual(
    leavings.length,
  );
});

it('the command prints the response, and outwaits the usual time-out of commands', LONG, async () => {
  const { device, topic, responseTopic } = await newDevice({ version: 4 });
  const words = ['request', topic, '{}', '--response-topic', responseTopic, '--correlation-field', 'id'];
  const answered = api.run(...words, '--timeout', '1min');
  const [text] = await device.receiveTexts(1);
  device.post(responseTopic, text!);
  expect(await answered).toMatchObject({ code: 0, stdout: text });
  const unanswered = api.run(...words, '--timeout', '16s');
  await device.receive();
  device.post(responseTopic, text!);
  expect(await unanswered).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/within 16 s.*ignored 1 message/),
  });
});

async function newSleeper() {
  const session = { version: 4, clientId: unique('sleeper'), clean: false } as const;
  const { device, topic } = await newDevice(session);
  /** Wakes the device, whose first message must be one that was published after the request. */
  const expectNoRequest = async (at = broker) => {
    await new ApiClient(at).send('POST /api/v1/publish', { topic, payload: 'later', qos: 1 });
    expect(await (await connect(at, session)).receiveTexts(1)).toEqual(['later']);
  };
  const sleep = async () => {
    await device.disconnect();
    await eventually(async () =>
      expect((await api.send(`GET /api/v1/clients/${session.clientId}`)).body.connected).toBe(false),
    );
  };
  return { session, device, topic, sleep, expectNoRequest };
}

it('a sleeping device gets a request within its time-out, and none after it', async () => {
  const { session, topic, sleep } = await newSleeper();
  await sleep();
  expect((await ask({ topic, payload: 'expired', qos: 1, timeoutSeconds: 1 })).status).toBe(504);
  const call = ask({ topic, payload: 'current', qos: 1, responseTopic: 'awake' });
  await expectWaiting(1);
  const device = await connect(broker, session);
  expect(await device.receiveTexts(1)).toEqual(['current']);
  device.post('awake', 'done');
  expect(textOf(await call)).toBe('done');
});

it.each([false, true])(
  'a device that has fallen silent gets no request again, with queueQos0 %s',
  LONG,
  async queueQos0 => {
    expect(await api.status('PUT /api/v1/tenants/default', { features: { queueQos0 } })).toBe(200);
    const [silent, absent] = [await newSleeper(), await newSleeper()];
    await absent.sleep();
    expect((await ask({ topic: silent.topic, timeoutSeconds: 1 })).status).toBe(504);
    expect((await ask({ topic: absent.topic, timeoutSeconds: 1 })).status).toBe(queueQos0 ? 504 : 404);
    silent.device.drop();
    for (const sleeper of [silent, absent]) await sleeper.expectNoRequest();
    await api.send('PUT /api/v1/tenants/default', { features: { queueQos0: null } });
  },
);

it('a stop answers the callers, and neither a restart nor a restore revives a request', LONG, async () => {
  const sleeper = await newSleeper();
  await sleeper.sleep();
  const expiring = ask({ topic: sleeper.topic, qos: 1, timeoutSeconds: 15 });
  await expectWaiting(1);
  const file = join(broker.dataDir, 'backup');
  expect(await api.run('backup', file)).toMatchObject({ code: 0 });
  expect((await expiring).status).toBe(504);

  const { device, topic } = await newDevice();
  const call = ask({ topic });
  await device.receive();
  await broker.restart();
  expect(textOf(await call)).toMatch(/^503 the node is stopping/);
  await sleeper.expectNoRequest();

  const restored = new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });
  others.push(restored);
  await restored.start();
  expect(await new ApiClient(restored).run('restore', file)).toMatchObject({ code: 0 });
  await sleeper.expectNoRequest(restored);
});
