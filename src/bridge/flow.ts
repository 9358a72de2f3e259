import { Fifo } from '../base/fifo.js';
import type { BridgeDrop, FlowCounts } from '../contract/bridges.js';
import { PUBACK, PUBCOMP, PUBREC, PUBREL } from '../mqtt/codec/packet.js';
import type { Client } from './client.js';
import { type Connack, encodeAck, encodePublish, type Message } from './packets.js';
import type { TopicMap } from './topic-map.js';

/** The parts of one direction that outlive its connections. */
export interface FlowContext {
  readonly topics: TopicMap;
  readonly counts: FlowCounts;
  /** The packet ids of the QoS 2 messages that were passed on and are not completed. */
  readonly unreleased: Set<number>;
  /** The ids among them whose session the source has lost. The target would take a new message with one for a repetition. */
  readonly orphans: Set<number>;
  onDropped(reason: BridgeDrop, topic: Buffer, reasonCode?: number): void;
}

/** The broker that receives a flow's messages, with its limits. */
export interface Target
  extends Pick<Connack, 'receiveMax' | 'qosMax' | 'retainAvailable' | 'packetBytesMax'> {
  readonly client: Client;
}

/** A flow is full when its waiting messages have this many bytes, each counted with the overhead of its objects. */
const WAITING_BYTES_MAX = 16 * 1024 * 1024;
const MESSAGE_BYTES = 512;
/** No message is written to a stream that has this many bytes pending. */
const PENDING_BYTES_MAX = 1024 * 1024;

const costOf = ({ topic, properties, payload }: Message) =>
  MESSAGE_BYTES + topic.length + properties.length + payload.length;

/**
 * One direction of a bridge, for the lifetime of one pair of connections. A message keeps its packet id, and each step
 * of its acknowledgement is passed between the two brokers (bridge.ts).
 */
export class Flow {
  private readonly context: FlowContext;
  private readonly source: Client;
  /** Undefined until both connections are ready. */
  private target: Target | undefined;
  private readonly waiting = new Fifo<Message>();
  private waitingBytes = 0;
  /** The messages that the target has not finished, by packet id. An id whose PUBREL was passed on has null. */
  private readonly inflight = new Map<number, Message | null>();
  /** The ids whose PUBREL came before the start. */
  private readonly earlyReleases = new Set<number>();
  /** The ids of QoS 2 messages that the target does not hold, so that the flow completes them itself. */
  private readonly completedHere = new Set<number>();

  constructor(context: FlowContext, source: Client) {
    this.context = context;
    this.source = source;
  }

  get isFull(): boolean {
    return this.waitingBytes > WAITING_BYTES_MAX;
  }

  onSourceConnected({ sessionPresent }: Connack): void {
    const { unreleased, orphans } = this.context;
    if (!sessionPresent) for (const packetId of unreleased) orphans.add(packetId);
  }

  start(target: Target): void {
    this.target = target;
    for (const packetId of this.context.orphans) target.client.send(encodeAck(PUBREL, packetId));
    for (const packetId of this.earlyReleases) this.onRelease(packetId);
    this.earlyReleases.clear();
    this.pump();
  }

  onMessage(message: Message): void {
    this.waiting.push(message);
    this.waitingBytes += costOf(message);
    this.pump();
  }

  /** Handles the source's PUBREL. It does not wait behind messages, because it frees a place for them. */
  onRelease(packetId: number): void {
    const { target } = this;
    if (target === undefined) this.earlyReleases.add(packetId);
    else if (this.completedHere.delete(packetId) || target.qosMax < 2)
      this.source.send(encodeAck(PUBCOMP, packetId));
    else {
      this.inflight.set(packetId, null);
      target.client.send(encodeAck(PUBREL, packetId));
    }
  }

  /** Handles the target's PUBACK, PUBREC or PUBCOMP. */
  onAck(type: number, packetId: number, reasonCode: number): void {
    const { context, source, inflight } = this;
    const message = inflight.get(packetId);
    if (type === PUBCOMP) {
      context.unreleased.delete(packetId);
      if (!context.orphans.delete(packetId) && message === null) {
        inflight.delete(packetId);
        source.send(encodeAck(PUBCOMP, packetId));
      }
    } else if (message) {
      // A refused message must not be sent again [MQTT-4.4.0-2].
      const isRefused = reasonCode >= 0x80;
      if (isRefused) context.onDropped('refused', message.topic, reasonCode);
      else context.counts.forwarded++;
      if (type === PUBREC && !isRefused) source.send(encodeAck(PUBREC, packetId));
      else {
        inflight.delete(packetId);
        context.unreleased.delete(packetId);
        this.finish(message);
      }
    }
    this.pump();
  }

  /** Passes waiting messages on, in order, while the target has room for them. */
  pump(): void {
    const { target, waiting } = this;
    if (target === undefined || this.context.orphans.size > 0) return;
    for (let message = waiting.at(0); message !== undefined; message = waiting.at(0)) {
      if (target.client.stream.pendingBytes > PENDING_BYTES_MAX) return;
      if (message.qos > 0 && this.inflight.size >= target.receiveMax) return;
      waiting.shift();
      this.waitingBytes -= costOf(message);
      // Some brokers of MQTT 3.1.1 repeat a message within a connection.
      if (message.qos === 0 || !this.inflight.has(message.packetId)) this.forward(message, target);
    }
  }

  private forward(message: Message, target: Target): void {
    const { context } = this;
    const mapping = context.topics.map(message.topic);
    if (mapping === null) return this.drop('unmapped', message);
    const qos = Math.min(message.qos, target.qosMax);
    const retain = mapping.keepsRetain && target.retainAvailable ? message.retain : 0;
    const mapped = { ...message, topic: mapping.topic, qos, retain };
    const packet = encodePublish(target.client.version, mapped, target.packetBytesMax);
    if (packet === undefined) return this.drop('too_large', message);
    target.client.send(packet);
    if (qos === 2) context.unreleased.add(message.packetId);
    if (qos > 0) return void this.inflight.set(message.packetId, message);
    context.counts.forwarded++;
    this.finish(message);
  }

  private drop(reason: BridgeDrop, message: Message): void {
    this.context.onDropped(reason, message.topic);
    this.finish(message);
  }

  /** Acknowledges a message to the source, when the target has nothing more to do with it. */
  private finish({ qos, packetId }: Message): void {
    if (qos === 2) this.completedHere.add(packetId);
    if (qos > 0) this.source.send(encodeAck(qos === 1 ? PUBACK : PUBREC, packetId));
  }
}
