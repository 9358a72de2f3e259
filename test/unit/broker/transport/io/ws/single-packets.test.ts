import { describe, expect, it } from 'vitest';
import { SinglePackets } from '../../../../../../src/broker/transport/io/ws/ws-single-packets.js';
import {
  IMPLEMENTATIONS,
  isSecure,
  isWeb,
  useListeners,
} from '../../../../../support/unit/broker/transport/io/listener-rig.js';
import { CLIENTS } from '../../../../../support/unit/broker/transport/io/ws/requests.js';
import { until } from '../../transport.contract.js';

const { open } = useListeners();
const PUBACK = Buffer.from([0x40, 2, 0, 1]);
const acks = (count: number) => Buffer.concat(Array(count).fill(PUBACK));
const frame = (bytes: Buffer) => Buffer.concat([Buffer.from([0x82, bytes.length]), bytes]);

describe.each(IMPLEMENTATIONS.filter(isWeb))('the output of %s', name => {
  async function connect(headers: Record<string, string>, listener?: Awaited<ReturnType<typeof open>>) {
    const { client, server } = await (listener ?? (await open(name))).pair({ headers, byRecord: true });
    const chunks: Buffer[] = [];
    client.socket.on('data', chunk => chunks.push(chunk));
    return { client, server, chunks };
  }

  it('has a message for each packet only for Paho C, and takes one write', async () => {
    const listener = await open(name);
    for (const [program, headers] of Object.entries(CLIENTS)) {
      const { client, server, chunks } = await connect(headers, listener);
      server.call(socket => socket.write(acks(3)));
      await client.untilReceived(12);
      const messages = program.startsWith('Paho C') ? [PUBACK, PUBACK, PUBACK] : [acks(3)];
      expect(chunks, program).toEqual([Buffer.concat(messages.map(frame))]);
    }
  });

  it('continues a divided packet in a message, and not in a fragment', async () => {
    const { client, server, chunks } = await connect(CLIENTS['Paho C']);
    server.call(socket => [socket.write(acks(3).subarray(0, 5)), socket.write(acks(3).subarray(5))]);
    await client.untilReceived(12);
    const messages = [PUBACK, PUBACK.subarray(0, 1), PUBACK.subarray(1), PUBACK];
    expect(Buffer.concat(chunks)).toEqual(Buffer.concat(messages.map(frame)));
  });

  it('drains after single packets have filled the socket', async () => {
    const { client, server } = await connect(CLIENTS['Paho C']);
    const packet = Buffer.concat([Buffer.from([0x30, 0x80, 0x10]), Buffer.alloc(2048)]);
    const slice = Buffer.concat(Array(7).fill(packet));
    let [sentBytes, isDrained] = [slice.length, false];
    server.onDrain = () => (isDrained = true);
    while (server.socket.write(slice) === 0) sentBytes += slice.length;
    await until(() => isDrained && client.receivedBytes === sentBytes, 'the drain');
  });

  if (isSecure(name))
    it('keeps the records of a new connection below 2 KiB', async () => {
      const { client, server, chunks } = await connect(CLIENTS['Paho C']);
      const slice = acks(Math.floor(server.socket.sliceBytes! / PUBACK.length));
      server.call(socket => socket.write(slice));
      await client.untilReceived(slice.length);
      expect(Math.max(...chunks.map(chunk => chunk.length))).toBeLessThan(2048);
    });
});

it('the headers of single packets begin a further write before they enlarge a slice', () => {
  const counts = (sliceBytes?: number) =>
    new SinglePackets().split(acks(5), sliceBytes).map(({ messages }) => messages.length);
  expect([counts(), counts(26), counts(20)]).toEqual([[5], [5], [4, 1]]);
});
