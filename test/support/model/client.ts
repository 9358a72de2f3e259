/**
 * Plays the steps of one client over its connections, and records what it sends and receives. Like a client library, it
 * acknowledges at once and keeps the state of QoS 2 exchanges for as long as the server keeps its session.
 */
import type { IPublishPacket, Packet, QoS } from 'mqtt-packet';
import { open, type TestClient } from '../e2e/client/client.js';
import type { AnyTarget } from '../e2e/client/wire.js';
import type { TestClock } from '../e2e/clock.js';
import { DEADLINE_MS } from '../e2e/deadline.js';
import type { Change, History, Sent } from './history.js';
import {
  type Action,
  CLIENTS,
  type ClientName,
  type Connect,
  type Leave,
  type Publish,
  type Subscribe,
  type Unsubscribe,
  type Will,
} from './program.js';
import { keyOf, type Profile } from './server.js';

const SESSION_EXPIRY_SECONDS = 3600;
const DISCONNECT_WITH_WILL = 4;
/** The time for which a connection loses packets before it is dropped. */
const LOSS_MS = 10;

/** The server broke the protocol, refused a request or did not answer, so the run cannot continue. */
export class ProtocolError extends Error {}

/** The things that the clients of one run share. */
export interface Run {
  /** A topic level that no other run uses. */
  readonly name: string;
  readonly nodes: readonly AnyTarget[];
  readonly clock: TestClock;
  readonly profile: Profile;
  readonly history: History;
}

/** A PUBLISH of QoS 1 or 2 that the server has not finished. Markers have no `sent`. */
interface Outgoing {
  readonly packet: IPublishPacket;
  readonly sent: Sent | undefined;
  isReleased: boolean;
}

interface NamedWill extends Will {
  readonly payload: string;
}

class Connection {
  readonly socket: TestClient;
  readonly isPersistent: boolean;
  readonly will: NamedWill | undefined;
  /** Packets wait here until the previous connection has ended, so that the client handles all packets in the server's order. */
  held: Packet[] | undefined = [];
  /** True once the client has ended the connection, or has begun to take it over. */
  isEnding = false;
  /** True once the client may not send any more. */
  isMute = false;
  /** The QoS 0 messages that no later packet has confirmed. */
  readonly unconfirmed: Sent[] = [];

  constructor(socket: TestClient, isPersistent: boolean, will: NamedWill | undefined) {
    this.socket = socket;
    this.isPersistent = isPersistent;
    this.will = will;
  }

  send(packet: Packet): void {
    if (!this.isMute && this.socket.closed === undefined) this.socket.send(packet);
  }
}

export class ProgramClient {
  readonly name: ClientName;
  connection: Connection | undefined;
  /** The last `connect` step. */
  last: Connect | undefined;
  /** True if a connection has ended and the server may still be handling its end, its will or its messages. */
  isUnsettled = false;
  hasStoredSession = false;
  /** The payloads of the markers that have arrived. */
  readonly markers = new Set<string>();
  private readonly run: Run;
  private readonly sockets: TestClient[] = [];
  private readonly outgoing = new Map<number, Outgoing>();
  /** The ids of received QoS 2 messages whose PUBREL has not come. */
  private readonly unreleased = new Set<number>();
  /** The QoS 1 messages whose PUBACK the server may not have read, with the connection that they came on. */
  private readonly acknowledged = new Map<string, Connection>();
  private readonly answers: Packet[] = [];
  private delayedWill: NamedWill | undefined;
  private lastId = 0;
  private published = 0;
  private fault: string | undefined;
  private wake: () => void = () => undefined;

  constructor(run: Run, name: ClientName) {
    this.run = run;
    this.name = name;
  }

  async play(step: Action): Promise<void> {
    if (step.afterMs !== undefined) await this.run.clock.sleep(step.afterMs);
    if (step.do === 'connect') return this.connect(step);
    if (step.do === 'leave') return this.leave(step.how);
    if (this.connection === undefined) await this.connect({ client: this.name, do: 'connect' });
    if (step.do === 'subscribe') return this.subscribe(step);
    return step.do === 'unsubscribe' ? this.unsubscribe(step) : this.publish(step);
  }

  // Steps

