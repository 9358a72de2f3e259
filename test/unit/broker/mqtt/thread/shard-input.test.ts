import { generate, type Packet } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import type { Connection } from '../../../../../src/broker/mqtt/connection/connection.js';
import type { ClientConnection } from '../../../../../src/broker/mqtt/server/client-connection.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const encode = (...packets: Packet[]) =>
  Buffer.concat(packets.map(packet => generate(packet, { protocolVersion: 5 })));
const message = (topic: string, payload: string): Packet => {
  return { cmd: 'publish', topic, payload, qos: 0, retain: false, dup: false };
};
const connectionOf = ({ socket }: TestClient) => socket.handler as ClientConnection;

/** Opens a broker that calls `during` once, in the middle of the handling of the message "first". */
function scene() {
  const hooks = { during: (): void => undefined };
  const published = (_identity: unknown, _topic: string, payload: Uint8Array) => {
    if (String(payload) === 'first') hooks.during();
  };
  const broker = new Broker({ observer: { published } });
  const [reader, one, other] = [broker.connect(), broker.connect(), broker.connect()];
  reader.subscribe('t');
  one.publish('t', 'routed');
  reader.payloads();
  return { broker, hooks, reader, one, other };
}

/** Pauses a client that has already sent these packets. */
function pauseWith(client: TestClient, ...packets: Packet[]): Connection {
  const connection = connectionOf(client);
  const bytes = encode(...packets);
  connection.pauseForRate();
  connection.onData(bytes, 0, bytes.length);
  return connection;
}

describe('the kept packets of a resumed connection', () => {
  it('follow the input within which its pause has ended', () => {
    const { broker, hooks, reader, one, other } = scene();
    const paused = pauseWith(other, message('t', 'kept'));
    hooks.during = () => paused.resumeAfterRate();
    one.socket.send(encode(message('t', 'first'), message('t', 'second')));
    one.sendPublish('t', 'next read');
    broker.pump();
    expect(reader.payloads()).toEqual(['first', 'second', 'kept', 'next read']);
    broker.close();
  });

  it('are handled at the end of the turn after any other callback, and before the socket is read again', () => {
    const { broker, reader, other } = scene();
    const paused = pauseWith(other, message('t', 'kept'), { cmd: 'disconnect', reasonCode: 0 });
    paused.resumeAfterRate();
    expect([other.socket.paused, paused.sentDisconnect]).toEqual([true, false]);
    broker.turn(1);
    expect(reader.payloads()).toEqual(['kept']);
    expect(paused.sentDisconnect).toBe(true);
    broker.close();
  });

  it('stay kept if the connection is paused again before that', () => {
    const { broker, reader, other } = scene();
    const paused = pauseWith(other, message('t', 'kept'));
    paused.resumeAfterRate();
    paused.pauseForMemory();
    broker.pump();
    expect([reader.payloads(), other.socket.paused]).toEqual([[], true]);
    paused.resumeAfterMemory();
    broker.pump();
    expect([reader.payloads(), other.socket.paused]).toEqual([['kept'], false]);
    broker.close();
  });
});

describe('an assertion stops', () => {
  it('bytes that arrive within other input, and leaves the other clients served', () => {
    const { broker, hooks, reader, one, other } = scene();
    hooks.during = () => other.sendPublish('t', 'nested');
    expect(() => one.sendPublish('t', 'first')).toThrow('only from the top of a turn');
    other.publish('t', 'later');
    expect(reader.payloads()).toEqual(['later']);
    broker.close();
  });

  it('a frame that arrives within other input', () => {
    const { broker, hooks, one } = scene();
    hooks.during = () => broker.shards[0].onFrame(broker.storePeer, Buffer.alloc(6), 0, 6);
    expect(() => one.sendPublish('t', 'first')).toThrow('only from the top of a turn');
    broker.close();
  });

  it('kept packets that are decoded within the input of another connection', () => {
    const { broker, hooks, reader, one, other } = scene();
    const paused = pauseWith(other, message('t', 'kept'));
    hooks.during = () => {
      paused.resumeAfterRate();
      paused.handleKeptInput();
    };
    expect(() => one.sendPublish('t', 'first')).toThrow('the input of its own connection');
    broker.close();
    expect(reader.payloads()).toEqual([]);
  });
});
