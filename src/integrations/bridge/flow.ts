import { PUBACK, PUBCOMP, PUBREC, PUBREL, REASON } from '../../broker/codec/codec.js';
import type { ClusterClock } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import type { BridgeDrop, FlowCounts, Skipped, Stuck } from '../../common/contract/bridges.js';
import type { Client, Loss } from '../connector/client.js';
import { type Direction, SKIP_REASON } from '../connector/connector.js';
import type { IfNoRoom, LetterResult } from '../connector/letter-writer.js';
import { type Connack, encodeAck, encodePublish, type Message, reasonText } from '../connector/packets.js';
import { PROBLEM_LENGTH_MAX } from '../connector/reporter.js';
import { canWait, HeldTopics, topicKeyOf } from './held-topics.js';
import type { Suspects } from './suspects.js';
import { type Mapping, OWN_TOPIC, type TopicMap } from './topic-map.js';

/** `outdated` passes a message on without its retain flag, and `wait` holds the flow until the next `pump`. */
export type Verdict = 'pass' | 'outdated' | 'drop' | 'wait';

/** Follows the messages of one direction that have the retain flag (retained-sync.ts). */
export interface RetainedWatcher {
  /** True if QoS 0 messages should be confirmed at once, and not only by the pings that are sent anyway. */
  readonly isImpatient: boolean;
  /** Decides about a message that is next in the flow. */
  judge(message: Message, mapping: Mapping): Verdict;
  /** Called for each message that was judged `pass`, when the flow is done with it or the connection has ended. */
  onSettled(message: Message, mapping: Mapping, isConfirmed: boolean): void;
}

/** The parts of one direction that outlive its connections. */
export interface FlowContext {
  readonly direction: Direction;
  readonly clock: ClusterClock;
  readonly topics: TopicMap;
  readonly counts: FlowCounts;
  readonly suspects: Suspects;
  readonly retained: RetainedWatcher;
  /** The fate of a message whose data is bad, if its dead letter has no room. All other messages wait. */
  readonly ifBadHasNoRoom: 'drop' | 'wait';
  /** The packet ids of the QoS 2 messages that were passed on and are not completed. */
  readonly unreleased: Set<number>;
  /** The ids that the target may hold and the source will not release. The target would take a new message with one for a repetition. */
  readonly orphans: Set<number>;
  onDropped(reason: BridgeDrop, topic: Buffer, detail?: string): void;
  /** Makes a dead letter. Calls `done`, possibly at once, unless the connections end first. */
  keep(message: Message, reason: string, done: (result: LetterResult) => void, ifNoRoom: IfNoRoom): void;
  /** Gives an incoming dead letter, which has come through the outgoing queue, to the incoming flow. */
  turnBack(letter: Message): void;
}

/** The broker that receives a flow's messages, with its limits. */
export interface Target
  extends Pick<Connack, 'receiveMax' | 'qosMax' | 'retainAvailable' | 'packetBytesMax'> {
  readonly client: Client;
}

/** A message that the target has not confirmed yet. */
interface Sent {
  readonly message: Message;
  /** Set if the flow's RetainedWatcher follows the message. */
  readonly watched: Mapping | undefined;
  /** The number of pings before the message. At QoS 0, the response to the next one confirms it. */
  readonly pings: number;
}

/** A flow is full when its waiting messages have this many bytes, each counted with the overhead of its objects. */
const WAITING_BYTES_MAX = 16 * 1024 * 1024;
const MESSAGE_BYTES = 512;
/** The bound of the waiting and the unacknowledged messages together. QoS 0 messages alone do not reach it. */
const HELD_BYTES_MAX = 2 * WAITING_BYTES_MAX;
/** No message is written to a stream that has this many bytes pending. */
const PENDING_BYTES_MAX = 1024 * 1024;
/** The flow pings when unconfirmed QoS 0 messages have this many bytes, and stops at `WAITING_BYTES_MAX`. */
const UNCONFIRMED_BYTES_PER_PING = 1024 * 1024;
const PACKET_IDS = 0xffff;
/** The search for a free packet id begins at this many places in turn. */
const OWN_IDS = 1_024;

const LETTER_REASONS: Partial<Record<BridgeDrop, string>> = {
  too_large: "the message exceeds the other broker's maximum packet size, or the bridge's packetBytesMax",
  poison: 'the broker closes the connection when it receives a message of this topic',
  unmapped: "no entry of the bridge's topics maps the topic",
};

