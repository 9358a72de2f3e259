import { afterEach, describe, expect, it, vi } from 'vitest';
import { WAIT_MS_MAX } from '../../../../../src/broker/mqtt/retained/output-order.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { cases, SEED } from '../../../../support/seed.js';
import { SeededRandom } from '../../../../support/sim/random.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
let sender: TestClient;
afterEach(() => {
  const orders = broker.open.map(({ socket }) => socket.handler?.session?.outputOrder ?? null);
  expect(orders.filter(order => order !== null).length, 'sessions that still order their output').toBe(0);
  broker.close();
});

const SESSIONS = [undefined, 100];
const DEVICE = { clientId: 'device', clean: false, expiry: 100 };
const numbered = (prefix: string, count: number) => Array.from({ length: count }, (_, at) => prefix + at);

function open(options: BrokerOptions = {}): void {
  // A standalone node would skip the lookups that find nothing, which these tests delay.
  broker = new Broker({ isInCluster: true, ...options });
  sender = broker.connect({ shard: (options.shards ?? 1) - 1 });
}

/** Retains each topic's name as its payload. */
function retain(topics: readonly string[], qos: 0 | 1 | 2): void {
  for (const topic of topics) sender.publish(topic, topic, { qos, retain: true });
}

/** Takes what a client has received: the payload of each message, and the type of each other packet. */
function seen({ socket }: TestClient): string[] {
  return socket.packets.splice(0).map(({ cmd, payload }) => (cmd === 'publish' ? String(payload) : cmd));
}

function leaveQueue(payloads: readonly string[]): void {
  const device = broker.connect(DEVICE);
  device.subscribe('queued', { qos: 1 });
  device.disconnect();
  for (const payload of payloads) sender.publish('queued', payload, { qos: 1 });
}

/** Returns with a CONNECT and a PINGREQ in one piece. */
function wakeUp(properties: object = {}): TestClient {
  const device = broker.socket();
  device.sendConnect({ ...DEVICE, properties });
  device.send({ cmd: 'pingreq' });
  broker.pump();
  return device;
}

/** Leaves the next lookup of retained messages unanswered. Returns the function that makes its thread ask again. */
function delayLookup(): () => void {
  const { retain: service } = broker.store;
  const spy = vi.spyOn(service, 'handle').mockReturnValueOnce();
  return () => {
    const [peer, , callId] = spy.mock.calls[0];
    service.reply(peer, callId, STATUS.NO_QUORUM);
    broker.pump();
  };
}

