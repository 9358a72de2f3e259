/** The limits and features of a listener. The first thread has the listener `viewers`, and the second one a plain listener. */
import { afterEach, expect, it } from 'vitest';
import { LIMITS } from '../../../../../src/broker/config/limits.js';
import { ListenerAccess } from '../../../../../src/broker/mqtt/connection/listener-access.js';
import { describeSources } from '../../../../../src/broker/mqtt/operator/setting-sources.js';
import type { Overrides } from '../../../../../src/broker/mqtt/policy/policy.js';
import { acceptAll, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import { runLinks, SlowClient } from '../../../../support/unit/broker/mqtt/slow-link.js';

const STORED = { clientId: 'tab', clean: false, expiry: 600 };
const PLAIN = { shard: 1 };
let broker: Broker;
let access: ListenerAccess;
afterEach(() => broker.close());

function start(own: Partial<Overrides>, ofTenant?: object): void {
  broker = new Broker({ shards: 2 });
  const shard = broker.shards[0]!;
  access = new ListenerAccess('viewers', { authenticator: acceptAll, authorizer: permitAll });
  Object.assign(shard, { accept: shard.server.acceptorOf(access) });
  reload(own);
  if (ofTenant !== undefined) configureTenant(ofTenant);
}

function reload(own: Partial<Overrides>): void {
  broker.shards[0]!.tenants.setOverrides(access, { limits: {}, features: {}, ...own });
  broker.advance(1_000);
}

function configureTenant(settings: object): void {
  const text = JSON.stringify({ name: 'default', state: 'active', changedAtMs: 0, ...settings });
  for (const { tenants } of broker.shards) tenants.apply([['$records/tenant/default', text]]);
  broker.advance(1_000);
}

it.each([3, 4, 5] as const)('forbids persistent sessions to clients of version %i', version => {
  start({ limits: { sessionExpirySecondsMax: 0 } });
  for (const [shard, kept] of [[], ['kept']].entries()) {
    const options = { ...STORED, version, shard, expiry: version === 5 ? 600 : undefined };
    const client = broker.connect(options);
    client.subscribe('t', { qos: 1 });
    client.cut();
    broker.connect(PLAIN).publish('t', 'kept', { qos: 1 });
    expect(broker.connect(options).payloads()).toEqual(kept);
  }
});

it('ends the session of an MQTT 3 client at its own limit, although the node keeps sessions for ever', () => {
  start({ limits: { sessionExpirySecondsMax: 2 } });
  const options = { clientId: 'tab', clean: false, version: 4 } as const;
  broker.connect(options).disconnect();
  expect(broker.connect(options).connack.sessionPresent).toBe(true);
  broker.open.at(-1)!.disconnect();
  broker.advance(5_000);
  expect(broker.connect(options).connack.sessionPresent).toBe(false);
});

it('forbids shared subscriptions and versions of MQTT', () => {
  start({ features: { sharedSubscriptions: false, mqtt311: false } });
  expect(broker.connect(PLAIN).subscribe('$share/g/t')).toEqual([0]);
  expect(broker.connect().connack.properties.sharedSubscriptionAvailable).toBe(false);
  broker.connect({ ...PLAIN, version: 4 });
  const old = broker.socket();
  old.sendConnect({ clientId: 'old', version: 4 });
  broker.pump();
  old.take('connack', { returnCode: 1 });
});

it("wins over the tenant's values, which win over the node's", () => {
  const packetBytesMax = LIMITS.packetBytesMax.initial;
  start(
    { limits: { topicAliasMax: 9, packetBytesMax: 2 * packetBytesMax }, features: { wildcards: true } },
    { limits: { topicAliasMax: 3, qosMax: 1 }, features: { wildcards: false } },
  );
  const [viewer, device] = [broker.connect({ clientId: 'tab' }), broker.connect(PLAIN)];
  const common = { maximumQoS: 1, maximumPacketSize: packetBytesMax };
  expect(viewer.connack.properties).toMatchObject({ ...common, topicAliasMaximum: 9 });
  expect(device.connack.properties).toMatchObject({ ...common, topicAliasMaximum: 3 });
  expect(viewer.subscribe('#')).toEqual([0]);
  expect(device.connack.properties.wildcardSubscriptionAvailable).toBe(false);
  expect(describeSources(broker.shards[0]!.server.policyOf({ tenant: 'default', clientId: 'tab' }))).toEqual([
    'Its listener "viewers" sets limits.topicAliasMax=9, features.wildcards=true.',
    'Its tenant sets limits.qosMax=1.',
  ]);
});

it("keeps the tenant's quotas and suspension", () => {
  start({ limits: { qosMax: 1 } }, { quotas: { subscriptionsMax: 1 } });
  const viewer = broker.connect();
  expect(viewer.subscribe(['a', 'b'])).toEqual([0, 0x97]);
  configureTenant({ state: 'suspended' });
  viewer.take('disconnect', { reasonCode: 0x98 });
});

it('limits the queue of a stored session while its client is away', () => {
  start({ limits: { queueMessagesMax: 2, queueDropPolicy: 'oldest' } });
  const client = broker.connect(STORED);
  client.subscribe('t', { qos: 1 });
  client.disconnect();
  const publisher = broker.connect(PLAIN);
  for (const payload of 'abcd') publisher.publish('t', payload, { qos: 1 });
  expect(broker.connect(STORED).payloads()).toEqual(['c', 'd']);
});

it('applies a reload to connected clients, and disconnects them only if it takes back what was agreed', () => {
  start({});
  const [viewer, device] = [broker.connect(), broker.connect(PLAIN)];
  device.subscribe('t');
  broker.advance(10_000);
  reload({ limits: { clientMessagesPerSecondMax: 2 } });
  for (let sent = 0; sent < 10; sent++) viewer.sendPublish('t', 'x');
  broker.pump();
  const first = device.payloads().length;
  expect(first).toBeLessThan(10);
  reload({});
  expect(device.payloads()).toHaveLength(10 - first);
  reload({ features: { sharedSubscriptions: false } });
  const { properties } = viewer.take('disconnect', { reasonCode: 0x98 });
  expect(properties.reasonString).toBe("the listener's settings have changed; reconnect");
  expect(device.closed).toBe(false);
});

it('conflates topics only for its own clients', () => {
  start({ features: { conflatedTopics: ['v/#'] } });
  const clients = [new SlowClient(broker, 0, {}), new SlowClient(broker, 0, PLAIN)];
  for (const { client } of clients) client.sendSubscribe('v/#');
  const publisher = broker.connect(PLAIN);
  let sent = 0;
  runLinks(broker, clients, 5, () => {
    for (let left = 20; left > 0; left--) publisher.sendPublish('v/1', `${++sent}`.padEnd(120));
  });
  for (const client of clients) client.bytesPerSecond = 1e9;
  runLinks(broker, clients, 3);
  const [viewer, backend] = clients.map(({ messages }) => messages.map(({ payload }) => Number(payload)));
  expect([viewer.at(-1), backend.length]).toEqual([sent, sent]);
  expect(viewer.length).toBeLessThan(sent / 2);
});
