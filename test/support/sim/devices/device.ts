import { REASON } from '../../../../src/broker/codec/codec.js';
import type { AnyPacket } from '../../unit/broker/mqtt/fake-socket.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { ClientSocket } from './socket.js';
import type { DeviceWorld } from './world.js';

const KEEP_ALIVE_SECONDS = 6;
const STEP_MS = 500;
const ECHO_MS = 3000;

/** Only `wills.deviceTopics` tells the broker that different client ids are one device. */
export const DEVICE_TOPICS = ['state/+/declared'];

/** One connection of a device. */
class Attempt {
  readonly socket: ClientSocket;
  readonly number: number;
  isAccepted = false;
  isSubscribed = false;
  isAnnounced = false;
  hasEcho = false;
  /** The one request that waits for its answer, and the time at which the last one was sent. */
  onAnswer: ((packet: AnyPacket) => void) | undefined;
  askedMs = 0;

  constructor(socket: ClientSocket, number: number) {
    this.socket = socket;
    this.number = number;
  }
}

/**
 * A client that announces itself with a retained "online" and the will "offline", each with the number of its
 * connection. It sends itself an echo every few seconds. When an answer is late, it gives up and tries another node.
 */
export class Device {
  readonly id: string;
  readonly topic: string;
  readonly #willQos: number;
  readonly #onlineQos: number;
  isDead = false;
  connections = 0;
  /** The time at which the newest echo that has arrived was sent. */
  echoedMs = 0;
  readonly #world: DeviceWorld;
  readonly #random: SeededRandom;
  readonly #isPersistent: boolean;
  /** False if each connection has another client id, which the broker assigns or the device draws. */
  readonly #keepsId: boolean;
  readonly #willDelaySeconds: number;
  readonly #version: 4 | 5;
  readonly #timeoutMs: number;
  #attempt: Attempt | undefined;
  /** True from the CONNACK of a persistent session until the next CONNECT with Clean Start. */
  #hasSession = false;
  readonly #acknowledged = new Set<string>();
  readonly #echoes = new Set<string>();

