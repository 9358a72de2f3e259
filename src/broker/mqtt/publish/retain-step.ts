import type { ByteReader } from '../../../common/base/bytes.js';
import { WaitGroup } from '../../../common/base/wait-group.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { readFirstAttemptMs } from '../../../common/contract/retain.js';
import { countRefusal, statusForRepeat } from '../dispatch/ack-call.js';
import { FAILURE } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Publisher } from './publisher.js';
import { Step } from './step.js';

/** Submits a message, behind a `RetainStep` if its kind needs one. */
export function submitByKind(publisher: Publisher, publication: Publication): void {
  if (publication.retain && publication.kind.isRetainedFirst)
    new RetainStep([publication], publisher).submit();
  else publisher.submit(publication);
}

/**
 * Retains stored wills and due messages before they are delivered. Repeated deliveries are dropped, so a client that
 * subscribes between two attempts can receive such a message only as a retained one.
 *
 * A lookup can find the message before it is delivered, so the next flush waits for its dispatch (mqtt/publish/flusher.ts).
 */
export class RetainStep extends Step {
  private readonly publications: readonly Publication[];
  private readonly publisher: Publisher;
  /** Continues the flush that waits for the dispatch, if there is one. */
  onDispatched: (() => void) | null = null;

  /** Delayed messages that are due together share one step, and so one commit. Not all of them need be retained. */
  constructor(publications: readonly Publication[], publisher: Publisher) {
    super();
    this.publications = publications;
    this.publisher = publisher;
  }

  /**
   * This step begins only when earlier steps have ended, which prevents a deadlock. A flush waits for this step's messages
   * once it has begun, those wait for the earlier steps, and one of these may wait for that flush.
   */
  override get followsSteps(): boolean {
    return true;
  }

  /** Submits this step and its messages. */
  submit(): void {
    const { publisher } = this;
    publisher.submitStep(this);
    for (const publication of this.publications) publisher.submit(publication);
    publisher.whenDispatched(() => {
      publisher.dispatcher.retains.undispatched.delete(this);
      this.onDispatched?.();
    });
  }

  begin(): void {
    this.publisher.dispatcher.retains.undispatched.add(this);
    const all = new WaitGroup(() => this.publisher.end(this));
    for (const publication of this.publications) if (publication.retain) this.store(publication, all.add());
    all.close();
  }

  private store(publication: Publication, done: () => void): void {
    const { drops, retains, statusWrites } = this.publisher.dispatcher;
    const onReply = (status: Status, body: ByteReader) => {
      if (status === STATUS.OK) backdate(publication, readFirstAttemptMs(body));
      else countRefusal(drops, status, this.publisher);
      if (status === STATUS.NO_QUORUM) statusWrites.retainDelivered(publication);
      if (status === STATUS.GONE) publication.supersede();
      else if (status !== STATUS.OK && status !== STATUS.LIMIT)
        publication.refuse(
          statusForRepeat(status, body) === STATUS.NO_QUORUM ? FAILURE.NO_QUORUM : FAILURE.UNAVAILABLE,
        );
      done();
    };
    const onLost = () => {
      statusWrites.retainDelivered(publication);
      publication.refuse(FAILURE.NO_QUORUM);
      done();
    };
    publication.retainedOrigin = this.publisher.retainedOrigin;
    retains.send(publication, { onReply, onLost });
  }
}

/**
 * Gives a will the time of its first attempt, without shortening its life. A session that has got the retained will as a
 * repeat recognizes it by that time (status/repeat.ts).
 */
function backdate(will: Publication, firstMs: number | undefined): void {
  if (firstMs === undefined) return;
  const lateSeconds = Math.max(0, Math.ceil((will.publishedAtMs - firstMs) / 1000));
  if (will.expirySeconds >= 0) will.expirySeconds = Math.min(0xffff_ffff, will.expirySeconds + lateSeconds);
  will.publishedAtMs = firstMs;
}
