import { afterEach, expect, it } from 'vitest';
import { defaultConfig } from '../../../../../src/broker/config/config.js';
import { ShardMonitor } from '../../../../../src/broker/mqtt/monitor/shard-monitor.js';
import type { ClientEvent } from '../../../../../src/common/contract/events.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
afterEach(() => broker.close());

/** Opens a broker with events. The result ends a turn, and returns the events that the webhook got since the last call. */
function open(settings: object, options: BrokerOptions = {}): () => ClientEvent[] {
  broker = new Broker(options);
  const posted: ClientEvent[] = [];
  const monitor = new ShardMonitor(broker.shards[0], () => undefined, {
    node: 'a',
    settings: { ...defaultConfig().events, ...settings },
    post: events => posted.push(...events),
  });
  return () => {
    monitor.tick();
    monitor.events?.flush();
    broker.pump();
    return posted.splice(0);
  };
}

const WEBHOOK = { webhook: { url: 'unused' } };

it('is not attached to the shard by default', () => {
  open({});
  expect(broker.shards[0].hooks.monitor).toBeNull();
});

it("reports a client's connection and subscriptions with the fields of EMQX", () => {
  const take = open(WEBHOOK);
  const client = broker.connect({ clientId: 'c', username: 'u', keepalive: 30, expiry: 60 });
  client.subscribe(['a/#', 'bad/#/filter'], { qos: 1 });
  client.unsubscribe('a/#', 'absent');
  client.disconnect();
  const common = { node: 'a', tenant: 'default', clientid: 'c', username: 'u', protocol: 'mqtt' };
  expect(take()).toMatchObject([
    { ...common, event: 'connected', proto_ver: 5, keepalive: 30, expiry_interval: 60 },
    { ...common, event: 'subscribed', topic: 'a/#', subopts: { qos: 1, nl: 0, rap: 0, rh: 0 } },
    { ...common, event: 'unsubscribed', topic: 'a/#' },
    { ...common, event: 'disconnected', reason: 'normal' },
  ]);
});

it('names the reason of each disconnect', () => {
  const take = open({ ...WEBHOOK, names: ['disconnected'] });
  broker.connect({ clientId: 'twice' });
  broker.connect({ clientId: 'twice' }).cut();
  broker.connect().socket.send(Buffer.of(0, 0));
  broker.connect({ keepalive: 1 });
  broker.socket().cut();
  broker.advance(3_000);
  expect(take().map(({ reason }) => reason)).toEqual([
    'takenover',
    'tcp_closed',
    'malformed_packet',
    'keepalive_timeout',
  ]);
});

it('sums up the drops of a client, and leaves out messages without subscribers', () => {
  const take = open({ ...WEBHOOK, names: ['dropped'] });
  broker.connect({ clientId: 'small', properties: { maximumPacketSize: 100 } }).subscribe('t');
  const writer = broker.connect();
  for (const topic of ['t', 't', 't', 'unheard']) writer.publish(topic, 'x'.repeat(200));
  broker.advance(1_000);
  expect(take()).toMatchObject([
    { event: 'dropped', clientid: 'small', reason: 'too_large', topic: 't', count: 3 },
  ]);
});

it("publishes in the client's tenant, under a topic that no client can forge", () => {
  const authenticator = { authenticate: ({ userName }) => ({ kind: 'accept', tenant: userName, user: '' }) };
  const take = open({ sys: true, names: ['connected'] }, { authenticator } as never);
  const [own, other] = ['acme', 'other'].map(username => broker.connect({ username }));
  take();
  for (const watcher of [own, other]) watcher.subscribe('$SYS/brokers/+/clients/+/connected');
  broker
    .connect({ username: 'acme', clientId: 'a/+/#%' })
    .publish('$SYS/brokers/a/clients/x/connected', '{}');
  expect(take()).toEqual([]);
  expect(own.messages().map(({ topic, payload }) => [topic, JSON.parse(payload).clientid])).toEqual([
    ['$SYS/brokers/a/clients/a%2F%2B%2F%23%25/connected', 'a/+/#%'],
  ]);
  other.expectNothing();
});

it('gives connections to the archive without $SYS, a webhook or a monitor on the path of a message', () => {
  const take = open({});
  const recorded: string[] = [];
  const { hooks } = broker.shards[0];
  hooks.events!.recorder = {
    recordsEvents: () => true,
    recordEvent: ({ event }) => recorded.push(event),
    loseEvents() {},
  };
  broker.connect().cut();
  expect([recorded, take(), hooks.monitor]).toEqual([['connected', 'disconnected'], [], null]);
});
