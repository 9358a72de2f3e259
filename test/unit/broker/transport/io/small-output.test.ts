import { existsSync, readFileSync } from 'node:fs';
import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { WebSocket } from 'ws';
import { Outbox } from '../../../../../src/broker/mqtt/output/outbox.js';
import { PacketBoundaries } from '../../../../../src/broker/transport/io/packet-boundaries.js';
import {
  FAST_BYTES,
  FAST_WITHIN_MS,
  LARGE_PACKET_BYTES,
  SMALL_BYTES,
  SMALL_SLICES_MAX,
  TlsSlices,
  TRIALS_MAX,
} from '../../../../../src/broker/transport/io/tls/tls-slices.js';
import { cases } from '../../../../support/seed.js';
import { Sink } from '../../../../support/unit/broker/mqtt/output/sink.js';
import type { ByteClient } from '../../../../support/unit/broker/transport/io/byte-client.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  isWeb,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { type Recorder, until } from '../transport.contract.js';

const { certificates, open } = useListeners();

const publish = (bytes: number, retain = false) =>
  generate({ cmd: 'publish', topic: 't', payload: Buffer.alloc(bytes, bytes), qos: 0, dup: false, retain });
const repeated = (packet: Buffer, bytes: number) =>
  Buffer.concat(Array(Math.ceil(bytes / packet.length)).fill(packet));

/** Returns a function that writes one turn's output to a peer as a connection does. */
function writerOf(server: Recorder): (bytes: Buffer) => void {
  const outbox = new Outbox(() => {});
  const sink = Object.assign(new Sink(), { openSocket: server.socket });
  server.onDrained = () => outbox.onDrain(sink);
  return bytes => {
    outbox.append(sink, bytes, 0, bytes.length);
    outbox.flush();
  };
}

/** Returns a function that sends bytes to the client, and returns the largest record. The client needs `byRecord`. */
function recordsOf({ client, server }: { client: ByteClient; server: Recorder }) {
  const write = writerOf(server);
  let largest = 0;
  client.socket.on('data', ({ length }) => (largest = Math.max(largest, length)));
  return async (bytes: Buffer) => {
    const start = client.receivedBytes;
    largest = 0;
    write(bytes);
    await client.untilReceived(start + bytes.length);
    expect(client.received.subarray(start).equals(bytes)).toBe(true);
    return largest;
  };
}

it('the ends of packets are found wherever the pieces end', async () => {
  const sizes = fc.array(fc.constantFrom(0, 1, 124, 125, 300, 16_380, 16_381), {
    minLength: 1,
    maxLength: 6,
  });
  const holds = fc.property(sizes, fc.integer({ min: 1, max: 400 }), (payloads, pieceBytes) => {
    const packets = payloads.flatMap(bytes => [publish(bytes), Buffer.of(0xd0, 0)]);
    const all = Buffer.concat(packets);
    const boundaries = new PacketBoundaries();
    const ends = [0];
    for (let at = 0; at < all.length;) {
      at = boundaries.advance(all, at, Math.min(all.length, at - (at % pieceBytes) + pieceBytes));
      if (boundaries.isAtBoundary) ends.push(at);
    }
    expect(ends.slice(1).map((end, at) => end - ends[at]!)).toEqual(packets.map(({ length }) => length));
  });
  await fc.assert(holds, { numRuns: cases(50) });
});

/** Counts the write calls of this thread on Linux. */
const THREAD_IO = '/proc/thread-self/io';
const writeCalls = () => Number(/syscw: (\d+)/.exec(readFileSync(THREAD_IO, 'utf8'))![1]);

/** Stops the clock in a period in which other connections have taken all trials. */
function takeAllTrials() {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(-FAST_WITHIN_MS);
  onTestFinished(() => clock.mockRestore());
  for (let i = 0; i < TRIALS_MAX; i++) new TlsSlices(undefined, undefined).note(publish(SMALL_BYTES));
  return clock;
}

