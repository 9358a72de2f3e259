import { createRecordsBatch } from '@platformatic/kafka';
import { expect, it } from 'vitest';
import { encodeRecordBatch } from '../../../../src/integrations/sink/io/kafka-batch.js';
import { cases, randomFor } from '../../../support/seed.js';

it("a record batch has the bytes that the library's encoder writes", () => {
  const random = randomFor('kafka batches');
  const text = () => random.pick(['', 'a', 'ü', '😀']).repeat(random.pick([1, 63, 64, 9_000]));
  for (let left = cases(20); left > 0; left--) {
    const records = Array.from({ length: random.pick([1, 2, 70]) }, () => ({
      key: Buffer.from(text()),
      value: Buffer.from(text()),
      timestamp: 1_800_000_000_000 + random.pick([0, -1, 64, -65, 2 ** 28, -(2 ** 28)]),
      headers: Array.from({ length: random.below(3) }, () => [text(), text()] as const),
    }));
    const messages = records.map(({ timestamp, headers, ...rest }) => ({
      ...rest,
      topic: 't',
      timestamp: BigInt(timestamp),
      headers: new Map(headers.map(([name, value]) => [Buffer.from(name), Buffer.from(value)])),
    }));
    const withoutProducer = { producerEpoch: -1, sequences: { getWithDefault: () => -1 } as never };
    expect(encodeRecordBatch(records).equals(createRecordsBatch(messages, withoutProducer).buffer)).toBe(
      true,
    );
  }
});