  async connect(step: Connect): Promise<void> {
    const { name, run } = this;
    const { version = 5, node = CLIENTS.indexOf(name), session, receiveMaximum } = step;
    const cleanStart = session === undefined || (version === 5 && session === 'restarted');
    const isPersistent = session !== undefined && !(version === 5 && session === 'final');
    const socket = await open(run.nodes[node % run.nodes.length]!, { version });
    const isDelayed = step.will?.isDelayed === true && version === 5 && isPersistent;
    const will = step.will && { ...step.will, isDelayed, payload: `${name}${++this.published}` };
    const connection = this.watch(new Connection(socket, isPersistent, will));
    const old = this.connection;
    const closing = old && this.recordEnd(old, true, true);
    // A delayed will is due when its session ends, and is void when the session is resumed [MQTT-3.1.3-9].
    if (this.delayedWill !== undefined && cleanStart) this.recordWill(this.delayedWill, true);
    this.delayedWill = undefined;
    const opening = run.history.addChange(name, { kind: 'open', cleanStart, isPersistent });
    socket.sendConnect({
      clientId: `${name}-${run.name}`,
      clean: cleanStart,
      expiry: isPersistent ? SESSION_EXPIRY_SECONDS : 0,
      will: will && {
        qos: 0,
        retain: false,
        ...will,
        topic: this.onWire(will.topic),
        properties: { willDelayInterval: isDelayed ? SESSION_EXPIRY_SECONDS : 0 },
      },
      properties: receiveMaximum === undefined || run.profile.overtakesQueue ? {} : { receiveMaximum },
    });
    await this.until('CONNACK', () => connection.held!.length > 0);
    if (old !== undefined)
      await this.until('the end of the old connection', () => old.socket.closed !== undefined);
    const [connack, ...early] = connection.held!;
    if (connack!.cmd !== 'connack' || (connack.reasonCode ?? connack.returnCode) !== 0)
      throw new ProtocolError(`${name} got ${JSON.stringify(connack)} for its CONNECT`);
    opening.answeredAt = run.history.tick();
    if (closing !== undefined) closing.answeredAt = opening.answeredAt;
    // MQTT 3.1 has no Session Present.
    if (version > 3) opening.answer = Number(connack.sessionPresent);
    const isResumed = !cleanStart && this.hasStoredSession;
    this.connection = connection;
    this.last = step;
    this.hasStoredSession = isPersistent;
    this.isUnsettled = false;
    connection.held = undefined;
    this.resume(connection, isResumed);
    for (const packet of early) this.handle(connection, packet);
  }

  /** Finishes the QoS 2 exchanges of a resumed session. QoS 1 messages are not sent again, so each is published at most once. */
  private resume(connection: Connection, isResumed: boolean): void {
    if (!isResumed) {
      this.unreleased.clear();
      this.acknowledged.clear();
    }
    for (const [messageId, { packet, sent, isReleased }] of this.outgoing) {
      if (!isResumed || packet.qos === 1) this.outgoing.delete(messageId);
      else {
        sent!.isResumed = true;
        connection.send(isReleased ? { cmd: 'pubrel', messageId } : { ...packet, dup: true });
      }
    }
  }

  async leave(how?: Leave['how']): Promise<void> {
    const { connection } = this;
    if (connection === undefined) return;
    const { socket, will, unconfirmed } = connection;
    const isDrop = how === 'drop' || how === 'lose input' || how === 'lose output';
    const closing = this.recordEnd(connection, how !== undefined, isDrop);
    this.connection = undefined;
    this.isUnsettled = isDrop || (how !== undefined && will !== undefined) || this.hasPublished();
    if (isDrop) return this.drop(connection, how);
    if (how === undefined) connection.send({ cmd: 'disconnect', reasonCode: 0 });
    else if (how === 'hang up' || socket.version < 5) socket.wire.end();
    else connection.send({ cmd: 'disconnect', reasonCode: DISCONNECT_WITH_WILL });
    connection.isMute = true;
    await this.until('the end of the connection', () => socket.closed !== undefined);
    closing.answeredAt = this.run.history.tick();
    if (how === undefined) for (const sent of unconfirmed) sent.isCertain = true;
  }

  private async drop(connection: Connection, how: Leave['how']): Promise<void> {
    connection.isMute = true;
    if (how === 'lose input') connection.held = [];
    if (how !== 'drop') await this.run.clock.sleep(LOSS_MS);
    connection.socket.drop();
  }

  private hasPublished(): boolean {
    const { sent, round } = this.run.history;
    return sent.some(message => message.client === this.name && message.round === round);
  }

  /** Records the end of a connection, and its will if that is due [MQTT-3.1.2-8]. */
  private recordEnd(connection: Connection, isWillDue: boolean, mayBeTakeover: boolean): Change {
    const { will, isPersistent } = connection;
    connection.isEnding = true;
    const change = this.run.history.addChange(this.name, { kind: 'close' });
    if (will === undefined || !isWillDue) return change;
    if (will.isDelayed) this.delayedWill = will;
    else this.recordWill(will, isPersistent && mayBeTakeover);
    return change;
  }

