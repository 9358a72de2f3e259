import { NO_BYTES } from '../../../common/base/bytes.js';
import { Message } from '../../../common/contract/message.js';
import type { StoredWill } from '../../../common/contract/will.js';
import type { WillMessage } from '../../codec/codec.js';
import type { DeduplicationIds } from '../message/deduplication-ids.js';
import { KIND, type Kind } from '../message/kind.js';
import { Publication } from '../message/publication.js';

/**
 * A larger will is stored with at most one status a second, and with this many in a burst. Otherwise a client could turn a
 * stream of tiny messages into one of large writes.
 */
const SMALL_BYTES_MAX = 4096;
const STATUS_BURST = 16;

/**
 * The will of a connected client. It keeps its bytes as Latin-1 text, because a small Buffer takes 100 bytes more, and
 * keeps the whole pool from which it was cut alive.
 */
export class Will {
  readonly topic: string;
  readonly qos: WillMessage['qos'];
  readonly retain: boolean;
  readonly delaySeconds: number;
  /** Lets receivers drop repeats (contract/will.ts). The will of a clean session has 0 until it needs an id. */
  deduplicationId: number;
  /** The store that keeps the retained will of a standalone node's clean session (retain/open-wills.ts). */
  keptBy: number | undefined;
  /** True once it has been sent with a status of its connection, in a cluster (retain/orphaned-wills.ts). */
  isWithStatus = false;
  /** The time of its connection's last status, or 0 if there was none. */
  lastStatusMs = 0;
  /** True once it has been retained a second time (repeated-will.ts). */
  isRepeated = false;
  /** The second up to which the statuses of a large will have used their rate. */
  private usedUntilSecond = 0;
  private readonly kind: Kind;
  private readonly expirySeconds: number;
  private readonly payload: string;
  private readonly properties: string;

  /** Only a will that the inbox stores has an id from the beginning. */
  constructor(message: WillMessage, deduplicationId = 0) {
    this.topic = message.topic;
    this.qos = message.qos;
    this.retain = message.retain;
    this.delaySeconds = message.delaySeconds;
    this.deduplicationId = deduplicationId;
    this.kind = deduplicationId === 0 ? KIND.WILL : KIND.STORED_WILL;
    this.expirySeconds = message.messageExpirySeconds;
    this.payload = textOf(message.payload);
    this.properties = textOf(message.forwardedProperties);
  }

  /** Returns whether the will may be stored with one more status, and counts that. The time is monotonic. */
  joinsStatus(nowMs: number): boolean {
    if (this.payload.length + this.properties.length <= SMALL_BYTES_MAX) return true;
    const second = Math.floor(nowMs / 1000);
    if (this.usedUntilSecond >= second + STATUS_BURST) return false;
    this.usedUntilSecond = Math.max(this.usedUntilSecond, second) + 1;
    return true;
  }

  /** Gives the will a deduplication id, unless it has one. */
  identify(ids: DeduplicationIds): void {
    this.deduplicationId ||= ids.next();
  }

  /** Builds the publication that the will becomes when it is due. */
  toPublication(nowMs: number): Publication {
    const publication = new Publication();
    publication.kind = this.kind;
    publication.deduplicationId = this.deduplicationId;
    publication.topicBytes = Buffer.from(this.topic, 'utf8');
    publication.qos = this.qos;
    publication.retain = this.retain;
    publication.publishedAtMs = nowMs;
    publication.expirySeconds = this.expirySeconds;
    publication.buffer = bytesOf(this.payload);
    publication.payloadEnd = this.payload.length;
    publication.properties = bytesOf(this.properties);
    publication.propertiesEnd = this.properties.length;
    return publication;
  }

  /** Builds the message, with its id, that the inbox or another node keeps until the will is due. */
  toStored(): StoredWill {
    return { message: this.toPublication(0).toMessage(new Message()), willId: this.deduplicationId };
  }
}

function textOf(bytes: Buffer): string {
  return bytes.length === 0 ? '' : bytes.toString('latin1');
}

function bytesOf(text: string): Buffer {
  return text === '' ? NO_BYTES : Buffer.from(text, 'latin1');
}
