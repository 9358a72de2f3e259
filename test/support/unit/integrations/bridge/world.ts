/** A bridge between two small model brokers, on a simulated clock. The bytes between them are real MQTT. */
import { generate, type IPublishPacket, type Packet, parser } from 'mqtt-packet';
import { bridges } from '../../../../../src/broker/config/bridges.js';
import type { Message } from '../../../../../src/common/contract/message.js';
import { decodeOrigin } from '../../../../../src/common/contract/origin.js';
import { matches } from '../../../../../src/common/topic/topic.js';
import { Bridge } from '../../../../../src/integrations/bridge/bridge.js';
import { markResent } from '../../../../../src/integrations/bridge/letters.js';
import type { ReadRetained } from '../../../../../src/integrations/bridge/retained-scan.js';
import type { Stream, StreamHandler } from '../../../../../src/integrations/connector/client.js';
import type { SeededRandom } from '../../../sim/random.js';

const STEP_MS = 10;
const TICK_MS = 100;
const EPOCH_MS = 1e12;

export interface Published {
  readonly topic: string;
  readonly payload: string;
  readonly qos: number;
  readonly retain: boolean;
}

interface Queued extends Published {
  readonly messageId: number;
  readonly properties?: object;
  state: 'new' | 'sent' | 'released';
  dup: boolean;
}

/** One connection. Each direction keeps its order, and loses what is under way when the connection is cut. */
class Wire implements Stream {
  readonly pendingBytes = 0;
  version = 5;
  isCut = false;
  private readonly world: World;
  private readonly broker: ModelBroker;
  private readonly handler: StreamHandler;
  private readonly parser = parser();
  private readAtMs = 0;

  constructor(world: World, broker: ModelBroker, handler: StreamHandler) {
    [this.world, this.broker, this.handler] = [world, broker, handler];
    this.parser.on('packet', packet => {
      const costMs = packet.cmd === 'publish' ? broker.readMs(packet) : 0;
      this.readAtMs = Math.max(this.readAtMs, world.nowMs + broker.latencyMs) + costMs;
      world.at(this.readAtMs, () => this.isCut || broker.onPacket(this, packet));
    });
    this.later(() => (broker.isReachable ? handler.onOpen() : this.cut()));
  }

  write(bytes: Buffer): void {
    this.parser.parse(bytes);
  }

  setPaused(): void {}

  end(): void {
    this.world.at(Math.max(this.readAtMs, this.world.nowMs + this.broker.latencyMs), () => this.cut());
  }

  send(packet: object): void {
    const bytes = generate({ reasonCode: 0, ...packet } as Packet, { protocolVersion: this.version });
    this.later(() => this.isCut || this.handler.onData(bytes));
  }

  /** A silent cut tells neither side. */
  cut(isSilent = false): void {
    if (this.isCut) return;
    this.isCut = true;
    if (isSilent) return;
    this.broker.onClosed(this);
    this.later(() => this.handler.onClose('closed'));
  }

  private later(act: () => void): void {
    this.world.at(this.world.nowMs + this.broker.latencyMs, act);
  }
}

/** A broker whose only client is the bridge. A test publishes in the name of all others. */
export class ModelBroker {
  readonly retained = new Map<string, Published & { readonly atMs: number }>();
  /** The messages that the bridge has published, and its will. */
  readonly heard: Published[] = [];
  readonly subscriptions = new Map<string, number>();
  wire: Wire | undefined;
  latencyMs = STEP_MS;
  isReachable = true;
  answersSubscribe = true;
  closesOn: (message: Published) => boolean = () => false;
  /** Returns the reason code with which an MQTT 5 client's message is refused, or 0. */
  refuses: (message: Published) => number = () => 0;
  readMs: (packet: IPublishPacket) => number = () => 0;
  private readonly world: World;
  private queue: Queued[] = [];
  private readonly received = new Set<number>();
  private hasSession = false;
  private will: Published | undefined;
  private window = 0;
  private lastId = 0;

  constructor(world: World) {
    this.world = world;
  }

  get isBacklogged(): boolean {
    return this.queue.length > this.window;
  }

  /** The retained payloads by topic, without those below `$`. */
  get state(): Record<string, string> {
    const all = [...this.retained.values()].filter(({ topic }) => topic[0] !== '$');
    return Object.fromEntries(all.map(({ topic, payload }) => [topic, payload]));
  }

  publish(topic: string, payload: string, qos: number, retain = false): void {
    const message = { topic, payload, qos, retain };
    this.retain(message);
    const granted = [...this.subscriptions].filter(([filter]) => matches(filter, topic));
    if (granted.length > 0) this.deliver(message, Math.max(...granted.map(([, qos]) => qos)));
  }

