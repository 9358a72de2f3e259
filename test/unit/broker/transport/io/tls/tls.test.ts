import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { type AddressInfo, connect as connectNet, createServer } from 'node:net';
import { join } from 'node:path';
import { Duplex, Writable } from 'node:stream';
import { connect as connectTls } from 'node:tls';
import { afterAll, afterEach, describe, expect, it, vi } from 'vitest';
import { listenTls, type TlsListenOptions } from '../../../../../../src/broker/transport/io/tls/tls.js';
import { TlsPacer } from '../../../../../../src/broker/transport/io/tls/tls-pacer.js';
import { probeTlsHandle } from '../../../../../../src/broker/transport/io/tls/tls-probe.js';
import { listenWs } from '../../../../../../src/broker/transport/io/ws/ws.js';
import type { ClientSocket, Listener } from '../../../../../../src/broker/transport/transport.js';
import { makeCertificates, removeCertificates } from '../../../../../support/e2e/certificates.js';
import {
  type ByteClient,
  connectBytes,
} from '../../../../../support/unit/broker/transport/io/byte-client.js';
import { WEB_SOCKET_LIBRARIES } from '../../../../../support/unit/broker/transport/io/libraries.js';
import { tcpOptions, wsOptions } from '../../../../../support/unit/broker/transport/io/options.js';
import { pattern, Recorder, transportContract, until } from '../../transport.contract.js';

const certificates = makeCertificates();
afterAll(() => removeCertificates(certificates));
const files = { keyFile: certificates.keyFile, certificateFile: certificates.certFile };
const { ca } = certificates;

const IMPLEMENTATIONS = ['handle', 'net'] as const;

it("finds that Node's own handles work", async () => {
  expect(await probeTlsHandle(files)).toBe(true);
});

for (const implementation of IMPLEMENTATIONS)
  describe(implementation, () =>
    transportContract('tls', {
      transport: 'tls',
      halfClose: true,
      sharesDescriptor: true,
      resetCode: 'ECONNRESET',
      heldBytesMax: Number.POSITIVE_INFINITY,
      listen: (settings, accept) =>
        listenTls(
          { ...tcpOptions(settings), tls: files, requestClientCertificate: 'off' },
          accept,
          implementation,
        ),
      connect: port => connectBytes({ port, tls: { ca } }),
    }),
  );

