/** Plain TCP on `node:net`: the fallback of `tcp.ts`. */
import type { Accept, Listener } from '../../transport.js';
import { NetListener } from '../net-listener.js';
import { NetSocket } from '../net-socket.js';
import type { TcpListenOptions } from './tcp.js';

/** Listens with `node:net`. Throws SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. */
export async function listenTcpNet(options: TcpListenOptions, accept: Accept): Promise<Listener> {
  const listener = new NetListener('tcp', options, (socket, origin, owner) => {
    const clientSocket = new NetSocket(socket, owner, origin, undefined);
    clientSocket.start(accept(clientSocket));
  });
  await listener.listen();
  return listener;
}
