/** With the default settings, a slow subscriber gets its retained messages, and ends with the true state. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { runLinks, SlowClient } from '../../../../support/unit/broker/mqtt/slow-link.js';
import type { PublishOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const BUFFER = { connectionBufferBytesMax: 16 * 1024 };
const QUEUE = { ...BUFFER, queueMessagesMax: 100, inflightOutboundMax: 16 };
let broker: Broker;
let publisher: TestClient;

afterEach(() => broker.close());

function open(limits: BrokerOptions['limits']): void {
  broker = new Broker({ limits: { ...limits } });
  publisher = broker.connect();
}

const range = (count: number) => Array.from({ length: count }, (_, at) => at);
const send = (topic: string, value: unknown, options?: PublishOptions) =>
  publisher.sendPublish(topic, value === '' ? '' : `${value}`.padEnd(120), options);
const metersOf = ({ state }: SlowClient) => new Map([...state].filter(([topic]) => topic.startsWith('m/')));

describe('on a link that live messages overload', { tags: 'slow' }, () => {
  it.each([
    ['QoS 1', {}, 1, 1, undefined],
    ['a persistent session', {}, 1, 1, 60],
    ['a short queue', QUEUE, 1, 1, undefined],
    ['a short queue that drops the oldest', { ...QUEUE, queueDropPolicy: 'oldest' }, 1, 1, undefined],
    ['QoS 0', BUFFER, 0, 0, undefined],
    ['live messages at QoS 0', { ...BUFFER, burstBytesMax: 32_768 }, 1, 0, undefined],
  ] as const)('retained messages get their share with %s', (_, limits, qos, liveQos, expiry) => {
    open(limits);
    for (const at of range(600)) send(`m/${at}`, 'ok', { retain: true, qos: 1 });
    broker.advance(2000);
    const viewer = new SlowClient(broker, 24_000, { expiry, properties: { receiveMaximum: 32 } }, 4096);
    viewer.client.sendSubscribe(['v/#', 'm/#'], { qos });
    runLinks(broker, [viewer], liveQos < qos ? 20 : 14, () => {
      for (const at of range(30)) send(`v/${at}`, at, { qos: liveQos });
    });
    expect(metersOf(viewer).size).toBe(600);
    const lastMeter = viewer.messages.findLastIndex(({ topic }) => topic.startsWith('m/'));
    expect(lastMeter).toBeGreaterThan(700);
  });
});

describe.for([
  ['its buffer', BUFFER, 0],
  ['its overflow', { ...BUFFER, burstBytesMax: 1e6 }, 0],
  ['its queue', QUEUE, 1],
  ['the head of its queue', { ...QUEUE, queueDropPolicy: 'oldest' }, 1],
] as const)('a subscriber that loses messages from %s', ([, limits, qos]) => {
  /** Returns a subscriber for which `publish` has run in a tunnel. */
  function throughTunnel(publish: () => void, expiry?: number): SlowClient {
    open(limits);
    const viewer = new SlowClient(broker, 0, { expiry }, 4096);
    const flood = () => range(300).map(at => send('v', at, { qos }));
    viewer.client.sendSubscribe(['v', 'm/#'], { qos });
    broker.pump();
    flood();
    publish();
    flood();
    runLinks(broker, [viewer], 12);
    expect(broker.drops(DROP.SLOW_CONSUMER) + broker.drops(DROP.QUEUE_FULL)).toBeGreaterThan(300);
    viewer.bytesPerSecond = 1e6;
    runLinks(broker, [viewer], 10);
    return viewer;
  }
  const retain = (topic: string, value: unknown) => send(topic, value, { retain: true, qos });

  it.each(qos === 0 ? [undefined, 60] : [undefined])(
    'gets the latest message and each deletion, once (expiry %s)',
    expiry => {
      const viewer = throughTunnel(() => {
        for (const value of ['ok', 'fault']) for (const at of range(3)) retain(`m/${at}`, value);
        retain('m/1', '');
      }, expiry);
      const got = viewer.messages.filter(({ topic }) => topic !== 'v');
      expect(got.map(({ topic, payload }) => `${topic} ${payload}`.trim()).sort()).toEqual([
        'm/0 fault',
        'm/1',
        'm/2 fault',
      ]);
    },
  );

  it('gets the retained messages again if it has missed more than the broker keeps', () => {
    const viewer = throughTunnel(() => {
      retain('m/gone', '');
      for (const at of range(200)) retain(`m/${at}`, at);
    });
    expect(metersOf(viewer)).toEqual(
      new Map([['m/gone', ''], ...range(200).map(at => [`m/${at}`, `${at}`] as const)]),
    );
  });

  it('is disconnected if it has missed more deletions than the broker keeps', () => {
    const viewer = throughTunnel(() => range(200).map(at => retain(`m/${at}`, '')));
    expect(viewer.arrived.at(-1)).toMatchObject({ cmd: 'disconnect', reasonCode: 0x97 });
  });
});