describe('the answers to later packets', () => {
  for (const expiry of SESSIONS)
    it.each([0, 1, 2] as const)(`follow the retained messages of QoS %i (expiry ${expiry})`, qos => {
      open();
      retain(['command'], qos);
      const device = broker.connect({ expiry });
      device.sendSubscribe('command', { qos: 2 });
      device.send({ cmd: 'pingreq' });
      device.sendPublish('state', 'awake', { qos: 1 });
      device.send({ cmd: 'pubrel', messageId: 99 });
      device.sendUnsubscribe('other');
      broker.pump();
      const [first, second, ...answers] = seen(device);
      expect([first, second]).toEqual(['suback', 'command']);
      expect(answers.sort()).toEqual(['pingresp', 'puback', 'pubcomp', 'unsuback']);
    });

  it.each(SESSIONS)(
    'keep the order of pipelined packets, however the threads take turns (expiry %s)',
    expiry => {
      open({ shards: 2, pollFramesMax: 1 });
      retain(['0'], 0);
      retain(['1', '2'], 1);
      for (let seed = SEED; seed < SEED + cases(40); seed++) {
        const random = new SeededRandom(seed);
        const device = broker.connect({ expiry });
        const wanted: string[] = [];
        for (let left = 6; left > 0; left--) {
          const [kind, filter] = [random.below(5), String(random.below(4))];
          if (kind === 0) device.send({ cmd: 'pingreq' });
          else if (kind === 1) device.sendUnsubscribe(filter);
          else device.sendSubscribe(filter, { qos: random.below(2) as 0 | 1 });
          wanted.push(['pingresp', 'unsuback'][kind] ?? 'suback');
          if (kind > 1 && filter !== '3') wanted.push(filter);
          for (let turns = random.below(12); turns > 0; turns--) broker.turn(random.pick(broker.peers));
        }
        broker.pump();
        expect(seen(device), `seed ${seed}`).toEqual(wanted);
        device.cut();
      }
    },
  );

  it.each(SESSIONS)('do not make pipelined SUBSCRIBE packets wait for each other (expiry %s)', expiry => {
    open();
    const client = broker.connect({ expiry });
    const endDelay = delayLookup();
    for (const filter of numbered('f/', 200)) client.sendSubscribe(filter);
    broker.pump();
    expect(seen(client)).toEqual(['suback']);
    expect(sender.publish('f/199', 'in effect', { qos: 1 }).reasonCode).toBe(0);
    endDelay();
    expect(seen(client)).toEqual([...Array(199).fill('suback'), 'in effect']);
    expect(broker.asked.get(OP.RETAIN_LOOKUP)).toBe(2);
  });

  it('keep their order when a later SUBSCRIBE moves a topic into the inbox', () => {
    open();
    retain(['b'], 1);
    const device = broker.connect(DEVICE);
    device.subscribe('a');
    device.sendSubscribe('b', { qos: 1 });
    device.sendSubscribe(['b', 'a'], { qos: 2 });
    broker.pump();
    expect(seen(device)).toEqual(['suback', 'b', 'suback', 'b']);
  });

  it('follow the first window of a resumed queue, and wait for no acknowledgement', () => {
    open();
    leaveQueue(['a', 'b', 'c']);
    const first = wakeUp({ receiveMaximum: 2 });
    expect(seen(first)).toEqual(['connack', 'a', 'b', 'pingresp']);
    first.cut();
    const second = wakeUp();
    expect(seen(second)).toEqual(['connack', 'a', 'b', 'c', 'pingresp']);
    second.cut();
    expect(seen(wakeUp())).toEqual(['connack', 'a', 'b', 'c', 'pingresp']);
  });

  it.each([
    [0, 1],
    [0, 300],
    [2, 300],
  ])('follow %i queued messages, and do not wait for %i later ones that have expired', (kept, expired) => {
    open();
    leaveQueue(numbered('kept', kept));
    for (const payload of numbered('expires', expired))
      sender.publish('queued', payload, { qos: 1, properties: { messageExpiryInterval: 1 } });
    broker.advance(2000);
    expect(seen(wakeUp())).toEqual(['connack', ...numbered('kept', kept), 'pingresp']);
  });

  it.each([
    [0, WAIT_MS_MAX],
    [1, 500],
  ])('pass a silent store in time for a keep-alive of %i s', (keepalive, waitMs) => {
    open();
    retain(['command'], 0);
    const device = broker.connect({ keepalive });
    const endDelay = delayLookup();
    device.subscribe(['command', 'live']);
    device.send({ cmd: 'pingreq' });
    sender.publish('live', 'held');
    broker.advance(waitMs - 100);
    expect(seen(device)).toEqual([]);
    broker.advance(100);
    expect(seen(device)).toEqual(['held', 'pingresp']);
    endDelay();
    expect(seen(device)).toEqual(['command']);
  });

  it('pass at once while the retained messages have no majority', () => {
    broker = new Broker({ isWithoutRanges: true });
    sender = broker.socket();
    sender.sendConnect({});
    broker.advance(2_000);
    sender.take('connack');
    sender.subscribe('a');
    broker.advance(4_000);
    sender.subscribe('b');
    sender.sendPublish('b', 'live');
    sender.send({ cmd: 'pingreq' });
    broker.pump();
    expect(seen(sender).sort()).toEqual(['live', 'pingresp']);
    broker.found();
    broker.advance(1_000);
  });

  it('are sent before a DISCONNECT takes effect', () => {
    open();
    const device = broker.connect();
    device.subscribe('a');
    sender.publish('a', 'makes the receivers known');
    seen(device);
    const endDelay = delayLookup();
    device.subscribe('a');
    device.sendPublish('a', 'own');
    device.send({ cmd: 'pingreq' });
    device.disconnect();
    expect(seen(device)).toEqual(['own', 'pingresp']);
    endDelay();
  });
});

