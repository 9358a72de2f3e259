/** Opens a listener of any implementation for one test, and records its peers and its refusals. */
import { afterAll, onTestFinished } from 'vitest';
import { listenTcp } from '../../../../../../src/broker/transport/io/tcp/tcp.js';
import { listenTls } from '../../../../../../src/broker/transport/io/tls/tls.js';
import { listenWs, type WsListenOptions } from '../../../../../../src/broker/transport/io/ws/ws.js';
import type { Accept, ClientSocket, Listener } from '../../../../../../src/broker/transport/transport.js';
import { Recorder, until } from '../../../../../unit/broker/transport/transport.contract.js';
import { makeCertificates, removeCertificates } from '../../../../e2e/certificates.js';
import { type ConnectOptions, connectBytes } from './byte-client.js';
import { HAS_UWS } from './libraries.js';
import { wsOptions } from './options.js';

/** Each name is a transport and its implementation. */
export const IMPLEMENTATIONS = [
  'tcp handle',
  'tcp net',
  'tls handle',
  'tls net',
  'ws ws',
  'wss ws',
  ...(HAS_UWS ? ['ws uWebSockets.js', 'wss uWebSockets.js'] : []),
];

export const isSecure = (name: string) => /^(tls|wss)/.test(name);
export const isWeb = (name: string) => name.startsWith('ws');
export const isOnNode = (name: string) => !name.endsWith('.js');

export function useListeners() {
  const certificates = makeCertificates();
  afterAll(() => removeCertificates(certificates));
  const files = { keyFile: certificates.keyFile, certificateFile: certificates.certFile };

  async function open(name: string, settings: Partial<WsListenOptions> = {}, acceptor?: Accept) {
    const [transport, implementation] = name.split(' ') as [string, never];
    const recorders: Recorder[] = [];
    const rejected: string[] = [];
    const onRejected = (address: string | undefined, _port: unknown, why: string) =>
      rejected.push(`${address}: ${why}`);
    const options = { ...wsOptions(), tls: isSecure(name) ? files : undefined, onRejected, ...settings };
    const accept = (socket: ClientSocket) => recorders[recorders.push(new Recorder(socket)) - 1]!;
    const listen = transport === 'tcp' ? listenTcp : transport === 'tls' ? listenTls : listenWs;
    const listener: Listener = await listen(options as never, acceptor ?? accept, implementation);
    onTestFinished(() => listener.destroy());

    async function dial({ tls, ...more }: Partial<Omit<ConnectOptions, 'tls'> & { tls: object }> = {}) {
      const secure = isSecure(name) ? { tls: { ca: certificates.ca, ...tls } } : {};
      const client = await connectBytes({ port: listener.port, webSocket: isWeb(name), ...secure, ...more });
      onTestFinished(() => void client.socket.destroy());
      return client;
    }

    /** Connects a client, and returns both ends. */
    async function pair(more?: Parameters<typeof dial>[0]) {
      const count = recorders.length;
      const client = await dial(more);
      await until(() => recorders.length > count, 'the peer');
      return { client, server: recorders[count]! };
    }

    /** Connects a client that must not become a peer, and returns the line for the log. */
    async function refusal(more?: Parameters<typeof dial>[0]) {
      const [sockets, count] = [recorders.length, rejected.length];
      await dial(more).catch(() => undefined);
      await until(() => rejected.length > count || recorders.length > sockets, 'the refusal');
      return rejected[count];
    }

    return { listener, recorders, rejected, dial, pair, refusal };
  }

  return { certificates, files, open };
}
