/** One tenant fills an account of the ledger. test/long/limits/tenant-memory.test.ts does so on a real node. */
import { afterEach, describe, expect, it } from 'vitest';
import { defaultConfig } from '../../../../../src/broker/config/config.js';
import { ShardMonitor } from '../../../../../src/broker/mqtt/monitor/shard-monitor.js';
import { DROP, EVENTS_LOST, type MemoryAccountName } from '../../../../../src/common/base/metrics.js';
import { acceptAll } from '../../../../../src/common/plugin/plugin.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import { runLinks, SlowClient } from '../../../../support/unit/broker/mqtt/slow-link.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const KIB = 1024;
const STORED = { clientId: 'backend', clean: false, expiry: 600 };
let broker: Broker;
afterEach(() => broker.close());

/** The user name is the tenant. */
function start(options: BrokerOptions): void {
  const authenticate = ({ userName = '' }) => ({ kind: 'accept', tenant: userName, user: '' }) as const;
  broker = new Broker({ memoryBytes: 4096 * KIB, authenticator: { ...acceptAll, authenticate }, ...options });
}

const range = (count: number) => Array.from({ length: count }, (_, at) => at);

function expectWithinLimit(name: MemoryAccountName): void {
  const { bytes, bytesMax } = broker.shards[0]!.io.ledger.accounts[name];
  expect(bytes).toBeGreaterThan(0);
  expect(bytes).toBeLessThanOrEqual(bytesMax);
}

/** Returns a subscriber whose link stands still, and whose buffers are full. */
function stalled(username: string): SlowClient {
  const viewer = new SlowClient(broker, 0, { username }, 1_000);
  viewer.client.sendSubscribe(['v/#']);
  broker.pump();
  publish(username, 100, () => 'v/fill', 500);
  return viewer;
}

function publish(
  username: string,
  count: number,
  topicOf: (at: number) => string,
  bytes: number,
  retain = false,
): void {
  const publisher = broker.connect({ username });
  for (const at of range(count))
    publisher.sendPublish(topicOf(at), bytes > 0 ? `${at}`.padEnd(bytes) : '', { retain });
  broker.pump();
}

/** Lets the viewers catch up, and returns which of them are still connected. */
function recover(viewers: SlowClient[]): boolean[] {
  for (const viewer of viewers) viewer.bytesPerSecond = 1e9;
  runLinks(broker, viewers, 3);
  return viewers.map(({ client }) => !client.closed);
}

describe('conflated messages', () => {
  const CONFLATED = { features: { conflatedTopics: ['v/#'] } };

  it('cost only the tenant that holds most its viewers', () => {
    start(CONFLATED);
    const [quiet, loud] = [stalled('quiet'), stalled('loud')];
    publish('quiet', 20, at => `v/${at}`, 500);
    publish('loud', 600, at => `v/${at}`, 500);
    broker.advance(100);
    expectWithinLimit('conflation');
    expect(recover([quiet, loud])).toEqual([true, false]);
    expect(quiet.state.size).toBe(21);
  });

  it('that were replaced are discarded before a viewer is disconnected', () => {
    start(CONFLATED);
    const viewer = stalled('loud');
    publish('loud', 600, () => 'v/1', 500);
    broker.advance(100);
    expectWithinLimit('conflation');
    expect(recover([viewer])).toEqual([true]);
    expect(viewer.state.get('v/1')).toBe('599');
  });
});

it("the deletions that one tenant's viewers have missed leave room for those of another", () => {
  start({ limits: { burstBytesMax: 0, connectionBufferBytesMax: 32 * KIB } });
  const [quiet, ...loud] = [stalled('quiet'), ...range(10).map(() => stalled('loud'))];
  publish('loud', 100, at => `v/${at}`.padEnd(150, '-'), 0, true);
  publish('quiet', 1, () => 'v/gone', 0, true);
  expectWithinLimit('missed');
  const [isQuietConnected, ...others] = recover([quiet, ...loud]);
  expect([isQuietConnected, others.includes(false)]).toEqual([true, true]);
  expect(quiet.state.get('v/gone')).toBe('');
});

/** Returns a subscriber that neither reads nor acknowledges yet. */
function blocked(username: string, qos: 0 | 1): TestClient {
  const client = broker.connect({ username });
  client.subscribe('t', { qos });
  client.socket.stalled = qos === 0;
  return client;
}

function send(username: string, count: number, qos: 0 | 1): void {
  const publisher = broker.connect({ username });
  for (const at of range(count)) publisher.publish('t', `${at}`.padEnd(10 * KIB), { qos });
}

