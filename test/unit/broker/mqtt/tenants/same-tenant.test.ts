/** Each test breaks the state of a subscriber as a fault could, and shows that the message stops before it. */
import { generate } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { stateOfTenant } from '../../../../../src/broker/mqtt/retained/tenant-state.js';
import type { ClientConnection } from '../../../../../src/broker/mqtt/server/client-connection.js';
import { recipientOf } from '../../../../../src/common/contract/inbox-push.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const ASSERTION = 'a message and its receiver have the same tenant';
const sessionOf = ({ socket }: TestClient) => (socket.handler as ClientConnection).session!;

function moveToOtherTenant(client: TestClient): void {
  const session = sessionOf(client);
  Object.assign(session, { tenant: session.router.tenant('other') });
}

/** Expects the assertion, and lets the threads write whatever they have gathered. */
function expectStopped(broker: Broker, reader: TestClient, act: () => unknown): void {
  expect(() => {
    act();
    broker.pump();
  }).toThrow(ASSERTION);
  for (const shard of broker.shards) shard.io.outbox.flush();
  expect(reader.payloads()).toEqual([]);
}

describe('a receiver of another tenant gets no message', () => {
  it.each([
    { path: 'a live message', filter: 't', shard: 0, qos: 0, count: 1 },
    { path: 'a burst at QoS 0', filter: 't', shard: 0, qos: 0, count: 3 },
    { path: 'a burst at QoS 1', filter: 't', shard: 0, qos: 1, count: 3 },
    { path: 'another thread', filter: 't', shard: 1, qos: 1, count: 1 },
    { path: 'a shared group', filter: '$share/g/t', shard: 0, qos: 1, count: 1 },
    { path: 'a shared group on another thread', filter: '$share/g/t', shard: 1, qos: 1, count: 1 },
  ] as const)('from $path', ({ filter, shard, qos, count }) => {
    const broker = new Broker({ shards: 2 });
    const [publisher, reader] = [broker.connect(), broker.connect({ shard })];
    reader.subscribe(filter, { qos });
    // A thread remembers the subscribers of a topic from its second message on.
    for (const payload of ['1', '2']) publisher.publish('t', payload, { qos });
    expect(reader.receive()).toEqual(['1', '2']);
    moveToOtherTenant(reader);
    const packets = Array.from({ length: count }, (_, at) =>
      generate(
        { cmd: 'publish', topic: 't', payload: 'x', qos, messageId: 10 + at, retain: false, dup: false },
        { protocolVersion: 5 },
      ),
    );
    expectStopped(broker, reader, () => publisher.socket.send(Buffer.concat(packets)));
  });

  it('from a lookup of retained messages', () => {
    const broker = new Broker();
    broker.connect().publish('t', 'x', { retain: true });
    const reader = broker.connect();
    broker.hold(broker.storePeer);
    reader.subscribe('t');
    moveToOtherTenant(reader);
    expectStopped(broker, reader, () => broker.release(broker.storePeer));
  });

  it('through the insert of a retained message into its queue', () => {
    const broker = new Broker();
    broker.connect().publish('t', 'x', { retain: true, qos: 1 });
    const reader = broker.connect({ expiry: 100 });
    reader.subscribe('t', { qos: 1 });
    expect(reader.receive()).toEqual(['x']);
    const { tenant, router } = sessionOf(reader);
    const other = router.tenant('other');
    Object.assign(stateOfTenant(tenant).retainedInserts!, {
      topic: router.topicOf(other, Buffer.from('t'), 0, 1),
    });
    expectStopped(broker, reader, () => reader.sendSubscribe('t', { qos: 1 }));
  });

  it('through the insert of a message that was replaced during its dispatch', () => {
    const broker = new Broker();
    const [publisher, reader] = [broker.connect(), broker.connect({ clientId: 'absent', expiry: 100 })];
    reader.subscribe('t', { qos: 1 });
    reader.disconnect();
    publisher.publish('t', 'before', { qos: 1 });
    const { router, dispatcher } = broker.shards[0];
    dispatcher.toThisThread = publication => {
      publication.topic = router.topicOf(router.tenant('other'), Buffer.from('t'), 0, 1);
    };
    expectStopped(broker, reader, () => publisher.sendPublish('t', 'x', { qos: 1 }));
  });

  it('from a store, whose push ends only that connection', () => {
    const broker = new Broker();
    const [publisher, reader] = [broker.connect(), broker.connect({ expiry: 100 })];
    reader.subscribe('t', { qos: 1 });
    Object.assign(sessionOf(reader).storedQueue!, { recipient: recipientOf('other', reader.clientId) });
    publisher.publish('t', 'x', { qos: 1 });
    expect([reader.payloads(), reader.closed, publisher.closed]).toEqual([[], true, false]);
    expect(broker.errors.splice(0)).toHaveLength(1);
    broker.close();
  });
});

it('a message that has outlived the state of its tenant reaches a later subscriber of that tenant', () => {
  const broker = new Broker();
  const { router, broker: publisher } = broker.shards[0];
  const topicBytes = Buffer.from('t');
  const topic = router.topicOf(router.tenant(DEFAULT_TENANT), topicBytes, 0, 1);
  router.release(topic.tenant);
  const reader = broker.connect();
  reader.subscribe('t');
  expect(sessionOf(reader).tenant).not.toBe(topic.tenant);
  publisher.submit(Object.assign(new Publication(), { topic, topicBytes }));
  broker.pump();
  expect(reader.messages()).toMatchObject([{ topic: 't' }]);
  broker.close();
});