/** These refusals say that the data is bad. */
const DATA_ERRORS: readonly number[] = [REASON.topicNameInvalid, REASON.payloadFormatInvalid];
/** These say nothing about the message, so it is sent again. */
const FAILURES: readonly number[] = [
  REASON.unspecifiedError,
  REASON.implementationSpecificError,
  REASON.packetIdentifierInUse,
];

const costOf = ({ topic, properties, payload }: Message) =>
  MESSAGE_BYTES + topic.length + properties.length + payload.length;

/** Returns whether a broker's queue has the message until the bridge acknowledges it. */
const isQueued = ({ packetId, origin }: Message) => packetId !== 0 || origin === 'letter';

/**
 * One direction of a bridge, for the lifetime of one pair of connections. A message keeps its packet id, and each step
 * of its acknowledgement is passed between the two brokers (bridge.ts). The bridge's own messages get a free id.
 */
export class Flow {
  private readonly context: FlowContext;
  private readonly source: Client;
  /** Undefined until both connections are ready. */
  target: Target | undefined;
  private readonly waiting = new Fifo<Message>();
  private readonly held = new HeldTopics();
  /** The bytes of the waiting and the held messages. */
  waitingBytes = 0;
  /** The messages that the target has not finished, by packet id. An id has null from the target's PUBREC on. */
  private readonly inflight = new Map<number, Sent | null>();
  /** The bytes of those messages, and of the ones in `keeping`. */
  private inflightBytes = 0;
  /** The messages whose dead letters are being stored. */
  private readonly keeping = new Set<Message>();
  /** Set while a message keeps its place until its dead letter turns out to have room. Nothing is sent meanwhile. */
  private onLetterTried: ((result: Skipped['result']) => void) | undefined;
  /** The QoS 0 messages whose arrival matters, because they are retained or `Suspects` follows them. */
  private readonly unconfirmed = new Fifo<Sent>();
  private unconfirmedBytes = 0;
  /** The ids whose PUBREL came before the start. */
  private readonly earlyReleases = new Set<number>();
  /** The ids of QoS 2 messages that the target does not hold, so that the flow completes them itself. */
  private readonly completedHere = new Set<number>();
  private lastSourceId = 0;
  private ownIds = 0;

  constructor(context: FlowContext, source: Client) {
    this.context = context;
    this.source = source;
  }

  get isFull(): boolean {
    return this.waitingBytes > WAITING_BYTES_MAX;
  }

  get holdsEnough(): boolean {
    return this.waitingBytes + this.inflightBytes > HELD_BYTES_MAX;
  }

  get isStarted(): boolean {
    return this.target !== undefined;
  }

  get stuck(): Stuck | undefined {
    const { oldest } = this;
    const reason = oldest && this.context.suspects.reasonOf(oldest);
    return reason === undefined
      ? undefined
      : { topic: oldest!.topic.toString('utf8', 0, PROBLEM_LENGTH_MAX), reason };
  }

  private get oldest(): Message | undefined {
    const sent = this.inflight.values().flatMap(one => (one === null ? [] : [one.message]));
    return this.held.oldest ?? sent.find(isQueued) ?? this.waiting.toArray().find(isQueued);
  }

  /** Makes a dead letter of the oldest message at an operator's request. Returns undefined if there is none. */
  skip(): Promise<Skipped> | undefined {
    const { oldest } = this;
    if (oldest === undefined) return undefined;
    const topic = oldest.topic.toString();
    if (this.onLetterTried !== undefined) return Promise.resolve({ topic, result: 'interrupted' });
    return new Promise(resolve => this.tryLetter(oldest, SKIP_REASON, result => resolve({ topic, result })));
  }

  /** Returns whether a new message would have to wait although the flow is started. */
  isBusy(qos: number): boolean {
    return this.waiting.length > 0 || (qos > 0 && this.isWindowFull);
  }

  /** The local session bounds the messages that are being kept, but the other broker may not. */
  private get isWindowFull(): boolean {
    const keptCount = this.context.direction === 'in' ? this.keeping.size : 0;
    return this.inflight.size + keptCount >= this.target!.receiveMax;
  }

