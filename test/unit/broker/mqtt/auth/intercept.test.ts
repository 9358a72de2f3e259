import { afterEach, expect, it } from 'vitest';
import { DROP, DROPS } from '../../../../../src/common/base/metrics.js';
import { guardHooks } from '../../../../../src/common/plugin/guard.js';
import { type Hooks, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { blocks } from '../../../../support/markdown.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
let errors: string[];
afterEach(() => broker.close());

/** Opens a broker, and returns a subscriber to everything on the second thread. */
function open(hooks: Hooks, options: BrokerOptions = {}) {
  errors = [];
  const log = { error: ({ err }) => errors.push(err.message) };
  const { intercept } = guardHooks(hooks, { log, clock: { monotonicMs: () => 0 } } as never);
  broker = new Broker({ shards: 2, intercept, ...options });
  const subscriber = broker.connect({ shard: 1 });
  subscriber.subscribe('#', { qos: 1 });
  return () => subscriber.messages().map(({ topic, payload }) => `${topic} ${payload}`);
}

function example(at: number): Hooks {
  const code = blocks('docs/plugins.md', 'js')[1 + at]!;
  return new Function(code.replace('export const hooks =', 'return'))();
}

it("the manual's example validates a schema, and the answers keep their order", () => {
  const received = open(example(0));
  const client = broker.connect();
  const payloads = ['{"celsius":1}', '{"celsius":"1"}', 'null', '{"celsius":2}'];
  const ids = payloads.map(payload => client.sendPublish('a/temperature', payload, { qos: 1 }));
  broker.pump();
  expect(ids.map(messageId => client.take('puback', { messageId }).reasonCode ?? 0)).toEqual([
    0, 0x83, 0x83, 0,
  ]);
  expect(received()).toEqual(['a/temperature {"celsius":1}', 'a/temperature {"celsius":2}']);
  expect([broker.counter(DROPS + DROP.PLUGIN_REFUSED), errors]).toEqual([2, []]);
});

it.each([4, 5] as const)("the manual's example moves messages and wills of MQTT level %i", version => {
  const received = open(example(1));
  const will = { topic: 'legacy/state', payload: Buffer.from('gone'), qos: 1 as const };
  const client = broker.connect({ clientId: 'c', version, will });
  const long = 'x'.repeat(200);
  for (const qos of [0, 0, 1, 2] as const) client.sendPublish('legacy/a', long + qos, { qos });
  client.sendPublish('b', 'as it is');
  broker.pump();
  client.cut();
  broker.pump();
  expect(received()).toEqual([
    ...[0, 0, 1, 2].map(qos => `devices/c/a ${long}${qos}`),
    'b as it is',
    'devices/c/state gone',
  ]);
});

it.each<[string, () => unknown]>([
  ['throws', () => JSON.parse('{')],
  ['returns a promise', () => Promise.reject(new Error('late'))],
  ['misspells its answer', () => ({ refused: 'no' })],
  ['returns a wildcard', () => ({ topic: 'a/#' })],
  ['returns too deep a topic', () => ({ topic: 'a/'.repeat(40) })],
  ['returns too large a payload', () => ({ payload: 'x'.repeat(2 ** 20) })],
  ['returns bytes for declared text', () => ({ payload: Uint8Array.of(255) })],
])('a hook that %s refuses the message, and is logged and counted', (_, intercept) => {
  const received = open({ intercept } as Hooks);
  const answer = broker.connect().publish('a', 'x', { qos: 1, properties: { payloadFormatIndicator: true } });
  expect([answer.reasonCode, received(), errors.length]).toEqual([0x83, [], 1]);
  expect(broker.counter(DROPS + DROP.PLUGIN_FAILED)).toBe(1);
});

it('checks the rights for a changed topic, and later messages wait for a server', async () => {
  const decide = (_, action: string, topic: string) =>
    action === 'subscribe' || Promise.resolve(topic !== 'asked');
  const authorizer = { ...permitAll, mayPublish: (_, topic: string) => topic !== 'ruled', decide };
  const received = open({ intercept: (_, { payload }) => ({ topic: payload.toString() }) }, { authorizer });
  const client = broker.connect();
  const ids = ['one', 'ruled', 'asked', '$SYS/a', 'in', 'two'].map(to =>
    client.sendPublish('in', to, { qos: 1 }),
  );
  for (let round = 0; round < 2 * ids.length; round++) await broker.settle();
  expect(ids.map(messageId => client.take('puback', { messageId }).reasonCode ?? 0)).toEqual([
    0, 0x87, 0x87, 0x87, 0, 0,
  ]);
  expect(received()).toEqual(['one one', 'in in', 'two two']);
});

it.each([
  [{ refuse: 'no' }, 0x83],
  [{ topic: '$SYS/a' }, 0x87],
])('refuses a client if the hook answers %j for its will', (answer, reasonCode) => {
  open({ intercept: () => answer });
  const client = broker.socket(0);
  client.sendConnect({ clientId: 'c', will: { topic: 'w', payload: Buffer.from('x') } });
  broker.pump();
  client.take('connack', { reasonCode });
});
