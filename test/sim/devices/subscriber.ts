import type { AnyPacket } from '../../mqtt/fake-socket.js';
import type { SeededRandom } from '../random.js';
import type { Device } from './device.js';
import { ClientSocket } from './socket.js';
import type { DeviceWorld } from './world.js';

const AWAY_MS_MAX = 4000;

interface Received {
  readonly payload: string;
  readonly socket: ClientSocket;
}

/** Follows the statuses of all devices, and judges what it has last received. A resumed session does not subscribe again. */
export class Subscriber {
  readonly #id: string;
  readonly #world: DeviceWorld;
  readonly #random: SeededRandom;
  readonly #qos: number;
  readonly #isPersistent: boolean;
  readonly #received = new Map<string, Received>();
  /** The packet ids of the QoS 2 messages that wait for their PUBREL. */
  readonly #unreleased = new Set<number>();
  #socket: ClientSocket | undefined;
  #isResumed = false;

  constructor(world: DeviceWorld, qos: number, isPersistent: boolean) {
    this.#id = `${isPersistent ? 'persistent' : 'clean'}-subscriber-${qos}`;
    this.#world = world;
    this.#random = world.random.fork(this.#id);
    this.#qos = qos;
    this.#isPersistent = isPersistent;
    this.#connect();
  }

  /** Drops the connection, and returns a little later at any node. */
  leave(): void {
    if (this.#socket === undefined) return;
    this.#world.note(this.#id, 'leaves');
    this.#socket.hangUp();
    this.#socket = undefined;
    this.#world.time.after(this.#random.between(0, AWAY_MS_MAX), () => this.#connect());
  }

  /** Returns how this subscriber's last message about a device breaks the promise, if it does. */
  errorAbout({ topic, isDead, willQos, onlineQos }: Device): string | undefined {
    const [retained] = this.#world.retained(topic);
    const last = this.#received.get(topic);
    if (last?.payload === retained) return undefined;
    // A status that no queue keeps may be missed while the subscriber is away, but nothing outdated may follow it.
    const isQueued = this.#isPersistent && Math.min(this.#qos, isDead ? willQos : onlineQos) > 0;
    const wasAway = this.#isResumed && last?.socket !== this.#socket;
    if (!isQueued && wasAway) return undefined;
    return `subscribers end with the retained status: ${this.#id} has "${last?.payload}" for ${topic}, which is "${retained}"`;
  }

  #connect(): void {
    const socket = (this.#socket = new ClientSocket(this.#random.pick(this.#world.nodes)));
    this.#world.note(this.#id, `connects to ${socket.at.node.label}`);
    socket.onReceived = packet => socket === this.#socket && this.#receive(socket, packet);
    socket.up({
      cmd: 'connect',
      protocolVersion: 5,
      clientId: this.#id,
      clean: !this.#isPersistent,
      keepalive: 0,
      properties: {
        sessionExpiryInterval: this.#isPersistent ? 3600 : 0,
        receiveMaximum: this.#random.pick([1, 100]),
      },
    });
  }

  #receive(socket: ClientSocket, packet: AnyPacket): void {
    const { cmd, messageId, reasonCode, sessionPresent } = packet;
    if (cmd === 'closed') this.leave();
    else if (cmd === 'publish') this.#onPublish(socket, packet);
    else if (cmd === 'pubrel') {
      this.#unreleased.delete(messageId);
      socket.up({ cmd: 'pubcomp', messageId });
    } else if (cmd === 'connack' && reasonCode === 0) {
      this.#isResumed = sessionPresent;
      if (sessionPresent) return;
      this.#received.clear();
      this.#unreleased.clear();
      socket.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'state/#', qos: this.#qos }] });
    }
  }

  #onPublish(socket: ClientSocket, { topic, payload, qos, messageId }: AnyPacket): void {
    if (qos > 0) socket.up({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
    if (qos === 2 && this.#unreleased.has(messageId)) return;
    if (qos === 2) this.#unreleased.add(messageId);
    this.#world.note(this.#id, `receives ${topic} "${payload}" at QoS ${qos}`);
    this.#received.set(topic, { payload: `${payload}`, socket });
  }
}