it("a shared group's copies do not keep the last retained message from a new subscription", () => {
  open({ shards: 2, pollFramesMax: 1 });
  for (let seed = SEED; seed < SEED + cases(100); seed++) {
    const [random, topic] = [new SeededRandom(seed), `t/${seed}`];
    const client = broker.connect({ expiry: 100 });
    client.subscribe(`$share/g/${topic}`, { qos: 1 });
    for (const payload of ['first', 'last']) sender.sendPublish(topic, payload, { qos: 1, retain: true });
    for (let turns = random.below(25); turns > 0; turns--) broker.turn(random.pick(broker.peers));
    client.sendSubscribe(topic, { qos: 1 });
    for (let turns = 100; turns > 0; turns--) broker.turn(random.pick(broker.peers));
    broker.pump();
    // One copy is the group's, and the other is the subscription's.
    expect(seen(client).filter(one => one === 'last').length, `seed ${seed}`).toBe(2);
    client.cut();
  }
});

describe('the live messages of a new subscription', () => {
  for (const expiry of SESSIONS)
    it.each([0, 1] as const)(`follow all pages of retained ones, at QoS %i (expiry ${expiry})`, qos => {
      open({ shards: 2, pollFramesMax: 1, limits: { queueMessagesMax: 40 } });
      const topics = numbered('r/', 25).sort();
      retain(topics, qos);
      for (let seed = SEED; seed < SEED + cases(10); seed++) {
        const random = new SeededRandom(seed);
        const client = broker.connect({ expiry });
        client.sendSubscribe('r/#', { qos });
        const live = numbered('live ', 8);
        for (const payload of live) {
          for (let turns = random.below(25); turns > 0; turns--) broker.turn(random.pick(broker.peers));
          sender.sendPublish('r/live', payload, { qos });
        }
        broker.pump();
        const got = seen(client);
        const late = live.slice(live.length - (got.length - 1 - topics.length));
        expect(got, `seed ${seed}`).toEqual(['suback', ...topics, ...late]);
        client.cut();
      }
    });

  it.each(SESSIONS)('pass a full window at QoS 0, and stay behind it at QoS 1 (expiry %s)', expiry => {
    open({ limits: { queueMessagesMax: 16 } });
    const topics = numbered('r/', 9);
    retain(topics, 1);
    const client = broker.connect({ expiry, properties: { receiveMaximum: 1 } });
    client.subscribe('r/#', { qos: 1 });
    const first = client.take('publish');
    sender.publish('r/live', 'QoS 1', { qos: 1 });
    sender.publish('r/live', 'QoS 0');
    client.send({ cmd: 'pingreq' });
    broker.pump();
    expect(seen(client)).toEqual(['QoS 0', 'pingresp']);
    client.send({ cmd: 'puback', messageId: first.messageId });
    broker.pump();
    expect(client.receive()).toEqual([...topics.slice(1), 'QoS 1']);
  });

  it('hold up later messages of other subscriptions, but no earlier ones', () => {
    open();
    const client = broker.connect();
    client.subscribe('old');
    const endDelay = delayLookup();
    client.subscribe('new');
    for (const topic of ['old', 'new', 'old']) sender.publish(topic, topic);
    expect(seen(client)).toEqual(['old']);
    endDelay();
    expect(seen(client)).toEqual(['new', 'old']);
  });

  for (const expiry of SESSIONS)
    it.each([
      [0, { connectionBufferBytesMax: 16 * 1024 }],
      [1, { connectionBufferBytesMax: 16 * 1024 }],
      ...(expiry ? [] : [[1, { queueMessagesMax: 4, inflightOutboundMax: 1 }] as const]),
    ] as const)(
      `pass at their bound, and none is lost, at QoS %i with %j (expiry ${expiry})`,
      (qos, limits) => {
        open({ limits });
        const client = broker.connect({ expiry });
        const endDelay = delayLookup();
        client.subscribe('t', { qos });
        const live = numbered('x'.repeat(1000), 30);
        const got = live.map(payload => {
          sender.publish('t', payload, { qos });
          return client.receive();
        });
        expect(got[0]).toEqual([]);
        expect(got.flat()).toEqual(live);
        endDelay();
      },
    );

  it('are counted if the connection ends, and stay in a persistent session', () => {
    open();
    const device = broker.connect(DEVICE);
    const endDelay = delayLookup();
    device.subscribe('t', { qos: 1 });
    sender.publish('t', 'stored', { qos: 1 });
    sender.publish('t', 'live');
    device.cut();
    endDelay();
    expect(seen(device)).toEqual([]);
    expect(broker.drops(DROP.SESSION_GONE)).toBe(1);
    expect(broker.connect(DEVICE).receive()).toEqual(['stored']);
  });
});