  onSourceConnected({ sessionPresent }: Connack): void {
    const { unreleased, orphans } = this.context;
    if (!sessionPresent) for (const packetId of unreleased) orphans.add(packetId);
  }

  start(target: Target): void {
    const { orphans, suspects } = this.context;
    this.target = target;
    suspects.onConnected(target.client.keepAlive);
    if (target.qosMax < 2) orphans.clear();
    for (const packetId of orphans) target.client.send(encodeAck(PUBREL, packetId));
    for (const packetId of this.earlyReleases) this.onRelease(packetId);
    this.earlyReleases.clear();
    this.pump();
  }

  /** Returns a packet id that is not in use at the target, and that the source's ids will not reach soon. */
  readonly freeId = (): number => {
    const { inflight, context, target } = this;
    let packetId = this.lastSourceId + (PACKET_IDS >> 1) + (this.ownIds++ % OWN_IDS);
    for (let left = PACKET_IDS; left > 0; left--) {
      packetId = (packetId % PACKET_IDS) + 1;
      const isUsed =
        inflight.has(packetId) || context.unreleased.has(packetId) || context.orphans.has(packetId);
      if (!isUsed && !target?.client.hasRequest(packetId)) break;
    }
    return packetId;
  };

  onMessage(message: Message): void {
    if (message.packetId !== 0) this.lastSourceId = message.packetId;
    this.waiting.push(message);
    this.waitingBytes += costOf(message);
    this.pump();
  }

  /** Handles the source's PUBREL. It does not wait behind messages, because it frees a place for them. */
  onRelease(packetId: number): void {
    const { target } = this;
    if (this.completedHere.delete(packetId) || (target !== undefined && target.qosMax < 2))
      this.source.send(encodeAck(PUBCOMP, packetId));
    else if (target === undefined) this.earlyReleases.add(packetId);
    else {
      const sent = this.inflight.get(packetId);
      if (sent) this.inflightBytes -= costOf(sent.message);
      this.inflight.set(packetId, null);
      target.client.send(encodeAck(PUBREL, packetId));
    }
  }

  /** Handles the target's PUBACK, PUBREC or PUBCOMP. */
  onAck(type: number, packetId: number, reasonCode: number, isExplained: boolean): void {
    const { context, source, inflight } = this;
    const sent = inflight.get(packetId);
    if (type === PUBCOMP) {
      context.unreleased.delete(packetId);
      if (!context.orphans.delete(packetId) && sent === null) {
        inflight.delete(packetId);
        source.send(encodeAck(PUBCOMP, packetId));
      }
    } else if (sent) {
      const { message } = sent;
      this.inflightBytes -= costOf(message);
      const isRefused = reasonCode >= 0x80;
      if (!isRefused) this.count(message);
      if (type === PUBREC && !isRefused) {
        inflight.set(packetId, null);
        source.send(encodeAck(PUBREC, packetId));
      } else {
        inflight.delete(packetId);
        context.unreleased.delete(packetId);
        if (isRefused) this.onRefused(sent, reasonCode, isExplained);
        else this.finish(message);
      }
      if (!isRefused) this.confirm(sent, true);
    }
    this.pump();
  }

  /** A refusal ends the delivery [MQTT-4.4.0-2], so a message that is held goes out as a new one. */
  private onRefused(sent: Sent, reasonCode: number, isExplained: boolean): void {
    const { context } = this;
    const { message } = sent;
    const reason = `the broker refuses the message: ${reasonText(reasonCode)}`;
    // Unless ShoalMQ names a quota, it has counted a drop at a full queue, and its other subscribers have the message.
    const isQuota = reasonCode === REASON.quotaExceeded;
    const isFailure = FAILURES.includes(reasonCode) || (isQuota && isExplained);
    if (isFailure && context.direction === 'out' && isQueued(message)) {
      context.suspects.onRefused(message, reason);
      return this.hold(message, true);
    }
    if (!isQueued(message) || (context.direction === 'in' && isQuota && !isExplained)) {
      context.onDropped('refused', message.topic, reasonText(reasonCode));
      this.finish(message);
    } else this.keep(message, reason, DATA_ERRORS.includes(reasonCode) ? context.ifBadHasNoRoom : 'wait');
    this.confirm(sent, false);
  }

