import { NO_BYTES } from '../base/bytes.js';
import type { Clock } from '../base/env.js';
import {
  CONNACK,
  DISCONNECT,
  PINGRESP,
  PUBACK,
  PUBCOMP,
  PUBLISH,
  SUBACK,
  UNSUBACK,
} from '../mqtt/codec/packet.js';
import { PublishView } from '../mqtt/codec/publish-view.js';
import { PacketSplitter } from './packet-splitter.js';
import {
  type Connack,
  type ConnectRequest,
  DISCONNECT_PACKET,
  decodeConnack,
  decodeDisconnect,
  decodeReasonCodes,
  encodeConnect,
  encodeSubscribe,
  encodeUnsubscribe,
  type Message,
  PINGREQ_PACKET,
  reasonText,
  type Subscription,
  type Version,
} from './packets.js';

/** A connection to a broker. It never calls its handler from within one of its own methods. */
export interface Stream {
  /** The bytes that were written and have not left yet. */
  readonly pendingBytes: number;
  write(bytes: Buffer): void;
  setPaused(isPaused: boolean): void;
  /** Flushes the output and closes. */
  end(): void;
}

export interface StreamHandler {
  /** Called when the stream can be written to. `password` is the content of the bridge's password file. */
  onOpen(password?: string): void;
  /** The bytes belong to the handler. */
  onData(bytes: Buffer): void;
  /** Called when `pendingBytes` has fallen. */
  onDrain(): void;
  onClose(why: string): void;
}

export interface ClientHandler {
  onConnected(connack: Connack): void;
  onMessage(message: Message): void;
  /** Receives a PUBACK, PUBREC, PUBREL or PUBCOMP. */
  onAck(type: number, packetId: number, reasonCode: number): void;
  onDrain(): void;
  /** Called once, unless `close` came first. `reasonCode` is that of a CONNACK which refused the client. */
  onLost(why: string, reasonCode?: number): void;
}

/** A broker has this long to answer a CONNECT or SUBSCRIBE. It exceeds a cluster's wait for a majority. */
const ANSWER_MS_MAX = 20_000;
/** AWS IoT Core takes no more filters in one SUBSCRIBE. */
const FILTERS_PER_PACKET = 8;
/** Requests are made one at a time and while no message is in flight, so one packet id serves them all. */
const REQUEST_ID = 0xffff;
const NOT_MQTT = 'the answer is not valid MQTT; check the scheme and the port of the url';

/** One MQTT connection as a client: the handshake, subscriptions and keep-alive. It keeps no state of messages. */
export class Client implements StreamHandler {
  readonly version: Version;
  readonly stream: Stream;
  /** Undefined until the broker has accepted the connection. */
  connack: Connack | undefined;
  private readonly request: ConnectRequest;
  private readonly handler: ClientHandler;
  private readonly clock: Clock;
  private readonly splitter: PacketSplitter;
  private readonly view = new PublishView();
  private onAnswer: ((reasonCodes: Buffer) => void) | undefined;
  private isClosed = false;
  private isPaused = false;
  private answerDueMs: number;
  private pingedAtMs = 0;
  private isPingAnswered = true;

  constructor(
    open: (handler: StreamHandler) => Stream,
    request: ConnectRequest,
    handler: ClientHandler,
    clock: Clock,
  ) {
    this.version = request.version;
    this.request = request;
    this.handler = handler;
    this.clock = clock;
    this.answerDueMs = clock.monotonicMs() + ANSWER_MS_MAX;
    this.splitter = new PacketSplitter(request.packetBytesMax, this.onPacket);
    this.stream = open(this);
  }

  send(packet: Buffer): void {
    if (!this.isClosed) this.stream.write(packet);
  }

  setPaused(isPaused: boolean): void {
    if (isPaused === this.isPaused || this.isClosed) return;
    this.isPaused = isPaused;
    this.isPingAnswered = true;
    this.stream.setPaused(isPaused);
  }

  /** Calls `done` with a description of each refused subscription, unless the connection ends first. */
  subscribe(
    subscriptions: readonly Subscription[],
    retainHandling: number,
    done: (refusals: readonly string[]) => void,
  ): void {
    const part = subscriptions.slice(0, FILTERS_PER_PACKET);
    if (part.length === 0) return done([]);
    this.ask(encodeSubscribe(this.version, REQUEST_ID, part, retainHandling), codes => {
      if (codes.length !== part.length) return this.fail(NOT_MQTT);
      const refusals = part.flatMap(({ filter }, at) =>
        codes[at]! < 0x80 ? [] : [`the subscription to ${filter} is refused: ${reasonText(codes[at]!)}`],
      );
      this.subscribe(subscriptions.slice(part.length), retainHandling, more => done([...refusals, ...more]));
    });
  }

