import type { OrderedSession } from './output-order.js';
import { type Lookup, PAGE_BYTES } from './retained-lookups.js';
import { type Found, qosOf } from './retained-request.js';

/** A page is large enough to keep a socket busy, and small enough to wait in memory. */
export const PAGE_MESSAGES = 128; // @tiny 1 4
/** The size after a page that was sent in shared packets, which enter no queue. */
const PLAIN_PAGE_MESSAGES = 2048; // @tiny 2 8
/** A page holds at most `queueMessagesMax` divided by this number. */
const QUEUE_DIVISOR = 4;
/** The bytes of a PUBLISH beside its topic and payload, and the least bytes that a page counts as. */
const HEAD_BYTES = 8;
const SHARED_PAGE_BYTES_MIN = 1024;
/** After the drop of a live message, the feed takes only its share for this long. */
const YIELD_MS = 500;
/** The feed's share of a link that live messages fill. Beside conflated ones it is smaller, so that their values stay fresh. */
const SHARE_DIVISOR = 2;
const CONFLATED_SHARE_DIVISOR = 4;

/**
 * Decides when a feed (retained-feed.ts) requests its next page, and how large that is. It does so when the session has
 * capacity, so the receiver sets the pace.
 *
 * If live messages leave the session no capacity, it gets the next page all the same once it has taken twice the size of
 * the last. Retained and live messages then share a slow link evenly.
 */
export class FeedPace {
  /** True while the feed only makes up for dropped messages. */
  isRepeat = false;
  /** True if the last page was sent in packets that other sessions share. */
  wasPlain = false;
  private readonly session: OrderedSession;
  private readonly messagesMax: number;
  /** The bytes that the client has taken, and its messages of QoS 1 and 2, at which the next page is due without capacity. */
  private dueAtBytes = 0;
  private dueAtMessages = 0;
  private yieldsUntilMs = 0;

  constructor(session: OrderedSession) {
    this.session = session;
    this.awaitShare([]);
    const share = Math.ceil(session.connection.policy.limits.queueMessagesMax / QUEUE_DIVISOR);
    this.messagesMax = Math.min(PAGE_MESSAGES, share);
  }

  /** A page leaves room for live messages. Powers of two let sessions with similar windows share their lookups. */
  sizeOfPage(qos: number): Pick<Lookup, 'messagesMax' | 'bytesMax'> {
    const { window, policy } = this.session.connection;
    const { connectionBufferBytesMax } = policy.limits;
    const isPlain = this.wasPlain && qos === 0 && connectionBufferBytesMax >= 4 * PAGE_BYTES;
    const bufferBytes = window?.bytes ?? (this.isRepeat ? connectionBufferBytesMax : Infinity);
    return {
      messagesMax: isPlain ? PLAIN_PAGE_MESSAGES : this.messagesMax,
      bytesMax: Math.min(PAGE_BYTES, 2 ** Math.floor(Math.log2(bufferBytes / 4))),
    };
  }

  /** Limits the feed to its share for a while, because it may take the room of the live messages. */
  onLiveDropped(): void {
    this.yieldsUntilMs = this.session.turns.clusterMs() + YIELD_MS;
  }

  /** Returns whether the next page may be requested. */
  hasTurn(qos: number): boolean {
    const { connection, queue, conflated, turns } = this.session;
    // A repeat that took the room of live messages would cause the next one.
    if (this.isRepeat) {
      connection.starved = true;
      // The messages in flight count against the limits of a stored queue.
      if (queue.isStored && qos > 0 && queue.inflightCount >= this.messagesMax) return false;
      return connection.unsentBytes === 0 && queue.canSendNow(qos);
    }
    const mustYield = conflated?.isSlow || turns.clusterMs() < this.yieldsUntilMs;
    return (queue.canSendNow(qos) && !mustYield) || this.isShareDue(qos);
  }

  private get takenBytes(): number {
    const { window, writtenBytes } = this.session.connection;
    return window?.deliveredBytes ?? writtenBytes;
  }

  awaitShare(page: readonly Found[], sentBytes = 0): void {
    const { connection, conflated } = this.session;
    let [bytes, acknowledged] = [sentBytes, 0];
    for (const found of page) {
      bytes += HEAD_BYTES + found.publication.topicBytes.length + found.publication.payloadBytes;
      if (qosOf(found) > 0) acknowledged++;
    }
    const divisor = conflated?.isSlow ? CONFLATED_SHARE_DIVISOR : SHARE_DIVISOR;
    this.dueAtBytes = this.takenBytes + divisor * Math.max(bytes, SHARED_PAGE_BYTES_MIN);
    this.dueAtMessages =
      connection.sentQos1 + connection.sentQos2 + SHARE_DIVISOR * Math.max(1, acknowledged);
  }

  /** Messages of QoS 1 and 2 wait in the queue, which must therefore have moved as well, unless it is empty. */
  private isShareDue(qos: number): boolean {
    const { connection, queue } = this.session;
    if (this.takenBytes < this.dueAtBytes || connection.throttle?.holdsOutput) return false;
    if (connection.window?.allowsShare === false) return false;
    if (qos === 0 || (queue.nextPublishedAtMs === undefined && !queue.isWindowFull)) return true;
    // A stored queue that is at its limit would lose the page for good.
    const { strictLimits, queueDropPolicy } = connection.policy.limits;
    if (queue.isStored && (strictLimits !== 0 || queueDropPolicy === 'oldest')) return false;
    return connection.sentQos1 + connection.sentQos2 >= this.dueAtMessages;
  }
}
