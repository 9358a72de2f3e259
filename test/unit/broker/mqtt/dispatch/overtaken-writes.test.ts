/** A retained message that meets one with a later time: from a node whose time lags, or after a delay in the broker. */
import { generate } from 'mqtt-packet';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const RETAINED = { qos: 1, retain: true };
const WILL = { topic: 'state', payload: 'offline', ...RETAINED };
const LAG_MS = 500;

let broker: Broker;
let comparisons: number;
afterEach(() => broker.close());

/** The first thread stands for a node whose time lags behind that of the second. */
beforeEach(() => {
  broker = new Broker({ shards: 2 });
  const { turns, dispatcher } = broker.shards[0]!;
  const clusterMs = turns.clusterMs.bind(turns);
  turns.clusterMs = () => clusterMs() - LAG_MS;
  comparisons = 0;
  dispatcher.retains.overtaken.compareTime = () => void comparisons++;
  broker.connect({ shard: 1, will: WILL }).publish('state', 'first', RETAINED);
});

/** Ends the comparison, which has found that the time lagged by `stepMs`. */
function compare(stepMs: number): void {
  const { turns, dispatcher } = broker.shards[0]!;
  dispatcher.retains.overtaken.onTimeCompared([{ fromMs: turns.clusterMs(), stepMs }]);
  turns.endTurn();
  broker.pump();
}

function outcome(): { retained: string; counted: number } {
  const reader = broker.connect({ shard: 1 });
  reader.subscribe('state');
  return { retained: reader.receive().join(), counted: broker.drops(DROP.RETAIN_OVERTAKEN) };
}

describe.each([
  ['a message', {}, 'second'],
  ['a deletion', {}, ''],
  ['a status', { will: WILL }, 'second'],
])('%s', (_, options, payload) => {
  it.each([
    ['is retained if the time of its node was behind', LAG_MS, { retained: payload, counted: 0 }],
    ['loses and is counted if that time was right', 0, { retained: 'first', counted: 1 }],
    ['loses and is counted if it is too old for the lag', 100, { retained: 'first', counted: 1 }],
  ])('%s', (_, stepMs, expected) => {
    const client = broker.connect({ shard: 0, ...options });
    client.sendPublish('state', payload, RETAINED);
    broker.pump();
    client.expectNothing();
    compare(stepMs);
    client.take('puback');
    expect([outcome(), comparisons]).toEqual([expected, 1]);
  });
});

it('never repeats a message behind a later one of its thread', () => {
  const client = broker.connect({ shard: 0 });
  client.sendPublish('state', 'second', RETAINED);
  broker.pump();
  broker.advance(LAG_MS);
  client.sendPublish('state', 'third', RETAINED);
  broker.pump();
  compare(LAG_MS + 100);
  expect(outcome().retained).toBe('third');
});

describe('a message of a batch', () => {
  /** Sends the payloads in one read, each after a message on another topic. */
  function sendBatch(client: TestClient, payloads: readonly string[], qos = 1): void {
    const packets = payloads
      .flatMap(payload => [
        { topic: 'other', payload },
        { topic: 'state', payload },
      ])
      .map((one, at) => generate({ cmd: 'publish', ...RETAINED, qos, messageId: at + 1, ...one }));
    client.socket.send(Buffer.concat(packets));
  }

  function connect(): TestClient {
    const client = broker.connect({ shard: 0, version: 4 });
    for (const topic of ['other', 'state']) client.publish(topic, 'known');
    return client;
  }

  it('is sent again only if it is the last on its topic', () => {
    const client = connect();
    sendBatch(client, ['second', 'third']);
    broker.pump();
    client.expectNothing();
    compare(LAG_MS);
    expect(client.socket.packets.splice(0).map(({ messageId }) => messageId)).toEqual([1, 2, 3, 4]);
    expect([outcome(), broker.asked.get(OP.RETAIN_BATCH)]).toEqual([{ retained: 'third', counted: 1 }, 1]);
  });

  it.each([0, 1])("is not sent again behind another client's unanswered batch at QoS %i", qos => {
    const [client, other] = [connect(), connect()];
    sendBatch(client, ['second']);
    broker.turn(1);
    broker.wallMs += LAG_MS + 1;
    sendBatch(other, ['third'], qos);
    broker.pump();
    compare(LAG_MS + 100);
    expect(outcome()).toEqual({ retained: 'third', counted: 1 });
  });
});

it('compares the time anew for a message that has lost after a comparison began', () => {
  const client = broker.connect({ shard: 0 });
  for (const payload of ['second', 'third']) {
    client.sendPublish('state', payload, RETAINED);
    broker.pump();
  }
  compare(0);
  expect(comparisons).toBe(2);
  compare(LAG_MS);
  expect(outcome().retained).toBe('third');
});

it('counts a will and a message at QoS 0 without a comparison', () => {
  broker.connect({ shard: 0 }).publish('state', 'second', { retain: true });
  broker.connect({ shard: 0, will: WILL }).cut();
  expect([outcome(), comparisons]).toEqual([{ retained: 'first', counted: 2 }, 0]);
});
