import { type ConnectionOptions, connect } from 'node:tls';

export interface Visit {
  readonly isResumed: boolean;
  /** The latest ticket that the server has given. */
  readonly session: Buffer | undefined;
  /** The server's first bytes, or undefined if it has closed the connection instead. */
  readonly answer: Buffer | undefined;
}

export const UPGRADE =
  'GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n' +
  'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n';

/** Connects by TLS, sends `request`, and leaves at the first answer, which follows the server's tickets. */
export function visit(
  port: number,
  request: string | Buffer,
  options: ConnectionOptions,
  onHandshakeEnd = () => {},
): Promise<Visit> {
  return new Promise(resolve => {
    const socket = connect({
      port,
      host: '127.0.0.1',
      servername: 'localhost',
      ecdhCurve: 'X25519:P-256',
      ...options,
    });
    let isResumed = false;
    let session: Buffer | undefined;
    socket.on('error', () => {});
    socket.once('secureConnect', onHandshakeEnd).once('close', onHandshakeEnd);
    socket.on('session', ticket => (session = ticket));
    socket.on('secureConnect', () => {
      isResumed = socket.isSessionReused();
      socket.write(request);
    });
    socket.on('close', () => resolve({ isResumed, session, answer: undefined }));
    socket.once('data', (answer: Buffer) => {
      resolve({ isResumed, session, answer });
      socket.destroy();
    });
  });
}
