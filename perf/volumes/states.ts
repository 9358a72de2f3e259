/** Devices that retain their states through gateways. Each state ends with its device's number and a rising version. */
import { setTimeout as sleep } from 'node:timers/promises';
import { LightClient } from './light-client.js';

const GATEWAYS = 200;
/** A gateway sends this many states in one write at most. */
const BURST_MAX = 16;
const TICK_MS = 4;
/** A wait ends when the node has answered nothing for this long. */
const SILENCE_MS = 60_000;
const HEX = Buffer.from('0123456789abcdef');
const ID_AT = 'devices/'.length;

export interface Offer {
  readonly perSecond: number;
  /** The most states that are not confirmed yet. */
  readonly window: number;
  /** A state is confirmed by its PUBACK or, at QoS 0, when a subscriber has it. */
  readonly qos: 0 | 1;
}

export const AT_FULL_SPEED: Offer = { perSecond: Number.POSITIVE_INFINITY, window: 5000, qos: 1 };

interface Gateway {
  readonly client: LightClient;
  /** The device and the version of each state that awaits its PUBACK. */
  readonly pending: number[];
}

export class States {
  confirmed = 0;
  refused = 0;
  /** No gateway leaves without a DISCONNECT, so each will is false. */
  wills = 0;
  private sent = 0;
  private gateways: Gateway[] = [];
  private subscribers: LightClient[] = [];
  /** The last confirmed version of each device. */
  private readonly versions: Uint32Array;
  private readonly topic = Buffer.from('devices/000000000000/state');
  private readonly payload: Buffer;

  /** The number of devices is rounded up, so that all gateways have equally many. */
  constructor(devices: number, payloadBytes: number) {
    this.versions = new Uint32Array(Math.ceil(devices / GATEWAYS) * GATEWAYS);
    this.payload = Buffer.alloc(payloadBytes, 'x');
  }

  get unanswered(): number {
    return this.sent - this.confirmed - this.refused;
  }

  /** Connects the gateways, for offers at `qos`. */
  async connect(ports: readonly number[], qos: 0 | 1 = 1): Promise<void> {
    const opened = Array.from({ length: GATEWAYS }, (_, at) =>
      this.openGateway(ports[at % ports.length]!, at),
    );
    this.gateways = await Promise.all(opened);
    await this.watch(ports[0]!, 'wills/#', () => this.wills++);
    if (qos === 0)
      await this.watch(ports[0]!, 'devices/#', state => this.confirm(deviceOf(state), versionOf(state)));
  }

  disconnect(): void {
    for (const client of this.subscribers.splice(0)) client.end();
    for (const { client } of this.gateways.splice(0)) client.end();
  }

  /** Retains a state for each device. */
  async fill(): Promise<void> {
    for (let first = 0; first < this.versions.length; first += GATEWAYS * BURST_MAX) {
      const end = Math.min(this.versions.length, first + GATEWAYS * BURST_MAX);
      for (let device = first; device < end; device++) this.publish(device, 1);
      for (const { client } of this.gateways) client.flush();
      await untilZero(() => this.unanswered - AT_FULL_SPEED.window);
    }
    await this.settle();
    if (this.confirmed < this.sent)
      throw new Error(
        `the nodes have refused ${this.refused} states, and left ${this.unanswered} unanswered`,
      );
  }

  /** Sends the states of random devices until `isDone` returns true. */
  async offer({ perSecond, window, qos }: Offer, isDone: () => boolean): Promise<void> {
    const [beganMs, sentBefore] = [performance.now(), this.sent];
    const devicesEach = this.versions.length / GATEWAYS;
    for (let gateway = 0; !isDone();) {
      await sleep(TICK_MS);
      const due = Math.floor((perSecond * (performance.now() - beganMs)) / 1000) - (this.sent - sentBefore);
      let left = Math.min(due, window - this.unanswered);
      for (let visited = 0; left > 0 && visited < GATEWAYS; visited++) {
        gateway = (gateway + 1) % GATEWAYS;
        const { client, pending } = this.gateways[gateway]!;
        const count = Math.min(left, BURST_MAX, window / GATEWAYS - pending.length / 2);
        for (let at = 0; at < count; at++, left--)
          this.publish((scramble(this.sent) % devicesEach) * GATEWAYS + gateway, qos);
        client.flush();
      }
    }
  }

  settle(): Promise<void> {
    return untilZero(() => this.unanswered);
  }

  /** Reads all retained states, and returns the number of devices whose last confirmed one is missing. */
  async countLost(port: number): Promise<number> {
    const reader = await new LightClient(port).connect('reader');
    let [unread, outdated] = [this.versions.length, 0];
    reader.onMessage = state => {
      unread--;
      if (versionOf(state) < this.versions[deviceOf(state)]!) outdated++;
    };
    await reader.subscribe('devices/#', 0, true);
    await untilZero(() => unread);
    reader.end();
    return unread + outdated;
  }

  private async openGateway(port: number, number: number): Promise<Gateway> {
    const will = { topic: `wills/${number}`, payload: Buffer.from('offline') };
    const client = await new LightClient(port).connect(`gateway-${number}`, { will });
    const pending: number[] = [];
    client.onPuback = isAccepted => {
      const [device, version] = [pending.shift()!, pending.shift()!];
      if (isAccepted) this.confirm(device, version);
      else this.refused++;
    };
    return { client, pending };
  }

  private async watch(port: number, filter: string, onMessage: LightClient['onMessage']): Promise<void> {
    const client = await new LightClient(port).connect(`watcher-${this.subscribers.length}`);
    client.onMessage = onMessage;
    this.subscribers.push(await client.subscribe(filter, 0));
  }

  private publish(device: number, qos: 0 | 1): void {
    const { topic, payload } = this;
    const { client, pending } = this.gateways[device % GATEWAYS]!;
    // Neighbours in time are no neighbours among the keys.
    const id = scramble(device);
    for (let digit = 0; digit < 8; digit++) topic[ID_AT + digit] = HEX[(id >>> (4 * digit)) & 15]!;
    payload.writeUInt32LE(device, payload.length - 8);
    payload.writeUInt32LE(++this.sent, payload.length - 4);
    if (qos === 1) pending.push(device, this.sent);
    client.publish(topic, payload, qos, true);
  }

  private confirm(device: number, version: number): void {
    this.versions[device] = version;
    this.confirmed++;
  }
}

const deviceOf = (state: Buffer) => state.readUInt32LE(state.length - 8);
const versionOf = (state: Buffer) => state.readUInt32LE(state.length - 4);

/** Permutes the numbers of 32 bits. */
function scramble(number: number): number {
  let bits = number;
  for (let round = 0; round < 3; round++) bits = Math.imul(bits ^ (bits >>> 15), 0x9e3779b1);
  return (bits ^ (bits >>> 16)) >>> 0;
}

/** Waits until nothing is left, or until the count has stopped falling. */
export async function untilZero(left: () => number): Promise<void> {
  let [last, changedMs] = [left(), performance.now()];
  while (last > 0 && performance.now() - changedMs < SILENCE_MS) {
    await sleep(TICK_MS);
    if (left() < last) [last, changedMs] = [left(), performance.now()];
  }
}
