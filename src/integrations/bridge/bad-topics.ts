import type { MonotonicClock } from '../../common/base/env.js';
import { hashOfPayload, type Message } from '../connector/packets.js';

/** A topic is blocked after this many poison messages in a row, depending on whether the broker accepts other messages. */
const POISONS = { amongAccepted: 2, alone: 4 };
/** The wait before a blocked topic is tried again doubles between these times. */
const RETRY_MS_MIN = 10_000;
const RETRY_MS_MAX = 300_000;
/** Each failed retry costs a connection, so those of all topics together keep this distance. */
const RETRY_GAP_MS = 30_000;
/** No broker limits messages to less than this, so smaller sizes do not differ. */
const BYTES_MIN = 1024;
const TOPICS_MAX = 10_000;
const KEY_BYTES_MAX = 200;

/** The poison messages of a topic. A message with a lower QoS, size or retain flag than all of them may still pass. */
interface Poisons {
  readonly count: number;
  readonly qos: number;
  readonly retain: number;
  readonly bytes: number;
  /** The time between the last of them and the close. */
  readonly delayMs: number;
  retryDueMs: number;
}

interface BadTopic {
  /** The number of messages that the broker had accepted when the topic first failed. */
  readonly acceptedBefore: number;
  poisons?: Poisons;
}

/**
 * Remembers the topics whose messages the receiving broker does not take. That tells a bad topic from a broker that takes
 * nothing, and spares the further messages of a topic that closes the connection their trials (suspects.ts).
 */
export class BadTopics {
  private readonly clock: MonotonicClock;
  private readonly topics = new Map<string, BadTopic>();
  private accepted = 0;
  private retryDueMs = 0;

  constructor(clock: MonotonicClock) {
    this.clock = clock;
  }

  /** Notes a successful acknowledgement. */
  onAccepted(message: Message): void {
    this.accepted++;
    const topic = this.find(message);
    if (topic !== undefined && topic.poisons === undefined) this.topics.delete(keyOf(message));
  }

  /** Notes that the broker has kept the connection after a message. */
  onConfirmed(message: Message): void {
    const poisons = this.find(message)?.poisons;
    if (poisons === undefined || !resembles(message, poisons)) return;
    this.topics.delete(keyOf(message));
    this.retryDueMs = 0;
  }

  /** Notes a message that is given up. The result tells whether the broker has accepted others since its topic began to fail. */
  onGivenUp(message: Message): () => boolean {
    const { acceptedBefore } = this.add(message);
    return () => this.accepted > acceptedBefore;
  }

  onPoison(message: Message, delayMs: number): void {
    const topic = this.add(message);
    const own = { qos: message.qos, retain: message.retain, bytes: bytesOf(message) };
    const { count, qos, retain, bytes } = topic.poisons ?? { count: 0, ...own };
    topic.poisons = {
      count: count + 1,
      qos: Math.min(qos, own.qos),
      retain: Math.min(retain, own.retain),
      bytes: Math.min(bytes, own.bytes),
      delayMs,
      retryDueMs: this.clock.monotonicMs() + Math.min(RETRY_MS_MIN * 2 ** (count - 1), RETRY_MS_MAX),
    };
  }

  /** Returns whether a message is taken to be poison without a trial. */
  blocks(message: Message): boolean {
    const topic = this.find(message);
    if (topic?.poisons === undefined || !resembles(message, topic.poisons)) return false;
    return topic.poisons.count >= POISONS[this.accepted > topic.acceptedBefore ? 'amongAccepted' : 'alone'];
  }

  /**
   * Lets a blocked message be tried if that is due, and then returns the usual delay of the close. A dead letter that is
   * sent again does not wait for its topic's turn, because the broker may have been repaired.
   */
  beginRetry(message: Message): number | undefined {
    const poisons = this.find(message)!.poisons!;
    const nowMs = this.clock.monotonicMs();
    if (nowMs < this.retryDueMs || (nowMs < poisons.retryDueMs && message.resent === undefined))
      return undefined;
    this.retryDueMs = nowMs + RETRY_GAP_MS;
    return poisons.delayMs;
  }

  private find(message: Message): BadTopic | undefined {
    return this.topics.size === 0 ? undefined : this.topics.get(keyOf(message));
  }

  /** The topic that has not failed for the longest time makes room. */
  private add(message: Message): BadTopic {
    const { topics } = this;
    const key = keyOf(message);
    const topic = topics.get(key) ?? { acceptedBefore: this.accepted };
    topics.delete(key);
    if (topics.size >= TOPICS_MAX) topics.delete(topics.keys().next().value!);
    topics.set(key, topic);
    return topic;
  }
}

function resembles(message: Message, { qos, retain, bytes }: Poisons): boolean {
  return message.qos >= qos && message.retain >= retain && bytesOf(message) >= bytes;
}

export function bytesOf({ payload, properties }: Message): number {
  return Math.max(payload.length + properties.length, BYTES_MIN);
}

/** A hash stands for the rest of a long topic. */
function keyOf({ topic }: Message): string {
  return `${hashOfPayload({ payload: topic })} ${topic.toString('latin1', 0, KEY_BYTES_MAX)}`;
}
