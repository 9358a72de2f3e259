/** The queues of connected sessions, which the node's budget bounds in place of the limits of one session. */
import { afterEach, describe, expect, it } from 'vitest';
import { DROP, DROPS, QUEUE_BUDGET_BYTES } from '../../../../../src/common/base/metrics.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const MIB = 2 ** 20;
/** A client that takes nothing for this long has stopped reading. */
const STALL_MS = 2500;

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

const drops = () => broker.counter(DROPS + DROP.QUEUE_FULL);
const numbers = (count: number) => Array.from({ length: count }, (_, n) => n);

function subscriber(filter: string, options: ConnectOptions): TestClient {
  const client = broker.connect(options);
  client.subscribe(filter, { qos: 1 });
  return client;
}

/** Publishes numbered messages, and returns how many of them were refused. */
function publish(topic: string, count: number, bytes = 0): number {
  const publisher = broker.connect();
  for (const n of numbers(count)) {
    publisher.sendPublish(topic, `${n}`.padEnd(bytes), { qos: 1 });
    if (n % 100 === 99) broker.pump();
  }
  broker.pump();
  return numbers(count).filter(() => publisher.take('puback').reasonCode === 0x97).length;
}

function usedBytes(): number {
  broker.advance(100);
  return broker.counter(QUEUE_BUDGET_BYTES);
}

describe.each([
  ['clean', {}],
  ['persistent', { expiry: 600, clean: false }],
])('a %s session with a connection', (_, kind) => {
  it.each([0, 1])(
    'gets a burst far above the default of 1,000 messages, on thread %i',
    { tags: 'long' },
    shard => {
      open({ shards: 2 });
      const backend = subscriber('t', { ...kind, shard });
      expect(publish('t', 2000)).toBe(0);
      expect(backend.receive().map(Number)).toEqual(numbers(2000));
      expect([drops(), usedBytes()]).toEqual([0, 0]);
    },
  );

  it('gets its part of a burst as a member of a group', { tags: 'long' }, () => {
    open({ shards: 2 });
    const members = [0, 1, 1].map(shard => subscriber('$share/g/t', { ...kind, shard }));
    expect(publish('t', 4500)).toBe(0);
    const received = members.flatMap(member => member.receive().map(Number));
    expect(received.sort((one, other) => one - other)).toEqual(numbers(4500));
  });

  it('is refused more than the budget, and the log names the session and the setting', () => {
    open({ limits: { connectedQueuesBytesMax: MIB, queueMessagesMax: 5, inflightOutboundMax: 1 } });
    const backend = subscriber('t', { ...kind, clientId: 'backend' });
    const refused = publish('t', 150, 10_000);
    expect(150 - refused).toBeGreaterThan(90);
    expect(150 - refused).toBeLessThan(106);
    expect(backend.receive().map(Number)).toEqual(numbers(150 - refused));
    expect(drops()).toBe(refused);
    expect(broker.warnings).toEqual([
      { tenant: 'default', clientId: 'backend', connectedQueuesBytesMax: MIB },
    ]);
  });

  it('loses nothing beside sessions that have stopped reading and have used up the budget', {
    tags: 'long',
  }, () => {
    open({ limits: { connectedQueuesBytesMax: MIB, queueMessagesMax: 5, inflightOutboundMax: 1 } });
    for (const n of numbers(10)) subscriber(`stalled/${n}`, kind);
    const reader = subscriber('read', { ...kind, clientId: 'reader' });
    for (const n of numbers(10)) publish(`stalled/${n}`, 15, 10_000);
    broker.advance(STALL_MS);
    expect(publish('stalled/0', 1, 10_000)).toBe(1);
    expect(publish('read', 80, 10_000)).toBe(0);
    expect(usedBytes()).toBeLessThanOrEqual(MIB);
    expect(reader.receive().map(Number)).toEqual(numbers(80));
    expect(broker.warnings).not.toContainEqual(expect.objectContaining({ clientId: 'reader' }));
  });

  it('loses nothing by a pause while the budget has room, and has all of the budget again afterwards', () => {
    open({ limits: { connectedQueuesBytesMax: MIB, queueMessagesMax: 5, inflightOutboundMax: 1 } });
    const backend = subscriber('t', kind);
    publish('t', 10, 10_000);
    broker.advance(STALL_MS);
    expect(publish('t', 10, 10_000)).toBe(0);
    expect(backend.receive()).toHaveLength(20);
    broker.advance(100);
    expect(publish('t', 90, 10_000)).toBe(0);
  });

  it('keeps the limit that its tenant has set', () => {
    open({ limits: { inflightOutboundMax: 1 } });
    const record = { name: 'default', state: 'active', changedAtMs: 0, limits: { queueMessagesMax: 5 } };
    broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(record)]]);
    subscriber('t', kind);
    expect(publish('t', 20)).toBeGreaterThanOrEqual(14);
  });
});

describe('the budget', () => {
  it('does not cover a session without a connection', () => {
    open({ limits: { connectedQueuesBytesMax: MIB, queueMessagesMax: 5 } });
    subscriber('t', { expiry: 600, clean: false }).cut();
    expect(publish('t', 20)).toBe(15);
  });

  it('counts a message once however many queues hold it, and is free again when their sessions end', () => {
    open({ limits: { connectedQueuesBytesMax: MIB, inflightOutboundMax: 1 } });
    const clients = numbers(50).map(() => subscriber('t', {}));
    expect(publish('t', 50, 10_000)).toBe(0);
    expect(usedBytes()).toBeGreaterThan(49 * 10_000);
    for (const client of clients) client.cut();
    expect(usedBytes()).toBe(0);
  });

  it('is shared by the threads, and stalled sessions make room for a reader on another thread', () => {
    open({ shards: 2, limits: { connectedQueuesBytesMax: MIB, inflightOutboundMax: 1 } });
    subscriber('stalled', { shard: 0 });
    const reader = subscriber('read', { shard: 1 });
    expect(publish('stalled', 90, 10_000)).toBe(0);
    broker.advance(STALL_MS);
    expect(publish('read', 45, 10_000)).toBe(0);
    broker.advance(100);
    expect(usedBytes()).toBeLessThanOrEqual(MIB);
    expect(reader.receive()).toHaveLength(45);
  });
});
