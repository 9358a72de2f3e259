/** The harness overwrites all receive memory that is free after each turn, and `FakeSocket` checks pending writes. */
import { createHash } from 'node:crypto';
import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { describe, expect, it, vi } from 'vitest';
import { permitAll } from '../../../../../src/common/plugin/plugin.js';
import { cases } from '../../../../support/seed.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const PUBLISHERS = 3;

const digest = (payload: string): string => createHash('md5').update(payload).digest('hex');
const digests = (payloads: readonly string[]): string[] => payloads.map(digest).sort();

function payloadOf(number: number, length: number): string {
  return Buffer.alloc(length, `${number},`).toString();
}

function publishBytes(number: number, payload: string, qos: 0 | 1 = 1): Buffer {
  const packet = { topic: `t/${number}`, payload, qos, messageId: number + 1, retain: true, dup: false };
  return generate({ cmd: 'publish', ...packet }, { protocolVersion: 5 });
}

function subscriber(broker: Broker, filter: string, options: Parameters<Broker['connect']>[0]): TestClient {
  const client = broker.connect(options);
  client.subscribe(filter, { qos: 1 });
  return client;
}

function receiveAll(client: TestClient): string[] {
  client.socket.drain();
  client.broker.pump();
  return digests(client.receive());
}

describe('messages that arrive in parts', () => {
  const lengths = fc.array(
    fc.oneof(fc.integer({ min: 1, max: 600 }), fc.integer({ min: 8000, max: 300_000 })),
    {
      minLength: 4,
      maxLength: 10,
    },
  );
  const reads = fc.array(
    fc.record({
      from: fc.nat(PUBLISHERS - 1),
      bytes: fc.integer({ min: 1, max: 70_000 }),
      endsTurn: fc.boolean(),
    }),
    { maxLength: 60, size: 'max' },
  );

  it('stay intact in queues, groups, stores, slow sockets and before a plugin', {
    tags: 'long',
  }, async () => {
    const property = fc.property(lengths, reads, fc.boolean(), async (lengths, reads, isAsked) => {
      const decide = (_: unknown, action: string) => action !== 'publish' || Promise.resolve(true);
      const observed: string[] = [];
      const broker = new Broker({
        shards: 2,
        limits: { connectionBufferBytesMax: 100_000 },
        authorizer: isAsked ? { ...permitAll, decide } : permitAll,
        observer: { published: (_identity, _topic, payload) => void observed.push(String(payload)) },
      });
      const one = { properties: { receiveMaximum: 1 } };
      const slow = subscriber(broker, 't/+', {});
      const leaving = subscriber(broker, '$share/g/t/+', {});
      const others = [{}, one, one, { version: 4 as const }, { shard: 1 }, { expiry: 60 }].map(options =>
        subscriber(broker, 't/+', options),
      );
      slow.socket.stalled = true;
      const payloads = lengths.map((length, number) => payloadOf(number, length));
      const packets = payloads.map((payload, number) => publishBytes(number, payload));
      const streams = Array.from({ length: PUBLISHERS }, (_, at) => ({
        socket: broker.connect().socket,
        rest: Buffer.concat(packets.filter((_, number) => number % PUBLISHERS === at)),
      }));
      for (const { from, bytes, endsTurn } of reads) {
        const stream = streams[from]!;
        stream.socket.send(stream.rest.subarray(0, bytes));
        stream.rest = stream.rest.subarray(bytes);
        if (endsTurn) await broker.settle();
      }
      for (const { socket, rest } of streams) socket.send(rest);
      for (let left = payloads.length; left > 0; left--) await broker.settle();
      const member = subscriber(broker, '$share/g/t/+', {});
      leaving.cut();
      const late = subscriber(broker, 't/+', {});
      for (const client of [slow, member, late, ...others])
        expect(receiveAll(client)).toEqual(digests(payloads));
      expect(digests(observed)).toEqual(digests(payloads));
      broker.close();
    });
    await fc.assert(property, { numRuns: cases(6) });
  });

  it('stay intact if their last part is decoded while the turn is being written', () => {
    const broker = new Broker({ limits: { connectionBufferBytesMax: 16_384 } });
    const [watcher, client] = [broker.connect(), broker.connect()];
    watcher.subscribe('t/1');
    client.subscribe('t/0');
    for (const topic of ['t/0', 't/1']) client.publish(topic, 'routed');
    watcher.messages();
    const payload = payloadOf(1, 3000);
    const plain = (number: number, text: string) => publishBytes(number, text, 0).fill(0x30, 0, 1);
    const packet = plain(1, payload);
    // The client's own message fills its output, so that the rest of its input waits until that is written.
    client.socket.stalled = true;
    client.socket.send(Buffer.concat([plain(0, payloadOf(0, 40_000)), packet.subarray(0, 100)]));
    expect(client.socket.paused).toBe(true);
    client.socket.handler!.onData(packet, 100, packet.length);
    broker.pump();
    client.socket.drain();
    watcher.publish('t/0', 'next');
    expect(digests(watcher.payloads())).toEqual([digest(payload)]);
    broker.close();
  });
});

describe('the receive memory is used again', () => {
  it('after messages for a persistent member, which stay intact while the store is slow', () => {
    const broker = new Broker();
    const member = subscriber(broker, '$share/g/t/+', { expiry: 60 });
    const publisher = broker.connect();
    publisher.publish('t/0', 'routed', { qos: 1 });
    member.receive();
    const keep = vi.spyOn(broker.shards[0]!.io.outbox.received, 'keep');
    const payloads = Array.from({ length: 20 }, (_, number) => payloadOf(number, 30_000));
    broker.hold(broker.storePeer);
    for (const payload of payloads) {
      publisher.sendPublish('t/0', payload, { qos: 1 });
      broker.pump();
    }
    broker.release(broker.storePeer);
    expect(receiveAll(member)).toEqual(digests(payloads));
    expect(keep).not.toHaveBeenCalled();
    broker.close();
  });

  it('after a pause in the middle of a read', () => {
    const broker = new Broker({ limits: { pendingPublishMax: 2 } });
    const backend = subscriber(broker, 't/+', { expiry: 60 });
    const publisher = broker.connect();
    publisher.publish('t/0', 'routed', { qos: 1 });
    backend.receive();
    const keep = vi.spyOn(broker.shards[0]!.io.outbox.received, 'keep');
    const payloads = Array.from({ length: 20 }, (_, number) => payloadOf(number, 100));
    const packets = payloads.map((payload, at) =>
      generate({ cmd: 'publish', topic: 't/0', payload, qos: 1, messageId: at + 1 }, { protocolVersion: 5 }),
    );
    publisher.socket.send(Buffer.concat(packets));
    expect(publisher.socket.paused).toBe(true);
    expect(receiveAll(backend)).toEqual(digests(payloads));
    expect(keep).not.toHaveBeenCalled();
    broker.close();
  });
});
