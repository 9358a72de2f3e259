import type { ByteReader } from '../../base/bytes.js';
import type { Random } from '../../base/env.js';
import { WaitGroup } from '../../base/wait-group.js';
import type { WillMessage } from '../../codec/codec.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { Message } from '../../contract/message.js';
import { SET_BY } from '../../contract/retain.js';
import { RETURNED_ID_MIN, WILL_ID_MIN } from '../../contract/will.js';
import { countRefusal, failureOfWill } from '../dispatch/store-calls.js';
import { Publication } from '../message/publication.js';
import type { Publisher } from '../publish/publisher.js';
import { Step } from '../publish/step.js';

export interface Will extends WillMessage {
  /** Identifies a stored will, so that repeats can be dropped (contract/will.ts). */
  readonly deduplicationId?: number;
}

/** A thread remembers at least this many delivered deduplication ids, and at most twice as many. */
const KNOWN_MIN = 65_536;

/** Assigns deduplication ids, and remembers those of the messages that this thread has already delivered. */
export class DeduplicationIds {
  private last: number;
  private known = new Set<number>();
  private older = new Set<number>();

  constructor(random: Random) {
    this.last = WILL_ID_MIN + random.u32() * 2 ** 19 + (random.u32() >>> 13);
  }

  next(): number {
    return ++this.last;
  }

  nextReturned(): number {
    return RETURNED_ID_MIN + (this.next() % RETURNED_ID_MIN);
  }

  /** Returns the id of a stored will, or a new id if an older release stored the will without one. */
  ofStored({ publishedAtMs }: Publication): number {
    return publishedAtMs >= WILL_ID_MIN ? publishedAtMs : this.next();
  }

  isRepeated(id: number): boolean {
    if (this.known.has(id) || this.older.has(id)) return true;
    if (this.known.size === KNOWN_MIN) [this.older, this.known] = [this.known, new Set()];
    this.known.add(id);
    return false;
  }
}

/**
 * Stores a will with a deduplication id as a retained message before it is delivered. Repeated deliveries are dropped, so a client
 * that subscribes between two attempts can receive the will only as a retained message.
 *
 * A lookup can find the will before it is delivered, so the next flush waits for its dispatch (mqtt/publish/flusher.ts).
 */
export class RetainWillStep extends Step {
  private readonly publications: readonly Publication[];
  private readonly publisher: Publisher;
  /** Continues the flush that waits for the will's dispatch, if there is one. */
  onDispatched: (() => void) | null = null;

  /** Delayed messages that are due together share one step, and so one commit. Not all of them need be retained. */
  constructor(publications: readonly Publication[], publisher: Publisher) {
    super();
    this.publications = publications;
    this.publisher = publisher;
  }

  /** An earlier step may wait for a flush, which must not wait for this will in turn. */
  override get followsSteps(): boolean {
    return true;
  }

  /** Submits this step and its will. */
  submit(): void {
    const { publisher } = this;
    publisher.submitStep(this);
    for (const publication of this.publications) publisher.submit(publication);
    publisher.whenDispatched(() => {
      publisher.router.undispatchedWills.delete(this);
      this.onDispatched?.();
    });
  }

  begin(): void {
    this.publisher.router.undispatchedWills.add(this);
    const all = new WaitGroup(() => this.publisher.end(this));
    for (const publication of this.publications) if (publication.retain) this.store(publication, all.add());
    all.close();
  }

  private store(publication: Publication, done: () => void): void {
    const { router } = this.publisher;
    const onReply = (status: Status, body: ByteReader) => {
      if (status !== STATUS.OK) countRefusal(router.counters, status);
      // A superseded will has no topic, so it is finished without being dispatched.
      if (status === STATUS.GONE) publication.topic = null;
      else if (status !== STATUS.OK && status !== STATUS.LIMIT)
        publication.refuse(failureOfWill(status, body));
      done();
    };
    const onLost = () => {
      publication.refuse(STATUS.NO_QUORUM);
      done();
    };
    router.sendRetained(publication, { onReply, onLost }, SET_BY.WILL);
  }
}

/** Builds the publication that a will becomes when it is due. */
export function willToPublication(will: Will, nowMs: number): Publication {
  const publication = new Publication();
  publication.isWill = true;
  publication.deduplicationId = will.deduplicationId ?? 0;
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

/**
 * Builds the message that the inbox or another node keeps until the will is due. Its time field holds the will's
 * deduplication id.
 */
export function willToStoredMessage(will: Will): Message {
  return willToPublication(will, will.deduplicationId ?? 0).toMessage(new Message());
}
