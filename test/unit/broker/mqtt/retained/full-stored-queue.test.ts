/** A persistent session whose full queue has dropped a message with RETAIN ends with the true state. */
import { afterEach, describe, expect, it } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { cases, randomFor } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { runLinks, SlowClient } from '../../../../support/unit/broker/mqtt/slow-link.js';
import type {
  PublishOptions,
  SubscribeOptions,
  TestClient,
} from '../../../../support/unit/broker/mqtt/test-client.js';

const VIEWER = { clientId: 'viewer', clean: false, expiry: 600 };
let broker: Broker;
let publisher: TestClient;

afterEach(() => broker.close());

const range = (count: number) => Array.from({ length: count }, (_, at) => at);
const metersOf = (...viewers: SlowClient[]) =>
  viewers
    .flatMap(({ messages }) => messages)
    .filter(({ topic }) => topic.startsWith('m/'))
    .map(({ topic, payload }) => [topic, Number(payload)] as const);
const stateOf = (count: number, value: number) => new Map(range(count).map(at => [`m/${at}`, value]));

function send(topic: string, value: number, options?: PublishOptions): void {
  publisher.sendPublish(topic, `${value}`.padEnd(300), { qos: 1, ...options });
  broker.pump();
}

const flood = () => range(100).map(at => send('v', at));
const retain = (count: number, value: number) =>
  range(count).map(at => send(`m/${at}`, value, { retain: true }));

function subscribe(limits: BrokerOptions['limits'], filter = 'm/#', options?: SubscribeOptions): SlowClient {
  broker = new Broker({ limits: { queueMessagesMax: 20, inflightOutboundMax: 4, ...limits } });
  publisher = broker.connect();
  const viewer = new SlowClient(broker, 1e6, VIEWER);
  viewer.client.sendSubscribe(['v', filter], { qos: 1, ...options });
  runLinks(broker, [viewer], 1);
  return viewer;
}

function leave(viewer: SlowClient): void {
  viewer.client.socket.cut();
  broker.pump();
}

/** The first window arrives with the CONNACK, before the link is in place. */
function resume(): SlowClient {
  const viewer = new SlowClient(broker, 0, VIEWER);
  for (const packet of viewer.client.messages()) {
    viewer.arrived.push(packet);
    viewer.client.send({ cmd: 'puback', messageId: packet.messageId });
  }
  return viewer;
}

function read(viewer = resume(), seconds = 10): SlowClient {
  viewer.bytesPerSecond = 1e6;
  runLinks(broker, [viewer], seconds);
  return viewer;
}

function expectInOrder(meters: readonly (readonly [string, number])[]): void {
  for (const ofTopic of Map.groupBy(meters, ([topic]) => topic).values())
    expect(ofTopic).toEqual(ofTopic.toSorted(([, one], [, other]) => one - other));
}

