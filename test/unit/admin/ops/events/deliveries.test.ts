import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it } from 'vitest';
import { followTopics } from '../../../../../src/admin/ops/events/sent-messages.js';
import { StoredMessages } from '../../../../../src/admin/ops/events/stored-messages.js';
import type { StoreDrop } from '../../../../../src/admin/ops/events/thread-messages.js';
import { defaultConfig } from '../../../../../src/broker/config/config.js';
import { ShardMonitor } from '../../../../../src/broker/mqtt/monitor/shard-monitor.js';
import type { ClientEvent } from '../../../../../src/common/contract/events.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const SLEEPER = { clientId: 'tracker', clean: false, expiry: 3600 };
const LONG_TOPIC = `down${`/${'x'.repeat(1000)}`.repeat(4)}`;
let broker: Broker;
let stored: StoredMessages;
let events: ClientEvent[];
let drops: StoreDrop[];
let lost: number;
let flushes: (() => void)[];
afterEach(() => broker.close());

/** Joins the parts as the threads of a node do. The events are those that an archive would get. */
function open(options: BrokerOptions | Broker = {}, filters = ['down/#']): TestClient {
  broker = options instanceof Broker ? options : new Broker(options);
  [events, drops, flushes, lost] = [[], [], [], 0];
  const [shard] = broker.shards;
  const settings = defaultConfig().events;
  const monitor = new ShardMonitor(shard, () => undefined, { node: 'a', settings, post: () => undefined });
  monitor.events!.recorder = {
    recordsEvents: () => false,
    recordEvent: event => events.push(event),
    loseEvents() {},
  };
  followTopics(shard, monitor.events!, filters);
  stored = new StoredMessages({
    node: 'a',
    inbox: broker.store.inbox,
    engine: broker.engine,
    nowMs: () => broker.wallMs,
    dateMs: () => broker.wallMs,
    schedule: flush => flushes.push(flush),
    post(report) {
      events.push(...report.events);
      drops.push(...report.drops);
      for (const [, count] of report.losses) lost += count;
      expect(JSON.stringify(report).length).toBeLessThan(2 ** 20);
    },
  });
  stored.follow({ filters, isServing: true });
  return broker.connect({ clientId: 'backend' });
}

function takeEvents(): ClientEvent[] {
  broker.pump();
  for (const flush of flushes.splice(0)) flush();
  return events.splice(0);
}

const take = () => takeEvents().map(({ event, topic, reason = '' }) => `${event} ${topic} ${reason}`.trim());

function pass(seconds: number): void {
  for (let left = seconds; left > 0; left--) {
    broker.advance(1000);
    stored.tick();
    broker.pump();
  }
}

function subscribed(options: object, filter = '#'): TestClient {
  const device = broker.connect({ clientId: 'tracker', ...options });
  device.subscribe(filter, { qos: 2 });
  return device;
}