  unsubscribe(filters: readonly string[], done: () => void): void {
    const part = filters.slice(0, FILTERS_PER_PACKET);
    if (part.length === 0) return done();
    this.ask(encodeUnsubscribe(this.version, REQUEST_ID, part), () =>
      this.unsubscribe(filters.slice(part.length), done),
    );
  }

  private ask(packet: Buffer, onAnswer: (reasonCodes: Buffer) => void): void {
    this.onAnswer = onAnswer;
    this.answerDueMs = this.clock.monotonicMs() + ANSWER_MS_MAX;
    this.send(packet);
  }

  /** Checks the time-outs, and sends PINGREQ when it is due. */
  tick(): void {
    const nowMs = this.clock.monotonicMs();
    if (nowMs > this.answerDueMs) return this.fail(`no answer came within ${ANSWER_MS_MAX / 1_000} s`);
    if (this.connack === undefined) return;
    const seconds = this.connack.keepAliveSeconds || this.request.keepAliveSeconds;
    if (seconds === 0 || nowMs - this.pingedAtMs < seconds * 1_000) return;
    // Any input counts as an answer, because PINGRESP may wait behind many messages.
    if (!this.isPingAnswered && !this.isPaused) return this.fail(`the broker was silent for ${seconds} s`);
    this.isPingAnswered = false;
    this.pingedAtMs = nowMs;
    this.send(PINGREQ_PACKET);
  }

  close(): void {
    if (this.isClosed) return;
    if (this.connack !== undefined) this.send(DISCONNECT_PACKET);
    this.isClosed = true;
    this.stream.end();
  }

  private fail(why: string, reasonCode?: number): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.stream.end();
    this.handler.onLost(why, reasonCode);
  }

  // -- the stream's events ---------------------------------------------------------------------------------------

  onOpen(password = this.request.password): void {
    this.send(encodeConnect({ ...this.request, password }));
  }

  onData(bytes: Buffer): void {
    if (this.isClosed) return;
    this.isPingAnswered = true;
    if (!this.splitter.push(bytes)) this.fail(NOT_MQTT);
  }

  onDrain(): void {
    if (!this.isClosed) this.handler.onDrain();
  }

  onClose(why: string): void {
    this.fail(why);
  }

  private readonly onPacket = (bytes: Buffer, start: number, bodyStart: number, end: number): void => {
    if (this.isClosed) return;
    const type = bytes[start]! >> 4;
    if ((type === CONNACK) !== (this.connack === undefined)) return this.fail(NOT_MQTT);
    if (type === PUBLISH) return this.onPublish(bytes, start, bodyStart, end);
    if (type >= PUBACK && type <= PUBCOMP && end - bodyStart >= 2) {
      const reasonCode = end - bodyStart > 2 ? bytes[bodyStart + 2]! : 0;
      return this.handler.onAck(type, bytes.readUInt16BE(bodyStart), reasonCode);
    }
    const body = bytes.subarray(bodyStart, end);
    const { onAnswer } = this;
    if (type === CONNACK) this.onConnack(decodeConnack(body));
    else if (type === DISCONNECT) this.fail(`the broker disconnected: ${decodeDisconnect(body)}`);
    else if ((type === SUBACK || type === UNSUBACK) && onAnswer !== undefined) {
      this.onAnswer = undefined;
      this.answerDueMs = Number.POSITIVE_INFINITY;
      onAnswer(decodeReasonCodes(this.version, body));
    } else if (type !== PINGRESP) this.fail(NOT_MQTT);
  };

  private onConnack(connack: Connack | undefined): void {
    if (connack === undefined) return this.fail(NOT_MQTT);
    const { reasonCode, reason } = connack;
    if (reasonCode !== 0)
      return this.fail(`the connection is refused: ${reasonText(reasonCode, reason)}`, reasonCode);
    this.connack = connack;
    this.answerDueMs = Number.POSITIVE_INFINITY;
    this.pingedAtMs = this.clock.monotonicMs();
    this.handler.onConnected(connack);
  }

  private onPublish(bytes: Buffer, start: number, bodyStart: number, end: number): void {
    const { view, version } = this;
    const violation = view.read(version, bytes, start, bodyStart, end);
    if (violation !== null || view.qos > 2) return this.fail(NOT_MQTT);
    if (view.topicAlias !== 0) return this.fail('the broker uses a topic alias, which was not offered');
    this.handler.onMessage({
      topic: bytes.subarray(view.topicStart, view.topicEnd),
      qos: view.qos,
      dup: view.dup,
      retain: view.retain,
      packetId: view.packetId,
      properties: version === 5 ? bytes.subarray(view.propertiesStart, view.propertiesEnd) : NO_BYTES,
      payload: bytes.subarray(view.payloadStart, end),
    });
  }
}
