/** `features.conflatedTopics` on a broker without sockets and clocks. */
import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { SubscriptionSet } from '../../../../../src/broker/mqtt/delivery/subscription-set.js';
import { Session } from '../../../../../src/broker/mqtt/session/session.js';
import { CONFLATED, DELIVERIES, DROP } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { runLinks, SlowClient } from '../../../../support/unit/broker/mqtt/slow-link.js';
import type {
  ConnectOptions,
  PublishOptions,
  SubscribeOptions,
  TestClient,
} from '../../../../support/unit/broker/mqtt/test-client.js';

const FAST = 1e9;
let broker: Broker;
let publisher: TestClient;
let viewers: SlowClient[];

afterEach(() => {
  vi.restoreAllMocks();
  broker.close();
  for (const { dispatcher } of broker.shards) expect(dispatcher.conflation).toBeNull();
});

function open(options: BrokerOptions = {}): void {
  broker = new Broker({ features: { conflatedTopics: ['v/#', 'm/#'] }, ...options });
  publisher = broker.connect();
  viewers = [];
}

function view(speed: number, filters: string[], options: ConnectOptions & SubscribeOptions = {}): SlowClient {
  const viewer = new SlowClient(broker, speed, options);
  viewer.client.sendSubscribe(filters, options);
  broker.pump();
  viewers.push(viewer);
  return viewer;
}

const range = (count: number) => Array.from({ length: count }, (_, at) => at);
const run = (seconds: number, eachTick?: (tick: number) => void) =>
  runLinks(broker, viewers, seconds, eachTick);
const send = (topic: string, value: unknown, options?: PublishOptions) =>
  publisher.sendPublish(topic, `${value}`.padEnd(120), options);
const valuesOn = ({ messages }: SlowClient, topic: string) =>
  messages.filter(one => one.topic === topic).map(({ payload }) => String(payload).trim());

/** Each of 200 vehicles reports the time once a second, which takes 27 kB/s. */
function drive(tick: number): void {
  for (const at of range(20)) send(`v/${(tick % 10) * 20 + at}`, broker.wallMs);
}

/** Returns a viewer whose link stands still, and whose window is full. */
function stalled(filters: string[], options: ConnectOptions & SubscribeOptions = {}): SlowClient {
  const viewer = view(0, [...filters, 'v/fill'], options);
  for (const at of range(200)) send('v/fill', at);
  broker.pump();
  return viewer;
}

function recover(): void {
  run(3);
  for (const viewer of viewers) viewer.bytesPerSecond = FAST;
  run(3);
}

describe('a viewer that keeps up', () => {
  it('gets every message in the turn in which it is published', () => {
    open();
    const viewer = broker.connect();
    viewer.subscribe('v/#');
    for (const at of range(500)) {
      publisher.publish('v/1', `${at}`.padEnd(120));
      expect(viewer.payloads().map(Number)).toEqual([at]);
    }
  });

  it('gets every message of a burst that is far larger than its window', () => {
    open();
    const viewer = view(FAST, ['v/#']);
    const packets = range(3000).map(at =>
      generate({ cmd: 'publish', topic: `v/${at % 3}`, payload: `${at}`.padEnd(120) } as never, {
        protocolVersion: 5,
      }),
    );
    publisher.socket.send(Buffer.concat(packets));
    run(1);
    expect(viewer.messages.map(({ payload }) => Number(payload))).toEqual(range(3000));
    expect(broker.counter(CONFLATED)).toBe(0);
  });
});