  private hold(message: Message, wasSent: boolean): void {
    this.held.add(message, wasSent);
    this.waitingBytes += costOf(message);
    this.context.suspects.onHeld(message);
  }

  /** Handles the target's PINGRESP, which confirms the QoS 0 messages before its ping. */
  onPingresp(): void {
    const { unconfirmed, target } = this;
    while (unconfirmed.length > 0 && unconfirmed.at(0)!.pings < target!.client.keepAlive.responded) {
      const sent = unconfirmed.shift()!;
      this.unconfirmedBytes -= costOf(sent.message);
      this.confirm(sent, true);
    }
    this.pump();
  }

  tick(): void {
    if (this.target === undefined) return;
    const { suspects, retained } = this.context;
    suspects.tick();
    this.waiting.prepend(this.held.release(first => !suspects.blocks(first) && !this.hasInFlight(first)));
    this.pump();
    const isImpatient = retained.isImpatient || suspects.followsQos0;
    if (this.unconfirmed.length > 0 && isImpatient) this.pingUnlessPinged();
  }

  /** Notes that the target's connection is lost. Returns the message that has failed a trial thereby, if any. */
  onTargetLost({ reason, mayBeAboutMessage = false }: Loss): Message | undefined {
    const unconfirmed = this.allSent().map(({ message }) => message);
    return this.context.suspects.onLost(reason, mayBeAboutMessage && this.isStarted, unconfirmed);
  }

  /** Ends the flow. The source sends the QoS 1 and 2 messages again, and the waiting QoS 0 messages are lost. */
  close(): void {
    const { context } = this;
    this.keeping.clear();
    this.endLetterTrial('interrupted');
    for (const { message, watched } of this.allSent())
      if (watched !== undefined) context.retained.onSettled(message, watched, false);
    for (const { qos, origin, topic } of this.waiting.takeAll())
      if (qos === 0 && origin === undefined) context.onDropped('offline', topic);
  }

  /** Passes waiting messages on, in order, while the target has room for them. */
  pump(): void {
    const { target, waiting, inflight, context } = this;
    if (target === undefined) return;
    for (let message = waiting.at(0); message !== undefined; message = waiting.at(0)) {
      if (context.orphans.size > 0 || context.suspects.isInTrial || this.onLetterTried !== undefined) return;
      if (target.client.stream.pendingBytes > PENDING_BYTES_MAX) return;
      if (this.unconfirmedBytes > WAITING_BYTES_MAX) return this.pingUnlessPinged();
      if (message.qos > 0 && this.isWindowFull) return;
      const other = message.packetId === 0 ? undefined : inflight.get(message.packetId);
      if (other?.message.origin !== undefined) return;
      // Some brokers of MQTT 3.1.1 repeat a message within a connection.
      const isNew = other === undefined && !this.isKeeping(message) && !this.held.repeats(message);
      if (isNew && !this.handle(message, target)) return;
      waiting.shift();
      this.waitingBytes -= costOf(message);
    }
  }

  /** Acknowledges a message to the source without passing it on. It becomes a dead letter, or is counted as dropped. */
  drop(reason: BridgeDrop, message: Message, detail?: string): void {
    const { context } = this;
    if (this.needsLetter(reason, message))
      this.keep(message, LETTER_REASONS[reason]!, reason === 'unmapped' ? 'wait' : context.ifBadHasNoRoom);
    else {
      context.onDropped(reason, message.topic, detail);
      this.finish(message);
    }
    if (message.dup === 1) this.releaseId(message);
  }

  /** Frees the packet id of a QoS 2 message that is given up, and that the target may have got. */
  private releaseId({ qos, packetId }: Message): void {
    const { context, target } = this;
    if (qos < 2 || packetId === 0) return;
    if ((target?.qosMax ?? 2) < 2) return void context.unreleased.delete(packetId);
    context.orphans.add(packetId);
    target?.client.send(encodeAck(PUBREL, packetId));
  }

  private needsLetter(reason: BridgeDrop, message: Message): boolean {
    const { direction, topics } = this.context;
    if (!isQueued(message)) return false;
    // An incoming message that is too large may have been cut off.
    if (reason === 'too_large') return direction === 'out' || message.origin === 'letter';
    if (reason !== 'unmapped') return reason === 'poison';
    // The queue can have messages that the bridge has collected under earlier settings.
    return direction === 'out' && (message.resent !== undefined || !topics.selects(message.topic));
  }