describe.for(['newest', 'oldest'] as const)('a stored queue that drops the %s', queueDropPolicy => {
  function overflow(count: number): void {
    retain(count, 1);
    flood();
    retain(count, 2);
    flood();
    expect(broker.drops(DROP.QUEUE_FULL)).toBeGreaterThan(100);
  }

  it('is repaired while its client stays connected, each time', () => {
    const viewer = subscribe({ queueDropPolicy });
    overflow(30);
    expect(new Map(metersOf(read(viewer)))).toEqual(stateOf(30, 2));
    flood();
    retain(30, 3);
    flood();
    expect(new Map(metersOf(read(viewer)))).toEqual(stateOf(30, 3));
    expectInOrder(metersOf(viewer));
  });

  it('is repaired once when its client returns, even after a crash', () => {
    leave(subscribe({ queueDropPolicy }));
    overflow(30);
    broker = broker.crashed();
    const viewer = read();
    expect(new Map(metersOf(viewer))).toEqual(stateOf(30, 2));
    expectInOrder(metersOf(viewer));
    leave(viewer);
    expect(read().messages).toEqual([]);
  });

  it.each(['a disconnect', 'another overflow'])('is repaired although %s interrupts that', cause => {
    leave(subscribe({ queueDropPolicy }));
    overflow(60);
    const first = resume();
    const repaired = () => metersOf(first).filter(([, value]) => value === 2).length;
    for (let tick = 0; tick < 100 && repaired() === 0; tick++) read(first, 0.1);
    expect(repaired()).toBeGreaterThan(0);
    expect(repaired()).toBeLessThan(60);
    if (cause === 'a disconnect') leave(first);
    else flood();
    const meters = cause === 'a disconnect' ? metersOf(first, read()) : metersOf(read(first));
    expect(new Map(meters)).toEqual(stateOf(60, 2));
    expectInOrder(meters);
  });

  it('is repaired if it has shared the dropped message with other queues', () => {
    leave(subscribe({ queueDropPolicy }));
    broker.connect({ ...VIEWER, clientId: 'other' }).subscribe('m/#', { qos: 1 });
    flood();
    publisher.sendPublish('m/0', '1'.padEnd(20_000), { qos: 1, retain: true });
    flood();
    expect(metersOf(read())).toEqual([['m/0', 1]]);
  });

  it('repeats nothing if the dropped messages had no RETAIN', () => {
    const viewer = subscribe({ queueDropPolicy });
    retain(3, 1);
    read(viewer);
    flood();
    expect(broker.drops(DROP.QUEUE_FULL)).toBeGreaterThan(0);
    expect(metersOf(read(viewer))).toEqual([...stateOf(3, 1)]);
  });

  it('repeats nothing from before its first drop, also after a crash', () => {
    const viewer = subscribe({ queueDropPolicy });
    send('m/command', 1, { retain: true });
    leave(read(viewer, 1));
    overflow(30);
    broker = broker.crashed();
    expect(new Map(metersOf(read()))).toEqual(stateOf(30, 2));
  });

  it('sends each message of QoS 2 once, whether it was queued or dropped', () => {
    const first = subscribe({ queueDropPolicy, inflightOutboundMax: 100 }, 'm/#', { qos: 2 });
    leave(first);
    broker.advance(100);
    for (const at of range(30)) publisher.publish(`m/${at}`, `${at}`, { qos: 2, retain: true });
    const viewer = broker.connect(VIEWER);
    const received = range(20).flatMap(() => {
      broker.advance(100);
      return viewer.receive();
    });
    expect(received.map(Number).sort((one, other) => one - other)).toEqual(range(30));
  });

  it('repeats nothing for a shared subscription', () => {
    const viewer = subscribe({ queueDropPolicy }, '$share/group/m/#');
    overflow(30);
    expect(read(viewer).messages.filter(({ retain }) => retain)).toEqual([]);
  });

  it('gives a subscription with Retain Handling 2 what it has missed, and nothing older [MQTT-3.3.1-11]', () => {
    const viewer = subscribe({ queueDropPolicy }, 'w');
    send('w', 1, { retain: true });
    flood();
    send('w', 2, { retain: true });
    broker.advance(100);
    send('m/command', 1, { retain: true });
    broker.advance(100);
    viewer.client.sendSubscribe('m/#', { qos: 1, rh: 2 });
    broker.advance(100);
    leave(viewer);
    overflow(30);
    broker.advance(100);
    expect(new Map(metersOf(read()))).toEqual(stateOf(30, 2));
  });

  function overflowDeletions(count: number, prefix = 'm/'): void {
    flood();
    for (const at of range(count)) publisher.sendPublish(prefix + at, '', { qos: 1, retain: true });
    flood();
  }

  it('sends the deletions that it has dropped, once, also after a crash', () => {
    const viewer = subscribe({ queueDropPolicy });
    retain(3, 1);
    leave(read(viewer, 1));
    overflowDeletions(3);
    send('m/1', 2, { retain: true });
    flood();
    broker = broker.crashed();
    const resumed = read();
    expect(metersOf(resumed).sort()).toEqual([
      ['m/0', 0],
      ['m/1', 2],
      ['m/2', 0],
    ]);
    leave(resumed);
    expect(read().messages).toEqual([]);
  });

  it('sends a dropped deletion if it has dropped a later message without RETAIN too', () => {
    const viewer = subscribe({ queueDropPolicy });
    retain(1, 1);
    leave(read(viewer, 1));
    overflowDeletions(1);
    send('m/0', 2);
    flood();
    expect(metersOf(read())).toEqual([['m/0', 0]]);
  });

  it('tells its client once if it has dropped more deletions than it can name', () => {
    leave(subscribe({ queueDropPolicy }));
    overflowDeletions(90, `m${`/${'x'.repeat(1000)}`.repeat(3)}`);
    expect(read().arrived.at(-1)).toMatchObject({ cmd: 'disconnect', reasonCode: 0x97 });
    expect(read().arrived.filter(({ cmd }) => cmd === 'disconnect')).toEqual([]);
  });

  it('sends each message of QoS 2 once if its client stays connected, and all have the same time', () => {
    leave(subscribe({ queueDropPolicy }, 'm/#', { qos: 2 }));
    const viewer = broker.connect(VIEWER);
    for (const at of range(100)) publisher.publish(`m/${at}`, `${at}`, { qos: 2, retain: true });
    const received = range(40).flatMap(() => {
      broker.advance(100);
      return viewer.receive();
    });
    expect(received.map(Number).sort((one, other) => one - other)).toEqual(range(100));
  });

  it('is repaired for a subscription that was renewed with Retain Handling 2', () => {
    const viewer = subscribe({ queueDropPolicy });
    viewer.client.sendSubscribe('m/#', { qos: 1, rh: 2 });
    leave(read(viewer, 1));
    overflow(30);
    expect(new Map(metersOf(read()))).toEqual(stateOf(30, 2));
  });

  it.each([0, 1] as const)('repeats no own message with No Local at QoS %i [MQTT-3.8.3-3]', qos => {
    const viewer = subscribe({ queueDropPolicy });
    viewer.client.sendSubscribe('own/#', { qos, nl: true });
    viewer.client.sendPublish('own/0', 'mine', { qos: 1, retain: true });
    read(viewer, 2);
    overflow(30);
    expect(new Map(metersOf(read(viewer)))).toEqual(stateOf(30, 2));
    expect(viewer.state.has('own/0')).toBe(false);
  });

  it('ends with the true state, and never goes back, under generated traffic and disconnects', {
    tags: 'slow',
  }, () => {
    const random = randomFor(`repairs ${queueDropPolicy}`);
    for (let left = cases(10); left > 0; left--) {
      const topics = 6 + random.below(10);
      leave(subscribe({ queueDropPolicy }));
      overflow(topics);
      const truth = stateOf(topics, 2);
      const seen = new Map<string, number>();
      let [value, viewer] = [2, broker.connect(VIEWER)];
      let isRepairing = false;
      const take = (): number => {
        const packets = viewer.messages();
        for (const { topic, payload, messageId, dup, retain } of packets) {
          viewer.send({ cmd: 'puback', messageId });
          isRepairing ||= retain;
          // A redelivery may be one that the client has had.
          if (topic === 'v' || (dup && Number(payload) < (seen.get(topic) ?? 0))) continue;
          expect(Number(payload), topic).toBeGreaterThanOrEqual(seen.get(topic) ?? 0);
          seen.set(topic, Number(payload));
        }
        return packets.length;
      };
      const turns = () => range(random.below(8)).map(() => broker.turn(random.pick(broker.peers)));
      for (let round = 0; round < 40; round++) {
        take();
        turns();
        // Newer values race with the page that the acknowledgements have made due.
        for (let count = isRepairing ? random.below(8) : 0; count > 0; count--) {
          const topic = `m/${random.below(topics)}`;
          truth.set(topic, ++value);
          publisher.sendPublish(topic, `${value}`, { qos: 1, retain: true });
        }
        turns();
        if (random.below(4) > 0) broker.advance(100);
        if (random.below(isRepairing ? 3 : 20) > 0) continue;
        take();
        viewer.cut();
        [viewer, isRepairing] = [broker.connect(VIEWER), false];
      }
      for (let idle = 0; idle < 20; idle = take() > 0 ? 0 : idle + 1) broker.advance(100);
      expect(seen).toEqual(truth);
      if (left > 1) broker.close();
    }
  });

  it('comes to rest if a page of retained messages never fits', () => {
    const viewer = subscribe({ queueDropPolicy, queueBytesMax: 1000 });
    overflow(30);
    const count = read(viewer).messages.length;
    expect(read(viewer).messages.length).toBe(count);
  });
});