describe('a viewer with 12 kB/s whose topics need 27', { tags: 'slow' }, () => {
  it('gets all retained messages, then fresh positions of all vehicles, and a prompt PINGRESP', () => {
    open();
    for (const at of range(400)) send(`m/${at}`, 'ok', { retain: true });
    run(2);
    const viewer = view(12_000, ['v/#', 'm/#']);
    run(22, tick => {
      drive(tick);
      // The retained messages must not pile up on the link either.
      if (tick > 50) expect(viewer.bytesOnLink).toBeLessThan(20_000);
    });
    expect([...viewer.state.keys()].filter(topic => topic.startsWith('m/'))).toHaveLength(400);
    const pingedAtMs = broker.wallMs;
    viewer.client.send({ cmd: 'pingreq' });
    run(9, tick => {
      drive(tick);
      if (tick < 50 || tick % 10 !== 0) return;
      const { state } = viewer;
      expect(broker.wallMs - Math.min(...range(200).map(at => Number(state.get(`v/${at}`))))).toBeLessThan(
        5000,
      );
    });
    expect(viewer.arrived.find(({ cmd }) => cmd === 'pingresp').atMs - pingedAtMs).toBeLessThan(2000);
  });

  it('gives a topic that changes all the time its turn', () => {
    open();
    const viewer = view(12_000, ['v/#']);
    run(10, tick => {
      drive(tick);
      send('v/hot', broker.wallMs);
    });
    expect(broker.wallMs - Number(viewer.state.get('v/hot'))).toBeLessThan(5000);
  });

  it.each([0, 1] as const)('loses no message of other topics at QoS %i', qos => {
    open();
    const viewer = view(12_000, ['v/#', 'alarms'], { qos });
    run(12, tick => {
      drive(tick);
      send('alarms', tick, { qos });
    });
    run(5);
    expect(valuesOn(viewer, 'alarms').map(Number)).toEqual(range(120));
  });

  it('still gets positions if other topics alone would fill its link', () => {
    open({ limits: { burstBytesMax: 64 * 1024 } });
    const viewer = view(12_000, ['v/#', 'log']);
    run(15, tick => {
      drive(tick);
      for (const at of range(30)) send('log', at);
    });
    expect(broker.wallMs - Number(viewer.state.get('v/0'))).toBeLessThan(10_000);
  });

  it('has each message counted as delivered or replaced, and none as dropped', () => {
    open();
    view(12_000, ['v/#']);
    view(0, ['v/#']);
    run(10, drive);
    viewers[1].bytesPerSecond = FAST;
    run(5);
    expect(broker.counter(CONFLATED)).toBeGreaterThan(2000);
    expect(broker.counter(DELIVERIES) + broker.counter(CONFLATED)).toBe(2 * 2000);
    expect([broker.drops(DROP.SLOW_CONSUMER), broker.drops(DROP.SESSION_GONE), broker.warnings]).toEqual([
      0,
      0,
      [],
    ]);
  });
});

