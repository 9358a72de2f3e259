/** A client that behaves as a library does: it reconnects, resends and acknowledges by itself. It records all that it does. */
import type { IConnackPacket, IPublishPacket, QoS } from 'mqtt-packet';
import { open, type Received, type TestClient } from '../../e2e/client/client.js';
import type { AnyTarget } from '../../e2e/client/wire.js';
import { REAL_CLOCK, type TestClock } from '../../e2e/clock.js';
import type { SeededRandom } from '../../sim/random.js';
import { type Connection, type History, type Message, type Party, record } from './history.js';
import type { Profile, Tenant } from './plan.js';

export interface ClientContext {
  readonly history: History;
  /** A clock from `strictlyRising`. */
  readonly clock: TestClock;
  readonly random: SeededRandom;
  readonly receiveMaximum: number;
  /** Returns the preferred node or the next one that serves, as a load balancer does. */
  route(tenant: Tenant, preferred: number): { node: number; target: AnyTarget } | undefined;
}

export interface Will {
  readonly topic: string;
  readonly qos: QoS;
  readonly retain: boolean;
  readonly delaySeconds: number;
}

export const USER = 'fleet';
export const loginOf = (tenant: Tenant) => ({
  username: tenant === 'default' ? USER : `${tenant}/${USER}`,
  password: 'pw',
});

/** Each message and will of MQTT 5 has these properties, and an expiry. */
export const PROPERTIES = {
  payloadFormatIndicator: true,
  contentType: 'text/plain',
  responseTopic: 'reply',
  correlationData: Buffer.from([0, 255]),
  userProperties: { unit: '°C' },
};
const EXPIRY_SECONDS = 7200;
const SENT_PROPERTIES = { ...PROPERTIES, messageExpiryInterval: EXPIRY_SECONDS };

/** Returns a clock whose time is higher at each call, so that it orders any two events. */
export function strictlyRising(clock: TestClock): TestClock {
  let last = 0;
  return { ...clock, now: () => (last = Math.max(last + 0.001, clock.now())) };
}

/** The clock of runs on real nodes. Its times are comparable with their logs. */
export const RISING_CLOCK = strictlyRising(REAL_CLOCK);
export const { now } = RISING_CLOCK;

export abstract class Client<P extends Profile = Profile> implements Party {
  readonly profile: P;
  readonly connections: Connection[] = [];
  protected readonly context: ClientContext;
  protected link: { readonly socket: TestClient; readonly connection: Connection } | undefined;
  /** The messages without PUBACK or PUBCOMP, by packet id. */
  protected readonly inflight = new Map<number, Message>();
  /** The ids of the received QoS 2 messages without PUBREL. */
  private readonly unreleased = new Set<number>();
  private isWanted = false;
  private isDialing = false;
  private node: number;
  private clientId: string;
  private lastPacketId = 0;
  private lastRefusal = 'none';

  constructor(profile: P, context: ClientContext) {
    this.profile = profile;
    this.context = context;
    this.node = profile.node;
    this.clientId = profile.hasAssignedId ? '' : profile.id;
  }

  protected abstract get will(): Will | undefined;
  protected onConnected(_connection: Connection): void {}
  protected onMessage(_packet: IPublishPacket): void {}

  get isReady(): boolean {
    return this.link?.connection.readyAt !== undefined && this.link.connection.end === undefined;
  }

  /** Describes the answer for which the client waits, if any. */
  get awaited(): string | undefined {
    if (!this.isWanted || (this.isReady && this.inflight.size === 0)) return undefined;
    const [message] = this.inflight.values();
    const what = this.isReady
      ? `"${message!.payload}"`
      : `CONNECT or SUBSCRIBE (refusal: ${this.lastRefusal})`;
    return `${JSON.stringify(this.profile)} on node ${this.link?.connection.node} awaits the answer to ${what}`;
  }

  /** Connects, and does so again whenever the connection ends. */
  join(): void {
    this.isWanted = true;
    void this.dial(0);
  }

  /** Does not connect again when the connection ends. */
  stayAway(): void {
    this.isWanted = false;
  }

  /** Prefers the next node from now on. */
  roam(): void {
    this.node++;
  }

  /** Closes the socket without a DISCONNECT. The next connection waits until the broker has closed its side. */
  hangUp(): void {
    if (this.link === undefined) return;
    this.markEnd('cut');
    this.link.socket.wire.end();
  }

  /** Connects again while the broker still has the old connection. */
  takeOver(): void {
    this.release('cut', 0);
  }

  disconnect(pauseMs: number): void {
    this.link!.socket.send({ cmd: 'disconnect' });
    this.link!.socket.wire.end();
    this.release('disconnect', pauseMs);
  }

  /** A restored session uses its packet ids again, so a new message must not be taken for a repeat. */
  forgetPacketIds(): void {
    this.unreleased.clear();
  }

