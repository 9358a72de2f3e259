import { DROP_TEXTS, type DropReason } from '../../../common/contract/drops.js';
import { TEXT_LENGTH_MAX, type ThreadTrace, type TraceBatch } from '../../../common/contract/trace.js';
import { CONNECT, type ConnectPacket, type ControlPacket } from '../../codec/codec.js';
import type { PublishView } from '../../codec/publish-view.js';
import type { Connection } from '../connection/connection.js';
import { BatchParts } from '../message/batch.js';
import type { Publication } from '../message/publication.js';
import type { Topic } from '../message/topic.js';
import type { Turns } from '../thread/turns.js';
import { PACKET_NAMES, publishText, receivedText, subscriptionText } from './packet-text.js';
import { type Client, type ConnectedClient, type EventFields, Trace, type TracedSocket } from './trace.js';

const PAYLOAD_BYTES_MAX = 1_024;

/** The fields that a received packet and a message inside the shard have in common. */
export type MessageBytes = Pick<Publication, 'qos' | 'buffer' | 'payloadStart' | 'payloadEnd'> & {
  readonly retain: boolean | number;
};

/** Runs the traces of one mqtt thread. It builds an event only if a trace selects it and has a token for it. */
export class Tracer {
  /** Keeps a copy of a payload that its event cuts off. Returns its id, or undefined if there is no room. */
  keepPayload: ((tenant: string, topic: string, payload: Buffer) => string | undefined) | undefined;
  private readonly turns: Turns;
  private readonly report: (batch: TraceBatch) => void;
  private readonly parts = new BatchParts();
  private traces: readonly Trace[] = [];
  /** The traces that select more than the messages that enter the broker. */
  private whole: readonly Trace[] = [];
  private others: readonly Trace[] = [];
  private decoding: readonly Trace[] = [];

  constructor(turns: Turns, report: (batch: TraceBatch) => void) {
    this.turns = turns;
    this.report = report;
  }

  /** Replaces the traces. Those that ran before keep their state. */
  set(specs: readonly ThreadTrace[]): void {
    const before = this.traces;
    this.traces = specs.map(
      spec => before.find(trace => trace.spec.id === spec.id) ?? new Trace(spec, this.turns.monotonicMs()),
    );
    this.whole = this.traces.filter(({ spec }) => spec.packets === 'all');
    this.others = this.traces.filter(({ spec }) => spec.packets !== 'all');
    this.decoding = this.traces.filter(({ sparkplug }) => sparkplug !== undefined);
    for (const trace of this.traces)
      if (!before.includes(trace)) this.report({ id: trace.spec.id, events: [] });
  }

  tick(): void {
    const { turns } = this;
    for (const trace of this.traces) {
      const events = trace.drain(turns.monotonicMs(), turns.clusterMs());
      if (events.length > 0) this.report({ id: trace.spec.id, events });
    }
  }

  /**
   * Traces a client's PUBLISH. Returns whether any trace took it. A trace of the messages that enter the broker gets it
   * only when it is accepted, and any other as soon as it is received.
   */
  publish(
    { identity, connection: { socket } }: ConnectedClient,
    view: PublishView,
    topic: Topic,
    stage: 'received' | 'accepted',
  ): boolean {
    let isTraced = stage === 'accepted' && this.reportBirth(identity.tenant, topic.name, view);
    for (const trace of stage === 'received' ? this.whole : this.others) {
      if (!trace.selects(identity, socket, topic.topicBytes) || !trace.takeFor(topic.name)) continue;
      const properties = view.forwardedBuffer.subarray(view.forwardedStart, view.forwardedEnd);
      const detail = publishText(view.packetId, view.dup, view.messageExpirySeconds, properties);
      const fields = messageFields('in', topic.topicBytes, view, detail);
      this.addEntering(trace, identity, socket, fields, view);
      isTraced = true;
    }
    return isTraced;
  }

  /** Traces a message that enters the broker without a PUBLISH packet. */
  published(client: Client, message: Publication, detail: string): void {
    const { topicBytes } = message;
    if (this.decoding.length > 0) this.reportBirth(client.tenant!, topicBytes.toString(), message);
    for (const trace of this.traces) {
      if (!trace.selects(client, undefined, topicBytes) || !trace.takeFor(topicBytes.toString())) continue;
      const fields = messageFields('in', topicBytes, message, detail);
      this.addEntering(trace, client, undefined, fields, message);
    }
  }

  private addEntering(
    trace: Trace,
    client: Client,
    socket: TracedSocket | undefined,
    fields: EventFields,
    message: MessageBytes,
  ): void {
    const { buffer, payloadStart, payloadEnd } = message;
    const topic = fields.topic!.slice(0, TEXT_LENGTH_MAX);
    const payloadId =
      trace.spec.keepsPayloads && payloadEnd - payloadStart > PAYLOAD_BYTES_MAX
        ? this.keepPayload?.(client.tenant!, topic, buffer.subarray(payloadStart, payloadEnd))
        : undefined;
    const named = payloadId === undefined ? fields : { ...fields, payloadId };
    this.add(trace, client, socket, withPayload(trace, named, message, this.turns.clusterMs()));
  }

