/** The clients and servers around the measured node. They work on bytes, so that they leave the cores to the node. */
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { generate } from 'mqtt-packet';
import { CONNECT, PINGREQ, PINGRESP, PUBACK, PUBLISH } from '../../src/broker/codec/codec.js';
import { PacketSplitter } from '../../src/integrations/connector/packet-splitter.js';
import { PACKET_BYTES_MAX } from '../../src/integrations/connector/packets.js';

const TOPICS = 2_000;
const UNACKNOWLEDGED_MAX = 200;
const REQUESTS_AT_ONCE = 32;
const ACK_BYTES = 4;
const SILENCE_MS = 30_000;
const CONNACK_OF_MQTT_5 = [0x20, 3, 0, 0, 0];

export const FILTER = 'plant/#';

const topicOf = (at: number) => `plant/${at % TOPICS}/report`;

/** Returns JSON of this length. */
function reportOf(bytes: number): string {
  const report = { celsius: 21.5, humidity: 48.25, pressure: 1013.25, state: 'ok', note: '' };
  return JSON.stringify({ ...report, note: 'x'.repeat(bytes - JSON.stringify(report).length) });
}

/** Counts the messages that have reached their destination. */
export class Arrivals {
  count = 0;
  onChange = (): void => undefined;

  add(count: number): void {
    this.count += count;
    this.onChange();
  }

  async reach(count: number): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve, reject) => {
      timer = setTimeout(
        () => reject(new Error(`${this.count} of ${count} messages have arrived`)),
        SILENCE_MS,
      );
      this.onChange = () => void (this.count >= count ? resolve() : timer!.refresh());
      this.onChange();
    }).finally(() => clearTimeout(timer));
  }
}

async function open(port: number, clientId: string, clean = true): Promise<Socket> {
  const socket = connect(port, '127.0.0.1').setNoDelay();
  socket.write(generate({ cmd: 'connect', clientId, clean, keepalive: 0 }));
  await once(socket, 'data');
  return socket.on('error', () => undefined);
}

/** Acknowledges and counts the QoS 1 messages that arrive on a socket, as a client or as a broker. */
function acknowledgeAll(socket: Socket, arrivals: Arrivals): void {
  let answers: number[] = [];
  let count = 0;
  const splitter = new PacketSplitter(PACKET_BYTES_MAX, (bytes, start, bodyStart) => {
    const type = bytes[start]! >> 4;
    if (type === CONNECT) answers.push(...CONNACK_OF_MQTT_5);
    if (type === PINGREQ) answers.push(PINGRESP << 4, 0);
    if (type !== PUBLISH) return;
    const idAt = bodyStart + 2 + bytes.readUInt16BE(bodyStart);
    answers.push(PUBACK << 4, 2, bytes[idAt]!, bytes[idAt + 1]!);
    // A bridge also reports its state, in retained messages.
    if ((bytes[start]! & 1) === 0) count++;
  });
  socket.on('data', (chunk: Buffer) => {
    splitter.push(chunk);
    socket.write(Buffer.from(answers));
    arrivals.add(count);
    [answers, count] = [[], 0];
  });
}

/** Without `arrivals`, the client has a persistent session, and leaves after its SUBACK. */
export async function subscribe(port: number, filter: string, arrivals?: Arrivals): Promise<void> {
  const socket = await open(port, 'subscriber', arrivals !== undefined);
  socket.write(generate({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: filter, qos: 1 }] }));
  await once(socket, 'data');
  if (arrivals === undefined) await once(socket.end(generate({ cmd: 'disconnect' })), 'close');
  else acknowledgeAll(socket, arrivals);
}

