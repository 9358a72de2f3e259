import {
  CONNACK,
  DISCONNECT,
  PINGRESP,
  PUBACK,
  PUBCOMP,
  PUBLISH,
  REASON,
  SUBACK,
  UNSUBACK,
} from '../../broker/codec/codec.js';
import { PublishView } from '../../broker/codec/publish-view.js';
import { passThroughEnd } from '../../broker/mqtt/publish/publish-checks.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import type { MonotonicClock } from '../../common/base/env.js';
import { KeepAlive } from './keep-alive.js';
import { PacketSplitter } from './packet-splitter.js';
import {
  type Connack,
  type ConnectRequest,
  DISCONNECT_PACKET,
  DISCONNECT_WITH_WILL_PACKET,
  decodeConnack,
  decodeDisconnect,
  decodeReasonCodes,
  encodeConnect,
  encodeSubscribe,
  encodeUnsubscribe,
  type Message,
  PINGREQ_PACKET,
  reasonText,
  type SubscribeRequest,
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
  onClose(reason: string, remedy?: string): void;
}

export interface Loss {
  readonly reason: string;
  readonly remedy?: string | undefined;
  /** The reason code of a CONNACK that refused the client. */
  readonly refusal?: number;
  /** True if the broker ended the connection, and named no reason that is unrelated to the messages it got. */
  readonly mayBeAboutMessage?: boolean;
}

export interface ClientHandler {
  onConnected(connack: Connack): void;
  onMessage(message: Message): void;
  /** Receives a PUBLISH that breaks the protocol. Only its topic, QoS and packet id are meaningful. */
  onMalformed(message: Message, reason: string): void;
  /** Receives a PUBACK, PUBREC, PUBREL or PUBCOMP. It `isExplained` if it has properties, such as a reason string. */
  onAck(type: number, packetId: number, reasonCode: number, isExplained: boolean): void;
  onPingresp(): void;
  onDrain(): void;
  /** Called once, unless `close` came first. */
  onLost(loss: Loss): void;
}

/** A broker has this long to answer a CONNECT or SUBSCRIBE. It exceeds a cluster's wait for a majority. */
const RESPONSE_MS_MAX = 20_000;
export const NO_RESPONSE = `no answer came within ${RESPONSE_MS_MAX / 1_000} s`;
/** AWS IoT Core takes no more filters in one SUBSCRIBE. */
const FILTERS_PER_PACKET = 8;
const NOT_MQTT: Loss = { reason: 'the answer is not valid MQTT; check the scheme and the port of the url' };
/** The reason codes of a DISCONNECT that a PUBLISH can cause by its content. */
const MESSAGE_ERRORS: ReadonlySet<number> = new Set([
  REASON.success,
  REASON.unspecifiedError,
  REASON.malformedPacket,
  REASON.protocolError,
  REASON.implementationSpecificError,
  REASON.notAuthorized,
  REASON.topicNameInvalid,
  REASON.packetTooLarge,
  REASON.payloadFormatInvalid,
  REASON.retainNotSupported,
  REASON.qosNotSupported,
]);

/** A SUBSCRIBE or UNSUBSCRIBE that is not answered yet. */
interface Request {
  readonly packet: Buffer;
  onResponse(reasonCodes: Buffer): void;
}

/** One MQTT connection as a client: the handshake, subscriptions and keep-alive. It keeps no state of messages. */
export class Client implements StreamHandler {
  readonly version: Version;
  readonly stream: Stream;
  readonly keepAlive: KeepAlive;
  /** Undefined until the broker has accepted the connection. */
  connack: Connack | undefined;
  private readonly request: ConnectRequest;
  private readonly handler: ClientHandler;
  private readonly clock: MonotonicClock;
  private readonly splitter: PacketSplitter;
  private readonly view = new PublishView();
  private readonly requests = new Map<number, Request>();
  private isClosed = false;
  private isPaused = false;
  private responseDueMs: number;

  constructor(
    open: (handler: StreamHandler) => Stream,
    request: ConnectRequest,
    handler: ClientHandler,
    clock: MonotonicClock,
  ) {
    this.version = request.version;
    this.request = request;
    this.handler = handler;
    this.clock = clock;
    this.responseDueMs = clock.monotonicMs() + RESPONSE_MS_MAX;
    this.keepAlive = new KeepAlive(clock, () => this.send(PINGREQ_PACKET));
    this.splitter = new PacketSplitter(request.packetBytesMax, this.onPacket);
    this.stream = open(this);
  }

