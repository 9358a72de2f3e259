import { STATUS, type Status } from '../../contract/contract.js';
import { FAILURE } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import { callback } from '../peers/caller.js';
import { countRefusal } from './ack-call.js';
import type { Retains } from './retains.js';

/** A status that is refused within this time is repeated at the next tick, and otherwise at once. */
const REPEAT_MS_MIN = 100;
/** The memory of the statuses that wait for a majority. Further ones are counted as dropped. */
const REPEATED_BYTES_MAX = 64 * 1024 * 1024;
/** The approximate memory of the ended session that such a status keeps alive. */
const SESSION_BYTES = 2048;

export interface StatusWritesOptions {
  readonly monotonicMs: () => number;
  readonly atNextTick: (run: () => void) => void;
  /** Returns true once the thread shuts down. */
  readonly isDraining: () => boolean;
}

/**
 * Retains statuses (contract/fence.ts). No client resends a will or a QoS 0 message, so this thread repeats it while the
 * store has no majority, restarts or hands its tenant over, unless the publisher has a later status.
 */
export class StatusWrites {
  private readonly retains: Retains;
  private readonly options: StatusWritesOptions;
  private repeatedBytes = 0;
  /** The latest status of each publisher, and stored wills by their ids, while this thread may have to repeat them. */
  private readonly unstored = new Map<Source | number, Publication>();

  constructor(retains: Retains, options: StatusWritesOptions) {
    this.retains = retains;
    this.options = options;
  }

  /** With `isFenced`, the message is a will that is finished only when the store has said whether it is superseded. */
  retain(publication: Publication, publisher: Source, isFenced: boolean): void {
    const { retains } = this;
    this.unstored.delete(publisher);
    if (!isFenced && publication.qos > 0) return retains.set(publication, publisher);
    const status = isFenced ? publication : copyOf(publication);
    status.waits++;
    this.retainWithRetries(status, publisher, result => {
      if (result !== STATUS.OK) countRefusal(retains.drops, result, publisher);
      if (result === STATUS.GONE) status.refuse(FAILURE.SUPERSEDED);
      if (isFenced) publisher.settle(status);
      else if (result === STATUS.GONE && !status.kind.isWill) publisher.onSuperseded();
    });
  }

  /**
   * Keeps trying to retain a stored will that is delivered without a majority. Its store repeats it too, but
   * subscribers drop that repeat. It would thus replace unseen whatever status they have read in the meantime.
   */
  retainDelivered(will: Publication): void {
    const { stamp, deduplicationId } = will;
    if (stamp !== null && !this.unstored.has(deduplicationId))
      this.retainWithRetries(will, deduplicationId, () => undefined);
  }

  private retainWithRetries(status: Publication, key: Source | number, done: (result: Status) => void): void {
    const { atNextTick, isDraining, monotonicMs } = this.options;
    const isLatest = () => this.unstored.get(key) === status;
    let heldBytes = 0;
    let sentMs = 0;
    const send = (): void => {
      sentMs = monotonicMs();
      if (isLatest()) this.retains.send(status, call);
      else onReply(STATUS.UNAVAILABLE);
    };
    const onReply = (result: Status): void => {
      this.repeatedBytes -= heldBytes;
      if (result === STATUS.NO_QUORUM && !isDraining() && this.repeatedBytes < REPEATED_BYTES_MAX) {
        heldBytes = status.costBytes + SESSION_BYTES;
        this.repeatedBytes += heldBytes;
        // A new subscriber's lookup waits only for the writes that a store has, so a time-out must leave no gap.
        return monotonicMs() - sentMs >= REPEAT_MS_MIN ? send() : atNextTick(send);
      }
      if (isLatest()) this.unstored.delete(key);
      if (result === STATUS.OK) this.retains.onStored(status);
      done(result);
    };
    const call = callback(onReply, () => onReply(STATUS.NO_QUORUM));
    this.unstored.set(key, status);
    send();
  }
}

/** The thread refills the object of a QoS 0 message as soon as it is dispatched. */
function copyOf(status: Publication): Publication {
  const copy = status.compactCopy().cloneForRepublish();
  copy.kind = status.kind;
  copy.topic = status.topic;
  copy.stamp = status.stamp;
  return copy;
}