  private recordWill({ topic, qos = 0, retain = false, payload }: NamedWill, isTakeover: boolean): void {
    const sent = this.run.history.addSent({ client: this.name, topic, qos, retain }, payload, true);
    sent.isCertain = !(isTakeover && this.run.profile.dropsWillOnTakeover);
  }

  private async subscribe(step: Subscribe): Promise<void> {
    const { filter, group, qos = 0 } = step;
    const options: Partial<Subscribe> = this.connection!.socket.version === 5 ? step : {};
    const { retainAsPublished = false, retainHandling = 0, id } = options;
    // No Local on a shared subscription is a protocol error.
    const noLocal = options.noLocal === true && group === undefined;
    const subscription = { filter, group, qos, noLocal, retainAsPublished, id };
    const change = this.run.history.addChange(this.name, { kind: 'subscribe', subscription, retainHandling });
    const topic = keyOf({ filter: this.onWire(filter), group });
    await this.request(change, 'suback', {
      cmd: 'subscribe',
      messageId: ++this.lastId,
      subscriptions: [{ topic, qos, nl: noLocal, rap: retainAsPublished, rh: retainHandling }],
      properties: id === undefined ? {} : { subscriptionIdentifier: id },
    });
  }

  private async unsubscribe({ filter, group }: Unsubscribe): Promise<void> {
    const change = this.run.history.addChange(this.name, {
      kind: 'unsubscribe',
      key: keyOf({ filter, group }),
    });
    const unsubscriptions = [keyOf({ filter: this.onWire(filter), group })];
    await this.request(change, 'unsuback', { cmd: 'unsubscribe', messageId: ++this.lastId, unsubscriptions });
  }

  private async publish({ topic, qos = 0, retain = false, count = 1, pace }: Publish): Promise<void> {
    for (let left = count; left > 0; left--) {
      const payload = retain === 'delete' ? '' : `${this.name}${++this.published}`;
      const sent = this.run.history.addSent(
        { client: this.name, topic, qos, retain: retain !== false },
        payload,
      );
      const { will } = this.connection!;
      sent.isStatus = sent.retain && will?.retain === true && will.topic === topic;
      if (qos === 0) this.connection!.unconfirmed.push(sent);
      const form = pace === 'burst' ? formInBurst(count, left === count) : undefined;
      this.post(this.onWire(topic), payload, qos, sent.retain, sent, form);
      if (pace === undefined) await this.untilAcknowledged();
      else if (pace === 'stream' && left > 1) await this.run.clock.sleep(1);
    }
  }

  // Packets outside the program, which the history does not list

  post(
    topic: string,
    payload: string,
    qos: QoS,
    retain: boolean,
    sent?: Sent,
    form?: Partial<IPublishPacket>,
  ): void {
    const packet: IPublishPacket = { cmd: 'publish', topic, payload, qos, retain, dup: false };
    if (qos > 0) {
      packet.messageId = ++this.lastId;
      this.outgoing.set(packet.messageId, { packet, sent, isReleased: false });
    }
    this.connection!.send(this.connection!.socket.version === 5 ? { ...packet, ...form } : packet);
  }

  untilAcknowledged(): Promise<void> {
    return this.until('the acknowledgement of its messages', () => this.outgoing.size === 0);
  }

  async subscribeToMarkers(topics: readonly string[]): Promise<void> {
    const subscriptions = topics.map(topic => ({ topic, qos: 1 as const }));
    await this.request(undefined, 'suback', { cmd: 'subscribe', messageId: ++this.lastId, subscriptions });
  }

  /** Waits until the server has read all that this client has sent, so that it may not send any message again. */
  async confirm(): Promise<void> {
    await this.until('PUBREL', () => this.unreleased.size === 0);
    const acknowledged = [...this.acknowledged.keys()];
    await this.request(undefined, 'pingresp', { cmd: 'pingreq' });
    for (const key of acknowledged) this.acknowledged.delete(key);
    for (const sent of this.connection!.unconfirmed.splice(0)) sent.isCertain = true;
  }

  /** Destroys all sockets. */
  destroy(): void {
    if (this.connection !== undefined) this.connection.isEnding = true;
    for (const socket of this.sockets) socket.drop();
  }

  /** Returns the name that a topic or filter of the program has in this run. */
  onWire(topic: string): string {
    return topic.replace('/', `/${this.run.name}/`);
  }

  private async request(change: Change | undefined, answer: Packet['cmd'], packet: Packet): Promise<void> {
    this.connection!.send(packet);
    await this.until(answer.toUpperCase(), () => this.answers.length > 0);
    const got = this.answers.shift()!;
    if (got.cmd !== answer || got.messageId !== packet.messageId)
      throw new ProtocolError(`${this.name} got ${JSON.stringify(got)} in place of ${answer.toUpperCase()}`);
    if (change === undefined) return;
    change.answeredAt = this.run.history.tick();
    change.answer = (got as { granted?: number[] }).granted?.[0];
  }