describe('a stalled viewer', () => {
  it('is not visited for a conflated message, and gets the latest of each topic later', () => {
    open();
    const viewer = stalled(['v/+/x', 'other']);
    const fast = view(FAST, ['v/+/x']);
    const deliver = vi.spyOn(Session.prototype, 'deliver');
    for (const at of range(100)) send(`v/${at % 2}/x`, at);
    send('other', 'kept');
    broker.pump();
    expect(
      deliver.mock.contexts.filter(one => (one as Session).clientId === viewer.client.clientId),
    ).toHaveLength(1);
    recover();
    expect(['v/0/x', 'v/1/x', 'other'].map(topic => valuesOn(viewer, topic))).toEqual([
      ['98'],
      ['99'],
      ['kept'],
    ]);
    expect(fast.messages).toHaveLength(100);
  });

  it('reads only the changes of viewers with similar filters', () => {
    open();
    const regions = range(10).map(region => view(0, [`v/${region}/+/x`, `v/${region}/+/y`, 'other']));
    for (const at of range(2000)) send(`v/${at % 10}/${at}/x`, at);
    broker.pump();
    const matching = vi.spyOn(SubscriptionSet.prototype, 'matching');
    recover();
    expect(regions.map(({ messages }) => messages.length)).toEqual(range(10).map(() => 200));
    expect(matching.mock.calls.length).toBeGreaterThan(0);
    expect(matching.mock.calls.length).toBeLessThanOrEqual(2000);
  });

  it('gets an empty retained message like any other value', () => {
    open();
    const viewer = stalled(['m/1']);
    send('m/1', 'ok', { retain: true });
    publisher.sendPublish('m/1', '', { retain: true });
    recover();
    expect(valuesOn(viewer, 'm/1')).toEqual(['']);
  });

  it.each([
    ['QoS 1', { qos: 1 }, 'v/1'],
    ['a persistent session', { expiry: 60 }, 'v/1'],
    ['a shared subscription', {}, '$share/g/v/1'],
  ] as const)('gets every message with %s', (_, options, filter) => {
    open();
    const viewer = stalled([filter], options);
    run(3);
    for (const at of range(50)) send('v/1', at, { qos: 1 });
    recover();
    expect(valuesOn(viewer, 'v/1').map(Number)).toEqual(range(50));
  });

  it('gets no waiting message after a newer one at QoS 1', () => {
    open();
    const viewer = stalled(['v/1'], { qos: 1 });
    send('v/1', 1);
    run(3);
    send('v/1', 2, { qos: 1 });
    recover();
    expect(valuesOn(viewer, 'v/1')).toEqual(['2']);
  });

  it.each([
    ['sends', 10, ['event']],
    ['drops', 1, ['state']],
  ])('ends with a retained value or a newer message, if its queue %s that', (_, queueMessagesMax, values) => {
    open({ limits: { queueMessagesMax, connectedQueuesBytesMax: 0 } });
    const viewer = stalled(['v/1', 'v/2'], { qos: 1 });
    send('v/2', 'first', { qos: 1 });
    send('v/1', 'state', { retain: true });
    run(3);
    send('v/1', 'event', { qos: 1 });
    recover();
    expect(valuesOn(viewer, 'v/1')).toEqual(values);
  });

  it('gets no message that has expired, that it has published with No Local, or that it has unsubscribed from', () => {
    open();
    const [viewer, other] = [stalled(['v/1', 'v/2', 'v/3'], { nl: true }), stalled(['v/2'])];
    send('v/1', 'expires', { properties: { messageExpiryInterval: 1 } });
    send('v/3', 'unwanted');
    viewer.client.sendPublish('v/2', 'early');
    run(3);
    viewer.client.sendPublish('v/2', 'own');
    viewer.client.sendUnsubscribe('v/3');
    recover();
    expect([...viewer.state.keys()]).toEqual(['v/fill']);
    expect(valuesOn(other, 'v/2')).toEqual(['own']);
  });

  it('gets no message that it may no longer read', () => {
    let isOpen = true;
    const authorizer = {
      version: 0,
      mayPublish: () => true,
      maySubscribe: (_: unknown, filter: string) => isOpen || filter === 'v/fill',
    };
    open({ authorizer });
    const viewer = stalled(['v/1']);
    send('v/1', 'secret');
    run(3);
    isOpen = false;
    authorizer.version++;
    recover();
    expect(valuesOn(viewer, 'v/1')).toEqual([]);
    expect(broker.drops(DROP.READ_DENIED)).toBe(1);
  });

  it('gets no message that is older than its subscription', () => {
    open();
    const [viewer] = [stalled([]), stalled(['v/1'])];
    send('v/1', 'before');
    broker.pump();
    viewer.client.sendSubscribe('v/1');
    recover();
    expect(valuesOn(viewer, 'v/1')).toEqual([]);
  });

  it('is disconnected if the latest messages outgrow their memory, and others stay', { tags: 'slow' }, () => {
    open({ memoryBytes: 2 ** 30 });
    const [viewer, fast] = [stalled(['v/#']), view(FAST, ['v/0'])];
    run(7, tick => publisher.sendPublish(`v/${tick}`, Buffer.alloc(1_000_000)));
    expect([viewer.client.closed, fast.client.closed]).toEqual([true, false]);
  });
});

it('a position at QoS 0 does not follow the deletion of its vehicle at QoS 1', () => {
  open();
  const viewer = view(FAST, ['v/#'], { qos: 1 });
  run(1);
  const retained = { cmd: 'publish', retain: true } as const;
  const packets = [
    ...range(3000).map(at => ({ ...retained, topic: `v/${at}`, payload: 'here'.padEnd(120) })),
    { ...retained, topic: 'v/2999', payload: '', qos: 1, messageId: 1 },
  ];
  publisher.socket.send(Buffer.concat(packets.map(one => generate(one, { protocolVersion: 5 }))));
  run(5);
  expect(valuesOn(viewer, 'v/2998')).toEqual(['here']);
  expect(valuesOn(viewer, 'v/2999').at(-1)).toBe('');
});