describe('the repair of a subscriber that has missed more than the broker keeps', () => {
  const textsOf = ({ messages }: SlowClient) =>
    messages
      .filter(({ topic }) => !topic.startsWith('p/m/'))
      .map(({ topic, payload }) => `${topic} ${payload}`.trim());

  function overflow(viewer: SlowClient, meanwhile = () => {}): void {
    viewer.bytesPerSecond = 0;
    for (const at of range(600)) send(`p/m/${at}`, at, { retain: true });
    meanwhile();
    runLinks(broker, [viewer], 12);
    viewer.bytesPerSecond = 1e6;
    runLinks(broker, [viewer], 10);
    expect(
      viewer.state
        .keys()
        .filter(topic => topic.startsWith('p/m/'))
        .toArray(),
    ).toHaveLength(600);
  }

  it.each([0, 2])('repeats nothing from before its first drop, with Retain Handling %i', rh => {
    open(BUFFER);
    send('p/old', 'open', { retain: true, qos: 1 });
    const viewer = new SlowClient(broker, 1e6, {}, 4096);
    runLinks(broker, [viewer], 1);
    viewer.client.sendSubscribe('p/#', { qos: 1, rh });
    runLinks(broker, [viewer], 1);
    send('p/pump', 'online', { retain: true, qos: 1 });
    send('p/pump', 'offline', { qos: 1 });
    runLinks(broker, [viewer], 1);
    overflow(viewer);
    expect(textsOf(viewer)).toEqual([...(rh === 0 ? ['p/old open'] : []), 'p/pump online', 'p/pump offline']);
  });

  it('sends nothing from before a subscription with Retain Handling 2 that was made meanwhile', () => {
    open({ ...QUEUE, queueDropPolicy: 'oldest' });
    const viewer = new SlowClient(broker, 0, {}, 4096);
    viewer.client.sendSubscribe('p/m/#', { qos: 1 });
    for (const at of range(100)) send(`p/m/${at}`, at, { retain: true, qos: 1 });
    runLinks(broker, [viewer], 1);
    send('p/old', 'open', { retain: true });
    runLinks(broker, [viewer], 1);
    viewer.client.sendSubscribe('p/#', { qos: 1, rh: 2 });
    runLinks(broker, [viewer], 1);
    overflow(viewer, () => range(300).map(at => send(`p/m/${at}`, at, { retain: true, qos: 1 })));
    expect(textsOf(viewer)).toEqual([]);
  });

  it.each([
    ['was queued', BUFFER],
    ['was dropped', { ...BUFFER, queueMessagesMax: 1 }],
  ])('sends a message of QoS 2 once, if that %s', (_, limits) => {
    open(limits);
    const viewer = new SlowClient(broker, 0, {}, 4096);
    viewer.client.sendSubscribe('p/#', { qos: 2 });
    broker.pump();
    overflow(viewer, () => range(3).map(at => send(`p/dose/${at}`, 'add', { retain: true, qos: 2 })));
    expect(textsOf(viewer).sort()).toEqual(range(3).map(at => `p/dose/${at} add`));
  });
});

it('an UNSUBSCRIBE ends what is owed, so a missed message cannot follow a newer one', () => {
  open(BUFFER);
  const viewer = new SlowClient(broker, 0, {}, 4096);
  viewer.client.sendSubscribe(['v', 'm/#'], { qos: 1 });
  broker.pump();
  for (const at of range(300)) send('v', at, { qos: 1 });
  send('m/1', 'old', { retain: true });
  runLinks(broker, [viewer], 12);
  expect(broker.shards[0]!.io.ledger.accounts.missed.bytes).toBeGreaterThan(0);
  viewer.client.sendUnsubscribe('m/#');
  runLinks(broker, [viewer], 1);
  send('m/1', 'new', { retain: true });
  runLinks(broker, [viewer], 2);
  viewer.client.sendSubscribe('m/#', { qos: 1 });
  viewer.bytesPerSecond = 1e6;
  runLinks(broker, [viewer], 10);
  const payloads = viewer.messages.filter(({ topic }) => topic === 'm/1').map(({ payload }) => `${payload}`);
  expect(payloads.map(text => text.trim())).toEqual(['new']);
});

