/** A persistent session loses its connection while it receives retained messages. */

import { afterEach, expect, it } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const DEVICE = {
  clientId: 'tracker',
  version: 5,
  clean: false,
  expiry: 600,
  properties: { receiveMaximum: 5 },
} as const;
const BLOCKS = Array.from({ length: 60 }, (_, at) => String(at).padStart(2, '0'));
let broker: Broker;
afterEach(() => broker.close());

/** Returns a device that has subscribed, and has acknowledged nothing. A page holds ten blocks. */
function subscribe(qos: 1 | 2, options: BrokerOptions = {}): TestClient {
  broker = new Broker({ shards: 2, limits: { queueMessagesMax: 40 }, ...options });
  const backend = broker.connect();
  for (const block of BLOCKS) backend.publish(`firmware/${block}`, block, { qos, retain: true });
  const device = broker.connect(DEVICE);
  device.subscribe('firmware/#', { qos });
  return device;
}

function resume(): string[] {
  const device = broker.connect({ ...DEVICE, shard: 1 });
  const payloads = device.receive();
  device.cut();
  return payloads;
}

it.each([
  [1, false],
  [2, true],
] as const)('gets each block once at QoS %i, in a cluster: %s', (qos, isInCluster) => {
  subscribe(qos, { isInCluster }).cut();
  expect(resume()).toEqual(BLOCKS);
  expect(resume()).toEqual([]);
});

it('gets the rest after a crash of the broker', () => {
  subscribe(1);
  broker = broker.crashed();
  expect(resume()).toEqual(BLOCKS);
});

it('gets each block once if it leaves while a page is being stored', () => {
  const device = subscribe(2);
  device.cut();
  for (let turns = 1; turns <= 12; turns++) {
    const next = broker.connect({ ...DEVICE, clientId: `tracker-${turns}` });
    next.sendSubscribe('firmware/#', { qos: 2 });
    for (let left = turns; left > 0; left--) broker.turn(broker.peers[left % broker.peers.length]!);
    next.cut();
    const again = broker.connect({ ...DEVICE, clientId: `tracker-${turns}` });
    expect([[], BLOCKS]).toContainEqual(again.receive());
  }
});

it('ends with the newest message of a topic that has changed meanwhile', () => {
  subscribe(1).cut();
  const backend = broker.connect();
  backend.publish('firmware/59', 'queued', { qos: 1, retain: true });
  broker.advance(100);
  backend.publish('firmware/59', 'newest', { qos: 0, retain: true });
  backend.publish('firmware/58', 'once', { qos: 1, retain: true });
  const payloads = resume();
  expect(payloads.filter(payload => !BLOCKS.includes(payload))).toEqual(['queued', 'once', 'newest']);
});

it('gets no rest of a subscription that it has removed, and does not get the subscription back', () => {
  const device = subscribe(1);
  device.sendUnsubscribe('firmware/#');
  broker.advance(3000);
  device.cut();
  expect(resume()).not.toContain('59');
  broker.connect().publish('firmware/new', 'new', { qos: 1 });
  expect(resume()).toEqual([]);
});

it.each([1, 2])(
  'gets each block once if it subscribes again with Retain Handling %i at every connection',
  rh => {
    subscribe(1).cut();
    for (let count = 0; count < 3; count++) {
      const device = broker.connect(DEVICE);
      device.sendSubscribe('firmware/#', { qos: 1, rh });
      broker.pump();
      broker.advance(3000);
      device.take('suback');
      if (count === 2) expect(device.receive()).toEqual(BLOCKS);
      device.cut();
    }
    expect(resume()).toEqual([]);
  },
);

it.each([false, true])('does not begin again for Retain Handling 1, with a clean session: %s', clean => {
  subscribe(1);
  const device = broker.connect({ ...DEVICE, clientId: 'other', clean, expiry: clean ? 0 : 600 });
  device.subscribe('firmware/#', { qos: 1 });
  device.sendSubscribe('firmware/#', { qos: 1, rh: 1 });
  broker.pump();
  broker.advance(3000);
  device.take('suback');
  expect(device.receive()).toEqual(BLOCKS);
});

it.each([false, true])('looks nothing up again if nothing was retained, in a cluster: %s', isInCluster => {
  broker = new Broker({ shards: 2, isInCluster });
  const device = broker.connect(DEVICE);
  device.subscribe('firmware/#', { qos: 1 });
  expect(broker.asked.get(OP.INBOX_SUBSCRIBE)).toBe(1);
  device.cut();
  const lookups = broker.asked.get(OP.RETAIN_LOOKUP);
  expect(resume()).toEqual([]);
  expect(broker.asked.get(OP.RETAIN_LOOKUP)).toBe(lookups);
  expect(broker.asked.get(OP.INBOX_SUBSCRIBE)).toBe(isInCluster ? 2 : 1);
});

it('keeps no inherited lookup of a subscription that it has removed', () => {
  const device = subscribe(1);
  for (let count = 0; count < 20; count++) {
    device.sendSubscribe('firmware/59', { qos: 1 });
    broker.advance(3000);
    device.sendSubscribe('firmware/59', { qos: 1, rh: 2 });
    broker.advance(3000);
    device.sendUnsubscribe('firmware/59');
    broker.advance(3000);
  }
  const { retainedFeed } = broker.shards[0].sessions.get({ tenant: 'default', clientId: 'tracker' });
  expect(retainedFeed.filters.waiting.size).toBe(0);
});

it.each([
  [0, false],
  [1, false],
  [2, true],
] as const)(
  'gets none of its own later messages of QoS %i with No Local, in a cluster: %s [MQTT-3.8.3-3]',
  (qos, isInCluster) => {
    subscribe(1, { isInCluster });
    const will = { topic: 'firmware/status', payload: 'will', qos, retain: true };
    const device = broker.connect({ ...DEVICE, will });
    device.sendSubscribe('firmware/#', { qos: 1, nl: true });
    broker.pump();
    broker.advance(3000);
    // Adjacent packets form a batch.
    for (const name of ['x', 'y', 'z']) device.sendPublish(`firmware/${name}`, 'own', { qos, retain: true });
    broker.pump();
    device.sendPublish('firmware/single', 'own', { qos, retain: true });
    broker.pump();
    device.cut();
    broker.connect().publish('firmware/z', 'theirs', { qos: 0, retain: true });
    broker.advance(3000);
    expect(resume().filter(payload => !BLOCKS.includes(payload))).toEqual(['theirs']);

    // A new subscription is sent them, and so is another client's resumed one.
    const again = broker.connect(DEVICE);
    again.subscribe('firmware/x', { qos: 1, nl: true });
    expect(again.receive()).toEqual(['own']);
    const other = broker.connect({ ...DEVICE, clientId: 'other' });
    other.subscribe('firmware/#', { qos: 1, nl: true });
    other.cut();
    const rest = broker.connect({ ...DEVICE, clientId: 'other' }).receive();
    expect(rest.toSorted()).toEqual([...BLOCKS, 'own', 'own', 'own', 'theirs', 'will']);
  },
);
