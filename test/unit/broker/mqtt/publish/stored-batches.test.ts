/** Checks that a batch for persistent sessions is one request to the store, with the effects of single messages. */

import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { expect, it, onTestFinished } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { cases } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

const KEEP = { expiry: 1000, clean: false } as const;

function packetsOf(version: 4 | 5, topic: string, sizes: readonly number[]): Buffer[] {
  return sizes.map((size, at) => {
    const payload = Buffer.alloc(size, 'a'.charCodeAt(0) + (at % 26));
    const packet = { topic, qos: 1, messageId: at + 1, payload, retain: false, dup: false } as const;
    return generate({ cmd: 'publish', ...packet }, { protocolVersion: version });
  });
}

/** Returns a publisher whose thread knows that the store takes batches. The absent session `away` has one message. */
function open(version: 4 | 5, limits: BrokerOptions['limits'] = {}, isKept = false) {
  const broker = new Broker({ shards: 2, limits });
  onTestFinished(() => broker.close());
  const away = broker.connect({ ...KEEP, clientId: 'away' });
  away.subscribe('t/+', { qos: 1 });
  away.cut();
  const publisher = broker.connect({ version, clientId: 'publisher', ...(isKept && KEEP) });
  publisher.publish('t/a', 'first', { qos: 1 });
  const send = (...chunks: Buffer[]) => {
    const before = broker.asked.get(OP.INBOX_INSERT)!;
    for (const chunk of chunks) publisher.socket.send(chunk);
    broker.pump();
    return broker.asked.get(OP.INBOX_INSERT)! - before;
  };
  const answers = () => publisher.socket.packets.filter(({ cmd }) => cmd === 'puback');
  const queued = () => broker.connect({ ...KEEP, clientId: 'away' }).receive();
  return { broker, publisher, send, answers, queued };
}

it.each([4, 5] as const)('a batch of MQTT level %i is stored in requests of up to 32 messages', version => {
  const { send, answers, queued } = open(version);
  const sizes = Array.from({ length: 70 }, (_, at) => 3 * at);
  expect(send(Buffer.concat(packetsOf(version, 't/a', sizes)))).toBe(3);
  expect(answers().map(({ messageId }) => messageId)).toEqual(sizes.map((_, at) => at + 1));
  expect(queued().map(({ length }) => length)).toEqual([5, ...sizes]);
});

it('only the messages that a full queue drops get 0x97', () => {
  const { broker, send, answers, queued } = open(5, { queueBytesMax: 1024 });
  expect(send(Buffer.concat(packetsOf(5, 't/a', [1, 2000, 2, 3000, 3])))).toBe(1);
  expect(answers().map(({ reasonCode }) => reasonCode ?? 0)).toEqual([0, 0x97, 0, 0x97, 0]);
  expect(broker.drops(DROP.QUEUE_FULL)).toBe(2);
  expect(queued()).toEqual(['first', 'a', 'cc', 'eee']);
});

it('a batch that the store refuses is not acknowledged, and counts as all of its messages', () => {
  const { broker, send, answers, queued } = open(4);
  broker.hasDiskSpace = false;
  send(Buffer.concat(packetsOf(4, 't/a', [1, 2, 3])));
  expect(answers()).toEqual([]);
  expect(broker.drops(DROP.STORE_UNAVAILABLE)).toBe(3);
  broker.hasDiskSpace = true;
  expect(queued()).toEqual(['first']);
});

it("a batch beyond its tenant's quota is refused and counted message by message", () => {
  const { broker, send, answers, queued } = open(5);
  const record = { name: 'default', state: 'active', changedAtMs: 0, quotas: { queuedBytesMax: 1 } };
  broker.shards[0]!.tenants.apply([['$records/tenant/default', JSON.stringify(record)]]);
  broker.advance(2000);
  expect(send(Buffer.concat(packetsOf(5, 't/a', [1, 2, 3])))).toBe(1);
  expect(answers().map(({ reasonCode }) => reasonCode)).toEqual([0x97, 0x97, 0x97]);
  expect(broker.drops(DROP.LIMIT)).toBe(3);
  expect(queued()).toEqual(['first']);
});

it('subscribers cannot tell a batch from single packets', { tags: 'slow' }, async () => {
  const effectsOf = (version: 4 | 5, limits: BrokerOptions['limits'], isKept: boolean, chunks: Buffer[]) => {
    const { broker, publisher, send, answers, queued } = open(version, limits, isKept);
    publisher.subscribe('t/b', { qos: 1, nl: true });
    const clients = [0, 1].flatMap(shard =>
      [{}, KEEP].flatMap(session =>
        ([0, 1, 2] as const).map(qos => {
          const client = broker.connect({ shard, ...session });
          client.subscribe('t/#', { qos, id: 7 });
          client.subscribe('t/b', { qos: 1 });
          return client;
        }),
      ),
    );
    send(...chunks);
    return {
      answers: answers().map(({ messageId, reasonCode }) => [messageId, reasonCode]),
      got: [...clients.map(client => client.receive()), queued()],
      own: publisher.socket.packets.filter(({ cmd }) => cmd === 'publish').length,
      drops: Object.values(DROP).map(reason => broker.drops(reason)),
    };
  };
  const batch = fc.tuple(
    fc.constantFrom('t/a', 't/b'),
    fc.array(fc.constantFrom(0, 3, 3, 120, 300, 5000), { minLength: 1, maxLength: 40 }),
  );
  const limits = fc.constantFrom<BrokerOptions['limits']>(
    {},
    { queueMessagesMax: 3 },
    { queueMessagesMax: 3, queueDropPolicy: 'oldest' },
    { queueBytesMax: 2048 },
  );
  const versions = fc.constantFrom<4 | 5>(4, 5);
  const same = fc.property(versions, limits, fc.boolean(), fc.array(batch, { maxLength: 3 }), (...drawn) => {
    const [version, limit, isKept, batches] = drawn;
    const packets = batches.flatMap(([topic, sizes]) => packetsOf(version, topic, sizes));
    const single = effectsOf(version, limit, isKept, packets);
    expect(effectsOf(version, limit, isKept, [Buffer.concat(packets)])).toEqual(single);
  });
  await fc.assert(same, { numRuns: cases(15) });
});
