import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { FlushingWriter } from '../../../../../src/program/cli/state/flushing-writer.js';

const MIB = Buffer.alloc(2 ** 20);

test('a writer never gets more than 16 MiB ahead of a slow disk', async () => {
  let [written, flushed, mostAhead] = [0, 0, 0];
  const writer = new FlushingWriter({
    writeFile: async () => {
      mostAhead = Math.max(mostAhead, ++written - flushed);
    },
    datasync: async () => {
      flushed = await nextTurn(written);
    },
  });
  for (let count = 0; count < 100; count++) await writer.write(MIB);
  await writer.flush();
  expect({ flushed, mostAhead }).toEqual({ flushed: 100, mostAhead: 16 });
});

test('a failed flush is reported, although the next one would succeed', async () => {
  let flushes = 0;
  const writer = new FlushingWriter({
    writeFile: async () => undefined,
    datasync: async () => {
      if (flushes++ === 0) throw new Error('EIO');
    },
  });
  for (let count = 0; count < 9; count++) await writer.write(MIB);
  await expect(writer.flush()).rejects.toThrow('EIO');
});
