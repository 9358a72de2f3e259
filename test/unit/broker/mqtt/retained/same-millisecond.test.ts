/** Two retained messages of one topic have the same timestamp or nearly so, and a session subscribes at that moment. */

import { afterEach, beforeEach, expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const PERSISTENT = { version: 4, clean: false } as const;
const OTHER_SHARD = 2;
let broker: Broker;
let reader: TestClient;

beforeEach(() => {
  broker = new Broker({ shards: 2, isInCluster: true });
  broker.connect(PERSISTENT).subscribe('valve', { qos: 1 });
  reader = broker.connect(PERSISTENT);
});
afterEach(() => broker.close());

/** Retains "open", and holds it back from the queues until the other shard is released. */
function retainDelayed(): void {
  const slow = broker.connect({ ...PERSISTENT, shard: 1 });
  slow.publish('valve', 'route', { qos: 1 });
  // A QoS 2 message is queued only when its thread has heard that it is retained.
  slow.sendPublish('valve', 'open', { qos: 2, retain: true });
  broker.turn(OTHER_SHARD);
  broker.hold(OTHER_SHARD);
  broker.pump();
}

it.each([
  [0, 0],
  [1, 0],
  [1, 1],
] as const)(
  'the session gets the later one at QoS %i, %i ms after an earlier one that was delayed',
  (qos, laterMs) => {
    retainDelayed();
    broker.pass(laterMs);
    broker.connect().publish('valve', 'closed', { qos, retain: true });
    reader.sendSubscribe('valve', { qos: 1 });
    broker.pump();
    broker.release(OTHER_SHARD);
    broker.pump();
    reader.take('suback');
    expect(reader.receive()).toEqual(['open', 'closed']);
  },
);

it('the session does not get the earlier one after the later one', () => {
  const device = broker.connect();
  device.publish('valve', 'open', { qos: 1, retain: true });
  // Shard 0 must know the filter already, because a new one would wait for the other shard.
  broker.connect(PERSISTENT).subscribe('valve', { qos: 1 });
  broker.hold(OTHER_SHARD);
  reader.sendSubscribe('valve', { qos: 1 });
  // The lookup finds the first message, and waits for a flush of the other shard.
  broker.pump();
  device.publish('valve', 'closed', { qos: 1, retain: true });
  broker.release(OTHER_SHARD);
  broker.pump();
  reader.take('suback');
  expect(reader.receive()).toEqual(['closed']);
});

it('a replaced subscription leaves the second lookup to its replacement', () => {
  retainDelayed();
  broker.connect().publish('valve', 'closed', { qos: 1, retain: true });
  reader.sendSubscribe('valve', { qos: 1 });
  reader.sendSubscribe('valve', { qos: 0 });
  broker.pump();
  broker.release(OTHER_SHARD);
  broker.pump();
  reader.take('suback');
  reader.take('suback');
  expect(reader.receive()).toEqual(['open', 'closed']);
});

it('the second lookup keeps the options of its subscription, if the replacement asks for no retained messages', () => {
  reader = broker.connect({ expiry: 100 });
  retainDelayed();
  broker.connect().publish('valve', 'closed', { qos: 1, retain: true });
  reader.sendSubscribe('valve', { qos: 1 });
  reader.sendSubscribe('valve', { qos: 0, rh: 2 });
  broker.pump();
  broker.release(OTHER_SHARD);
  broker.pump();
  const retained = reader.socket.packets.filter(({ retain }) => retain);
  expect(retained.map(({ payload, qos }) => `${payload} ${qos}`)).toEqual(['closed 1']);
});
