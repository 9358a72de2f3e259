/** Plays the start of PostgreSQL's protocol, to see what a client sends with and without TLS. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { PostgresConnection } from '../../../../../src/common/base/io/postgres-connection.js';
import { makeCertificates, removeCertificates } from '../../../../support/e2e/certificates.js';

const SSL_REQUEST = 80_877_103;
const certificates = makeCertificates();
afterAll(() => removeCertificates(certificates));

type Login = 'accepts' | 'refuses the user' | 'refuses the password';
interface Server {
  readonly tls: Login | 'is off' | 'is broken';
  readonly plain: Login;
}

function packet(type: string, body: Buffer | string): Buffer {
  const head = Buffer.alloc(5, type);
  head.writeUInt32BE(4 + Buffer.byteLength(body), 1);
  return Buffer.concat([head, Buffer.from(body)]);
}

/** Returns the channels over which the server has got the password, and the client's error. */
async function connectTo({ tls, plain }: Server, query = ''): Promise<[string[], string | undefined]> {
  const passwords: string[] = [];
  const serve = (socket: Socket, channel: string, login: string) => {
    socket.on('error', () => undefined);
    socket.on('data', (bytes: Buffer) => {
      // As with LDAP, a wrong password has the same code as a refusal of pg_hba.conf.
      const refuse = () => socket.end(packet('E', `SFATAL\0C28000\0M${channel} ${login}\0\0`));
      if (bytes.toString('latin1', 0, 1) === 'p') {
        passwords.push(channel);
        if (login === 'accepts')
          socket.write(Buffer.concat([packet('R', Buffer.alloc(4)), packet('Z', 'I')]));
        else refuse();
      } else if (bytes[0] !== 0) socket.end('no TLS record');
      else if (bytes.readUInt32BE(4) === SSL_REQUEST) startTls(socket);
      else if (login === 'refuses the user') refuse();
      else socket.write(packet('R', Buffer.of(0, 0, 0, 3)));
    });
  };
  const startTls = (socket: Socket) => {
    socket.write(tls === 'is off' ? 'N' : 'S');
    if (tls === 'is off' || tls === 'is broken') return;
    const [cert, key] = [certificates.certFile, certificates.keyFile].map(file => readFileSync(file));
    serve(new TLSSocket(socket.removeAllListeners('data'), { isServer: true, cert, key }), 'tls', tls);
  };
  const server = createServer(socket => serve(socket, 'plain', plain)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = new URL(`postgres://ann@127.0.0.1:${(server.address() as AddressInfo).port}/iot${query}`);
  const common = { name: 'test', key: 'test', loginRemedy: '', settings: {}, tls: {} };
  const connection = new PostgresConnection({ ...common, url, password: 'sesame' });
  onTestFinished(async () => {
    connection.close();
    await once(server.close(), 'close');
  });
  const error = await connection.open().catch(({ message }) => message);
  return [passwords, error];
}

it.each<[Server['tls'], Login, string[], string?]>([
  ['accepts', 'accepts', ['tls']],
  ['is off', 'accepts', ['plain']],
  ['is broken', 'accepts', ['plain']],
  ['refuses the user', 'accepts', ['plain']],
  ['refuses the user', 'refuses the user', [], 'tls refuses the user'],
  ['refuses the password', 'accepts', ['tls'], 'tls refuses the password'],
])(
  'without sslmode, if TLS %s and plain TCP %s, the password goes over %j',
  async (tls, plain, passwords, error) => {
    expect(await connectTo({ tls, plain })).toEqual([passwords, error]);
  },
);

it('sslmode=allow reaches a server that demands TLS, and one that has none', async () => {
  const query = '?sslmode=allow';
  expect(await connectTo({ tls: 'accepts', plain: 'refuses the user' }, query)).toEqual([['tls'], undefined]);
  expect(await connectTo({ tls: 'is off', plain: 'accepts' }, query)).toEqual([['plain'], undefined]);
});

it('sslmode=require verifies the certificate and never does without TLS, and disable never uses it', async () => {
  const server = { tls: 'accepts', plain: 'accepts' } as const;
  expect(await connectTo(server, '?sslmode=require')).toEqual([[], expect.stringContaining('certificate')]);
  expect(await connectTo({ ...server, tls: 'is off' }, '?sslmode=require')).toEqual([
    [],
    expect.stringContaining('SSL'),
  ]);
  expect(await connectTo(server, '?sslmode=disable')).toEqual([['plain'], undefined]);
});