  protected publish(topic: string, word: string, qos: QoS, retain: boolean): Message {
    const { connection } = this.link!;
    const fields = { from: this.profile, connection, topic, qos, retain, sentAt: this.context.clock.now() };
    const message = record(this.context.history, word, fields);
    if (qos > 0) {
      this.lastPacketId = (this.lastPacketId % 0xffff) + 1;
      this.inflight.set(this.lastPacketId, message);
    }
    this.transmit(message, this.lastPacketId);
    return message;
  }

  private transmit({ topic, payload, qos, retain, isResent }: Message, messageId: number): void {
    const options = { qos, retain, messageId, dup: isResent === true, properties: SENT_PROPERTIES };
    this.link!.socket.post(topic, payload, options);
  }

  private markEnd(end: Connection['end']): void {
    this.link!.connection.end ??= end;
    this.link!.connection.endedAt ??= this.context.clock.now();
  }

  private release(end: Connection['end'], pauseMs: number): void {
    this.markEnd(end);
    this.link = undefined;
    if (!this.profile.isPersistent) {
      this.inflight.clear();
      this.unreleased.clear();
    }
    void this.dial(pauseMs);
  }

  private async dial(firstPauseMs: number): Promise<void> {
    if (this.isDialing) return;
    this.isDialing = true;
    const { tenant, version } = this.profile;
    for (let pauseMs = firstPauseMs; this.isWanted && this.link === undefined; pauseMs = 300) {
      await this.context.clock.sleep(pauseMs);
      const route = this.context.route(tenant, this.node);
      const socket = route && (await open(route.target, { version }).catch(() => undefined));
      if (socket !== undefined && this.isWanted) this.connect(socket, { node: route!.node });
      else socket?.drop();
    }
    this.isDialing = false;
  }

  private connect(socket: TestClient, connection: Connection): void {
    const { profile, will, context } = this;
    this.link = { socket, connection };
    socket.handler = packet => {
      if (connection.end === undefined) this.onPacket(packet);
    };
    const { onClose } = socket.wire;
    socket.wire.onClose = reason => {
      onClose(reason);
      connection.closedAt = this.context.clock.now();
      if (this.link?.socket !== socket) return;
      const wasAccepted = this.connections.at(-1) === connection;
      this.release(
        'broker',
        wasAccepted ? context.random.between(20, 300) : context.random.between(500, 2000),
      );
    };
    connection.will =
      will &&
      record(context.history, 'offline', {
        ...will,
        from: profile,
        connection,
        sentAt: this.context.clock.now(),
      });
    socket.sendConnect({
      ...loginOf(profile.tenant),
      clientId: this.clientId,
      clean: !profile.isPersistent || this.clientId === '',
      expiry: profile.isPersistent ? EXPIRY_SECONDS : 0,
      properties: {
        receiveMaximum: context.receiveMaximum,
        maximumPacketSize: 65_536,
        userProperties: { model: 'test' },
      },
      will: will && {
        ...will,
        payload: connection.will!.payload,
        properties: { ...SENT_PROPERTIES, willDelayInterval: will.delaySeconds },
      },
    });
  }

  private onPacket(packet: Received): void {
    const { socket, connection } = this.link!;
    const messageId = packet.messageId!;
    switch (packet.cmd) {
      case 'connack':
        return this.onConnack(packet);
      case 'suback':
        if (packet.granted.every(code => code === this.profile.qos))
          connection.readyAt = this.context.clock.now();
        else this.lastRefusal = `SUBACK ${packet.granted}`;
        return;
      case 'publish':
        if (packet.qos < 2 || !this.unreleased.has(messageId)) this.onMessage(packet);
        if (packet.qos === 2) this.unreleased.add(messageId);
        if (packet.qos > 0) socket.send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId });
        return;
      case 'pubrel':
        this.unreleased.delete(messageId);
        return socket.send({ cmd: 'pubcomp', messageId });
      case 'puback':
      case 'pubrec': {
        const message = this.inflight.get(messageId)!;
        if ((packet.reasonCode ?? 0) >= 0x80) message.isRefused = true;
        else message.acceptedAt = this.context.clock.now();
        if (packet.cmd === 'pubrec' && !message.isRefused) socket.send({ cmd: 'pubrel', messageId });
        else this.inflight.delete(messageId);
        return;
      }
      case 'pubcomp':
        this.inflight.delete(messageId);
    }
  }

  private onConnack({ reasonCode, returnCode, sessionPresent, properties }: IConnackPacket): void {
    const { socket, connection } = this.link!;
    if ((reasonCode ?? returnCode) !== 0) {
      this.lastRefusal = `CONNACK ${reasonCode ?? returnCode} ${properties?.reasonString ?? ''}`;
      return socket.drop();
    }
    if (this.profile.isPersistent) this.clientId = properties?.assignedClientIdentifier ?? this.clientId;
    connection.isSessionPresent = sessionPresent;
    connection.readyAt = this.context.clock.now();
    this.connections.push(connection);
    for (const [messageId, message] of this.inflight) {
      if (message.acceptedAt !== undefined) socket.send({ cmd: 'pubrel', messageId });
      else {
        message.isResent = true;
        this.transmit(message, messageId);
      }
    }
    this.onConnected(connection);
  }
}