  /** Waits until `holds` returns true. Only one wait is under way at a time. */
  async until(what: string, holds: () => boolean): Promise<void> {
    const cancel = this.run.clock.after(DEADLINE_MS, () => this.fail(`waited in vain for ${what}`));
    while (this.fault === undefined && !holds()) await new Promise<void>(resolve => (this.wake = resolve));
    cancel();
    if (this.fault !== undefined) throw new ProtocolError(`${this.name} ${this.fault}`);
  }

  fail(fault: string): void {
    this.fault ??= fault;
    this.wake();
  }

  // Packets from the server

  private watch(connection: Connection): Connection {
    const { socket } = connection;
    const { onClose } = socket.wire;
    this.sockets.push(socket);
    socket.wire.onClose = reason => {
      onClose(reason);
      if (!connection.isEnding) this.fail(`lost its connection (${reason})`);
      this.wake();
    };
    socket.handler = packet => {
      if (connection.held === undefined) this.handle(connection, packet);
      else connection.held.push(packet);
      this.wake();
    };
    return connection;
  }

  private handle(connection: Connection, packet: Packet): void {
    const messageId = packet.messageId!;
    switch (packet.cmd) {
      case 'publish':
        return this.onPublish(connection, packet);
      case 'pubrel':
        this.unreleased.delete(messageId);
        return connection.send({ cmd: 'pubcomp', messageId });
      case 'puback':
      case 'pubrec':
      case 'pubcomp':
        return this.onAcknowledgement(connection, packet.cmd, messageId, packet.reasonCode ?? 0);
      case 'disconnect':
        if (!connection.isEnding) this.fail(`got DISCONNECT with 0x${packet.reasonCode?.toString(16)}`);
        return;
      default:
        this.answers.push(packet);
    }
  }

  private onAcknowledgement(connection: Connection, cmd: string, messageId: number, code: number): void {
    const outgoing = this.outgoing.get(messageId);
    // A PUBREL that is sent again may find the exchange finished.
    const isRefused = code >= 0x80 && !(cmd === 'pubcomp' && outgoing?.sent?.isResumed);
    if (outgoing === undefined || isRefused)
      return this.fail(`got ${cmd.toUpperCase()} with 0x${code.toString(16)} for packet ${messageId}`);
    if (cmd === 'pubrec') {
      outgoing.isReleased = true;
      return connection.send({ cmd: 'pubrel', messageId });
    }
    this.outgoing.delete(messageId);
    if (outgoing.sent === undefined) return;
    outgoing.sent.acknowledgedAt = this.run.history.tick();
    outgoing.sent.isCertain = true;
  }

  private onPublish(connection: Connection, packet: IPublishPacket): void {
    const { topic, qos, retain, properties } = packet;
    const messageId = packet.messageId!;
    const payload = packet.payload.toString();
    const isRepeated = this.isRepeated(connection, packet);
    if (qos > 0) connection.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
    if (isRepeated) return;
    if (topic.startsWith('marker/')) return void this.markers.add(payload);
    const { history, name } = this.run;
    const ids = [properties?.subscriptionIdentifier ?? []].flat().sort((a, b) => a - b);
    history.received.push({
      client: this.name,
      topic: topic.replace(`/${name}/`, '/'),
      payload,
      qos,
      retain,
      ids: connection.socket.version === 5 ? ids : undefined,
      at: history.tick(),
    });
  }

  /** Returns whether a PUBLISH repeats one of an earlier connection, which it must do with the same packet id [MQTT-4.4.0-1]. */
  private isRepeated(connection: Connection, { qos, dup, payload, messageId }: IPublishPacket): boolean {
    if (qos === 0) return false;
    if (qos === 2) return this.unreleased.size === this.unreleased.add(messageId!).size;
    const key = `${messageId} ${payload}`;
    const first = this.acknowledged.get(key);
    this.acknowledged.set(key, connection);
    return dup && first !== undefined && first !== connection;
  }
}

/** Gives a burst of MQTT 5 an alias, an expiry, both or neither, depending on its length. No message lives to expire. */
function formInBurst(count: number, isFirst: boolean): Partial<IPublishPacket> {
  const hasAlias = (count & 1) !== 0;
  const properties = {
    ...(hasAlias && { topicAlias: 1 }),
    ...((count & 2) !== 0 && { messageExpiryInterval: 2 ** 30 }),
  };
  return hasAlias && !isFirst ? { topic: '', properties } : { properties };
}