  /** Adds a message to the bridge's queue alone. */
  enqueue(message: Published, properties: object): void {
    this.queue.push({ ...message, properties, messageId: ++this.lastId, state: 'new', dup: false });
    this.pump();
  }

  forgetSession(): void {
    this.wire?.cut();
    this.queue = [];
    this.subscriptions.clear();
    this.received.clear();
    this.hasSession = false;
  }

  onClosed(wire: Wire): void {
    if (wire !== this.wire) return;
    if (this.will !== undefined) this.accept(this.will);
    this.wire = this.will = undefined;
  }

  onPacket(wire: Wire, packet: Packet): void {
    const { cmd, messageId = 0 } = packet;
    const queued = this.queue.find(one => one.messageId === messageId);
    if (cmd === 'connect') this.onConnect(wire, packet);
    else if (cmd === 'publish') this.onPublish(wire, packet);
    else if (cmd === 'subscribe') this.onSubscribe(wire, packet);
    else if (cmd === 'pingreq') wire.send({ cmd: 'pingresp' });
    else if (cmd === 'disconnect' && !packet.reasonCode) this.will = undefined;
    else if (cmd === 'puback' || cmd === 'pubcomp') this.queue = this.queue.filter(one => one !== queued);
    else if (cmd === 'pubrec') {
      if (queued) queued.state = 'released';
      wire.send({ cmd: 'pubrel', messageId });
    } else if (cmd === 'pubrel') {
      this.received.delete(messageId);
      wire.send({ cmd: 'pubcomp', messageId });
    }
    this.pump();
  }

  private onConnect(
    wire: Wire,
    { protocolVersion, clean, will, properties }: Packet & { cmd: 'connect' },
  ): void {
    const old = this.wire;
    if (old !== undefined) this.onClosed(old);
    old?.cut();
    if (clean) this.forgetSession();
    this.wire = wire;
    this.will = will && {
      topic: will.topic,
      payload: String(will.payload),
      qos: will.qos!,
      retain: will.retain!,
    };
    this.window = properties?.receiveMaximum ?? 20;
    wire.version = protocolVersion!;
    wire.send({ cmd: 'connack', returnCode: 0, sessionPresent: this.hasSession });
    this.hasSession = true;
    for (const one of this.queue)
      if (one.state === 'released') wire.send({ cmd: 'pubrel', messageId: one.messageId });
      else one.state = 'new';
  }

  private onPublish(wire: Wire, { topic, payload, qos, retain, messageId = 0 }: IPublishPacket): void {
    const message = { topic, payload: String(payload), qos, retain };
    if (this.closesOn(message)) return wire.cut();
    const reasonCode = this.refuses(message);
    if (reasonCode !== 0)
      return void (qos > 0 && wire.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId, reasonCode }));
    if (qos < 2 || !this.received.has(messageId)) this.accept(message);
    if (qos === 2) this.received.add(messageId);
    if (qos > 0) wire.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
  }

  private onSubscribe(wire: Wire, { subscriptions, messageId }: Packet & { cmd: 'subscribe' }): void {
    if (!this.answersSubscribe) return;
    wire.send({ cmd: 'suback', messageId, granted: subscriptions.map(({ qos }) => qos) });
    for (const { topic: filter, qos, rh } of subscriptions) {
      this.subscriptions.set(filter, qos);
      if (rh === 2) continue;
      for (const message of this.retained.values())
        if (matches(filter, message.topic)) this.deliver(message, qos);
    }
  }

  private accept(message: Published): void {
    if (!message.topic.startsWith('$bridge/')) this.heard.push(message);
    this.retain(message);
  }

  private retain(message: Published): void {
    if (message.retain && message.payload === '') this.retained.delete(message.topic);
    else if (message.retain)
      this.retained.set(message.topic, { ...message, atMs: EPOCH_MS + this.world.nowMs });
  }

  private deliver({ topic, payload, retain, qos: own }: Published, qosMax: number): void {
    const qos = Math.min(own, qosMax);
    if (qos === 0) return this.wire?.send({ cmd: 'publish', topic, payload, retain, qos });
    this.queue.push({ topic, payload, retain, qos, messageId: ++this.lastId, state: 'new', dup: false });
    this.pump();
  }

  private pump(): void {
    if (this.wire === undefined) return;
    for (const one of this.queue.slice(0, this.window).filter(({ state }) => state === 'new')) {
      this.wire.send({ cmd: 'publish', ...one });
      one.state = 'sent';
      one.dup = true;
    }
  }
}

