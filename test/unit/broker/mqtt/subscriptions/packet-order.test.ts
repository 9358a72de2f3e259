/** SUBSCRIBE and UNSUBSCRIBE packets that do not wait for each other take effect in the order in which they were sent. */
import { afterEach, expect, it } from 'vitest';
import { permitAll } from '../../../../../src/common/plugin/plugin.js';
import { cases, randomFor } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const TOPICS = ['a', 'b', 'c'];
const STORED = { clientId: 'stored', clean: false, expiry: 100 };
let broker: Broker;
/** Each call lets the authorizer allow one filter for which it was slow. */
let undecided: (() => void)[];
afterEach(() => broker.close());

function start(options: BrokerOptions, isSlow: (filter: string) => boolean = () => false): void {
  undecided = [];
  const decide = (_, action, filter) =>
    action === 'publish' ||
    !isSlow(filter) ||
    new Promise<boolean>(resolve => undecided.push(() => resolve(true)));
  broker = new Broker({ shards: 2, authorizer: { ...permitAll, decide }, ...options });
}

async function decideAll(): Promise<void> {
  do {
    undecided.pop()?.();
    await broker.settle();
  } while (undecided.length > 0);
}

/** Returns the QoS at which the client receives each topic. */
function grantsOf(client: TestClient): Record<string, number> {
  const publisher = broker.connect();
  for (const topic of TOPICS) publisher.publish(topic, 'probe', { qos: 2 });
  return Object.fromEntries(client.messages().map(({ topic, qos }) => [topic, qos]));
}

it('the later parts of a long UNSUBSCRIBE do not remove the filter of the next SUBSCRIBE', () => {
  start({ limits: { filtersPerSubscribeMax: 1 } });
  const client = broker.connect(STORED);
  client.subscribe(['a', 'b'], { qos: 1 });
  client.sendUnsubscribe('a', 'b');
  client.subscribe('b', { qos: 1 });
  expect(grantsOf(client)).toEqual({ b: 1 });
});

it('a SUBSCRIBE that waits for the authorizer does not replace the QoS of the next one', async () => {
  start({}, filter => filter === 'a');
  const client = broker.connect();
  client.sendSubscribe(['a', 'b'], { qos: 0 });
  client.sendSubscribe('b', { qos: 2 });
  await decideAll();
  expect(grantsOf(client)).toEqual({ a: 0, b: 2 });
});

it('the authorizer is asked about several packets at the same time', () => {
  start({}, () => true);
  const client = broker.connect();
  for (const topic of TOPICS) client.sendSubscribe(topic);
  expect(undecided).toHaveLength(TOPICS.length);
});

it('a session keeps its old filter if its connection ends before the new one is authorized', async () => {
  start({}, filter => filter === 'a/#');
  const client = broker.connect(STORED);
  client.subscribe('a', { qos: 1 });
  client.sendSubscribe('a/#', { qos: 1 });
  client.sendUnsubscribe('a');
  client.cut();
  await decideAll();
  expect(grantsOf(broker.connect(STORED))).toEqual({ a: 1 });
});

it.each([false, true])('generated packets take effect in order (in a cluster: %s)', async isInCluster => {
  const random = randomFor(`packet order ${isInCluster}`);
  start({ isInCluster, limits: { filtersPerSubscribeMax: 2 } }, () => random.chance(0.15));
  for (let at = 0; at < cases(100); at++) {
    const client = broker.connect({ shard: 1, expiry: random.pick([0, 100]) });
    const expected: Record<string, number> = {};
    const packets = Array.from({ length: 2 + random.below(6) }, () => ({
      filters: random.sample(TOPICS, 1 + random.below(TOPICS.length)),
      qos: random.pick([0, 1, 2, undefined, undefined] as const),
    }));
    for (const { filters, qos } of packets) {
      if (qos === undefined) client.sendUnsubscribe(...filters);
      else client.sendSubscribe(filters, { qos });
      for (const filter of filters)
        if (qos === undefined) delete expected[filter];
        else expected[filter] = qos;
      for (let left = random.pick([0, 0, 4, 16]); left > 0; left--) broker.turn(random.pick(broker.peers));
    }
    await decideAll();
    expect(grantsOf(client), JSON.stringify(packets)).toEqual(expected);
    expect(client.socket.packets.map(({ cmd }) => cmd)).toEqual(
      packets.map(({ qos }) => (qos === undefined ? 'unsuback' : 'suback')),
    );
    client.disconnect({ properties: { sessionExpiryInterval: 0 } });
  }
});