  constructor(world: DeviceWorld, id: string, isPersistent: boolean) {
    this.id = id;
    this.#world = world;
    this.#random = world.random.fork(id);
    this.#isPersistent = isPersistent;
    this.#version = this.#random.pick([4, 5, 5] as const);
    this.#timeoutMs = this.#random.pick([1500, 3000, 6000, 30_000]);
    this.#keepsId = this.#random.chance(0.6);
    this.topic = this.#keepsId && this.#random.chance(0.8) ? `state/${id}` : `state/${id}/declared`;
    this.#willDelaySeconds = this.#random.pick([0, 0, 3]);
    this.#willQos = this.#random.below(3);
    this.#onlineQos = this.#random.below(3);
    world.time.after(this.#random.between(0, STEP_MS), () => this.#step());
  }

  get isAnnounced(): boolean {
    return this.#attempt?.isAnnounced === true;
  }

  /** An acknowledged echo that the device's persistent session has not brought. */
  get missing(): string | undefined {
    return this.#hasSession ? [...this.#acknowledged].find(echo => !this.#echoes.has(echo)) : undefined;
  }

  /** Drops the connection. The node of an accepted one may not notice before the keep-alive ends. */
  leave(why: string): void {
    const attempt = this.#attempt;
    if (attempt === undefined) return;
    this.#attempt = undefined;
    const isSilent = attempt.isAccepted && this.#random.chance(0.5);
    this.#world.note(this.id, `${why}${isSilent ? ', silently' : ''}`);
    if (!isSilent) attempt.socket.hangUp();
  }

  /** Stops for good, also while a CONNECT is unanswered. */
  die(): void {
    this.isDead = true;
    this.leave('dies');
  }

  #step(): void {
    if (this.isDead) return;
    const { time } = this.#world;
    const attempt = this.#attempt;
    time.after(STEP_MS, () => this.#step());
    if (attempt === undefined) return this.#connect();
    const waitedMs = time.nowMs - attempt.askedMs;
    if (attempt.onAnswer !== undefined) {
      if (waitedMs >= this.#timeoutMs) this.leave('gives up');
      else if (attempt.isAccepted && waitedMs >= ECHO_MS) attempt.socket.up({ cmd: 'pingreq' });
    } else if (!attempt.isAnnounced) this.#announce(attempt);
    else if (!attempt.isSubscribed) this.#subscribe(attempt);
    else if (waitedMs >= ECHO_MS) this.#echo(attempt);
  }

  #ask(attempt: Attempt, packet: AnyPacket, onAnswer: Attempt['onAnswer']): void {
    attempt.askedMs = this.#world.time.nowMs;
    attempt.onAnswer = onAnswer;
    attempt.socket.up({ messageId: 1, ...packet });
  }

  #connect(): void {
    const { id, topic } = this;
    const socket = new ClientSocket(this.#random.pick(this.#world.nodes), this.#version);
    const attempt = (this.#attempt = new Attempt(socket, ++this.connections));
    const clean = !this.#isPersistent || (this.#version === 5 && this.#random.chance(0.3));
    this.#world.note(
      id,
      `makes connection ${attempt.number} to ${socket.at.node.label}${clean ? ' with Clean Start' : ''}`,
    );
    this.#hasSession &&= !clean && this.#keepsId;
    if (clean || !this.#keepsId) this.#acknowledged.clear();
    socket.onReceived = packet => attempt === this.#attempt && this.#receive(attempt, packet);
    const connect = {
      cmd: 'connect',
      protocolVersion: this.#version,
      clientId: this.#keepsId ? id : clean ? '' : `${id}-${attempt.number}`,
      clean,
      keepalive: KEEP_ALIVE_SECONDS,
      properties: { sessionExpiryInterval: this.#isPersistent ? 3600 : 0 },
      will: {
        topic,
        payload: `offline ${attempt.number}`,
        qos: this.#willQos,
        retain: true,
        properties: { willDelayInterval: this.#willDelaySeconds },
      },
    };
    this.#ask(attempt, connect, ({ reasonCode, returnCode, sessionPresent }) => {
      if (reasonCode || returnCode) return this.leave('is refused');
      if (this.#hasSession && !sessionPresent) fail(`the newest session stays: ${id} has lost its session`);
      this.#world.note(id, 'is accepted');
      this.#hasSession = this.#isPersistent;
      attempt.isAccepted = true;
      this.#announce(attempt);
    });
  }

  #announce(attempt: Attempt): void {
    const online = {
      cmd: 'publish',
      topic: this.topic,
      payload: `online ${attempt.number}`,
      qos: this.#onlineQos,
      retain: true,
      // A resumed session may still know the packet id of an earlier connection.
      messageId: 1 + attempt.number,
    };
    if (online.qos === 0) {
      attempt.isAnnounced = true;
      return attempt.socket.up(online);
    }
    this.#ask(attempt, online, ack => {
      attempt.isAnnounced = !isRefusal(ack);
      if (attempt.isAnnounced && online.qos === 2)
        attempt.socket.up({ cmd: 'pubrel', messageId: ack.messageId });
      this.#world.note(this.id, attempt.isAnnounced ? 'is online' : 'cannot announce itself');
    });
  }

  #subscribe(attempt: Attempt): void {
    this.#ask(
      attempt,
      { cmd: 'subscribe', subscriptions: [{ topic: `echo/${this.id}`, qos: 1 }] },
      ({ granted }) => {
        attempt.isSubscribed = granted[0] === 1;
        if (attempt.isSubscribed) this.#echo(attempt);
      },
    );
  }

  #echo(attempt: Attempt): void {
    const payload = this.#world.time.nowMs.toFixed(0);
    const mayBeUnknown = !attempt.hasEcho && attempt.socket.at.missesAnnouncements;
    this.#ask(attempt, { cmd: 'publish', topic: `echo/${this.id}`, payload, qos: 1 }, ({ reasonCode }) => {
      // A subscription that was made during a cut may not be known yet. Only MQTT 5 reports refusals.
      if (reasonCode === REASON.success && this.#version === 5 && !mayBeUnknown)
        this.#acknowledged.add(payload);
    });
  }

  #receive(attempt: Attempt, packet: AnyPacket): void {
    const { cmd, reasonCode, messageId } = packet;
    if (cmd === 'pingresp' || cmd === 'pubcomp') return;
    if (cmd === 'disconnect' && reasonCode === REASON.sessionTakenOver)
      fail(`the newest connection stays: an older one has taken over from ${this.id}`);
    if (cmd === 'disconnect' || cmd === 'closed')
      return this.leave(`is disconnected: ${packet.properties?.reasonString ?? 'no reason'}`);
    if (cmd === 'publish') {
      attempt.hasEcho = true;
      this.#echoes.add(`${packet.payload}`);
      this.echoedMs = Math.max(this.echoedMs, Number(`${packet.payload}`));
      return attempt.socket.up({ cmd: 'puback', messageId });
    }
    const { onAnswer } = attempt;
    attempt.onAnswer = undefined;
    onAnswer!(packet);
  }
}

function isRefusal({ reasonCode = 0 }: AnyPacket): boolean {
  return reasonCode >= 0x80;
}