  get isOpen(): boolean {
    return this.connack !== undefined && !this.isClosed;
  }

  /** True if a request is unanswered, and no message that its response could wait behind has come for a long time. */
  get isRequestOverdue(): boolean {
    return this.requests.size > 0 && this.clock.monotonicMs() > this.responseDueMs;
  }

  /** True while a part of a packet has arrived. */
  get isReceiving(): boolean {
    return this.splitter.isWithinPacket;
  }

  hasRequest(packetId: number): boolean {
    return this.requests.has(packetId);
  }

  send(packet: Buffer): void {
    if (!this.isClosed) this.stream.write(packet);
  }

  publish(packet: Buffer, qos: number): void {
    this.send(packet);
    this.keepAlive.onPublished(packet.length, qos);
  }

  setPaused(isPaused: boolean): void {
    if (isPaused === this.isPaused || this.isClosed) return;
    this.isPaused = isPaused;
    this.keepAlive.onInput();
    this.stream.setPaused(isPaused);
  }

  /**
   * Calls `done` with a description of each refused subscription, unless the connection ends first. All packets leave at
   * once, because a SUBACK may wait behind the retained messages of earlier filters.
   */
  subscribe(
    subscriptions: readonly SubscribeRequest[],
    freeId: () => number,
    done: (refusals: readonly string[]) => void,
  ): void {
    const refusals: string[] = [];
    const encode = (packetId: number, part: readonly SubscribeRequest[]) =>
      encodeSubscribe(this.version, packetId, part);
    const onResponse = (part: readonly SubscribeRequest[], codes: Buffer) => {
      for (const [at, { filter }] of part.entries()) {
        const code = codes[at] ?? REASON.unspecifiedError;
        if (code >= 0x80) refusals.push(`the subscription to ${filter} is refused: ${reasonText(code)}`);
      }
    };
    this.sendRequest(subscriptions, freeId, encode, onResponse, () => done(refusals));
  }

  unsubscribe(filters: readonly string[], freeId: () => number, done: () => void): void {
    const encode = (packetId: number, part: readonly string[]) =>
      encodeUnsubscribe(this.version, packetId, part);
    this.sendRequest(filters, freeId, encode, () => undefined, done);
  }

  private sendRequest<T>(
    items: readonly T[],
    freeId: () => number,
    encode: (packetId: number, part: readonly T[]) => Buffer,
    onResponse: (part: readonly T[], reasonCodes: Buffer) => void,
    done: () => void,
  ): void {
    let left = Math.ceil(items.length / FILTERS_PER_PACKET);
    if (left === 0) return done();
    this.responseDueMs = this.clock.monotonicMs() + RESPONSE_MS_MAX;
    for (let at = 0; at < items.length; at += FILTERS_PER_PACKET) {
      const part = items.slice(at, at + FILTERS_PER_PACKET);
      const packetId = freeId();
      const packet = encode(packetId, part);
      const onCodes = (codes: Buffer) => {
        onResponse(part, codes);
        if (--left === 0) done();
      };
      this.requests.set(packetId, { packet, onResponse: onCodes });
      this.send(packet);
    }
  }

  repeatRequests(): void {
    this.responseDueMs = this.clock.monotonicMs() + RESPONSE_MS_MAX;
    for (const { packet } of this.requests.values()) this.send(packet);
  }

  /** Checks the time-outs, and sends PINGREQ when it is due. */
  tick(): void {
    const { keepAlive } = this;
    if (this.connack === undefined && this.clock.monotonicMs() > this.responseDueMs)
      this.fail({ reason: NO_RESPONSE });
    else if (keepAlive.isSilent && !this.isPaused)
      this.fail({ reason: `the broker was silent for ${keepAlive.intervalMs / 1_000} s` });
    else keepAlive.tick();
  }

  /** The broker publishes the will, if there is one and `keepsWill` is true. */
  close(keepsWill: boolean): void {
    if (this.isClosed) return;
    if (this.connack !== undefined) {
      if (this.request.willTopic === undefined || !keepsWill) this.send(DISCONNECT_PACKET);
      else if (this.version === 5) this.send(DISCONNECT_WITH_WILL_PACKET);
    }
    this.isClosed = true;
    this.stream.end();
  }

