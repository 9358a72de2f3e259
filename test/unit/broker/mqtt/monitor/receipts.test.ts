/** Persistent sessions keep the events `delivered` and `undelivered`, and no other topic of the broker. */
import { afterEach, expect, it } from 'vitest';
import { followTopics } from '../../../../../src/admin/ops/events/sent-messages.js';
import { defaultConfig } from '../../../../../src/broker/config/config.js';
import { ShardMonitor } from '../../../../../src/broker/mqtt/monitor/shard-monitor.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const BACKEND = { clientId: 'backend', clean: false, expiry: 3600 };
let broker: Broker;
let device: TestClient;
let sender: TestClient;
let flush: () => void;
afterEach(() => broker.close());

function open(options: BrokerOptions = {}, filters = ['down/#']): void {
  broker = new Broker(options);
  const settings = { ...defaultConfig().events, sys: true };
  const { events } = new ShardMonitor(broker.shards[0], () => {}, { node: 'a', settings, post() {} });
  followTopics(broker.shards[0], events!, filters);
  flush = () => {
    events!.flush();
    broker.pump();
  };
  [device, sender] = [broker.connect({ clientId: 'tracker' }), broker.connect()];
  device.subscribe('down/#', { qos: 1 });
  flush();
}

function command(name: string): void {
  expect(sender.publish(`down/${name}`, 'x', { qos: 1 }).reasonCode ?? 0).toBe(0);
  device.receive();
  flush();
}

function leave(filter: string, options: object = BACKEND, qos: 0 | 1 = 1): void {
  const client = broker.connect(options);
  client.subscribe(filter, { qos });
  client.disconnect();
  flush();
}

const receiptsOf = (client: TestClient) =>
  client
    .receive()
    .map(text => JSON.parse(text))
    .flatMap(({ event, topic }) => (event.endsWith('delivered') ? `${event} ${topic}` : []));

it.each(['$SYS/#', '$SYS/brokers/+/clients/tracker/+', '$share/backends/$SYS/brokers/#'])(
  'keeps the receipts, and no other event, for an absent subscriber of %s',
  filter => {
    open({ shards: 2 });
    leave(filter, { ...BACKEND, shard: 1 });
    command('a');
    sender.publish('down/b', 'x', { qos: 1 });
    device.cut();
    broker.pump();
    flush();
    const queued = broker.connect(BACKEND).receive();
    expect(queued.map(text => JSON.parse(text).event)).toEqual(['delivered', 'undelivered']);
  },
);

it.each([
  ['a clean session', {}, 1],
  ['a persistent session', BACKEND, 1],
  ['a persistent session at QoS 0', BACKEND, 0],
] as const)('gives %s that is connected each receipt once', (_, session, qos) => {
  open({ features: { queueQos0: true } });
  const backend = broker.connect(session);
  backend.subscribe('$SYS/brokers/+/clients/+/delivered', { qos });
  command('a');
  expect(backend.messages().map(packet => packet.qos)).toEqual([qos]);
});

it('gives a subscriber at QoS 0 each receipt once if it queues such messages', () => {
  open({ features: { queueQos0: true } });
  leave('$SYS/#', BACKEND, 0);
  command('a');
  const backend = broker.connect(BACKEND);
  command('b');
  broker.advance(2_000);
  expect(receiptsOf(backend)).toEqual(['delivered down/a', 'delivered down/b']);
});

it('neither stores nor drops anything while nobody subscribes', () => {
  open();
  leave('+/brokers/#', { ...BACKEND, clientId: 'other' });
  const inserts = broker.shards[0].dispatcher.inserts.sentCount;
  command('a');
  expect([broker.shards[0].dispatcher.inserts.sentCount, broker.drops(DROP.NO_RECEIVER)]).toEqual([
    inserts,
    0,
  ]);
});

it('reports no receipt of a receipt', () => {
  open({}, ['down/#', '$SYS/#']);
  const backend = broker.connect();
  backend.subscribe('$SYS/#', { qos: 1 });
  command('a');
  expect(receiptsOf(backend)).toEqual(['delivered down/a']);
  flush();
  expect(receiptsOf(backend)).toEqual([]);
});

it('lets the full queue of a forgotten subscriber harm neither commands nor the backend', () => {
  open({ limits: { queueMessagesMax: 2 } });
  leave('$SYS/#', { ...BACKEND, clientId: 'forgotten' });
  const backend = broker.connect(BACKEND);
  backend.subscribe('$SYS/#', { qos: 1 });
  for (const name of 'abcd') {
    command(name);
    expect(receiptsOf(backend)).toEqual([`delivered down/${name}`]);
  }
  expect(broker.drops(DROP.QUEUE_FULL)).toBe(2);
});

it("keeps the receipt of a command that the tenant's quota has refused", () => {
  open();
  leave('$SYS/#');
  leave('down/asleep', { ...BACKEND, clientId: 'sleeper' });
  device.unsubscribe('down/#');
  const record = { name: 'default', state: 'active', changedAtMs: 0, quotas: { queuedBytesMax: 0 } };
  broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(record)]]);
  expect(sender.publish('down/asleep', 'x', { qos: 1 }).reasonCode).toBe(0x97);
  flush();
  expect(receiptsOf(broker.connect(BACKEND))).toEqual(['undelivered down/asleep']);
});
