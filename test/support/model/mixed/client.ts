/** A client of a mixed load. It has no clock and no socket of its own, so it runs in the simulator and on real nodes. */
import { generate } from 'mqtt-packet';
import type { AnyPacket } from '../../unit/broker/mqtt/fake-socket.js';
import {
  type Debt,
  describe,
  type Ledger,
  type Message,
  matches,
  NEVER,
  type Qos,
  type Subscription,
  subscribedSince,
} from './ledger.js';

export interface Socket {
  write(bytes: Buffer): void;
  setReading(isReading: boolean): void;
  /** Closes the connection without a DISCONNECT. No handler is called afterwards. */
  cut(): void;
}

export interface SocketHandler {
  readonly version: 4 | 5;
  onPacket(packet: AnyPacket): void;
  onClose(): void;
}

export interface ClientOptions {
  readonly tenant: string;
  readonly id: string;
  readonly version: 4 | 5;
  readonly isPersistent: boolean;
  readonly receiveMaximum: number;
  /** Checks that live messages come once and in order, which the broker promises only while its nodes answer quickly. */
  readonly isExact: boolean;
}

/** A client stays below the broker's Receive Maximum, and below this number of unanswered packets. */
const UNANSWERED_MAX = 200;

export class MixedClient implements SocketHandler {
  readonly options: ClientOptions;
  readonly version: 4 | 5;
  readonly name: string;
  readonly subscriptions: Subscription[] = [];
  /** The ids of the messages that have arrived. */
  readonly received = new Set<number>();
  /** The time of the current connection's CONNACK. */
  connectedAt = NEVER;
  private readonly ledger: Ledger;
  private readonly note: (words: string) => void;
  private socket: Socket | undefined;
  private output: Buffer[] = [];
  private readonly requests = new Map<number, { what: string; onAnswer: (packet: AnyPacket) => void }>();
  private pings = 0;
  private lastPacketId = 0;
  private unansweredMax = UNANSWERED_MAX;
  private hasSession = false;
  /** The ids of the live messages on this connection. */
  private readonly live = new Set<number>();
  /** The id of the last of them, by topic, published QoS and delivered QoS. */
  private readonly lastLive = new Map<string, number>();
  /** The topics on which a message has arrived at QoS 1 or 2 since the last retained one at QoS 0. */
  private readonly queuedTopics = new Set<string>();
  /** The highest id that has arrived, by topic. */
  private readonly newest = new Map<string, number>();

  constructor(options: ClientOptions, ledger: Ledger, note: (who: string, words: string) => void) {
    this.options = options;
    this.version = options.version;
    this.name = `${options.tenant}/${options.id}`;
    this.ledger = ledger;
    this.note = words => note(this.name, words);
  }

  get isOpen(): boolean {
    return this.socket !== undefined;
  }

  get capacity(): number {
    return this.connectedAt === NEVER ? 0 : this.unansweredMax - this.requests.size;
  }

  get current(): Subscription[] {
    return this.subscriptions.filter(({ leftAt }) => leftAt === NEVER);
  }

  /** Describes a packet that the broker has not answered, or returns undefined. */
  get unanswered(): string | undefined {
    const [request] = this.requests.values();
    const isConnecting = this.isOpen && this.connectedAt === NEVER;
    const what = isConnecting ? 'CONNECT' : (request?.what ?? (this.pings > 0 ? 'PINGREQ' : undefined));
    return what && `unanswered: ${this.name} waits for the answer to its ${what}`;
  }

  // -- Requests: they leave together at the next `flush` ---------------------------------------------------------

  connect(socket: Socket, will?: Message): void {
    const { tenant, id, isPersistent, receiveMaximum } = this.options;
    this.note(`connects with MQTT ${this.version}${isPersistent ? ', persistent' : ''}`);
    this.socket = socket;
    this.send({
      cmd: 'connect',
      protocolVersion: this.version,
      clientId: id,
      username: tenant,
      clean: !isPersistent,
      properties: { sessionExpiryInterval: isPersistent ? 3600 : 0, receiveMaximum },
      will: will && { topic: will.topic, payload: will.payload, qos: will.qos },
    });
  }

  /** Cuts the connection. A clean session ends with it. */
  cut(): void {
    this.note('is cut');
    this.socket?.cut();
    this.socket = undefined;
    this.connectedAt = NEVER;
    this.live.clear();
    this.lastLive.clear();
    if (!this.options.isPersistent)
      for (const subscription of this.current) subscription.leftAt = this.ledger.tick();
  }

