import { expect, it } from 'vitest';
import { GRACE_MS } from '../../../../../src/broker/mqtt/connection/socket-guard.js';
import type { MemoryGauge } from '../../../../../src/common/base/memory-pressure.js';
import { MEMORY_DISCONNECTS, MEMORY_SUSPENDED } from '../../../../../src/common/base/metrics.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const KIB = 1024;
const LIMIT_BYTES = 4096 * KIB;

/** Returns a broker in a container of 4 MiB, whose clients have the queues that the test gives them. */
function inContainer() {
  const broker = new Broker();
  const gauge = {
    pressure: 0,
    freeBytes: LIMIT_BYTES,
    container: undefined as MemoryGauge['container'],
    onMeasured: undefined as MemoryGauge['onMeasured'],
    measure() {},
  };
  const seen = { inspections: 0 };
  broker.shards[0]!.limitMemory(gauge);
  broker.shards[0]!.guardSockets(gauge, LIMIT_BYTES, () => {
    seen.inspections++;
    return { find: () => undefined };
  });
  const publisher = broker.connect();
  return {
    broker,
    gauge: gauge as MemoryGauge,
    seen,
    publish: (kib: number) => publisher.publish('t', Buffer.alloc(kib * KIB)),
    client() {
      const queues = { sendBytes: 0, receiveBytes: 0 };
      const client = broker.connect();
      client.subscribe('t');
      Object.assign(client.socket, { queuesIn: () => queues });
      return {
        socket: client.socket,
        queues,
        messages: () => client.socket.packets.filter(({ cmd }) => cmd === 'publish').length,
      };
    },
    /** Measures the given shares of the limit, and lets `ms` pass. */
    measure(used: number, sockets: number, ms = 100) {
      gauge.container = {
        limitBytes: LIMIT_BYTES,
        usedBytes: used * LIMIT_BYTES,
        socketBytes: sockets * LIMIT_BYTES,
      };
      gauge.onMeasured!();
      broker.advance(ms);
    },
  };
}

it('suspends a reader that is behind until it has caught up, and spares one that takes more than is in flight', () => {
  const { broker, client, publish, measure } = inContainer();
  const [slow, distant] = [client(), client()];
  publish(200);
  slow.queues.sendBytes = distant.queues.sendBytes = 100 * KIB;
  measure(0.8, 0.1);
  publish(200);
  expect([slow.messages(), distant.messages(), broker.counter(MEMORY_SUSPENDED)]).toEqual([1, 1, 2]);

  distant.queues.sendBytes = 0;
  measure(0.8, 0.1);
  distant.queues.sendBytes = 50 * KIB;
  measure(0.8, 0.1);
  publish(1);
  expect([slow.messages(), distant.messages(), broker.counter(MEMORY_SUSPENDED)]).toEqual([1, 3, 1]);

  measure(0.5, 0.1);
  expect([slow.messages(), broker.counter(MEMORY_SUSPENDED)]).toEqual([3, 0]);
});

it('inspects rarely while nothing changes, and at once when the buffers grow', () => {
  const { seen, measure } = inContainer();
  measure(0.69, 0.3);
  measure(0.85, 0.02);
  expect(seen.inspections).toBe(0);
  for (let i = 0; i < 100; i++) measure(0.75, 0.1);
  const { inspections } = seen;
  expect(inspections).toBeLessThan(20);
  measure(0.8, 0.15, 0);
  measure(0.85, 0.2, 0);
  expect(seen.inspections).toBe(inspections + 2);
});

it('closes an unread publisher at once and the worst reader after the grace, but no more than is needed', () => {
  const { broker, client, publish, measure } = inContainer();
  const [worst, bad, sender] = [client(), client(), client()];
  publish(600);
  worst.queues.sendBytes = 600 * KIB;
  bad.queues.sendBytes = 200 * KIB;
  sender.queues.receiveBytes = 100 * KIB;
  const closed = () => [worst, bad, sender].map(({ socket }) => socket.closed);
  measure(0.9, 0.22);
  expect(closed()).toEqual([false, false, true]);
  measure(0.86, 0.2, GRACE_MS);
  expect(closed()).toEqual([false, false, true]);
  measure(0.9, 0.2, 1000);
  expect(closed()).toEqual([true, false, true]);
  expect(broker.counter(MEMORY_DISCONNECTS)).toBe(2);
  expect(broker.log.at(-2)).toMatchObject({
    socketBytes: 600 * KIB,
    message: expect.stringContaining('give the node more memory'),
  });
});

it('closes nobody while the socket buffers of other processes fill the container', () => {
  const { broker, client, measure } = inContainer();
  const senders = [client(), client(), client()];
  for (const { queues } of senders) queues.receiveBytes = 8 * KIB;
  for (let i = 0; i < 10; i++) measure(0.95, 0.3, GRACE_MS);
  expect(broker.counter(MEMORY_DISCONNECTS)).toBe(0);

  senders[1]!.queues.receiveBytes = 600 * KIB;
  measure(0.95, 0.3);
  expect(senders.map(({ socket }) => socket.closed)).toEqual([false, true, false]);
});

it('reports the queues of its thread while socket buffers press on the limit', () => {
  const { gauge, client, publish, measure } = inContainer();
  const [reader, sender] = [client(), client()];
  publish(200);
  reader.queues.sendBytes = 100 * KIB;
  sender.queues.receiveBytes = 20 * KIB;
  measure(0.8, 0.1);
  expect(gauge.queuedBytes).toBe(120 * KIB);
  measure(0.5, 0.1);
  expect(gauge.queuedBytes).toBe(0);
});