it.each([
  ['has just fallen behind', 0],
  ['has stopped reading', 2500],
])("the queue of a small tenant's client that %s takes room from the largest tenant", (_, stalledMs) => {
  start({ limits: { connectedQueuesBytesMax: 1024 * KIB, inflightOutboundMax: 1 } });
  const [quiet] = [blocked('quiet', 1), blocked('loud', 1)];
  send('quiet', 5, 1);
  broker.advance(100);
  send('loud', 150, 1);
  broker.advance(stalledMs);
  send('quiet', 20, 1);
  broker.advance(100);
  expectWithinLimit('queues');
  expect(quiet.receive().map(Number)).toEqual([...range(5), ...range(20)]);
});

it("a small tenant's overflow stays, although it is longer than each of a large tenant's", () => {
  start({ limits: { burstBytesMax: 1024 * KIB, connectionBufferBytesMax: 16 * KIB } });
  const quiet = blocked('quiet', 0);
  send('quiet', 30, 0);
  const publisher = broker.connect({ username: 'loud' });
  for (const at of range(10)) {
    const client = broker.connect({ username: 'loud' });
    client.subscribe(`own/${at}`);
    client.socket.stalled = true;
    for (const _ of range(15)) publisher.publish(`own/${at}`, ''.padEnd(10 * KIB));
  }
  broker.advance(100);
  expectWithinLimit('bursts');
  quiet.socket.drain();
  broker.pump();
  expect(quiet.receive().map(Number)).toEqual(range(30));
});

it("the messages that one tenant holds behind its retained ones leave room for another tenant's", () => {
  start({ limits: { connectedQueuesBytesMax: 512 * KIB } });
  for (const username of ['loud', 'quiet']) broker.connect({ username }).publish('t', '-1', { retain: true });
  broker.hold(broker.storePeer);
  const [loud, quiet] = ['loud', 'quiet'].map(username => broker.connect({ username }));
  for (const client of [loud, quiet]) client.subscribe('t');
  send('loud', 20, 0);
  send('quiet', 5, 0);
  expectWithinLimit('held');
  send('loud', 20, 0);
  expect(loud.receive()).toHaveLength(40);
  broker.release(broker.storePeer);
  broker.pump();
  expect(quiet.receive().map(Number)).toEqual([-1, ...range(5)]);
  expect(broker.shards[0]!.io.ledger.accounts.held.bytes).toBe(0);
});

it('the QoS 0 messages of a small tenant displace the newest of a large one on their way to the store', () => {
  start({ features: { queueQos0: true } });
  for (const username of ['loud', 'quiet']) {
    const backend = broker.connect({ ...STORED, username });
    backend.subscribe('t');
    backend.disconnect();
  }
  broker.hold(broker.storePeer);
  publish('loud', 50, () => 't', 20 * KIB);
  const droppedBefore = broker.drops(DROP.STORE_UNAVAILABLE);
  publish('quiet', 30, () => 't', 20 * KIB);
  const dropped = broker.drops(DROP.STORE_UNAVAILABLE);
  expect([droppedBefore > 0, dropped > droppedBefore]).toEqual([true, true]);
  expectWithinLimit('qos0_inserts');
  broker.release(broker.storePeer);
  broker.pump();
  const queuedOf = (username: string) =>
    broker
      .connect({ ...STORED, username })
      .receive()
      .map(Number);
  expect([queuedOf('quiet'), queuedOf('loud')]).toEqual([range(30), range(50 - dropped)]);
});

it("the receipts of one tenant that wait for the store leave room for another tenant's", () => {
  start({});
  const settings = { ...defaultConfig().events, sys: true };
  const { events } = new ShardMonitor(broker.shards[0], () => {}, { node: 'a', settings, post() {} });
  for (const username of ['loud', 'quiet']) {
    const backend = broker.connect({ ...STORED, username });
    backend.subscribe('$SYS/#', { qos: 1 });
    backend.disconnect();
  }
  broker.hold(broker.storePeer);
  const report = (tenant: string, count: number) =>
    events!.publish(
      range(count).map(() => ({ ...events!.eventOf('delivered', tenant, 'a'), topic: 't'.repeat(KIB) })),
    );
  report('loud', 300);
  report('quiet', 20);
  expectWithinLimit('receipts');
  broker.release(broker.storePeer);
  broker.pump();
  const queuedOf = (username: string) => broker.connect({ ...STORED, username }).receive().length;
  expect([queuedOf('quiet'), queuedOf('loud')]).toEqual([20, 300 - broker.counter(EVENTS_LOST)]);
  expect(broker.counter(EVENTS_LOST)).toBeGreaterThan(0);
});