  private fail(loss: Loss): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.stream.end();
    this.handler.onLost(loss);
  }

  // -- the stream's events ---------------------------------------------------------------------------------------

  onOpen(password = this.request.password): void {
    this.send(encodeConnect({ ...this.request, password }));
  }

  onData(bytes: Buffer): void {
    if (this.isClosed) return;
    this.keepAlive.onInput();
    if (!this.splitter.push(bytes)) this.fail(NOT_MQTT);
  }

  onDrain(): void {
    if (!this.isClosed) this.handler.onDrain();
  }

  onClose(reason: string, remedy?: string): void {
    this.fail({ reason, remedy, mayBeAboutMessage: true });
  }

  private readonly onPacket = (bytes: Buffer, start: number, bodyStart: number, end: number): void => {
    if (this.isClosed) return;
    const type = bytes[start]! >> 4;
    if ((type === CONNACK) !== (this.connack === undefined)) return this.fail(NOT_MQTT);
    if (type === PUBLISH) return this.onPublish(bytes, start, bodyStart, end);
    if (type >= PUBACK && type <= PUBCOMP && end - bodyStart >= 2) {
      const reasonCode = end - bodyStart > 2 ? bytes[bodyStart + 2]! : 0;
      return this.handler.onAck(type, bytes.readUInt16BE(bodyStart), reasonCode, end - bodyStart > 4);
    }
    const body = bytes.subarray(bodyStart, end);
    if (type === CONNACK) this.onConnack(decodeConnack(body));
    else if (type === DISCONNECT) {
      const { reasonCode, reason } = decodeDisconnect(body);
      const detail = `the broker disconnected: ${reasonText(reasonCode, reason)}`;
      this.fail({ reason: detail, mayBeAboutMessage: MESSAGE_ERRORS.has(reasonCode) });
    } else if ((type === SUBACK || type === UNSUBACK) && body.length >= 2) {
      // A request that was repeated can be answered twice.
      const request = this.requests.get(body.readUInt16BE(0));
      this.requests.delete(body.readUInt16BE(0));
      request?.onResponse(decodeReasonCodes(this.version, body));
    } else if (type === PINGRESP) {
      this.keepAlive.onPingresp();
      this.handler.onPingresp();
    } else this.fail(NOT_MQTT);
  };

  private onConnack(connack: Connack | undefined): void {
    if (connack === undefined) return this.fail(NOT_MQTT);
    const { reasonCode, reason } = connack;
    if (reasonCode !== 0)
      return this.fail({
        reason: `the connection is refused: ${reasonText(reasonCode, reason)}`,
        refusal: reasonCode,
      });
    this.connack = connack;
    this.keepAlive.start(1_000 * (connack.keepAliveSeconds || this.request.keepAliveSeconds));
    this.handler.onConnected(connack);
  }

  private onPublish(bytes: Buffer, start: number, bodyStart: number, end: number): void {
    const { view, version, clock } = this;
    if (this.requests.size > 0) this.responseDueMs = clock.monotonicMs() + RESPONSE_MS_MAX;
    // A packet that ends early leaves these fields as they are.
    view.packetId = view.topicStart = view.topicEnd = 0;
    const violation = view.read(version, bytes, start, bodyStart, end);
    const hasProperties = version === 5 && violation === null;
    const expirySeconds = hasProperties ? view.messageExpirySeconds : -1;
    const message: Message = {
      topic: bytes.subarray(view.topicStart, Math.min(view.topicEnd, end)),
      qos: view.qos,
      dup: view.dup,
      retain: view.retain,
      packetId: view.packetId,
      properties: hasProperties
        ? view.forwardedBuffer.subarray(view.forwardedStart, view.forwardedEnd)
        : NO_BYTES,
      payload: bytes.subarray(view.payloadStart, end),
      packet: hasProperties && passThroughEnd(view) > 0 ? bytes.subarray(start, end) : undefined,
      expirySeconds,
      receivedAtMs: expirySeconds < 0 ? 0 : clock.monotonicMs(),
    };
    if (view.qos > 2) this.handler.onMalformed({ ...message, packetId: 0 }, 'the QoS is 3');
    else if (violation !== null) this.handler.onMalformed(message, violation.reason);
    else if (message.topic.length === 0) this.handler.onMalformed(message, 'a topic alias was not offered');
    else this.handler.onMessage(message);
  }
}
