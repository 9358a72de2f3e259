import type { ByteReader } from '../../base/bytes.js';
import type { Random } from '../../base/env.js';
import { STATUS } from '../../contract/contract.js';
import { Message } from '../../contract/message.js';
import { WILL_NUMBER_MIN } from '../../contract/will.js';
import type { WillMessage } from '../codec/packet.js';
import { Publication } from '../publish/publication.js';
import { type Publisher, Step } from '../publish/publisher.js';
import { countRefusal, failureOfWill } from '../publish/store-calls.js';

export interface Will extends WillMessage {
  /** Of one that is stored (contract/will.ts). */
  readonly number?: number;
}

/** A thread remembers so many at least, and twice as many at most. */
const KNOWN_MIN = 65_536;

/** Numbers of wills: those that a thread gives out, and those that its sessions have had. */
export class WillNumbers {
  private last: number;
  private known = new Set<number>();
  private older = new Set<number>();

  constructor(random: Random) {
    this.last = WILL_NUMBER_MIN + random.u32() * 2 ** 19 + (random.u32() >>> 13);
  }

  next(): number {
    return ++this.last;
  }

  /** What a former release has stored has none. */
  ofStored({ publishedAtMs }: Publication): number {
    return publishedAtMs >= WILL_NUMBER_MIN ? publishedAtMs : this.next();
  }

  isRepeated(will: number): boolean {
    if (this.known.has(will) || this.older.has(will)) return true;
    if (this.known.size === KNOWN_MIN) [this.older, this.known] = [this.known, new Set()];
    this.known.add(will);
    return false;
  }
}

/**
 * A will with a number is retained before anybody gets it. Repeats are dropped, so whoever subscribes between two attempts has
 * only what is retained to go by.
 */
export class Retaining extends Step {
  private readonly publication: Publication;
  private readonly publisher: Publisher;

  constructor(publication: Publication, publisher: Publisher) {
    super();
    this.publication = publication;
    this.publisher = publisher;
  }

  begin(): void {
    this.publisher.router.sendRetained(this.publication, this);
  }

  onReply(status: number, body: ByteReader): void {
    if (status !== STATUS.OK) countRefusal(this.publisher.router.counters, status);
    if (status !== STATUS.OK && status !== STATUS.LIMIT) this.publication.refuse(failureOfWill(status, body));
    this.publisher.end(this);
  }

  onLost(): void {
    this.publication.refuse(STATUS.NO_QUORUM);
    this.publisher.end(this);
  }
}

/** The will as the message that it becomes. */
export function willOf(will: Will, nowMs: number): Publication {
  const publication = new Publication();
  publication.isWill = true;
  publication.will = will.number ?? 0;
  publication.topicBytes = Buffer.from(will.topic, 'utf8');
  publication.qos = will.qos;
  publication.retain = will.retain;
  publication.publishedAtMs = nowMs;
  publication.expirySeconds = will.messageExpirySeconds;
  publication.buffer = will.payload;
  publication.payloadEnd = will.payload.length;
  publication.properties = will.forwardedProperties;
  publication.propertiesEnd = will.forwardedProperties.length;
  return publication;
}

/** As others keep it until it is due. */
export function keptWill(will: Will): Message {
  return willOf(will, will.number ?? 0).toMessage(new Message());
}
