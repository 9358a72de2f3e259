import { connect } from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';
import { listenTcpHandle } from '../../../../../../src/broker/transport/io/tcp/tcp-handle.js';
import { probeHandle } from '../../../../../../src/broker/transport/io/tcp/tcp-probe.js';

it('the probe of the TCP handle succeeds on a machine that needs two seconds for each read', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const dial = (port: number) => connect(port, '127.0.0.1').on('data', () => vi.advanceTimersByTime(2000));
  expect(await probeHandle(listenTcpHandle, dial, 1024 * 1024)).toBe(true);
});