  setReading(isReading: boolean): void {
    this.socket?.setReading(isReading);
  }

  publish(message: Message, prefix = ''): void {
    const { topic, payload, qos, isRetained: retain } = message;
    this.note(`publishes ${prefix}${describe(message)}`);
    const packet = { cmd: 'publish', topic: prefix + topic, payload, qos, retain };
    if (qos === 0) return this.send(packet);
    this.request(packet, describe(message), ({ cmd, reasonCode = 0, messageId }) => {
      if (reasonCode >= 0x80) message.isRefused = true;
      else message.acceptedAt = this.ledger.tick();
      if (cmd === 'pubrec' && !message.isRefused)
        this.request({ cmd: 'pubrel', messageId }, 'PUBREL', () => {});
    });
  }

  subscribe(filters: readonly string[], qos: Qos): void {
    this.note(`subscribes to ${filters.join(' ')} at QoS ${qos}`);
    const requestedAt = this.ledger.tick();
    const replaced = this.leave(filters, requestedAt);
    const added = filters.map(filter => ({
      filter,
      qos,
      requestedAt,
      confirmedAt: NEVER,
      leftAt: NEVER,
      goneAt: NEVER,
    }));
    this.subscriptions.push(...added);
    this.request(
      { cmd: 'subscribe', subscriptions: filters.map(topic => ({ topic, qos })) },
      'SUBSCRIBE',
      ({ granted }) => {
        if (granted.some((code: number) => code !== qos))
          this.fail(`refused: ${this.name} got the SUBACK ${granted}`);
        for (const subscription of added) subscription.confirmedAt = this.ledger.tick();
        for (const subscription of replaced) subscription.goneAt = this.ledger.tick();
      },
    );
  }

  unsubscribe(filters: readonly string[]): void {
    this.note(`unsubscribes from ${filters.join(' ')}`);
    const left = this.leave(filters, this.ledger.tick());
    this.request({ cmd: 'unsubscribe', unsubscriptions: filters }, 'UNSUBSCRIBE', () => {
      for (const subscription of left) subscription.goneAt = this.ledger.tick();
    });
  }

  ping(): void {
    this.pings++;
    this.send({ cmd: 'pingreq' });
  }

  flush(): void {
    if (this.output.length > 0) this.socket?.write(Buffer.concat(this.output));
    this.output = [];
  }

  private leave(filters: readonly string[], at: number): Subscription[] {
    const left = this.current.filter(({ filter }) => filters.includes(filter));
    for (const subscription of left) subscription.leftAt = at;
    return left;
  }

  private request(packet: AnyPacket, what: string, onAnswer: (packet: AnyPacket) => void): void {
    const messageId = packet.messageId ?? (this.lastPacketId = (this.lastPacketId % 0xffff) + 1);
    this.requests.set(messageId, { what, onAnswer });
    this.send({ ...packet, messageId });
  }

  private send(packet: AnyPacket): void {
    this.output.push(generate(packet, { protocolVersion: this.version }));
  }

  // -- Answers and messages --------------------------------------------------------------------------------------

  onClose(): void {
    this.fail(`disconnected: the broker has closed the connection of ${this.name}`);
  }

  onPacket(packet: AnyPacket): void {
    const { cmd, messageId } = packet;
    if (cmd !== 'publish') this.note(`gets ${cmd} ${messageId ?? ''} ${packet.reasonCode || ''}`);
    if (cmd === 'connack') this.onConnack(packet);
    else if (cmd === 'publish') this.onPublish(packet);
    else if (cmd === 'pubrel') this.send({ cmd: 'pubcomp', messageId });
    else if (cmd === 'pingresp') this.pings--;
    else {
      const request = this.requests.get(messageId);
      this.requests.delete(messageId);
      if (request !== undefined) request.onAnswer(packet);
      else
        this.fail(
          `unexpected: ${this.name} got a ${cmd} (${packet.reasonCode}, ${packet.properties?.reasonString})`,
        );
    }
  }

