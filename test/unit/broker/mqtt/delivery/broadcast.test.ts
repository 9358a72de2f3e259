import { afterEach, describe, expect, it } from 'vitest';
import { intern } from '../../../../../src/broker/mqtt/retained/interned-bytes.js';
import type { ClientConnection } from '../../../../../src/broker/mqtt/server/client-connection.js';
import { QUEUE_BUDGET_BYTES } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { queueAsObjects } from '../../../../support/unit/broker/mqtt/delivery/object-queues.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { heldBytes } from '../../../../support/unit/common/base/held-bytes.js';

const FIRMWARE = 'firmware'.repeat(40_000);

let broker: Broker;

function fleet(count: number, options: Parameters<Broker['connect']>[0] = {}): TestClient[] {
  return Array.from({ length: count }, () => broker.connect(options));
}

/** Returns the memory of the buffers in the devices' backlogs. */
function backlogBytes(devices: readonly TestClient[]): number {
  const backlogs = devices.map(({ socket }) => (socket.handler as ClientConnection).backlog);
  return heldBytes(backlogs, broker.shards[0]!.io.outbox.memory, ...devices.map(({ socket }) => socket));
}

function expectFirmware(devices: readonly TestClient[], count = 1): void {
  for (const device of devices) expect(device.receive().filter(one => one === FIRMWARE).length).toBe(count);
}

describe('a fleet', () => {
  afterEach(() => broker.close());

  it.each([undefined, 100])('shares a large retained message that it fetches at once (expiry %s)', expiry => {
    broker = new Broker();
    broker.connect().publish('firmware', FIRMWARE, { qos: 1, retain: true });
    const devices = fleet(20, { expiry });
    for (const device of devices) {
      device.socket.stalled = true;
      device.sendSubscribe('firmware', { qos: 1 });
    }
    broker.pump();
    broker.advance(200);
    expect(Math.round(backlogBytes(devices) / FIRMWARE.length)).toBeOneOf([1, 2, 3]);
    expect(broker.asked.get(OP.RETAIN_LOOKUP)).toBe(2);
    expect(broker.asked.get(OP.INBOX_INSERT) ?? 0).toBeLessThanOrEqual(3);
    for (const device of devices) {
      device.take('suback');
      device.socket.drain();
    }
    broker.pump();
    expectFirmware(devices);
  });

  it('gets no more replies from the retained store than its thread reads', () => {
    broker = new Broker();
    broker.connect().publish('firmware', FIRMWARE, { qos: 1, retain: true });
    const devices = fleet(20);
    for (const device of devices) device.sendSubscribe(['firmware', device.clientId], { qos: 1 });
    while (!broker.asked.has(OP.RETAIN_LOOKUP)) for (const peer of broker.peers) broker.turn(peer);
    for (const _ of devices) broker.turn(broker.storePeer);
    expect(broker.mesh.mesh(broker.storePeer).port(1)!.depthBytes).toBeLessThan(5 * FIRMWARE.length);
    broker.pump();
    for (const device of devices) device.take('suback');
    expectFirmware(devices);
  });

  it('loses no QoS 0 message because its output waits for that of other connections', () => {
    broker = new Broker({ limits: { connectionBufferBytesMax: 16_384 } });
    const devices = fleet(24);
    for (const device of devices) device.subscribe('firmware');
    const publisher = broker.connect();
    publisher.publish('firmware', 'routed');
    for (let left = 3; left > 0; left--) {
      publisher.sendPublish('firmware', FIRMWARE);
      broker.shards[0]!.flushTurn();
    }
    broker.pump();
    expectFirmware(devices, 3);
  });

  it('is charged for the slabs that a few queued messages keep alive', () => {
    broker = new Broker({ limits: { connectedQueuesBytesMax: 1_000_000 } });
    const [stalled, busy, publisher] = fleet(3, { properties: { receiveMaximum: 1 } });
    for (const client of [stalled!, busy!]) queueAsObjects(client);
    const topic = 'quiet'.repeat(20);
    stalled!.subscribe(topic, { qos: 1 });
    busy!.subscribe('busy', { qos: 1 });
    for (let round = 0; round < 10; round++) {
      publisher!.publish(topic, 'x', { qos: 1 });
      for (let left = 6; left > 0; left--) publisher!.publish('busy', 'y'.repeat(500), { qos: 1 });
      busy!.receive();
    }
    broker.advance(100);
    const queue = (stalled!.socket.handler as ClientConnection).session!.queue.waiting!;
    const held = heldBytes(queue.singleMessages.map(({ publication }) => publication));
    expect(queue.singleMessages).toHaveLength(9);
    expect(broker.counter(QUEUE_BUDGET_BYTES)).toBeGreaterThan(held);
  });
});

it('interns only bytes that are equal throughout', () => {
  const bytes = Buffer.alloc(4096, 'interned');
  intern(bytes);
  expect(intern(bytes)).toBe(intern(bytes));
  expect(intern(bytes.fill(0, 1000, 1001))[1000]).toBe(0);
});