describe.each([
  ['a clean session', {}],
  ['a persistent session', SLEEPER],
])('%s', (_, session) => {
  it.each([3, 4, 5] as const)('reports a message as delivered only when MQTT %i acknowledges it', version => {
    const backend = open();
    const device = subscribed({ ...session, version, ...(version < 5 && { expiry: undefined }) });
    for (const qos of [1, 2] as const) {
      const properties = { correlationData: Buffer.from('job 7') };
      backend.publish('down/open', 'secret', { qos, properties });
      const [queued, ...more] = takeEvents();
      expect(more).toEqual([]);
      expect(device.receive()).toEqual(['secret']);
      expect(takeEvents()).toEqual([{ ...queued, event: 'delivered' }]);
      expect(queued).toEqual({
        event: 'queued',
        node: 'a',
        tenant: 'default',
        clientid: 'tracker',
        ts: broker.wallMs,
        id: expect.any(String),
        topic: 'down/open',
        published_at: broker.wallMs,
        correlation_data: Buffer.from('job 7').toString('base64'),
      });
    }
  });

  it('repeats only short Correlation Data, and passes few user properties to find it', () => {
    const backend = open();
    const device = subscribed(session);
    const lengthsFor = (bytes: number, users: number) => {
      const userProperties = { name: Array(users).fill('value') };
      const correlationData = Buffer.alloc(bytes);
      const properties = { payloadFormatIndicator: true, contentType: 'a', userProperties, correlationData };
      backend.publish('down/a', 'x', { qos: 1, properties });
      expect(device.receive()).toEqual(['x']);
      return takeEvents().map(({ correlation_data: text }) => text && Buffer.from(text, 'base64').length);
    };
    expect(lengthsFor(512, 100)).toEqual([512, 512]);
    expect(lengthsFor(513, 1)).toEqual([undefined, undefined]);
    expect(lengthsFor(8, 101)).toEqual([undefined, undefined]);
  });

  it('lets messages wait for devices that fill the budget, and serves the others', () => {
    const backend = open({ limits: { connectedQueuesBytesMax: 16 * 2 ** 20 } });
    const fill = (round: string) => {
      const devices = [1, 2, 3, 4].map(at => subscribed({ ...session, clientId: round + at }, 'down/+/+/#'));
      for (let at = 0; at < 100; at++) backend.publish(LONG_TOPIC, 'x', { qos: 1 });
      return devices.map(device => ({ device, sent: device.messages() }));
    };
    const first = fill('a');
    const sentCount = first.flatMap(({ sent }) => sent).length;
    expect(sentCount * LONG_TOPIC.length).toBeLessThan(2 ** 20);

    const other = subscribed({ ...session, clientId: 'other' }, 'down/other');
    for (let at = 0; at < 20; at++) backend.publish('down/other', 'x', { qos: 1 });
    expect(other.messages()).toHaveLength(20);
    other.disconnect();

    const { device, sent } = first[0]!;
    for (const { messageId } of sent) device.send({ cmd: 'puback', messageId });
    expect(sent.length + device.receive().length).toBe(100);
    expect(takeEvents().filter(({ event }) => event === 'delivered')).toHaveLength(100);
    for (const { device } of first) device.cut();
    expect(fill('b').flatMap(({ sent }) => sent)).toHaveLength(sentCount);
  });

  it('reports each followed message of a burst, and no other', () => {
    const backend = open();
    const device = subscribed(session);
    const topics = Array.from({ length: 120 }, (_, at) => (at % 40 < 25 ? `up/${at % 3}` : `down/${at % 2}`));
    for (let round = 0; round < 3; round++) {
      const packets = topics.map(topic =>
        generate(
          {
            cmd: 'publish',
            topic,
            payload: 'same',
            qos: 1,
            messageId: backend.id(),
            dup: false,
            retain: false,
          },
          { protocolVersion: 5 },
        ),
      );
      backend.socket.send(Buffer.concat(packets));
      broker.pump();
      expect(device.receive()).toHaveLength(120);
      const delivered = takeEvents().filter(({ event }) => event === 'delivered');
      expect(delivered.map(({ topic }) => topic)).toEqual(topics.filter(topic => topic.startsWith('down')));
      expect(new Set(delivered.map(({ id }) => id)).size).toBe(45);
    }
  });

  it('reports nothing at QoS 0', () => {
    const backend = open();
    const device = subscribed(session);
    backend.publish('down/open', 'x');
    expect(device.receive()).toEqual(['x']);
    expect(take()).toEqual([]);
  });

  it('reports a message that the device refuses, or that is too large for it', () => {
    const backend = open();
    const device = subscribed({ ...session, properties: { maximumPacketSize: 100 } });
    backend.publish('down/small', 'x', { qos: 1 });
    device.send({ cmd: 'puback', messageId: device.take('publish').messageId, reasonCode: 0x83 });
    backend.publish('down/large', 'x'.repeat(200), { qos: 1 });
    expect(take().filter(line => !line.startsWith('queued'))).toEqual([
      'undelivered down/small refused',
      'undelivered down/large too_large',
    ]);
  });

  it('reports the sent and the waiting messages of a session that ends', () => {
    const backend = open();
    const device = subscribed({ ...session, properties: { receiveMaximum: 1 } });
    for (const topic of ['down/sent', 'up/other', 'down/waiting']) backend.publish(topic, 'x', { qos: 1 });
    const [queued] = takeEvents();
    device.cut();
    broker.connect({ clientId: 'tracker' });
    expect(takeEvents()).toMatchObject([
      { event: 'undelivered', reason: 'session_gone', topic: 'down/sent', id: queued.id },
      { event: 'undelivered', reason: 'session_gone', topic: 'down/waiting' },
    ]);
  });

  it.each([
    ['newest', /^undelivered down\/4 queue_full$/],
    ['oldest', /^undelivered down\/\d (queue_full|displaced)$/],
  ] as const)('reports the %s message of a full queue', (queueDropPolicy, line) => {
    const backend = open({ limits: { queueMessagesMax: 2, queueDropPolicy } });
    const device = subscribed({ ...session, properties: { receiveMaximum: 1 } });
    if (session === SLEEPER) device.disconnect();
    for (const number of [1, 2, 3, 4]) backend.publish(`down/${number}`, 'x', { qos: 1 });
    const lost = take().filter(one => one.startsWith('undelivered'));
    expect(lost.at(-1)).toMatch(line);
    (session === SLEEPER ? broker.connect(SLEEPER) : device).receive();
    const delivered = take().filter(one => one.startsWith('delivered'));
    expect([...lost, ...delivered].map(one => one.split(' ')[1]).sort()).toEqual(
      [1, 2, 3, 4].map(number => `down/${number}`),
    );
  });

  it("reports a shared group's message once, for the member that acknowledges it", () => {
    const backend = open();
    const first = subscribed(session, '$share/g/down/#');
    backend.publish('down/job', 'x', { qos: 1 });
    const other = subscribed({ clientId: 'other' }, '$share/g/down/#');
    first.cut();
    broker.connect({ clientId: 'tracker' });
    pass(2);
    expect(other.receive()).toEqual(['x']);
    expect(takeEvents()).toMatchObject([{ event: 'delivered', clientid: 'other' }]);
  });
});

