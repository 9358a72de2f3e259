import { generate } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import type { Connection } from '../../../../../src/broker/mqtt/connection/connection.js';
import { type MemoryGauge, PRESSURE } from '../../../../../src/common/base/memory-pressure.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

/** Returns a broker without free memory, which reads the minimum of 64 KiB in a tick. */
function shortOfMemory() {
  const broker = new Broker({
    authenticator: {
      authenticate: ({ userName }) => ({ kind: 'accept', tenant: userName ?? 'default', user: '' }),
    },
  });
  const gauge = {
    pressure: 0,
    freeBytes: 0,
    onMeasured: undefined as MemoryGauge['onMeasured'],
    measure() {},
  };
  broker.shards[0]!.limitMemory(gauge);
  const press = (pressure: number) => {
    gauge.pressure = pressure;
    gauge.onMeasured!();
  };
  const reader = broker.connect();
  reader.subscribe('t');
  return { broker, press, reader };
}

function sendInParts({ socket }: TestClient, payload: string): void {
  const bytes = generate(
    { cmd: 'publish', topic: 't', payload, qos: 0, dup: false, retain: false },
    { protocolVersion: 5 },
  );
  for (let at = 0; at < bytes.length; at += 8000) socket.send(bytes.subarray(at, at + 8000));
}

describe('a node that is short of memory', () => {
  it('first only stops reading ahead', () => {
    const { broker, press, reader } = shortOfMemory();
    press(PRESSURE.NO_READ_AHEAD);
    sendInParts(broker.connect(), 'a'.repeat(100_000));
    broker.pump();
    expect([broker.shards[0]!.io.pressure.mayReadAhead, reader.payloads().length]).toEqual([false, 1]);
    press(PRESSURE.NONE);
    expect(broker.shards[0]!.io.pressure.mayReadAhead).toBe(true);
  });

  it('soon closes the connections without a CONNECT once it refuses clients', () => {
    const { broker, press, reader } = shortOfMemory();
    const { socket } = broker.socket();
    const isOpen = () =>
      [socket, reader.socket].map(({ handler }) => (handler as Connection).openSocket !== null);
    press(PRESSURE.NO_BUFFERING);
    broker.advance(5000);
    expect(isOpen()).toEqual([true, true]);
    press(PRESSURE.NO_CONNECTIONS);
    broker.advance(1000);
    expect(isOpen()).toEqual([false, true]);
  });

  it('reads large messages in turns, each to its end', () => {
    const { broker, press, reader } = shortOfMemory();
    press(PRESSURE.SLOW_PUBLISHERS);
    for (const letter of 'abc') sendInParts(broker.connect(), letter.repeat(140_000));
    const ticks = Array.from({ length: 5 }, () => {
      broker.advance(100);
      return reader
        .payloads()
        .map(payload => payload[0])
        .join('');
    });
    expect(ticks).toEqual(['a', '', 'b', '', 'c']);
  });

  it('gives each tenant its turn, however many publishers of another one wait', () => {
    const { broker, press, reader } = shortOfMemory();
    press(PRESSURE.SLOW_PUBLISHERS);
    for (let i = 0; i < 10; i++) sendInParts(broker.connect({ username: 'loud' }), 'a'.repeat(60_000));
    sendInParts(broker.connect(), 'b'.repeat(60_000));
    broker.advance(100);
    broker.advance(100);
    expect(reader.payloads()).toHaveLength(1);
  });

  it('goes on with the acknowledgements, pings and small messages of a client while others wait', () => {
    const { broker, press } = shortOfMemory();
    const [flood, both] = [broker.connect(), broker.connect({ properties: { receiveMaximum: 1 } })];
    both.subscribe('own', { qos: 1 });
    press(PRESSURE.NO_CONNECTIONS);
    sendInParts(flood, 'a'.repeat(100_000));
    for (const payload of 'xyz') both.publish('own', payload, { qos: 1 });
    expect(both.receive()).toEqual([...'xyz']);
    both.send({ cmd: 'pingreq' });
    broker.pump();
    both.take('pingresp');
    expect([flood.socket.paused, both.socket.paused]).toEqual([true, false]);
  });

  it('slows a flood of small messages, and loses none', () => {
    const { broker, press, reader } = shortOfMemory();
    const flood = broker.connect();
    press(PRESSURE.SLOW_PUBLISHERS);
    for (let i = 0; i < 20; i++) sendInParts(flood, 'a'.repeat(1000));
    broker.pump();
    expect(reader.payloads()).toHaveLength(5);
    broker.advance(100);
    expect(reader.payloads()).toHaveLength(15);
  });

  it('drops and counts QoS 0 for a blocked socket, and keeps QoS 1', () => {
    const { broker, press, reader } = shortOfMemory();
    const publisher = broker.connect();
    reader.subscribe('t', { qos: 1 });
    press(PRESSURE.NO_BUFFERING);
    reader.socket.stalled = true;
    for (const payload of 'abc') publisher.publish('t', payload, { qos: payload === 'c' ? 1 : 0 });
    reader.socket.drain();
    broker.pump();
    expect([reader.receive(), broker.drops(DROP.SLOW_CONSUMER)]).toEqual([['a', 'c'], 1]);
  });

  it('refuses connections at the last level only', () => {
    const { broker, press } = shortOfMemory();
    const codes = [PRESSURE.NO_CONNECTIONS, PRESSURE.NO_BUFFERING].map(level => {
      press(level);
      const client = broker.socket();
      client.sendConnect({});
      broker.pump();
      return client.take('connack').reasonCode;
    });
    expect(codes).toEqual([0x97, 0]);
  });
});
