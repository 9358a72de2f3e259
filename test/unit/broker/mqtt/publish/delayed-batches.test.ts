/** Checks that delayed messages are stored in batches, with the effects of single messages. */

import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { expect, it } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { DEFAULT_TENANT, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { cases } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

interface Sent {
  readonly topic: string;
  readonly bytes?: number;
  readonly retain?: boolean;
  readonly hasProperties?: boolean;
}

const KEEP = { expiry: 1000, clean: false } as const;
const authorizer = { ...permitAll, mayPublish: (_: unknown, topic: string) => topic !== 'secret' };

function effectsOf(
  version: 4 | 5,
  limits: BrokerOptions['limits'],
  all: readonly Sent[],
  isOneWrite: boolean,
) {
  const broker = new Broker({ shards: 2, limits, authorizer });
  const receivers = [{ shard: 1 }, KEEP].map(options => broker.connect(options));
  for (const receiver of receivers) receiver.subscribe('#', { qos: 1 });
  const publisher = broker.connect({ version, clientId: 'publisher' });
  // The reply to the first message tells the thread that the store takes batches.
  publisher.publish('$delayed/1/first', '', { qos: 1 });
  const packets = all.map(({ topic, bytes = 1, retain = false, hasProperties }, at) => {
    const packet = {
      topic,
      qos: 1,
      messageId: at + 2,
      payload: `${at}`.padEnd(bytes),
      retain,
      dup: false,
    } as const;
    const properties = hasProperties ? { contentType: `type ${at}` } : {};
    return generate({ cmd: 'publish', ...packet, properties }, { protocolVersion: version });
  });
  const before = broker.asked.get(OP.INBOX_INSERT)!;
  for (const chunk of isOneWrite ? [Buffer.concat(packets)] : packets) publisher.socket.send(chunk);
  broker.pump();
  const requests = broker.asked.get(OP.INBOX_INSERT)! - before;
  const scan = { tenant: DEFAULT_TENANT, from: '', limit: 200, payloadBytesMax: 10 };
  const stored = broker.store.sessionReader.delayed(scan)!.items.map(({ id: _, ...view }) => view);
  broker.advance(13_000);
  const effects = {
    answers: publisher.socket.packets.map(one => [one.cmd, one.messageId, one.reasonCode ?? 0]),
    isClosed: publisher.socket.closed,
    stored,
    got: receivers.map(receiver =>
      receiver.messages().map(({ topic, payload, properties }) => [topic, `${payload}`, properties]),
    ),
    drops: Object.values(DROP).map(reason => broker.drops(reason)),
  };
  broker.close();
  return { requests, effects };
}

const to = (...topics: string[]) => topics.map(topic => ({ topic: `$delayed/${topic}` }));

it.each([4, 5] as const)('messages of MQTT level %i with one delay share a request', version => {
  const { requests, effects } = effectsOf(version, {}, to('2/a', '2/b/c', '2/a', '1/d', '1/e'), true);
  expect(requests).toBe(2);
  expect(effects.got[0]!.map(([topic]) => topic)).toEqual(['first', 'd', 'e', 'a', 'b/c', 'a']);
});

it('only the messages beyond the limit are refused, and MQTT 3 gets no PUBACK for them', () => {
  const run = (version: 4 | 5) =>
    effectsOf(version, { delayedMessagesMax: 3 }, to('1/a', '1/b', '1/c', '1/d'), true);
  expect(run(5).effects.answers.map(([, , code]) => code)).toEqual([0, 0, 0x97, 0x97]);
  expect(run(4)).toMatchObject({ requests: 1, effects: { isClosed: true, answers: { length: 2 } } });
});

it('nobody can tell a batch of delayed messages from single packets', { tags: 'slow' }, async () => {
  const sent = fc.record({
    topic: fc.oneof(
      { weight: 6, arbitrary: fc.constantFrom(...to('1/a', '1/b/c', '1/$own').map(({ topic }) => topic)) },
      fc.constantFrom(
        ...to('12/a', '1/secret', '1/$SYS/a', '1/$delayed/1/a', '1/', '1').map(({ topic }) => topic),
        'a',
      ),
    ),
    bytes: fc.constantFrom(1, 1, 120, 300, 5000),
    retain: fc.constantFrom(false, false, false, true),
    hasProperties: fc.boolean(),
  });
  const limits = fc.constantFrom<BrokerOptions['limits']>(
    {},
    { delayedMessagesMax: 5 },
    { delayedBytesMax: 2048 },
  );
  const traffic = fc.array(sent, { minLength: 5, maxLength: 50 });
  const same = fc.property(fc.constantFrom<4 | 5>(4, 5), limits, traffic, (...drawn) => {
    expect(effectsOf(...drawn, true).effects).toEqual(effectsOf(...drawn, false).effects);
  });
  await fc.assert(same, { numRuns: cases(15) });
});