export class World {
  nowMs = 0;
  readonly near = new ModelBroker(this);
  /** The broker at `mqtt://far`. Every other url leads to `standby`. */
  readonly far = new ModelBroker(this);
  readonly standby = new ModelBroker(this);
  readonly log: string[] = [];
  readonly letters: { readonly message: Message; readonly reason: string }[] = [];
  /** The time that it takes to store a dead letter. */
  letterMs = 3 * STEP_MS;
  lettersMax = Number.POSITIVE_INFINITY;
  bridge: Bridge | undefined;
  private readonly random: SeededRandom;
  private readonly settings: object;
  private readonly due = new Map<number, (() => unknown)[]>();

  constructor(random: SeededRandom, settings: object) {
    this.random = random;
    this.settings = settings;
    this.start();
  }

  at(atMs: number, act: () => unknown): void {
    const stepMs = Math.ceil(atMs / STEP_MS) * STEP_MS;
    this.due.set(stepMs, this.due.get(stepMs) ?? []);
    this.due.get(stepMs)!.push(act);
  }

  run(ms: number): this {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      this.nowMs += STEP_MS;
      for (const act of this.due.get(this.nowMs) ?? []) act();
      this.due.delete(this.nowMs);
      if (this.nowMs % TICK_MS === 0) this.bridge?.tick();
    }
    return this;
  }

  /** Lets time pass until no message has come in for `ms`. */
  runUntilQuiet(ms: number): this {
    const count = this.near.heard.length;
    return this.run(ms).near.heard.length === count ? this : this.runUntilQuiet(ms);
  }

  get letterPayloads(): string[] {
    return this.letters.map(({ message }) => String(message.payload));
  }

  /** Moves the dead letters, which must have no properties, to the bridge's queue. */
  resend(): this {
    for (const { message } of this.letters.splice(0)) {
      const { topic, payload, retain, properties } = markResent(message, 'b');
      const { clientId: name, user: value } = decodeOrigin(properties as Buffer);
      const published = { topic: String(topic), payload: String(payload), qos: 1, retain };
      this.near.enqueue(published, { userProperties: { [name]: value } });
    }
    return this;
  }

  /** Ends the bridge, in order or as if its node were killed. */
  stop(isKilled = false): void {
    if (isKilled) for (const { wire } of [this.near, this.far, this.standby]) wire?.cut(true);
    this.bridge?.close();
    this.bridge = undefined;
    this.run(100);
  }

  start(changed: object = {}): void {
    const { near } = this;
    const write = (fields: object, message: string) => this.log.push(`${message} ${JSON.stringify(fields)}`);
    const settings = {
      url: 'mqtt://far',
      reconnectMaxMs: 4_000,
      keepAliveSeconds: 5,
      ...this.settings,
      ...changed,
    };
    this.bridge = new Bridge({
      name: 'b',
      settings: bridges.parse({ b: settings }).b!,
      clientId: 'near.b',
      isReadingRecords: () => false,
      env: {
        clock: { clusterMs: () => EPOCH_MS + this.nowMs, monotonicMs: () => this.nowMs },
        random: this.random,
        log: { debug: write, info: write, warn: write, error: write },
      },
      openLocal: handler => new Wire(this, near, handler),
      openRemote: (url, handler) => new Wire(this, url === 'mqtt://far' ? this.far : this.standby, handler),
      localFilters: () => [...near.subscriptions.keys()],
      isBacklogged: () => near.isBacklogged,
      readRetained: this.readRetained,
      keepLetter: (message, reason, done, ifNoRoom) => {
        const attempt = () => {
          const hasRoom = this.letters.length < this.lettersMax;
          if (!hasRoom && ifNoRoom === 'wait') return this.at(this.nowMs + 1_000, attempt);
          if (hasRoom) this.letters.push({ message, reason });
          done(hasRoom ? 'kept' : ifNoRoom === 'drop' ? 'dropped' : 'returned');
        };
        this.at(this.nowMs + this.letterMs, attempt);
      },
      forgetLetters: () => undefined,
      onStateChanged: () => undefined,
    });
  }

  /** Pages have two messages, and some requests fail. */
  private readonly readRetained: ReadRetained = (filter, cursor, done) => {
    const found = [...this.near.retained.values()]
      .filter(({ topic }) => matches(filter, topic) && topic > cursor.toString())
      .sort((one, other) => (one.topic < other.topic ? -1 : 1));
    const messages = found.slice(0, 2).map(({ topic, payload, qos, atMs }) => ({
      topic: Buffer.from(topic),
      payload: Buffer.from(payload),
      properties: Buffer.of(),
      qos,
      retain: true,
      publishedAtMs: atMs,
      expirySeconds: -1,
    }));
    const page = { messages, next: found.length > 2 ? messages[1]!.topic : undefined };
    this.at(this.nowMs + STEP_MS, () => done(this.random.chance(0.05) ? undefined : page));
  };
}
