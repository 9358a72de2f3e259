import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { openSharedPort } from '../../../../../src/broker/transport/io/shared-port.js';
import { listenTcp } from '../../../../../src/broker/transport/io/tcp/tcp.js';
import { connectBytes } from '../../../../support/unit/broker/transport/io/byte-client.js';
import { tcpOptions } from '../../../../support/unit/broker/transport/io/options.js';
import { until } from '../transport.contract.js';

const HANDLER = new Proxy({}, { get: () => () => undefined });

afterEach(() => vi.useRealTimers());

describe.each(['handle', 'net'] as const)(
  'a thread above its share of the connections (%s)',
  implementation => {
    it.each([
      { when: 'after a pause', isAboveShare: true, pauseMs: 20 },
      { when: 'as soon as it is back within its share', isAboveShare: false, pauseMs: 1 },
    ])('leaves new ones in the kernel, and takes them itself $when', async ({ isAboveShare, pauseMs }) => {
      const shared = (await openSharedPort('tcp', '127.0.0.1', 0))!;
      const slots = { take: () => 1, release: () => undefined, isAboveShare: true };
      const options = { ...tcpOptions(), slots, fd: shared.descriptor() };
      const listener = await listenTcp(options, () => HANDLER, implementation);
      vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
      const clients = await Promise.all([1, 2, 3].map(() => connectBytes({ port: shared.port })));
      for (let turns = 0; turns < 10 || listener.connections === 0; turns++) await new Promise(setImmediate);
      expect(listener.connections).toBe(1);
      slots.isAboveShare = isAboveShare;
      vi.advanceTimersByTime(pauseMs);
      vi.useRealTimers();
      await until(() => listener.connections === 3, 'the other connections');
      for (const { socket } of clients) socket.destroy();
      await listener.destroy();
      await shared.close();
    });
  },
);

it('a spare thread leaves new connections in the kernel until the others need it', async () => {
  const shared = (await openSharedPort('tcp', '127.0.0.1', 0))!;
  const slots = { take: () => 1, release: () => undefined, isSpare: vi.fn(() => true) };
  const listener = await listenTcp({ ...tcpOptions(), slots, fd: shared.descriptor() }, () => HANDLER);
  // A thread asks at most once in each pause.
  await sleep(25);
  const clients = await Promise.all([1, 2, 3].map(() => connectBytes({ port: shared.port })));
  await until(() => slots.isSpare.mock.calls.length >= 3, 'two checks during the pause');
  expect(listener.connections).toBe(1);
  slots.isSpare.mockReturnValue(false);
  await until(() => listener.connections === 3, 'the other connections');
  for (const { socket } of clients) socket.destroy();
  await listener.destroy();
  await shared.close();
});

it('a thread in which many CONNECTs wait leaves new connections in the kernel', async () => {
  const shared = (await openSharedPort('tcp', '127.0.0.1', 0))!;
  const slots = { take: () => 1, release: () => undefined, isBusy: true, isSpare: vi.fn(() => false) };
  const listener = await listenTcp({ ...tcpOptions(), slots, fd: shared.descriptor() }, () => HANDLER);
  const clients = await Promise.all([1, 2, 3].map(() => connectBytes({ port: shared.port })));
  await until(() => slots.isSpare.mock.calls.length >= 2, 'two checks during the pause');
  expect(listener.connections).toBe(1);
  slots.isBusy = false;
  await until(() => listener.connections === 3, 'the other connections');
  for (const { socket } of clients) socket.destroy();
  await listener.destroy();
  await shared.close();
});
