import { execFileSync } from 'node:child_process';
import { fstatSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { openSharedPort, openSharedSocket } from '../../../../../src/broker/transport/io/shared-port.js';
import { listenTcp } from '../../../../../src/broker/transport/io/tcp/tcp.js';
import { tcpOptions } from '../../../../support/unit/broker/transport/io/options.js';

const HANDLER = new Proxy({}, { get: () => () => undefined });
const CLIENTS = 15;

describe.each(['handle', 'net', 'unix'] as const)('a listener with three duplicates (%s)', kind => {
  async function listen() {
    const folder = mkdtempSync(join(tmpdir(), 'shoalmq-'));
    const shared = await (kind === 'unix'
      ? openSharedSocket('unix', { path: join(folder, 'socket'), mode: 0o600 })
      : openSharedPort('tcp', '127.0.0.1', 0));
    const [fd, ...batchFds] = [0, 1, 2, 3].map(() => shared.descriptor());
    const options = { ...tcpOptions(), fd, batchFds };
    const listener = await listenTcp(options, () => HANDLER, kind === 'handle' ? kind : 'net');
    onTestFinished(async () => {
      await listener.destroy();
      await shared.close();
      rmSync(folder, { recursive: true });
    });
    const address = kind === 'unix' ? { path: shared.host } : { host: shared.host, port: shared.port };
    return { listener, batchFds, address };
  }

  /** Lets clients connect while this thread is blocked, and returns how many of them each later turn accepts. */
  async function acceptedByTurn({ listener: { counters }, address }) {
    const connect = `net.connect(${JSON.stringify(address)}, function () { this.destroy(); })`;
    await new Promise(setImmediate);
    execFileSync(process.execPath, ['-e', `for (let i = 0; i < ${CLIENTS}; i++) ${connect}`]);
    const counts = [];
    for (const goal = counters.accepted + CLIENTS; counters.accepted < goal;) {
      const before = counters.accepted;
      await new Promise(setImmediate);
      counts.push(counters.accepted - before);
    }
    return counts;
  }

  it('accepts four connections in a turn while its thread is busy, and otherwise one', async () => {
    const setup = await listen();
    const whileBusy = await acceptedByTurn(setup);
    expect([whileBusy[0], Math.max(...whileBusy)]).toEqual([1, 4]);
    let idleTime = 0;
    vi.spyOn(performance, 'nodeTiming', 'get').mockImplementation(() => ({ idleTime: ++idleTime }));
    expect((await acceptedByTurn(setup)).slice(1, 6)).toEqual([1, 1, 1, 1, 1]);
  });

  it('closes the duplicates', async () => {
    const { listener, batchFds } = await listen();
    void listener.close();
    for (const fd of batchFds) expect(() => fstatSync(fd)).toThrow('EBADF');
  });
});
