import { expect, it } from 'vitest';
import { SysTopics } from '../../../../../src/admin/ops/monitor/sys-topics.js';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import {
  CONNECTIONS,
  CounterBlock,
  DROP,
  DROPS,
  PUBLISHES,
  QUEUED,
  RETAINED,
  SESSIONS,
  SHARED_SUBSCRIPTIONS,
} from '../../../../../src/common/base/metrics.js';
import { Message, readMessage } from '../../../../../src/common/contract/message.js';

const MINUTE_MS = 60_000;

function publish(topics: SysTopics, blocks: CounterBlock[], nowMs: number): Map<string, string> {
  const values = new Map<string, string>();
  topics.publish(blocks, nowMs, (bytes, end) => {
    const reader = new ByteReader(Buffer.from(bytes.subarray(0, end)));
    reader.position = 5;
    reader.text();
    const { topic, payload } = readMessage(reader, new Message());
    values.set(topic.toString().slice('$SYS/broker/'.length), payload.toString());
  });
  return values;
}

it('dropped messages count full queues and slow consumers on all threads', () => {
  const blocks = [new CounterBlock(), new CounterBlock()];
  for (const reason of Object.values(DROP)) {
    blocks[0]!.values[DROPS + reason]! += 1;
    blocks[1]!.values[DROPS + reason]! += 2;
  }
  const values = publish(new SysTopics('1', 0), blocks, 1000);
  expect(values.get('publish/messages/dropped')).toBe('6');
  expect(values.get('uptime')).toBe('1 seconds');
});

it('client and message totals include connected and disconnected sessions', () => {
  const block = new CounterBlock();
  block.values[CONNECTIONS] = 3;
  block.values[SESSIONS + 1] = 2;
  block.values[SESSIONS + 2] = 5;
  block.values[RETAINED] = 10;
  block.values[QUEUED] = 7;
  block.values[SHARED_SUBSCRIPTIONS] = 4;
  const values = publish(new SysTopics('1', 0), [block], 1000);
  expect(values.get('clients/connected')).toBe('3');
  expect(values.get('clients/disconnected')).toBe('5');
  expect(values.get('clients/total')).toBe('8');
  expect(values.get('store/messages/count')).toBe('17');
  const others = ['clients/active', 'clients/inactive', 'messages/stored', 'shared_subscriptions/count'];
  expect(others.map(topic => values.get(topic))).toEqual(['3', '5', '17', '4']);
});

it('loads are decaying averages per minute', () => {
  const block = new CounterBlock();
  const topics = new SysTopics('1', 0);
  expect(publish(topics, [block], 0).get('load/publish/received/1min')).toBe('0.00');
  block.values[PUBLISHES] = 600;
  const busy = publish(topics, [block], MINUTE_MS);
  expect(busy.get('load/publish/received/1min')).toBe((600 * (1 - Math.exp(-1))).toFixed(2));
  expect(busy.get('load/publish/received/15min')).toBe((600 * (1 - Math.exp(-1 / 15))).toFixed(2));
  const calm = publish(topics, [block], 11 * MINUTE_MS);
  expect(Number(calm.get('load/publish/received/1min'))).toBeLessThan(0.1);
  // A thread that died counts anew: that is no negative load.
  block.values[PUBLISHES] = 0;
  expect(
    Number(publish(topics, [block], 12 * MINUTE_MS).get('load/publish/received/1min')),
  ).toBeGreaterThanOrEqual(0);
});