describe.each(IMPLEMENTATIONS)('tls on %s', implementation => {
  let listener: Listener | undefined;
  let recorders: Recorder[] = [];
  const clients: ByteClient[] = [];
  const open = async (options: Partial<TlsListenOptions>) => {
    recorders = [];
    listener = await listenTls(
      { ...tcpOptions(), tls: files, requestClientCertificate: 'off', ...options },
      socket => {
        const recorder = new Recorder(socket);
        recorders.push(recorder);
        return recorder;
      },
      implementation,
    );
    return listener;
  };
  const connect = async (tls: object = {}, prologue?: Buffer) => {
    const options = { port: listener!.port, tls: { ca, ...tls } };
    const client = await connectBytes(prologue === undefined ? options : { ...options, prologue });
    clients.push(client);
    return client;
  };

  afterEach(async () => {
    vi.restoreAllMocks();
    for (const client of clients.splice(0)) client.socket.destroy();
    await listener?.destroy();
    listener = undefined;
    for (const recorder of recorders) expect(recorder.closes).toBe(1);
  });

  for (const mode of ['optional', 'required'] as const) {
    it(`${mode} client certificates identify the client, and those of other authorities are refused`, async () => {
      const authority = { ...files, authorityFile: certificates.caFile };
      const { counters } = await open({ requestClientCertificate: mode, tls: authority });
      await connect(certificates.client);
      await until(() => recorders.length === 1, 'the peer');
      const certificate = recorders[0]!.socket.certificate!;
      expect(certificate.commonName).toBe('device-7');
      expect(certificate.fingerprint256).toMatch(/^([0-9A-F]{2}:){31}[0-9A-F]{2}$/);
      expect(certificate.serialNumber).toMatch(/^[0-9A-F]+$/);

      // TLS 1.3 lets a client believe for a moment that it is in.
      const stranger = await connect(certificates.stranger).catch(() => undefined);
      await stranger?.until(() => stranger.ended || stranger.socket.destroyed, 'the refusal');
      await until(() => counters.handshakeFailed === 1, 'the count');
      const nobody = await connect().catch(() => undefined);
      if (mode === 'optional') {
        await until(() => recorders.length === 2, 'the second peer');
        expect(recorders[1]!.socket.certificate).toBeUndefined();
      } else {
        await nobody?.until(() => nobody.ended || nobody.socket.destroyed, 'the refusal');
        await until(() => counters.handshakeFailed === 2, 'the count');
        expect(recorders.length).toBe(1);
      }
    });
  }

  it('does not ask for certificates when off', async () => {
    await open({ requestClientCertificate: 'off' });
    await connect(certificates.client);
    await until(() => recorders.length === 1, 'the peer');
    expect(recorders[0]!.socket.certificate).toBeUndefined();
  });

  it('ends handshakes that fail, time out, or use an old version', async () => {
    const { counters, port } = await open({ handshakeTimeoutMs: () => 150 });
    const plain = connectNet(port, '127.0.0.1');
    plain.on('error', () => {});
    plain.write('\x10\x0c\0\x04MQTT');
    await until(() => counters.handshakeFailed === 1, 'plain text to be refused');
    const silent = connectNet(port, '127.0.0.1');
    silent.on('error', () => {});
    await until(() => counters.handshakeFailed === 2, 'silence to be refused');
    const old = connectTls({
      port,
      host: '127.0.0.1',
      ca,
      minVersion: 'TLSv1',
      maxVersion: 'TLSv1.1',
      ciphers: 'ALL:@SECLEVEL=0',
    });
    old.on('error', () => {});
    await until(() => counters.handshakeFailed === 3, 'TLS 1.1 to be refused');
    for (const socket of [plain, silent, old]) socket.destroy();
    await until(() => listener!.connections === 0, 'all to go');
    expect(recorders.length).toBe(0);
  });

  it('queues a connection at its first bytes, and gives up its place when the client leaves', async () => {
    const enqueue = vi.spyOn(TlsPacer.prototype, 'enqueue').mockReturnValue(true);
    const cancel = vi.spyOn(TlsPacer.prototype, 'cancel');
    const { counters, port } = await open({});
    const raw = connectNet(port, '127.0.0.1');
    await until(() => listener!.connections === 1, 'the connection');
    expect(enqueue).not.toHaveBeenCalled();
    raw.end(Buffer.of(0x16, 3, 1));
    await until(() => counters.handshakeFailed === 1, 'the count');
    expect(enqueue).toHaveBeenCalledOnce();
    expect(cancel).toHaveBeenCalledWith(enqueue.mock.calls[0]![0]);
  });

  it('reports the end of each handshake to the pacer', async () => {
    const succeeded = vi.spyOn(TlsPacer.prototype, 'succeeded');
    const failed = vi.spyOn(TlsPacer.prototype, 'failed');
    const { port } = await open({});
    await connect();
    await until(() => recorders.length === 1, 'the peer');
    expect(succeeded.mock.calls).toEqual([[1]]);
    connectNet(port, '127.0.0.1')
      .on('error', () => {})
      .resume()
      .write('\x10\x0c\0\x04MQTT');
    await until(() => failed.mock.lastCall?.[0] === 2, 'the failed handshake');
    expect(succeeded).toHaveBeenCalledOnce();
  });

  it('takes a handshake that begins in the segment of the PROXY header', async () => {
    await open({ proxyProtocol: true });
    const raw = connectNet(listener!.port, '127.0.0.1');
    let header = Buffer.from('PROXY TCP4 192.0.2.7 127.0.0.1 4711 8883\r\n');
    const writable = new Writable({
      write(chunk, _encoding, done) {
        raw.write(Buffer.concat([header, chunk]), done);
        header = Buffer.alloc(0);
      },
    });
    const socket = connectTls({
      socket: Duplex.from({ readable: raw, writable }),
      ca,
      servername: 'localhost',
    });
    socket.on('error', () => {}).write('abc');
    await until(() => recorders[0]?.receivedBytes === 3, 'bytes');
    expect(recorders[0]!.socket.remoteAddress).toBe('192.0.2.7');
    socket.destroy();
  });

  it('closes a client that sends a broken record', async () => {
    await open({});
    const raw = connectNet(listener!.port, '127.0.0.1').on('error', () => {});
    const relay = createServer(inner =>
      inner
        .on('error', () => {})
        .pipe(raw)
        .pipe(inner),
    ).listen(0, '127.0.0.1');
    await once(relay, 'listening');
    clients.push(await connectBytes({ port: (relay.address() as AddressInfo).port, tls: { ca } }));
    relay.close();
    await until(() => recorders.length === 1, 'the peer');
    raw.write(Buffer.concat([Buffer.from('1703030020', 'hex'), pattern(32)]));
    await until(() => recorders[0]!.closes === 1, 'onClose');
    expect(recorders[0]!.receivedBytes).toBe(0);
    raw.destroy();
  });

  it('reads the PROXY header before the handshake', async () => {
    const { counters } = await open({ proxyProtocol: true });
    const header = Buffer.from('PROXY TCP6 2001:db8::7 ::1 4711 8883\r\n');
    const client = await connect({}, header);
    await until(() => recorders.length === 1, 'the peer');
    const { socket } = recorders[0]!;
    expect([socket.remoteAddress, socket.remotePort]).toEqual(['2001:db8::7', 4711]);
    client.send(Buffer.from('abc'));
    await until(() => recorders[0]!.receivedBytes === 3, 'bytes');
    await expect(connect()).rejects.toThrow();
    await until(() => counters.handshakeFailed === 1, 'the count');
  });

  it.each(implementation === 'handle' ? (['tls'] as const) : WEB_SOCKET_LIBRARIES)(
    'uses a renewed certificate for new clients, and keeps open connections (%s)',
    async by => {
      const other = makeCertificates();
      const recorders: Recorder[] = [];
      const accept = (socket: ClientSocket) => {
        recorders.push(new Recorder(socket));
        return recorders.at(-1)!;
      };
      const listener =
        by === 'tls'
          ? await listenTls({ ...tcpOptions(), tls: files, requestClientCertificate: 'off' }, accept)
          : await listenWs({ ...wsOptions(), tls: files }, accept, by);
      try {
        const dial = (ca: string) =>
          connectBytes({ port: listener.port, tls: { ca }, ...(by === 'tls' ? {} : { webSocket: true }) });
        const early = await dial(certificates.ca);
        const junk = { ...files, keyFile: join(other.directory, 'missing.key') };
        await expect(listener.renewTls!(junk)).rejects.toMatchObject({ code: 'SHOAL_TLS_CERTIFICATE' });
        await listener.renewTls!({ keyFile: other.keyFile, certificateFile: other.certFile });
        for (let i = 0; i < 5; i++) (await dial(other.ca)).socket.destroy();
        await expect(dial(certificates.ca)).rejects.toThrow();
        early.send(Buffer.from('still here'));
        await until(() => recorders[0]!.receivedBytes === 10, 'bytes of the first client');
        early.socket.destroy();
      } finally {
        await listener.destroy();
        removeCertificates(other);
      }
    },
  );

  it('says what is wrong with key and certificate, before it listens', async () => {
    const { directory } = certificates;
    const junk = join(directory, 'junk.pem');
    writeFileSync(junk, 'not a certificate');
    const bad = [
      [{ ...files, keyFile: join(directory, 'missing.key') }, /missing\.key \(ENOENT\)/],
      [{ ...files, certificateFile: junk }, /junk\.pem holds no PEM certificate/],
      [{ ...files, keyFile: junk }, /cannot be used/],
      [{ ...files, keyFile: join(directory, 'client.key') }, /cannot be used/],
      [{ ...files, authorityFile: junk }, /junk\.pem holds no PEM certificate/],
    ] as const;
    for (const [tls, message] of bad) {
      const expected = { code: 'SHOAL_TLS_CERTIFICATE', message: expect.stringMatching(message) };
      await expect(open({ tls })).rejects.toMatchObject(expected);
      await expect(
        listenWs({ ...wsOptions(), tls }, () => new Recorder(undefined as never)),
      ).rejects.toMatchObject(expected);
    }
  });
});