  private onConnack({ reasonCode, returnCode, sessionPresent, properties }: AnyPacket): void {
    if ((reasonCode ?? returnCode) !== 0)
      this.fail(`refused: ${this.name} got the CONNACK ${reasonCode ?? returnCode}`);
    else if (sessionPresent !== this.hasSession)
      this.fail(`session: ${this.name} got Session Present ${sessionPresent}`);
    this.hasSession = this.options.isPersistent;
    this.connectedAt = this.ledger.tick();
    this.unansweredMax = Math.min(UNANSWERED_MAX, properties?.receiveMaximum ?? UNANSWERED_MAX);
  }

  private onPublish({ topic, payload, qos, retain, dup, messageId }: AnyPacket): void {
    if (qos > 0) this.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
    const message = this.ledger.find(payload);
    if (message === undefined || !message.payload.equals(payload)) {
      const at = payload.findIndex((byte: number, index: number) => byte !== message?.payload[index]);
      const bytes = JSON.stringify(payload.toString('latin1', Math.max(0, at - 20), at + 40));
      return this.fail(
        `damaged: ${this.name} got ${bytes} around byte ${at} of ${payload.length} on ${topic}`,
      );
    }
    const got = `got ${describe(message)}${retain ? ' as retained' : ''} on ${topic} at QoS ${qos}`;
    this.note(got);
    const allows = ({ filter, goneAt }: Subscription) =>
      matches(filter.replace(/^\$share\/\w+\//, ''), topic) &&
      (retain ? message.isRetained : goneAt > message.sentAt);
    if (message.tenant !== this.options.tenant || message.topic !== topic || !this.subscriptions.some(allows))
      this.fail(`foreign: ${this.name} ${got}`);
    this.received.add(message.id);
    if (message.isOrdered) this.newest.set(topic, Math.max(message.id, this.newest.get(topic) ?? 0));
    if (qos > 0) this.queuedTopics.add(topic);
    if (!this.options.isExact || !message.isOrdered || retain || dup) return;
    // A retained message at QoS 0 comes again behind the queued messages that it has overtaken.
    const mayRepeat = message.qos === 0 && message.isRetained && this.live.has(message.id);
    if (mayRepeat && this.queuedTopics.delete(topic)) return;
    if (message.qos === 0 && message.isRetained) this.queuedTopics.delete(topic);
    if (this.live.has(message.id)) this.fail(`twice: ${this.name} ${got}`);
    this.live.add(message.id);
    const line = `${topic} ${message.qos} ${qos}`;
    const last = this.lastLive.get(line) ?? -1;
    if (last > message.id) this.fail(`order: ${this.name} ${got} after message ${last}`);
    this.lastLive.set(line, message.id);
  }

  private fail(words: string): void {
    this.ledger.faults.push(words);
  }

  // -- Debts -----------------------------------------------------------------------------------------------------

  /** Returns those of `messages` that this client must get, provided that it now keeps its connection and subscriptions. */
  liveDebts(messages: readonly Message[]): Debt[] {
    return messages.flatMap(message => {
      const isSince = (qosMin: Qos) =>
        subscribedSince(this.subscriptions, message.topic, qosMin) < message.sentAt;
      const isQueued = message.qos > 0 && isSince(1);
      if (!isQueued && !(this.connectedAt < message.sentAt && isSince(0))) return [];
      const isPaid = () => this.received.has(message.id);
      return { message, isDroppable: !isQueued, isPaid, text: `${this.name} lacks ${describe(message)}` };
    });
  }

  /** A subscription since `start` must bring the retained message that was acknowledged before it, or a newer one. */
  retainedDebts(retained: readonly Message[], start: number): Debt[] {
    const fresh = this.current.filter(({ requestedAt }) => requestedAt > Math.max(start, this.connectedAt));
    return fresh.flatMap(({ filter, qos, requestedAt }) => {
      const older = retained.filter(
        ({ topic, acceptedAt }) => acceptedAt < requestedAt && matches(filter, topic),
      );
      return [...new Map(older.map(message => [message.topic, message])).values()].map(message => {
        // A later message may have replaced it, and may come at QoS 0.
        const isAtQos0 = (other: Message) =>
          other.topic === message.topic && other.id > message.id && other.qos === 0;
        return {
          message,
          isDroppable: qos === 0 || retained.some(isAtQos0),
          isPaid: () => (this.newest.get(message.topic) ?? -1) >= message.id,
          text: `${this.name} lacks the retained ${describe(message)} for ${filter}`,
        };
      });
    });
  }
}
