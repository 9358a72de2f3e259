/** The clients of `npm run perf -- large`. They move to another node when theirs stops. */
import { connect, type Socket } from 'node:net';
import mqtt, { type MqttClient } from 'mqtt';
import { generate, type Packet, parser } from 'mqtt-packet';
import { Client, forEachDevice, topicOf } from '../stored.js';
import type { Ledger, Verdict } from './ledger.js';

const HOST = '127.0.0.1';
/** MQTT 3 could not tell a refused message from a stored one. */
const MQTT_5 = { protocolVersion: 5 } as const;
const IN_FLIGHT_MAX = 500;
const IN_FLIGHT_BYTES_MAX = 2 * 1024 * 1024;
const TICK_MS = 20;
const RECONNECT_MS = 100;
const PROBE_MS = 200;

/** Publishes the messages of a ledger at QoS 1. It sends none twice. */
export class Publisher {
  bytesPerSecond = 0;
  refused = 0;
  private readonly ledger: Ledger;
  private readonly ports: readonly number[];
  private readonly timer = setInterval(() => this.send(), TICK_MS);
  /** Maps packet ids to the numbers of their messages. */
  private readonly inFlight = new Map<number, number>();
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
    const reader = parser(MQTT_5).on('packet', packet => this.receive(packet));
    const socket = connect(this.ports[attempt % this.ports.length]!, HOST).setNoDelay();
    this.socket = socket;
    socket.on('data', data => {
      reader.parse(data);
      this.send();
    });
    socket.on('error', () => socket.destroy());
    socket.on('close', () => {
      this.window = 0;
      this.inFlight.clear();
      setTimeout(() => this.connect(attempt + 1), RECONNECT_MS);
    });
    socket.write(generate({ cmd: 'connect', clientId: '', clean: true, ...MQTT_5 }));
  }

  private receive(packet: Packet): void {
    if (packet.cmd === 'connack' && packet.reasonCode === 0) {
      const fitting = Math.ceil(IN_FLIGHT_BYTES_MAX / this.ledger.payloadBytes);
      this.window = Math.min(IN_FLIGHT_MAX, fitting, packet.properties?.receiveMaximum ?? IN_FLIGHT_MAX);
    }
    if (packet.cmd !== 'puback') return;
    if ((packet.reasonCode ?? 0) >= 0x80) this.refused++;
    else this.ledger.acknowledge(this.inFlight.get(packet.messageId!)!);
    this.inFlight.delete(packet.messageId!);
  }

  private send(): void {
    const { ledger, inFlight, window } = this;
    const nowMs = performance.now();
    const earned = ((nowMs - this.creditedMs) * this.bytesPerSecond) / 1000 / ledger.payloadBytes;
    this.credit = Math.min(window, this.credit + earned);
    this.creditedMs = nowMs;
    const packets: Buffer[] = [];
    for (; this.credit >= 1 && inFlight.size < window; this.credit--) {
      const number = ledger.nextNumber();
      const messageId = (number % 0xffff) + 1;
      const [topic, payload] = [topicOf(ledger.sessionOf(number)), ledger.payloadOf(number)];
      inFlight.set(messageId, number);
      packets.push(
        generate({ cmd: 'publish', topic, payload, messageId, qos: 1, retain: false, dup: false }, MQTT_5),
      );
    }
    if (packets.length > 0) this.socket!.write(Buffer.concat(packets));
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

/** Reads the queues of all sessions. After a minute without a message, the rest of them counts as lost. */
export async function readAll(port: number, ledger: Ledger): Promise<Verdict> {
  await forEachDevice(ledger.sessions, async session => {
    const client = new Client(port, `device-${session}`, false, payload => ledger.receive(session, payload));
    while (!ledger.isComplete(session)) {
      client.expectMessage();
      await client.atMost(0);
    }
    client.end();
  }).catch(error => process.stderr.write(`${error}\n`));
  return ledger.verdict;
}
