/** Connects a sink to a server that speaks just enough of Kafka's protocol. test/long/connectors/sinks.test.ts has a real Kafka. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { createServer, type TLSSocket } from 'node:tls';
import { Connection } from '@platformatic/kafka';
import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import { bridges } from '../../../../../src/broker/config/bridges.js';
import { openTarget } from '../../../../../src/integrations/sink/io/targets.js';
import { makeCertificates, removeCertificates } from '../../../../support/e2e/certificates.js';
import {
  AUTHENTICATE,
  int,
  responsesOf,
} from '../../../../support/unit/integrations/sink/io/kafka-responses.js';

const DAY_MS = 86_400_000;
const certificates = makeCertificates();
afterAll(() => removeCertificates(certificates));

/** Returns the outcome of a sink's check, and the server names that its connections have sent. */
async function connect({
  host = '127.0.0.1',
  advertised = '127.0.0.1',
  lifetimeMs = 0,
  onLogin = () => {},
  more = {},
}) {
  const names: TLSSocket['servername'][] = [];
  const { caFile, certFile, keyFile } = certificates;
  const server = createServer({ cert: readFileSync(certFile), key: readFileSync(keyFile) }, socket => {
    names.push(socket.servername);
    socket.on('error', () => {});
    // Each request is one TLS record.
    socket.on('data', (request: Buffer) => {
      const key = request.readInt16BE(4);
      if (key === AUTHENTICATE) onLogin();
      const body = request.toString('hex', 8, 12) + responsesOf(advertised, port, lifetimeMs)[key]!.join('');
      socket.write(int(4, body.length / 2) + body, 'hex');
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const url = `kafkas://${host}:${port}/t`;
  const sink = { url, caFile, username: 'key', password: 'secret', topics: [{ filter: '#' }], ...more };
  const target = await openTarget({ name: 'sink', settings: bridges.parse({ sink }).sink!, url });
  onTestFinished(async () => {
    target.close();
    await once(server.close(), 'close');
  });
  return { ...(await target.prepare([])()), names };
}

function useFakeTimers(): void {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'clearInterval'] });
  onTestFinished(() => void vi.useRealTimers());
}

it.each([
  [{ host: 'localhost' }, ['localhost', false]],
  [{ advertised: 'localhost' }, [false, 'localhost']],
  [{ more: { serverName: '127.0.0.1' } }, [false]],
  [{ more: { serverName: 'localhost' } }, ['localhost']],
])('sends names, but no address, as the server name: %j', async (options, names) => {
  expect(await connect(options)).toEqual({ kind: 'stored', names });
});

it('refuses a certificate for another name', { tags: 'long' }, async () => {
  const outcome = await connect({ more: { serverName: 'other' } });
  expect(outcome).toMatchObject({ kind: 'failed', reason: expect.stringContaining('altnames') });
});

it('renews a login of 90 days in time, and not at once', async () => {
  useFakeTimers();
  const renew = vi.spyOn(Connection.prototype, 'reauthenticate').mockImplementation(() => {});
  onTestFinished(() => renew.mockRestore());
  await connect({ lifetimeMs: 90 * DAY_MS });
  vi.advanceTimersByTime(DAY_MS);
  expect(renew).not.toHaveBeenCalled();
  vi.advanceTimersByTime(80 * DAY_MS);
  expect(renew).toHaveBeenCalledOnce();
});

it('gives a login a third of timeoutMs', async () => {
  useFakeTimers();
  const onLogin = () => void vi.advanceTimersByTime(9000);
  expect(await connect({ onLogin })).toMatchObject({ kind: 'stored' });
});
