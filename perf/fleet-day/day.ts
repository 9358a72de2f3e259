/** The steps of a fleet's day on one node, and the real clients that watch them. */
import { setTimeout as sleep } from 'node:timers/promises';
import { connectAsync, type MqttClient } from 'mqtt';
import type { FleetNode } from './fleet-node.js';
import { Counts } from './orders.js';

const POLL_MS = 100;
const PROBE_MS = 20;

/** The outcome of one step. */
export interface StepResult {
  readonly isComplete: boolean;
  readonly seconds: number;
  readonly cpuSeconds: number;
  /** The anonymous memory at the end, and its maximum. */
  readonly bytes: number;
  readonly peakBytes: number;
  /** The round trips of the bystanders in the devices' tenant and in another one, in milliseconds. */
  readonly ownLatencies: readonly number[];
  readonly otherLatencies: readonly number[];
  /** The events of the devices within the step. */
  readonly counts: Counts;
}

export interface DayOptions {
  readonly devicesPerThread: number;
  readonly threads: number;
  /** The most handshakes that the devices of one thread have begun and not finished. */
  readonly atOnce: number;
  /** A step that takes longer counts as incomplete. */
  readonly stepSecondsMax: number;
}

/** A real client with a persistent session, which sends itself messages at a steady rate. */
class Bystander {
  private readonly client: MqttClient;
  private latencies: number[] = [];
  private unanswered = 0;

  constructor(client: MqttClient) {
    this.client = client;
    client.on('message', (_topic, payload) => {
      this.latencies.push(performance.now() - Number(payload));
      this.unanswered--;
    });
  }

  probe(): void {
    this.unanswered++;
    this.client.publish('bystander', String(performance.now()), { qos: 1 }, error => {
      if (!error) return;
      this.latencies.push(Number.POSITIVE_INFINITY);
      this.unanswered--;
    });
  }

  /** Waits for the last probes, and returns the latencies since the last call. A refused probe has an infinite one. */
  async takeLatencies(): Promise<number[]> {
    while (this.unanswered > 0 && this.client.connected) await sleep(PROBE_MS);
    return this.latencies.splice(0);
  }
}

export class Day {
  /** The real clients that the node has disconnected. */
  readonly disconnectedClients: string[] = [];
  private readonly node: FleetNode;
  private readonly options: DayOptions;
  private readonly clients: MqttClient[] = [];
  private readonly bystanders: Bystander[] = [];
  /** The topics of the messages that the backend has received in this step. */
  private readonly topics = new Set<string>();
  private backend!: MqttClient;
  private connected = 0;

  private constructor(node: FleetNode, options: DayOptions) {
    this.node = node;
    this.options = options;
  }

  static async begin(node: FleetNode, options: DayOptions): Promise<Day> {
    const day = new Day(node, options);
    for (const port of [node.ports.own, node.ports.other])
      day.bystanders.push(new Bystander(await day.subscriber(port, 'bystander', ['bystander'])));
    day.backend = await day.subscriber(node.ports.own, 'backend', ['data/#', 'state/#']);
    day.backend.on('message', topic => day.topics.add(topic));
    return day;
  }

  private async subscriber(port: number, clientId: string, filters: string[]): Promise<MqttClient> {
    const client = await connectAsync(`mqtt://127.0.0.1:${port}`, {
      clientId,
      protocolVersion: 5,
      clean: false,
      properties: { sessionExpiryInterval: 3600 },
      reconnectPeriod: 0,
    });
    (client.stream as unknown as { setNoDelay(): void }).setNoDelay();
    client.on('close', () => this.disconnectedClients.push(clientId)).on('error', () => undefined);
    this.clients.push(client);
    await client.subscribeAsync(filters, { qos: 1 });
    return client;
  }

  /** All devices connect, and subscribe unless their session is present. */
  async connect(): Promise<StepResult> {
    const { devicesPerThread: devices, threads, atOnce } = this.options;
    const result = await this.measure(
      () => this.node.order(thread => ({ kind: 'connect', prefix: `d${thread}-`, devices, atOnce })),
      ({ admitted, refused, disconnected }) => admitted + refused + disconnected >= devices * threads,
    );
    this.connected = result.counts.admitted;
    return result;
  }

  /** Nothing happens, and the bystanders are silent too. */
  async idle(seconds: number): Promise<StepResult> {
    const cpuBefore = this.node.cpuSeconds();
    await sleep(seconds * 1000);
    const cpuSeconds = this.node.cpuSeconds() - cpuBefore;
    const bytes = this.node.anonymousBytes();
    const nothing = { ownLatencies: [], otherLatencies: [], counts: new Counts() };
    return { isComplete: true, seconds, cpuSeconds, bytes, peakBytes: bytes, ...nothing };
  }

  /** The backend sends one message to all devices. */
  broadcast(): Promise<StepResult> {
    return this.measure(
      () => this.backend.publish('all', 'x'.repeat(100), { qos: 1 }),
      ({ received }) => received >= this.connected,
    );
  }

  /** Each device sends the backend one message. */
  report(): Promise<StepResult> {
    return this.measure(
      () => this.node.order(() => ({ kind: 'report' })),
      ({ acknowledged }) => Math.min(acknowledged, this.topics.size) >= this.connected,
    );
  }

  /** All connections end without a DISCONNECT, and the backend gets the wills. */
  vanish(): Promise<StepResult> {
    return this.measure(
      () => this.node.order(() => ({ kind: 'vanish' })),
      ({ vanished }) => Math.min(vanished, this.topics.size) >= this.connected,
    );
  }

  private async measure(begin: () => void, isComplete: (counts: Counts) => boolean): Promise<StepResult> {
    const { node, bystanders } = this;
    const before = await node.count();
    const [beganMs, cpuBefore] = [performance.now(), node.cpuSeconds()];
    const secondsSoFar = () => (performance.now() - beganMs) / 1000;
    let peakBytes = 0;
    const timer = setInterval(() => {
      peakBytes = Math.max(peakBytes, node.anonymousBytes());
      for (const bystander of bystanders) bystander.probe();
    }, PROBE_MS);
    let counts = new Counts();
    this.topics.clear();
    try {
      begin();
      do {
        await sleep(POLL_MS);
        counts = since(before, await node.count());
      } while (!isComplete(counts) && secondsSoFar() < this.options.stepSecondsMax);
    } finally {
      clearInterval(timer);
    }
    const [seconds, cpuSeconds, bytes] = [
      secondsSoFar(),
      node.cpuSeconds() - cpuBefore,
      node.anonymousBytes(),
    ];
    const [ownLatencies = [], otherLatencies = []] = await Promise.all(
      bystanders.map(one => one.takeLatencies()),
    );
    const memory = { bytes, peakBytes: Math.max(peakBytes, bytes) };
    return {
      isComplete: isComplete(counts),
      seconds,
      cpuSeconds,
      ...memory,
      ownLatencies,
      otherLatencies,
      counts,
    };
  }

  async end(): Promise<void> {
    await Promise.all(this.clients.map(client => client.removeAllListeners('close').endAsync(true)));
  }
}

function since(before: Counts, now: Counts): Counts {
  const counts = new Counts();
  for (const key of Object.keys(counts) as (keyof Counts)[]) counts[key] = now[key] - before[key];
  return counts;
}