describe('the queue of a sleeping device', () => {
  const expiring = (seconds: number) => ({ qos: 1, properties: { messageExpiryInterval: seconds } }) as const;

  it('reports an expiry when it happens, and only once', () => {
    const backend = open();
    subscribed(SLEEPER).disconnect();
    backend.publish('down/late', 'late', expiring(60));
    backend.publish('down/soon', 'soon', expiring(5));
    const [, queued] = takeEvents();
    pass(4);
    expect(take()).toEqual([]);
    pass(3);
    expect(takeEvents()).toMatchObject([{ event: 'undelivered', reason: 'expired', id: queued.id }]);
    expect(drops).toMatchObject([{ clientId: 'tracker', reason: 'expired', topic: 'down/soon', count: 1 }]);
    expect(broker.connect(SLEEPER).receive()).toEqual(['late']);
    expect(take()).toEqual(['delivered down/late']);
  });

  it('finds the deadlines again after a crash', () => {
    const backend = open();
    subscribed(SLEEPER).disconnect();
    backend.publish('down/open', 'x', expiring(5));
    open(broker.crashed());
    pass(8);
    expect(take()).toContain('undelivered down/open expired');
  });

  it('reports an expiry that the returning device finds first, also as a drop of any topic', () => {
    const backend = open();
    subscribed(SLEEPER).disconnect();
    for (const topic of ['up/other', 'down/open']) backend.publish(topic, 'x', expiring(1));
    broker.advance(3000);
    expect(broker.connect(SLEEPER).receive()).toEqual([]);
    expect(take()).toEqual(['queued down/open', 'undelivered down/open expired']);
    expect(drops).toMatchObject([{ reason: 'expired', topic: 'up/other', count: 2 }]);
  });

  it('lets no message expire whose delivery has begun', () => {
    const backend = open();
    const device = subscribed(SLEEPER);
    backend.publish('down/open', 'x', expiring(2));
    expect(take()).toEqual(['queued down/open']);
    device.cut();
    pass(5);
    expect(broker.connect(SLEEPER).receive()).toEqual(['x']);
    expect(take()).toEqual(['delivered down/open']);
  });

  it('reports all messages of a long queue, and shared bodies, when the sessions expire', () => {
    const backend = open();
    for (let at = 0; at < 5; at++) subscribed({ ...SLEEPER, clientId: `t${at}`, expiry: 2 }).disconnect();
    for (let at = 0; at < 100; at++) backend.publish(`down/${at}`, 'x'.repeat(300), { qos: 1 });
    const idsOf = (all: ClientEvent[]) => all.map(({ clientid, id, topic }) => `${clientid} ${id} ${topic}`);
    const queued = idsOf(takeEvents());
    pass(6);
    const ended = takeEvents().filter(({ reason }) => reason === 'session_gone');
    expect(queued).toHaveLength(500);
    expect(idsOf(ended).sort()).toEqual(queued.sort());
  });
});

it("counts the events beyond a store's bound as lost, and reports again when the burst is over", {
  tags: 'long',
}, () => {
  const backend = open();
  for (let at = 0; at < 20; at++) subscribed({ ...SLEEPER, clientId: `t${at}` }).disconnect();
  for (let at = 0; at < 500; at++) backend.publish(LONG_TOPIC, 'x', { qos: 1 });
  const { length } = takeEvents();
  expect([length + lost, lost > 0, length * LONG_TOPIC.length < 33 * 2 ** 20]).toEqual([10_000, true, true]);
  stored.tick();
  backend.publish('down/small', 'x', { qos: 1 });
  expect(take()).toEqual(Array(20).fill('queued down/small'));
});

it('reports a message without any receiver, unless it is retained', () => {
  const backend = open();
  backend.publish('down/kept', 'x', { qos: 1, retain: true });
  backend.publish('down/nobody', 'x', { qos: 1 });
  expect(takeEvents()).toMatchObject([{ clientid: '', topic: 'down/nobody', reason: 'no_receiver' }]);
});

it('puts nothing on the path of a message while no topic is followed', () => {
  open({}, []);
  const [{ hooks, drops, io }] = broker.shards;
  expect([hooks.deliveries, hooks.monitor, drops.deliveries, io.sender.monitor]).toEqual([
    null,
    null,
    null,
    null,
  ]);
  expect(broker.store.inbox.memory.watcher).toBeUndefined();
});