  /** Returns whether the topic may be one of births, which must not hide in a batch. */
  private reportBirth(tenant: string, topic: string, message: MessageBytes): boolean {
    if (this.decoding.length === 0 || !topic.includes('BIRTH/')) return false;
    for (const trace of this.decoding) trace.addBirth(this.turns.clusterMs(), tenant, topic, message);
    return true;
  }

  publishSent(
    { identity, socket }: Connection,
    message: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
  ): void {
    if (identity === null) return;
    for (const trace of this.whole) {
      if (!message.isMixed && !trace.selects(identity, socket, message.topicBytes)) continue;
      for (const part of this.partsOf(message)) {
        if (message.isMixed && !trace.selects(identity, socket, part.topicBytes)) continue;
        if (!trace.take()) break;
        const properties = part.properties.subarray(part.propertiesStart, part.propertiesEnd);
        const expiry = part.remainingSeconds(this.turns.clusterMs());
        const detail = publishText(part === message ? packetId : part.packetId, dup, expiry, properties);
        const plain = messageFields('out', part.topicBytes, part, detail);
        const fields = withPayload(trace, plain, part, part.publishedAtMs);
        this.add(trace, identity, socket, { ...fields, qos, retain: retain === 1 });
      }
    }
  }

  dropped(client: Client, socket: TracedSocket | undefined, message: Publication, reason: DropReason): void {
    for (const trace of this.whole) {
      if (!message.isMixed && !trace.selects(client, socket, message.topicBytes)) continue;
      for (const part of this.partsOf(message)) {
        if (message.isMixed && !trace.selects(client, socket, part.topicBytes)) continue;
        if (!trace.take()) break;
        const fields = { ...messageFields('dropped', part.topicBytes, part, DROP_TEXTS[reason]), reason };
        this.add(trace, client, socket, withPayload(trace, fields, part, part.publishedAtMs));
      }
    }
  }

  private *partsOf(message: Publication): Iterable<Publication> {
    for (let part = this.parts.first(message); part !== null; part = this.parts.next()) yield part;
  }

  packetReceived(connection: Connection, client: Client, packet: ControlPacket): void {
    if (this.whole.length === 0) return;
    const { socket } = connection;
    if (packet.kind === 'subscribe')
      for (const request of packet.subscriptions) {
        const detail = subscriptionText(packet.packetId, packet.subscriptionId, request);
        const { filter: topic, qos } = request;
        this.filterEvent(client, socket, { kind: 'in', packet: 'SUBSCRIBE', topic, qos, detail });
      }
    else if (packet.kind === 'unsubscribe')
      for (const topic of packet.filters) {
        const detail = `packet id ${packet.packetId}`;
        this.filterEvent(client, socket, { kind: 'in', packet: 'UNSUBSCRIBE', topic, detail });
      }
    else {
      const name = packet.kind === 'unsupported-version' ? 'CONNECT' : packet.kind.toUpperCase();
      const sender = packet.kind === 'connect' ? { tenant: undefined, clientId: packet.clientId } : client;
      this.event(sender, socket, undefined, () => ({
        kind: 'in',
        packet: name,
        detail: receivedText(packet),
      }));
    }
  }

  /** Shows the CONNECT to the traces that could not see it while its tenant was unknown. */
  authenticated(client: Client, socket: TracedSocket, packet: ConnectPacket): void {
    for (const trace of this.whole)
      if (!trace.spec.seesAllTenants && trace.selects(client, socket, undefined) && trace.take())
        this.add(trace, client, socket, {
          kind: 'in',
          packet: PACKET_NAMES[CONNECT],
          detail: receivedText(packet),
        });
  }

  /** Traces any other event. `topic` is undefined if it concerns no message. */
  event(client: Client, socket: TracedSocket, topic: Buffer | undefined, fieldsOf: () => EventFields): void {
    for (const trace of this.whole)
      if (trace.selects(client, socket, topic) && trace.take()) this.add(trace, client, socket, fieldsOf());
  }

  /** Traces an event whose `topic` is the filter of a subscription. */
  filterEvent(client: Client, socket: TracedSocket, fields: EventFields & { readonly topic: string }): void {
    for (const trace of this.whole)
      if (trace.selectsFilter(client, socket, fields.topic) && trace.take())
        this.add(trace, client, socket, fields);
  }

  private add(trace: Trace, client: Client, socket: TracedSocket | undefined, fields: EventFields): void {
    trace.add(this.turns.clusterMs(), client, socket, fields);
  }
}

/** Adds the whole payload of a Sparkplug message, if the trace decodes those. */
function withPayload(trace: Trace, fields: EventFields, message: MessageBytes, atMs: number): EventFields {
  const whole = trace.sparkplug?.of(fields.topic!, message, atMs);
  return whole === undefined ? fields : { ...fields, whole };
}

export function messageFields(
  kind: EventFields['kind'],
  topic: Buffer,
  { qos, retain, buffer, payloadStart, payloadEnd }: MessageBytes,
  detail: string,
): EventFields {
  return {
    kind,
    packet: 'PUBLISH',
    topic: topic.toString(),
    qos,
    retain: Boolean(retain),
    payloadBytes: payloadEnd - payloadStart,
    payloadBase64: buffer.toString(
      'base64',
      payloadStart,
      Math.min(payloadEnd, payloadStart + PAYLOAD_BYTES_MAX),
    ),
    detail,
  };
}