it('a message that the overflow drops does not follow a newer one that has waited for the window', () => {
  open({ ...BUFFER, burstBytesMax: 1e6, inflightOutboundMax: 1 });
  const viewer = new SlowClient(broker, 0, {}, 4096);
  viewer.client.sendSubscribe(['v', 'm/#'], { qos: 1 });
  broker.pump();
  send('v', 'fills the window', { qos: 1 });
  for (const at of range(300)) send('v', at);
  send('m/1', 'old', { retain: true });
  send('m/1', 'new', { qos: 1 });
  runLinks(broker, [viewer], 12);
  viewer.bytesPerSecond = 1e6;
  runLinks(broker, [viewer], 3);
  const payloads = viewer.messages.filter(({ topic }) => topic === 'm/1').map(({ payload }) => `${payload}`);
  expect(payloads.map(text => text.trim())).toEqual(['new']);
});

it('a page that the store has read before a live message does not undo it, however many topics have come live', {
  tags: 'slow',
}, () => {
  const COUNT = 5000;
  broker = new Broker({ shards: 2 });
  publisher = broker.connect({ shard: 1 });
  const update = (value: string) => {
    for (const at of range(COUNT)) publisher.sendPublish(`m/${at}`, `${at} ${value}`, { retain: true });
    broker.pump();
  };
  update('old');
  publisher.publish('a', 'fills the window', { qos: 1, retain: true });
  broker.advance(2000);
  const viewer = broker.connect({ properties: { receiveMaximum: 1 } });
  viewer.subscribe('#', { qos: 1 });
  const { messageId } = viewer.messages()[0];
  // The store reads the next page, and its reply arrives behind the live messages.
  const shard = broker.shards[0]!;
  const onFrame = shard.onFrame.bind(shard);
  const replies: Buffer[] = [];
  const delay = vi.spyOn(shard, 'onFrame').mockImplementation((from, bytes, start, end) => {
    if (from === broker.storePeer) replies.push(Buffer.from(bytes.subarray(start, end)));
    else onFrame(from, bytes, start, end);
  });
  viewer.send({ cmd: 'puback', messageId });
  broker.advance(3000);
  update('new');
  delay.mockRestore();
  expect(replies).toHaveLength(1);
  onFrame(broker.storePeer, replies[0]!, 0, replies[0]!.length);
  broker.advance(100);
  const state = new Map(viewer.receive().map(payload => payload.split(' ') as [string, string]));
  expect([...state.values()].filter(value => value === 'new')).toHaveLength(COUNT);
});

it('a displaced message is not repeated after a newer one that has stayed in the queue', () => {
  open({ ...QUEUE, queueDropPolicy: 'oldest' });
  const viewer = new SlowClient(broker, 0);
  viewer.client.sendSubscribe('m/1', { qos: 1 });
  for (const at of range(200)) send('m/1', at, { qos: 1, retain: true });
  broker.pump();
  viewer.bytesPerSecond = 1e6;
  runLinks(broker, [viewer], 3);
  const values = viewer.messages.map(({ payload }) => Number(payload));
  expect(values).toEqual([...range(16), ...range(200).slice(100)]);
});

it('a repeat of all retained messages takes only the room that live messages leave', { tags: 'slow' }, () => {
  open(BUFFER);
  const viewer = new SlowClient(broker, 0, {}, 4096);
  viewer.client.sendSubscribe('m/#');
  broker.pump();
  for (const at of range(600)) send(`m/${at}`, 0, { retain: true });
  viewer.bytesPerSecond = 24_000;
  let dropped = 0;
  runLinks(broker, [viewer], 30, tick => {
    // The live messages need two thirds of the link.
    for (const at of range(12)) send(`m/${(tick * 12 + at) % 100}`, tick, { retain: true });
    if (tick === 200) dropped = broker.drops(DROP.SLOW_CONSUMER);
  });
  expect([metersOf(viewer).size, broker.drops(DROP.SLOW_CONSUMER)]).toEqual([600, dropped]);
});
