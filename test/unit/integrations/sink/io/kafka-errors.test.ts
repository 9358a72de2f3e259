/** What a sink makes of Kafka's answers to a batch, from a server that speaks just enough of the protocol. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { bridges } from '../../../../../src/broker/config/bridges.js';
import type { SinkRecord } from '../../../../../src/integrations/connector/sink-record.js';
import { openTarget } from '../../../../../src/integrations/sink/io/targets.js';
import { int, PRODUCE, responsesOf } from '../../../../support/unit/integrations/sink/io/kafka-responses.js';

const [UNKNOWN, NONE, CORRUPT, TIMED_OUT, TOO_LARGE, FEW_REPLICAS, INVALID] = [0xffff, 0, 2, 7, 10, 19, 87];
/** Java's partitioner gives these keys the partitions 0 and 1 of two. */
const RECORDS = ['a', 'd'].map(
  topic =>
    ({
      id: topic,
      tenant: null,
      topic,
      clientid: null,
      username: null,
      timestamp: 1,
      qos: 1,
      retain: false,
      properties: {},
      payload: Buffer.from('p'),
    }) as unknown as SinkRecord,
);

/** Returns the answer to a Produce request of version 7, with an error code for each partition. */
function produced(codes: readonly number[]): string[] {
  const partitions = codes.flatMap((code, index) => [int(4, index), int(2, code), int(24)]);
  return [int(4, 1), int(2, 1), '74', int(4, codes.length), ...partitions, int(4)];
}

/** Writes one record to each of two partitions. Without `codes`, the server closes the connection instead of answering. */
async function write(codes?: readonly number[]) {
  const server = createServer(socket => {
    let input = Buffer.alloc(0);
    socket.on('error', () => {});
    socket.on('data', (bytes: Buffer) => {
      input = Buffer.concat([input, bytes]);
      while (input.length >= 4 && input.length >= 4 + input.readInt32BE(0)) {
        const key = input.readInt16BE(4);
        const fields = key === PRODUCE ? codes && produced(codes) : responsesOf('127.0.0.1', port, 0, 2)[key];
        if (fields === undefined) return void socket.destroy();
        const body = input.toString('hex', 8, 12) + fields.join('');
        socket.write(int(4, body.length / 2) + body, 'hex');
        input = input.subarray(4 + input.readInt32BE(0));
      }
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const url = `kafka://127.0.0.1:${port}/t`;
  const settings = bridges.parse({ sink: { url, topics: [{ filter: '#' }] } }).sink!;
  const target = await openTarget({ name: 'sink', settings, url });
  onTestFinished(async () => {
    target.close();
    await once(server.close(), 'close');
  });
  return target.prepare(RECORDS)();
}

it.each([
  ['no error', [NONE, NONE], { kind: 'stored' }],
  ['a data error', [NONE, INVALID], { kind: 'rejected', isTooLarge: false, stored: new Set([0]) }],
  ['a large record', [TOO_LARGE, INVALID], { kind: 'rejected', isTooLarge: true, stored: new Set() }],
  ['a corrupt record', [CORRUPT, NONE], { kind: 'rejected', isAmbiguous: true, stored: new Set([1]) }],
  ['a data error beside an unknown one', [INVALID, UNKNOWN], { kind: 'rejected', isAmbiguous: true }],
  ['a data error beside a failure', [INVALID, FEW_REPLICAS], { kind: 'failed', isAborted: false }],
  ['a time-out', [TIMED_OUT, NONE], { kind: 'failed', isTimeout: true, isAborted: false }],
  ['a closed connection', undefined, { kind: 'failed', isAborted: true, stored: new Set() }],
])('tells whether a record may be at fault after %s', async (_, codes, outcome) => {
  expect(await write(codes)).toMatchObject(outcome);
});
