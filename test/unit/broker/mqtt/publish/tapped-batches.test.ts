/** Checks that a sink on `#` does not end the batches of the other subscribers. */

import { generate } from 'mqtt-packet';
import { expect, it, onTestFinished } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { ownLimits } from '../../../../../src/common/base/queue-limits.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const PAYLOADS = Array.from({ length: 20 }, (_, at) => `m${at}`);
const PACKETS = Buffer.concat(
  PAYLOADS.map((payload, at) => {
    const packet = {
      topic: `t/${at}`,
      qos: 1,
      messageId: at + 1,
      payload,
      retain: false,
      dup: false,
    } as const;
    return generate({ cmd: 'publish', ...packet }, { protocolVersion: 5 });
  }),
);

/** The sink is on thread `shard`, and the publisher on thread 0. It has had one message, so its store is known. */
function open(shard: number, queueMessagesMax = 100) {
  const broker = new Broker({ shards: 2 });
  onTestFinished(() => broker.close());
  const name = { tenant: 'default', clientId: '$bridge/all' };
  const sink = broker.socket(shard);
  Object.assign(sink.socket, { bridge: { ...name, ...ownLimits({ queueMessagesMax, whenFull: 'refuse' }) } });
  sink.sendConnect({ clientId: name.clientId, expiry: 600 });
  broker.pump();
  sink.take('connack');
  sink.subscribe('#', { qos: 1 });
  for (const { dispatcher } of broker.shards) dispatcher.taps.set('sinks', [{ ...name, filters: ['#'] }]);
  const publisher = broker.connect({ shard: 0, version: 5 });
  publisher.publish('first', 'first', { qos: 1 });
  expect(sink.receive()).toEqual(['first']);
  const subscriber = (...filters: string[]) => {
    const client = broker.connect({ shard: 0 });
    for (const filter of filters) client.subscribe(filter, { qos: 1 });
    return client;
  };
  /** Returns the number of requests to the store, which is that of the batches. */
  const send = () => {
    const before = broker.asked.get(OP.INBOX_INSERT)!;
    publisher.socket.send(PACKETS);
    broker.pump();
    return broker.asked.get(OP.INBOX_INSERT)! - before;
  };
  const answers = () =>
    publisher.socket.packets.flatMap(one =>
      one.cmd === 'puback' ? [[one.messageId, one.reasonCode ?? 0]] : [],
    );
  return { broker, sink, subscriber, send, answers };
}

it.each([
  ['t/#', 0],
  ['t/#', 1],
  ['$share/g/t/#', 0],
  ['$share/g/t/#', 1],
])('a subscriber of %s gets batches beside a sink on thread %i', (filter, shard) => {
  const { sink, subscriber, send, answers } = open(shard);
  const client = subscriber(filter);
  // The first message of a new combination of receivers may wait for the match thread.
  send();
  for (const one of [client, sink]) expect(one.receive()).toEqual(PAYLOADS);
  expect(send()).toBe(1);
  for (const one of [client, sink]) expect(one.receive()).toEqual(PAYLOADS);
  expect(answers().slice(-20)).toEqual(PAYLOADS.map((_, at) => [at + 1, 0]));
});

it('a group gets the messages that a full sink drops, and the publisher hears of each', () => {
  const { broker, sink, subscriber, send, answers } = open(0, 5);
  const members = [subscriber('$share/g/t/#'), subscriber('$share/g/t/#')];
  for (const round of [1, 2]) {
    send();
    expect(members.flatMap(one => one.receive()).sort()).toEqual(PAYLOADS.toSorted());
    expect(sink.receive()).toEqual(PAYLOADS.slice(0, 5));
    expect(answers().slice(-20)).toEqual(PAYLOADS.map((_, at) => [at + 1, at < 5 ? 0 : 0x97]));
    expect(broker.drops(DROP.QUEUE_FULL)).toBe(15 * round);
  }
});

it('a member with an ordinary subscription gets its two copies in order', () => {
  const { subscriber, send } = open(0);
  const member = subscriber('$share/g/t/#', 't/#');
  for (let round = 0; round < 2; round++) {
    send();
    expect(member.receive()).toEqual(PAYLOADS.flatMap(payload => [payload, payload]));
  }
});