  /** Acknowledges a message to the source when its dead letter is stored or dropped. */
  private keep(message: Message, reason: string, ifNoRoom: 'drop' | 'wait'): void {
    const { keeping, context } = this;
    keeping.add(message);
    this.inflightBytes += costOf(message);
    let isLater = false;
    const done = (result: LetterResult) => {
      if (!keeping.delete(message)) return;
      this.inflightBytes -= costOf(message);
      context.onDropped(result === 'kept' ? 'dead_letter' : 'refused', message.topic, reason);
      this.finish(message);
      if (isLater) this.pump();
    };
    context.keep(message, reason, done, ifNoRoom);
    isLater = true;
  }

  /** Makes a dead letter if that has room. The message keeps its place until then. The next `tick` goes on. */
  private tryLetter(message: Message, reason: string, onEnd: (result: Skipped['result']) => void): void {
    const { context } = this;
    const done = (result: LetterResult) => {
      if (this.onLetterTried !== onEnd) return;
      if (result === 'kept') {
        context.onDropped('dead_letter', message.topic, reason);
        this.remove(message);
      }
      const isReplayed = context.direction === 'in' && message.retain === 1;
      context.suspects.onTriedLetter(message, result === 'kept', isReplayed);
      this.endLetterTrial(result === 'kept' ? result : 'no-room');
    };
    this.onLetterTried = onEnd;
    context.keep(message, reason, done, 'return');
  }

  private endLetterTrial(result: Skipped['result']): void {
    this.onLetterTried?.(result);
    this.onLetterTried = undefined;
  }

  /** Acknowledges a message wherever it is, unless the target has finished it meanwhile. */
  private remove(message: Message): void {
    const { context, waiting, inflight } = this;
    const all = [...this.held.release(() => true), ...waiting.takeAll()];
    waiting.prepend(all.filter(other => other !== message));
    const [packetId] = inflight.entries().find(([, sent]) => sent?.message === message) ?? [];
    if (packetId !== undefined) {
      inflight.delete(packetId);
      this.inflightBytes -= costOf(message);
    } else if (waiting.length < all.length) this.waitingBytes -= costOf(message);
    else return;
    this.finish(message);
    if (message.dup === 1 || packetId !== undefined) this.releaseId(message);
    // A pass would otherwise send the retained message again.
    const mapping = message.retain === 1 && context.topics.map(message.topic);
    if (mapping && context.retained.judge(message, mapping) === 'pass')
      context.retained.onSettled(message, mapping, true);
  }

  private isKeeping({ packetId }: Message): boolean {
    if (this.keeping.size === 0 || packetId === 0) return false;
    return [...this.keeping].some(one => one.packetId === packetId);
  }

  /** Lets the incoming flow publish a dead letter. It stays in the outgoing queue until that is done. */
  private turnBack(letter: Message): void {
    const acknowledge = () => {
      this.inflightBytes -= costOf(letter);
      this.finish(letter);
    };
    this.inflightBytes += costOf(letter);
    this.context.turnBack({ ...letter, packetId: 0, origin: 'letter', acknowledge });
  }

  /** Sends or drops the next message. Returns false if it has to wait. */
  private handle(message: Message, target: Target): boolean {
    const { direction, topics, suspects, retained } = this.context;
    const isState = message.origin === 'state';
    const isMapped = isState || message.origin === 'letter';
    const mapping = isMapped ? { ...OWN_TOPIC, topic: message.topic } : topics.map(message.topic);
    if (message.resent === 'in' && direction === 'out') this.turnBack(message);
    else if (mapping === OWN_TOPIC) this.finish(message);
    else if (mapping === null) this.drop('unmapped', message);
    else if (this.held.has(message)) this.hold(message, false);
    else if (suspects.isOverdue(message)) {
      this.tryLetter(message, suspects.reasonOf(message)!, () => undefined);
      return false;
    } else if (suspects.blocks(message) && canWait(message)) this.hold(message, false);
    else if (suspects.mustWait(message, this.hasUnacknowledged)) return false;
    else {
      const verdict = message.retain === 1 && !isState ? retained.judge(message, mapping) : undefined;
      if (verdict === 'wait') return false;
      if (verdict !== 'drop') this.forward(message, mapping, verdict, target);
      else if (message.origin === undefined) this.drop('superseded', message);
    }
    return true;
  }

