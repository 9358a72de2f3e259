import type { ByteReader } from '../../base/bytes.js';
import { WaitGroup } from '../../base/wait-group.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { SET_BY } from '../../contract/retain.js';
import { countRefusal, failureOfWill } from '../dispatch/store-calls.js';
import type { Publication } from '../message/publication.js';
import type { Publisher } from './publisher.js';
import { Step } from './step.js';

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
