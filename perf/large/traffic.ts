/** The clients of `npm run perf -- large`. They move to another node when theirs stops. */
import { connect, type Socket } from 'node:net';
import mqtt, { type MqttClient } from 'mqtt';
import { generate, type Packet, parser } from 'mqtt-packet';
import { ByteWriter } from '../../src/common/base/bytes.js';
import { forEachDevice, topicOf } from '../stored.js';
import type { Ledger } from './ledger.js';
import { acknowledge, onPackets, PACKET, writePublish } from './packets.js';

const HOST = '127.0.0.1';
/** MQTT 3 could not tell a refused message from a stored one. */
const MQTT_5 = { protocolVersion: 5 } as const;
const IN_FLIGHT_MAX = 500;
const IN_FLIGHT_BYTES_MAX = 2 * 1024 * 1024;
const TICK_MS = 20;
const RECONNECT_MS = 100;
const PROBE_MS = 200;
const SILENCE_MS_MAX = 60_000;

/** Publishes the messages of a ledger at QoS 1. It sends none twice. */
export class Publisher {
  bytesPerSecond = 0;
  refused = 0;
  private readonly ledger: Ledger;
  private readonly ports: readonly number[];
  private readonly timer = setInterval(() => this.send(), TICK_MS);
  /** Maps packet ids to the numbers of their messages. */
  private readonly inFlight = new Map<number, number>();
  private readonly output = new ByteWriter();
  private socket: Socket | undefined;
  /** It is 0 without an accepted connection. */
  private window = 0;
  private credit = 0;
  private creditedMs = performance.now();
  private isClosed = false;

  constructor(ledger: Ledger, ports: readonly number[]) {
    this.ledger = ledger;
    this.ports = ports;
    this.connect(0);
  }

  private connect(attempt: number): void {
    if (this.isClosed) return;
    const reader = parser(MQTT_5).on('packet', packet => this.connected(packet));
    const socket = connect(this.ports[attempt % this.ports.length]!, HOST).setNoDelay();
    this.socket = socket;
    onPackets(
      socket,
      (type, packet, at) => {
        if (type === PACKET.PUBACK) this.answered(packet.readUInt16BE(at), packet[at + 2] ?? 0);
        else reader.parse(packet);
      },
      () => this.send(),
    );
    socket.on('error', () => socket.destroy());
    socket.on('close', () => {
      this.window = 0;
      this.inFlight.clear();
      setTimeout(() => this.connect(attempt + 1), RECONNECT_MS);
    });
    socket.write(generate({ cmd: 'connect', clientId: '', clean: true, ...MQTT_5 }));
  }

  private connected(packet: Packet): void {
    if (packet.cmd !== 'connack' || packet.reasonCode !== 0) return;
    const fitting = Math.ceil(IN_FLIGHT_BYTES_MAX / this.ledger.payloadBytes);
    this.window = Math.min(IN_FLIGHT_MAX, fitting, packet.properties?.receiveMaximum ?? IN_FLIGHT_MAX);
  }

  private answered(packetId: number, reasonCode: number): void {
    if (reasonCode >= 0x80) this.refused++;
    else this.ledger.acknowledge(this.inFlight.get(packetId)!);
    this.inFlight.delete(packetId);
  }

  private send(): void {
    const { ledger, inFlight, window, output } = this;
    const nowMs = performance.now();
    const earned = ((nowMs - this.creditedMs) * this.bytesPerSecond) / 1000 / ledger.payloadBytes;
    // The publisher makes up for a pause of a second.
    this.credit = Math.min(1 + this.bytesPerSecond / ledger.payloadBytes, this.credit + earned);
    this.creditedMs = nowMs;
    for (; this.credit >= 1 && inFlight.size < window; this.credit--) {
      const number = ledger.nextNumber();
      const packetId = (number % 0xffff) + 1;
      inFlight.set(packetId, number);
      writePublish(output, topicOf(ledger.sessionOf(number)), packetId, ledger.payloadOf(number));
    }
    if (output.length > 0) this.socket!.write(output.take());
  }

  close(): void {
    this.isClosed = true;
    clearInterval(this.timer);
    this.socket?.destroy();
  }
}

/** Another persistent client, which sends itself five messages a second and measures how long they take. */
export class Bystander {
  private readonly client: MqttClient;
  private readonly timer: NodeJS.Timeout;
  private worstMs = 0;
  private heardMs = performance.now();

  constructor(ports: readonly number[]) {
    const servers = ports.map(port => ({ host: HOST, port }));
    const client = mqtt.connect({
      servers,
      clientId: 'bystander',
      clean: false,
      reconnectPeriod: RECONNECT_MS,
      reconnectOnConnackError: true,
    });
    this.client = client.subscribe('bystander', { qos: 1 });
    // A failed connection shows as a long wait.
    client.on('error', () => undefined);
    client.on('message', (_, payload) => {
      this.heardMs = performance.now();
      this.worstMs = Math.max(this.worstMs, this.heardMs - Number(payload));
    });
    this.timer = setInterval(() => client.publish('bystander', `${performance.now()}`, { qos: 1 }), PROBE_MS);
  }

  /** Returns the longest wait since the last call, including one that still lasts. */
  takeWorstMs(): number {
    const { worstMs, heardMs } = this;
    this.worstMs = 0;
    return Math.max(worstMs, performance.now() - heardMs - PROBE_MS);
  }

  close(): void {
    clearInterval(this.timer);
    this.client.end(true);
  }
}

/** Reads all queues, and prints the verdict. After a minute without a message, the rest counts as lost. */
export async function readAll(where: string, port: number, ledger: Ledger): Promise<void> {
  await forEachDevice(ledger.sessions, session => readQueue(port, ledger, session)).catch(error =>
    process.stderr.write(`${error}\n`),
  );
  const { acknowledged, ...faults } = ledger.verdict;
  const counts = Object.entries(faults).map(([fault, count]) => `${count} ${fault}`);
  process.stdout.write(`Of ${acknowledged} acknowledged messages, ${where} has ${counts.join(', ')}.\n`);
  if (Object.values(faults).some(count => count > 0)) process.exitCode = 1;
}

function readQueue(port: number, ledger: Ledger, session: number): Promise<void> {
  const clientId = `device-${session}`;
  const socket = connect(port, HOST).setNoDelay();
  const output = new ByteWriter(64);
  socket.setTimeout(SILENCE_MS_MAX, () => socket.destroy());
  socket.write(generate({ cmd: 'connect', clientId, clean: false }));
  onPackets(
    socket,
    (type, packet, at) => {
      if (type === PACKET.PUBLISH) ledger.receive(session, acknowledge(output, packet, at));
    },
    () => {
      if (socket.writableEnded) return;
      if (ledger.isComplete(session)) socket.end(output.raw(generate({ cmd: 'disconnect' })).take());
      else socket.write(output.take());
    },
  );
  return new Promise((resolve, reject) => {
    socket.on('error', () => socket.destroy());
    socket.on('close', () =>
      ledger.isComplete(session) ? resolve() : reject(new Error(`${clientId} has not got all its messages`)),
    );
  });
}