  private readonly hasUnacknowledged = (): boolean => [...this.inflight.values()].some(sent => sent !== null);

  private hasInFlight(ofTopic: Message): boolean {
    const key = topicKeyOf(ofTopic);
    return this.inflight.values().some(sent => sent !== null && topicKeyOf(sent.message) === key);
  }

  private forward(message: Message, mapping: Mapping, verdict: Verdict | undefined, target: Target): void {
    const watched = verdict === 'pass' ? mapping : undefined;
    const sent: Sent = { message, watched, pings: target.client.keepAlive.sent };
    const used = verdict === 'outdated' ? { ...mapping, keepsRetain: false } : mapping;
    const obstacle = this.context.suspects.blocks(message) ? 'poison' : this.send(sent, used, target);
    if (obstacle === undefined) return;
    this.drop(obstacle, message);
    if (watched !== undefined) this.context.retained.onSettled(message, watched, true);
  }

  /** Writes a message to the target. Returns the reason if that is not possible. */
  private send(sent: Sent, mapping: Mapping, target: Target): BridgeDrop | undefined {
    const { context } = this;
    const { message } = sent;
    const { client } = target;
    let { expirySeconds } = message;
    if (expirySeconds >= 0) {
      expirySeconds -= Math.floor((context.clock.monotonicMs() - message.receivedAtMs) / 1_000);
      if (expirySeconds <= 0) return 'expired';
    }
    const qos = message.leavesAtQos0 ? 0 : Math.min(message.qos, target.qosMax);
    const retain = mapping.keepsRetain && target.retainAvailable ? message.retain : 0;
    const packetId = qos > 0 && message.origin !== undefined ? this.freeId() : message.packetId;
    const { topic } = mapping;
    // Only this broker's packets are known to have the shortest encoding, which the target may demand.
    const isUnchanged =
      context.direction === 'out' &&
      client.version === 5 &&
      topic === message.topic &&
      qos === message.qos &&
      retain === message.retain;
    const packet =
      (isUnchanged ? message.packet : undefined) ??
      encodePublish(
        client.version,
        { ...message, topic, qos, retain, packetId, expirySeconds },
        target.packetBytesMax,
      );
    if (packet === undefined || packet.length > target.packetBytesMax) return 'too_large';
    client.publish(packet, qos);
    context.suspects.onSent(message);
    if (qos === 2) context.unreleased.add(packetId);
    if (qos > 0) {
      this.inflightBytes += costOf(message);
      return void this.inflight.set(packetId, sent);
    }
    this.count(message);
    this.finish(message);
    const { isInTrial, followsQos0 } = context.suspects;
    if (message.retain === 0 && !isInTrial && !(followsQos0 && !canWait(message))) return undefined;
    this.unconfirmed.push(sent);
    this.unconfirmedBytes += costOf(message);
    if (isInTrial) client.keepAlive.ping();
    else if (this.unconfirmedBytes > UNCONFIRMED_BYTES_PER_PING) this.pingUnlessPinged();
    return undefined;
  }

  private pingUnlessPinged(): void {
    const { keepAlive } = this.target!.client;
    if (keepAlive.responded === keepAlive.sent) keepAlive.ping();
  }

  private confirm({ message, watched }: Sent, isStored: boolean): void {
    this.context.suspects.onConfirmed(message, isStored && message.origin !== 'state');
    if (watched !== undefined) this.context.retained.onSettled(message, watched, true);
  }

  private allSent(): Sent[] {
    const { unconfirmed, inflight } = this;
    const atQos0 = Array.from({ length: unconfirmed.length }, (_, at) => unconfirmed.at(at)!);
    return [...atQos0, ...inflight.values()].filter(sent => sent !== null);
  }

  private count({ origin }: Message): void {
    if (origin !== 'state') this.context.counts.forwarded++;
  }

  /** Acknowledges a message to the source, when the target has nothing more to do with it. */
  private finish({ qos, packetId, acknowledge }: Message): void {
    if (packetId === 0) return acknowledge?.();
    if (qos === 2) this.completedHere.add(packetId);
    this.source.send(encodeAck(qos === 1 ? PUBACK : PUBREC, packetId));
  }
}
