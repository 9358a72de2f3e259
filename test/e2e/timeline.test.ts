/** The events of commands and the timeline on one real node. test/cluster/command-ledger.test.ts adds failures. */
import { expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { freePort, useBroker } from '../support/e2e/broker.js';
import { connect, sleep } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { findAll } from '../support/unit/integrations/archive/traffic.js';

const TRACKER = { version: 4, clientId: 'tracker/17', clean: false } as const;
const broker = useBroker({
  set: { 'threads.mqtt': 2, 'admin.port': 0, 'events.sys': true, 'events.deliveryTopics': 'down/#' },
});

it('tells a backend, and only the own tenant, what became of commands, also across a restart', async () => {
  let api = new ApiClient(broker);
  expect((await api.run('archive', 'on', '--events', 'up/#')).code).toBe(0);
  const backend = await connect(broker, { version: 5 });
  await backend.subscribe(['$SYS/brokers/+/clients/+/delivered', '$SYS/brokers/+/clients/+/queued']);
  const tracker = await connect(broker, TRACKER);
  await tracker.subscribe('down/#', { qos: 1 });
  await backend.publish('down/open', 'secret', { qos: 1, properties: { correlationData: Buffer.from('7') } });
  await tracker.receive();
  const { topic, payload } = await backend.receive();
  expect(topic).toMatch(/\/clients\/tracker%2F17\/delivered$/);
  expect(JSON.parse(String(payload))).toMatchObject({ topic: 'down/open', correlation_data: btoa('7') });
  expect(String(payload)).not.toContain('secret');
  await tracker.publish('up/state', 'open', { qos: 1 });
  await tracker.disconnect();

  // The command expires while the node is down, so the store finds that before any mqtt thread runs.
  await backend.publish('down/close', 'x', { qos: 1, properties: { messageExpiryInterval: 2 } });
  await broker.stop();
  await sleep(2000);
  await broker.launch();
  api = new ApiClient(broker);
  const path = `GET /api/v1/archive/timeline?clientId=${encodeURIComponent(TRACKER.clientId)}`;
  await eventually(async () => expect((await api.send(path)).body.items[0].reason).toBe('expired'));
  const { stdout } = await api.run('clients', 'timeline', TRACKER.clientId);
  expect(stdout).toMatch(
    /connected.*down\/open +delivered.*up\/state +open.*disconnected.*down\/close +undelivered/s,
  );

  const lamp = await connect(broker, { version: 5, clientId: 'lamp', properties: { receiveMaximum: 1 } });
  await lamp.subscribe('down/lamp', { qos: 1 });
  for (const text of ['sent', 'queued']) await lamp.publish('down/lamp', text, { qos: 1 });
  await eventually(async () =>
    expect((await api.run('clients', 'timeline', 'lamp')).stdout).toContain('2 commands: 2 waiting.'),
  );

  const stranger = await api.newKey('stranger', 'viewer', 'other');
  expect((await stranger.send(path)).body.items).toEqual([]);
  expect(await stranger.status(`${path}&tenant=default`)).toBe(403);
  expect(JSON.stringify((await api.send('PUT /api/v1/archive', { filters: ['$SYS/#'] })).body)).toContain(
    '$SYS/brokers/#',
  );
});

it('records which messages the broker has published for a client, also in the files after a restart', async () => {
  const willOf = (payload: string) => ({ topic: 'up/state', payload: Buffer.from(payload), qos: 1 as const });
  expect((await new ApiClient(broker).run('archive', 'on', '--events', 'up/#')).code).toBe(0);
  for (const clientId of ['clean', 'stored']) {
    const client = await connect(broker, {
      version: 4,
      clientId,
      clean: clientId === 'clean',
      will: willOf('gone'),
    });
    await client.publish('$delayed/1/up/state', 'later', { qos: 1 });
    await client.publish('up/state', 'here', { qos: 1 });
    client.drop();
  }
  const expectKinds = async () => {
    const { items } = await findAll(new ApiClient(broker), { filter: 'up/state' });
    for (const clientId of ['clean', 'stored'])
      expect(
        items
          .filter(({ clientid }) => clientid === clientId)
          .map(one => `${atob(one.payloadBase64)} ${one.kind}`)
          .sort(),
      ).toEqual(['gone will', 'here publish', 'later delayed']);
  };
  await eventually(expectKinds);
  await broker.stop();
  await broker.launch();
  await eventually(expectKinds);
  const { stdout } = await new ApiClient(broker).run('clients', 'timeline', 'clean');
  expect(stdout).toMatch(/last will +up\/state +gone.*At the end of this timeline.* connection ended/s);
});

it('says nothing of the silence of a connected device while only events are recorded', async () => {
  const api = new ApiClient(broker);
  expect(await api.status('PUT /api/v1/archive?tenant=default', { filters: ['$SYS/brokers/#'] })).toBe(200);
  await eventually(async () => {
    const { gaps } = await findAll(api, { filter: 'up/#', fromMs: Date.now() - 1 });
    expect(gaps.map(({ reason }) => reason)).toContain('not-recording');
  });
  await (await connect(broker, { version: 5, clientId: 'busy' })).publish('up/state', 'here', { qos: 1 });
  await eventually(async () => {
    const { stdout } = await api.run('clients', 'timeline', 'busy');
    expect([/connected +from/.test(stdout), /silen/.test(stdout)], stdout).toEqual([true, false]);
  });
});

it('follows the topics that a reload adds, and names a gap for those that it removes', {
  tags: 'long',
}, async () => {
  const port = await freePort();
  const node = new FileBroker();
  const configOf = (...deliveryTopics: string[]) => ({
    listeners: { tcp: { port } },
    archive: { filters: ['$SYS/brokers/#'] },
    events: { deliveryTopics },
  });
  await node.write(configOf()).start();
  const follow = async (...topics: string[]) =>
    expect((await node.reload(configOf(...topics))).status).toBe(200);
  const send = (topic: string, properties = {}) =>
    node.api.send('POST /api/v1/publish', { topic, payload: 'x', qos: 1, properties });
  const expectStates = (expected: Record<string, string>) =>
    eventually(async () => {
      const { items } = (
        await node.api.send(`GET /api/v1/archive/timeline?clientId=${encodeURIComponent(TRACKER.clientId)}`)
      ).body;
      const states = items.flatMap(({ topic, state, reason = state, gaps }) =>
        topic ? [[topic, gaps?.[0].reason ?? reason]] : [],
      );
      expect(Object.fromEntries(states)).toEqual(expected);
    });
  const first = await connect(at(port), TRACKER);
  await first.subscribe('#', { qos: 1 });
  await first.disconnect();

  await send('kept/early');
  await send('kept/expires', { messageExpiryInterval: 1 });
  await follow('kept/#', 'removed');
  await send('removed');
  await expectStates({ 'kept/early': 'waiting', 'kept/expires': 'expired', removed: 'waiting' });
  await follow('kept/#');
  await (await connect(at(port), TRACKER)).receiveTexts(2);
  await expectStates({ 'kept/early': 'delivered', 'kept/expires': 'expired', removed: 'unreported' });
});