/** Returns the port. The server does not keep the process alive. */
async function listen(server: Server): Promise<number> {
  await once(server.unref().listen(0, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}

/** Returns the URL of a broker that only acknowledges. */
export async function openRemoteBroker(arrivals: Arrivals): Promise<string> {
  const server = createServer({ noDelay: true }, socket =>
    acknowledgeAll(
      socket.on('error', () => undefined),
      arrivals,
    ),
  );
  return `mqtt://127.0.0.1:${await listen(server)}`;
}

/** Returns the URL of a target for an HTTP sink. */
export async function openHttpTarget(arrivals: Arrivals): Promise<string> {
  const field = Buffer.from('"tenant":');
  const server = createHttpServer(async (request, response) => {
    const body = await buffer(request);
    let count = 0;
    for (let at = body.indexOf(field); at >= 0; at = body.indexOf(field, at + 1)) count++;
    response.end();
    arrivals.add(count);
  });
  return `http://127.0.0.1:${await listen(server)}`;
}

export interface Input {
  readonly messages: number;
  /** The length of each payload. */
  readonly bytes: number;
}

export interface PublishOptions {
  readonly prefix?: string;
  /** The publisher waits while so many of its messages have not arrived. */
  readonly ahead?: { readonly of: Arrivals; readonly max: number };
}

/** Publishes at QoS 1 from one client, and resolves when all messages are acknowledged. */
export async function publish(
  port: number,
  { messages, bytes }: Input,
  { prefix = '', ahead }: PublishOptions = {},
): Promise<void> {
  const flags = { cmd: 'publish', qos: 1, retain: false, dup: false, payload: reportOf(bytes) } as const;
  const packets = Array.from({ length: TOPICS }, (_, at) =>
    generate({ ...flags, topic: prefix + topicOf(at), messageId: at + 1 }),
  );
  const socket = await open(port, 'publisher');
  socket.setTimeout(SILENCE_MS, () => socket.destroy(new Error('the publisher gets no answer')));
  const arrivedBefore = ahead?.of.count ?? 0;
  let [sent, receivedBytes] = [0, 0];
  const send = (): void => {
    const byArrivals = ahead === undefined ? messages : ahead.of.count - arrivedBefore + ahead.max;
    const end = Math.min(messages, byArrivals, Math.floor(receivedBytes / ACK_BYTES) + UNACKNOWLEDGED_MAX);
    const due: Buffer[] = [];
    while (sent < end) due.push(packets[sent++ % TOPICS]!);
    if (due.length > 0) socket.write(Buffer.concat(due));
  };
  if (ahead !== undefined) ahead.of.onChange = send;
  send();
  for await (const chunk of socket) {
    receivedBytes += chunk.length;
    if (receivedBytes === messages * ACK_BYTES) return;
    send();
  }
  throw new Error('the publisher was disconnected');
}

/** Publishes at QoS 1 through the HTTP API, with one request for each message. */
export async function post(port: number, authorization: string, { messages, bytes }: Input): Promise<void> {
  const requests = Array.from({ length: TOPICS }, (_, at) => {
    const body = JSON.stringify({ topic: topicOf(at), payload: reportOf(bytes), qos: 1 });
    const head = [
      'POST /api/v1/publish HTTP/1.1',
      `Host: 127.0.0.1:${port}`,
      `Authorization: ${authorization}`,
      'Content-Type: application/json',
      `Content-Length: ${body.length}`,
    ];
    return Buffer.from(`${head.join('\r\n')}\r\n\r\n${body}`);
  });
  let sent = 0;
  const runConnection = async () => {
    const socket = connect(port, '127.0.0.1').setNoDelay().setEncoding('latin1');
    socket.write(requests[sent++ % TOPICS]!);
    let response = '';
    for await (const text of socket) {
      response += text;
      if (!response.endsWith('}\n')) continue;
      if (!response.endsWith('{"result":"published"}\n')) break;
      if (sent >= messages) return;
      response = '';
      socket.write(requests[sent++ % TOPICS]!);
    }
    throw new Error(`a message was not published:\n${response}`);
  };
  await Promise.all(Array.from({ length: REQUESTS_AT_ONCE }, runConnection));
}
