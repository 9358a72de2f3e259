/** The MQTT 3.1.1 clients of tls.ts. As a program, this file plays the connected pairs: `node tls-clients.js PORT PAIRS`. */
import { connect, createSecureContext, type TLSSocket } from 'node:tls';
import { fileURLToPath } from 'node:url';

export const PASSWORD = 'secret';
const [CONNACK, PUBLISH, SUBACK] = [0x20, 0x30, 0x90];
const SEND_EVERY_MS = 10;
/** The key exchange is fixed, because a machine's openssl.cnf may prefer one that costs several times as much. */
export const GROUP = 'X25519';
const secureContext = createSecureContext({ ecdhCurve: `${GROUP}:P-256` });

export interface Client {
  readonly socket: TLSSocket;
  /** The latest ticket that the server has given. */
  session: Buffer | undefined;
}

export interface Latencies {
  readonly sent: number;
  readonly received: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

const text = (value: string): number[] => [0, value.length, ...Buffer.from(value)];
const packet = (first: number, body: readonly number[]): Buffer => Buffer.of(first, body.length, ...body);

/** Connects as `id`, with a password if there is a `user`, and subscribes to the topic `id`. Rejects with the reason. */
export function join(port: number, id: string, user?: string, session?: Buffer): Promise<Client> {
  const login = user === undefined ? [] : [...text(user), ...text(PASSWORD)];
  const hello = packet(0x10, [
    ...text('MQTT'),
    4,
    user === undefined ? 2 : 0xc2,
    0,
    0,
    ...text(id),
    ...login,
  ]);
  // The server's certificate is the benchmark's own, and checking it would only load the generator.
  const socket = connect({
    port,
    host: '127.0.0.1',
    secureContext,
    rejectUnauthorized: false,
    ...(session && { session }),
  });
  const client: Client = { socket, session: undefined };
  socket.setNoDelay(true).on('session', ticket => (client.session = ticket));
  socket.once('secureConnect', () => socket.write(hello));
  return new Promise((resolve, reject) => {
    socket.on('error', (error: NodeJS.ErrnoException) => reject(error.code ?? error.message));
    socket.on('close', () => reject('closed'));
    socket.on('data', (bytes: Buffer) => {
      if (bytes[0] === SUBACK) resolve(client);
      else if (bytes[0] === CONNACK && bytes[3] !== 0) reject(`CONNACK ${bytes[3]}`);
      else if (bytes[0] === CONNACK) socket.write(packet(0x82, [0, 1, ...text(id), 0]));
    });
  });
}

/** Calls `make` for the indexes below `count`, for 16 at a time. */
export async function inParallel<T>(count: number, make: (index: number) => Promise<T>): Promise<T[]> {
  const made: T[] = [];
  let next = 0;
  const work = async () => {
    for (let index = next++; index < count; index = next++) made[index] = await make(index);
  };
  await Promise.all(Array.from({ length: 16 }, work));
  return made;
}

/** Each pair passes one message a second. The parent's first message starts the measurement, and its second ends it. */
async function playPairs(port: number, count: number): Promise<void> {
  const clients = await inParallel(2 * count, index => join(port, `pair${index}`, 'u0'));
  const delaysMs: number[] = [];
  for (const { socket } of clients.slice(count))
    socket.on('data', (bytes: Buffer) => {
      for (let at = 0; at < bytes.length; at += 2 + bytes[at + 1]!)
        delaysMs.push(performance.now() - bytes.readDoubleLE(at + 2 + bytes[at + 1]! - 8));
    });
  const parent = () => new Promise(resolve => process.once('message', resolve));
  process.send!('ready');
  await parent();
  const startMs = performance.now();
  const stamp = Buffer.alloc(8);
  let sent = 0;
  const timer = setInterval(() => {
    for (const due = ((performance.now() - startMs) * count) / 1000; sent < due; sent++) {
      stamp.writeDoubleLE(performance.now());
      clients[sent % count]!.socket.write(
        packet(PUBLISH, [...text(`pair${count + (sent % count)}`), ...stamp]),
      );
    }
  }, SEND_EVERY_MS);
  await parent();
  clearInterval(timer);
  await new Promise(resolve => setTimeout(resolve, 1000));
  delaysMs.sort((a, b) => a - b);
  const received = delaysMs.length;
  const latencies: Latencies = {
    sent,
    received,
    p99Ms: delaysMs[Math.floor(received * 0.99)]!,
    maxMs: delaysMs.at(-1)!,
  };
  process.send!(latencies);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  process.on('disconnect', () => process.exit());
  await playPairs(Number(process.argv[2]), Number(process.argv[3]));
}