describe('the slices of a connection', () => {
  it('lose their trial when they turn out to belong to a fleet', () => {
    const clock = vi.spyOn(performance, 'now').mockReturnValue(-2 * FAST_WITHIN_MS);
    onTestFinished(() => clock.mockRestore());
    const fleet = Array.from(
      { length: TRIALS_MAX + 1 },
      () => new TlsSlices({ setMaxSendFragment() {} }, undefined),
    );
    const send = (all: TlsSlices[]) => {
      for (const slices of all) slices.note(publish(SMALL_BYTES));
      return all.filter(({ bytes }) => bytes > SMALL_BYTES).length;
    };
    expect(send(fleet.slice(1))).toBe(0);
    expect(send(fleet)).toBe(fleet.length);
  });

  it('get a trial again in the period after a fleet has taken all', () => {
    const clock = takeAllTrials();
    const limitsAfter = (bytes: Buffer) => {
      const limiter = { setMaxSendFragment: vi.fn() };
      new TlsSlices(limiter, undefined).note(bytes.subarray(0, SMALL_BYTES));
      return limiter.setMaxSendFragment.mock.calls.flat();
    };
    expect(limitsAfter(publish(SMALL_BYTES))).toEqual([SMALL_BYTES]);
    expect(limitsAfter(publish(LARGE_PACKET_BYTES))).toEqual([]);
    clock.mockReturnValue(0);
    expect(limitsAfter(publish(SMALL_BYTES))).toEqual([]);
  });

  function slicesAfter(bytes: Buffer, msPerSlice: number) {
    let nowMs = 0;
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
    const limiter = { setMaxSendFragment: vi.fn() };
    const slices = new TlsSlices(limiter, undefined);
    for (let at = 0; at < bytes.length; at += SMALL_BYTES, nowMs += msPerSlice)
      slices.note(bytes.subarray(at, at + SMALL_BYTES));
    clock.mockRestore();
    return [slices.bytes > SMALL_BYTES ? 'larger' : 'small', ...limiter.setMaxSendFragment.mock.calls.flat()];
  }
  const SLOW_MS = (2 * FAST_WITHIN_MS * SMALL_BYTES) / FAST_BYTES;
  const MANY_BYTES = SMALL_SLICES_MAX * SMALL_BYTES;

  it.each([
    ['a short backlog', repeated(publish(100), FAST_BYTES - 200), 0, ['small']],
    ['a long backlog that is taken fast', repeated(publish(100), FAST_BYTES), 0, ['larger']],
    ['a long backlog that is taken slowly', repeated(publish(100), 4 * FAST_BYTES), SLOW_MS, ['small']],
    ['many retained messages', repeated(publish(100, true), 4 * FAST_BYTES), 0, ['small']],
    ['a large packet', publish(LARGE_PACKET_BYTES), SLOW_MS, ['larger']],
    ['very many small slices', repeated(publish(100), MANY_BYTES), SLOW_MS, ['larger', SMALL_BYTES]],
  ])('after %s', (_, bytes, msPerSlice, expected) =>
    expect(slicesAfter(bytes, msPerSlice)).toEqual(expected),
  );
});

describe.each(IMPLEMENTATIONS.filter(isSecure))('the records of %s', name => {
  it('are small until the connection is fast', async () => {
    const largestFor = recordsOf(await (await open(name)).pair({ byRecord: true }));
    for (const bytes of [1500, 3500, 100_000])
      expect(await largestFor(repeated(publish(100), bytes))).toBeLessThanOrEqual(
        isOnNode(name) ? SMALL_BYTES + 4 : 1024,
      );
    expect(await largestFor(publish(LARGE_PACKET_BYTES))).toBeGreaterThan(15_000);
    expect(await largestFor(repeated(publish(100), 5000))).toBeGreaterThan(5000);
  });

  if (isOnNode(name) && existsSync(THREAD_IO))
    it('of a fleet stay small, and share their system calls from the first burst on', async () => {
      const pair = await (await open(name)).pair({ byRecord: true });
      const largestFor = recordsOf(pair);
      const burst = repeated(publish(100), 100 * SMALL_BYTES);
      let records = 0;
      pair.client.socket.on('data', () => records++);
      takeAllTrials();
      const before = writeCalls();
      expect(await largestFor(burst)).toBeLessThanOrEqual(SMALL_BYTES + 4);
      const calls = writeCalls() - before;
      expect(records).toBeGreaterThanOrEqual(100);
      expect(calls / records, `${calls} calls for ${records} records`).toBeLessThan(0.25);
    });

  if (isOnNode(name))
    it('keep to a fixed size', async () => {
      const largestFor = recordsOf(await (await open(name, { recordBytes: 512 })).pair({ byRecord: true }));
      expect(await largestFor(publish(2 * LARGE_PACKET_BYTES))).toBe(512);
    });

  if (isWeb(name))
    it('are large for a browser', async () => {
      const pair = await (await open(name)).pair({
        byRecord: true,
        headers: { 'user-agent': 'Mozilla/5.0' },
      });
      expect(await recordsOf(pair)(publish(5000))).toBeGreaterThan(5000);
    });
});

it.each(['ws ws', 'wss ws'])('each packet can have a WebSocket message of its own (%s)', async name => {
  const { listener, recorders } = await open(name, { onePacketPerMessage: true });
  const page = new WebSocket(`${listener.transport}://127.0.0.1:${listener.port}/`, 'mqtt', {
    ca: certificates.ca,
  });
  onTestFinished(() => page.terminate());
  const messages: string[] = [];
  page.on('error', () => {}).on('message', (bytes: Buffer) => messages.push(bytes.toString('hex')));
  await until(() => recorders.length === 1, 'the peer');
  const packets = [0, 700, 700, 700, 5, 100_000, 1, 20_000, 3].map(bytes => publish(bytes));
  const write = writerOf(recorders[0]!);
  write(Buffer.concat(packets));
  await until(() => messages.join('').length === 2 * Buffer.concat(packets).length, 'the messages');
  expect(messages).toEqual(packets.map(packet => packet.toString('hex')));
});
