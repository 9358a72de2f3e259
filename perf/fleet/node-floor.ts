/**
 * The least that a broker on `node:net` and `node:tls` can do, as a yardstick: `node node-floor.js PORT TLS_PORT CERTIFICATE KEY`.
 * It speaks MQTT 3.1.1 at QoS 1, with one filter for each client. A filter is exact, or ends in `/+`. It checks and
 * stores nothing, and writes each packet at once.
 */
import { readFileSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';

const [CONNECT, PUBLISH, SUBSCRIBE, DISCONNECT] = [1, 3, 8, 14];
const CONNACK = Buffer.of(0x20, 2, 0, 0);

interface Route {
  readonly sockets: Socket[];
  readonly isShared: boolean;
  turn: number;
}

const routes = new Map<string, Route>();

function subscribe(socket: Socket, body: Buffer): void {
  const text = body.toString('latin1', 4, 4 + body.readUInt16BE(2));
  const filter = text.replace(/^\$share\/[^/]+\//, '');
  const route = routes.get(filter) ?? { sockets: [], isShared: filter !== text, turn: 0 };
  routes.set(filter, route);
  route.sockets.push(socket);
  socket.once('close', () => {
    route.sockets.splice(route.sockets.indexOf(socket), 1);
    if (route.sockets.length === 0) routes.delete(filter);
  });
  socket.write(Buffer.of(0x90, 3, body[0]!, body[1]!, 1));
}

/** Forwards the packet as it is. The subscribers' acknowledgements are ignored, so packet ids may repeat. */
function publish(socket: Socket, packet: Buffer, bodyAt: number): void {
  const topicEnd = bodyAt + 2 + packet.readUInt16BE(bodyAt);
  const topic = packet.toString('latin1', bodyAt + 2, topicEnd);
  const route = routes.get(topic) ?? routes.get(`${topic.slice(0, topic.lastIndexOf('/'))}/+`);
  if (route?.isShared) route.sockets[route.turn++ % route.sockets.length]!.write(packet);
  else if (route !== undefined) for (const receiver of route.sockets) receiver.write(packet);
  socket.write(Buffer.of(0x40, 2, packet[topicEnd]!, packet[topicEnd + 1]!));
}

/** Handles the whole packets in `data`, and returns their length. */
function consume(socket: Socket, data: Buffer): number {
  for (let start = 0; ;) {
    let [bodyAt, length] = [start + 1, 0];
    for (let shift = 0, byte = 0x80; byte >= 0x80; shift += 7) {
      if (bodyAt >= data.length) return start;
      byte = data[bodyAt++]!;
      length |= (byte & 0x7f) << shift;
    }
    const end = bodyAt + length;
    if (end > data.length) return start;
    const type = data[start]! >> 4;
    if (type === PUBLISH) publish(socket, data.subarray(start, end), bodyAt - start);
    else if (type === CONNECT) socket.write(CONNACK);
    else if (type === SUBSCRIBE) subscribe(socket, data.subarray(bodyAt, end));
    else if (type === DISCONNECT) socket.destroy();
    start = end;
  }
}

function serve(socket: Socket): void {
  let rest: Buffer | undefined;
  socket.on('error', () => socket.destroy());
  socket.on('data', (chunk: Buffer) => {
    const data = rest === undefined ? chunk : Buffer.concat([rest, chunk]);
    const used = consume(socket, data);
    rest = used < data.length ? data.subarray(used) : undefined;
  });
}

const [port, tlsPort, certFile, keyFile] = process.argv.slice(2);
const where = { host: '127.0.0.1', backlog: 4096 };
createServer({ noDelay: true }, serve).listen({ ...where, port: Number(port) });
createTlsServer({ noDelay: true, cert: readFileSync(certFile!), key: readFileSync(keyFile!) }, serve).listen({
  ...where,
  port: Number(tlsPort),
});
