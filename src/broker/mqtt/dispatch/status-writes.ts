import { assert } from '../../../common/base/assert.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import type { ConnectionStamp } from '../../../common/contract/fence.js';
import { FAILURE } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Tenant } from '../message/tenant.js';
import { type Call, callback } from '../peers/caller.js';
import { countRefusal } from './ack-call.js';
import type { Retains } from './retains.js';

/** A status that is refused within this time is repeated at the next tick, and otherwise at once. */
const REPEAT_MS_MIN = 100;
/** The approximate memory of the ended session that a waiting status keeps alive. */
const SESSION_BYTES = 2048;

export interface StatusWritesOptions {
  /** The memory of the statuses that wait for a majority. Further ones are counted as dropped. */
  readonly unstoredBytesMax: number;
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
  retainDelivered(will: Publication, done: () => void = () => undefined): void {
    const { stamp, deduplicationId } = will;
    if (stamp !== null && !this.unstored.has(deduplicationId))
      this.retainWithRetries(will, deduplicationId, done);
  }

  /** Tells the store that a connection has ended without its will. */
  depart(tenant: Tenant, topic: string, stamp: ConnectionStamp): void {
    const send = (call: Call) => {
      this.retains.sendDeparture(tenant, topic, stamp, call);
      return true;
    };
    this.sendWithRetries(topic.length, send, () => undefined);
  }

  /** Deletes the copy that a store has kept of a will. A later start would otherwise publish it. */
  deleteWill(store: number, willId: number): void {
    const send = (call: Call) => {
      this.retains.sendWill(store, willId, call);
      return true;
    };
    this.sendWithRetries(0, send, () => undefined);
  }

  private retainWithRetries(status: Publication, key: Source | number, done: (result: Status) => void): void {
    assert(status.stamp !== null, 'a status names its connection');
    const isLatest = () => this.unstored.get(key) === status;
    const send = (call: Call) => {
      if (!isLatest()) return false;
      this.retains.send(status, call);
      return true;
    };
    this.unstored.set(key, status);
    this.sendWithRetries(status.costBytes + (status.stamp.will?.bytes.length ?? 0), send, result => {
      if (isLatest()) this.unstored.delete(key);
      if (result === STATUS.OK) this.retains.onStored(status);
      done(result);
    });
  }

  /** Repeats a request while the store has no majority. `send` returns false if the request has become needless. */
  private sendWithRetries(
    bytes: number,
    send: (call: Call) => boolean,
    done: (result: Status) => void,
  ): void {
    const { atNextTick, isDraining, monotonicMs, unstoredBytesMax } = this.options;
    let heldBytes = 0;
    let sentMs = 0;
    const attempt = (): void => {
      sentMs = monotonicMs();
      if (!send(call)) onReply(STATUS.UNAVAILABLE);
    };
    const onReply = (result: Status): void => {
      this.repeatedBytes -= heldBytes;
      if (result !== STATUS.NO_QUORUM || isDraining() || this.repeatedBytes >= unstoredBytesMax)
        return done(result);
      heldBytes = bytes + SESSION_BYTES;
      this.repeatedBytes += heldBytes;
      // A new subscriber's lookup waits only for the writes that a store has, so a time-out must leave no gap.
      if (monotonicMs() - sentMs >= REPEAT_MS_MIN) attempt();
      else atNextTick(attempt);
    };
    const call = callback(onReply, () => onReply(STATUS.NO_QUORUM));
    attempt();
  }
}

/** The thread refills the object of a QoS 0 message as soon as it is dispatched. */
function copyOf(status: Publication): Publication {
  const copy = status.compactCopy().cloneForRepublish();
  copy.kind = status.kind;
  copy.topic = status.topic;
  copy.stamp = status.stamp;
  copy.retainedOrigin = status.retainedOrigin;
  copy.deduplicationId = status.deduplicationId;
  return copy;
}
