import type { ByteReader } from '../../../common/base/bytes.js';
import { DISK_FULL, STATUS, type Status } from '../../../common/contract/contract.js';
import type { DropReason } from '../../../common/contract/drops.js';
import type { Drops } from '../message/drops.js';
import { FAILURE, failureOf } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Tenant } from '../message/tenant.js';
import type { Call } from '../peers/caller.js';
import { lossOf, STORE_LOSS, type StoreLoss } from '../peers/store-loss.js';

/**
 * Returns the status to report to a source that repeats a message which a store has refused. NO_QUORUM makes it retry a
 * will, and the reconnect of the will's client waits for that. A full disk keeps its own status, because that client may be
 * the one that would empty the queues.
 */
export function statusForRepeat(status: Status, body: ByteReader): Status {
  return namesFullDisk(body) ? status : STATUS.NO_QUORUM;
}

function namesFullDisk(body: ByteReader): boolean {
  return body.remaining > 0 && body.u8() === DISK_FULL;
}

/** Counts messages that a store has refused, and whose source does not await the reply. */
export function countRefusal(drops: Drops, status: Status, publisher: Source, count = 1): void {
  drops.count(status === STATUS.GONE ? 'superseded' : reasonOf(status), count, publisher.origin);
}

function reasonOf(status: Status): DropReason {
  return status === STATUS.LIMIT ? 'retain_limit' : 'store_unavailable';
}

/** A call to a store whose reply a publication awaits. */
export abstract class AckCall implements Call {
  protected readonly drops: Drops;
  readonly publication: Publication;
  readonly publisher: Source;
  private hasChangedStore = false;

  constructor(drops: Drops, publication: Publication, publisher: Source) {
    this.drops = drops;
    this.publication = publication;
    this.publisher = publisher;
  }

  get tenant(): Tenant {
    return this.publication.topic!.tenant;
  }

  /** True for a retained will that no store keeps, so that its loss would leave the device "online". */
  private get isLastStatus(): boolean {
    const { kind, retain } = this.publication;
    return retain && kind.isWill && !kind.isRepeatedBySource;
  }

  /** True if the call is retried after NO_QUORUM, because nobody could be told to send the message again. */
  protected get awaitsMajority(): boolean {
    const { kind } = this.publication;
    return !this.publisher.supportsReasonCodes || (kind.isWill && !kind.isRepeatedBySource);
  }

  /**
   * Returns whether a reply must close the publisher's connection. After NO_QUORUM, a persistent session's QoS 2
   * message may have been stored anyway, which only a resend with the same packet id can resolve. Closing also
   * preserves the order when later messages are deferred.
   */
  protected endsConnection(status: Status): boolean {
    const { publication, publisher } = this;
    if (status === STATUS.OK || publication.kind.isWill) return false;
    if (status === STATUS.NO_QUORUM && publication.qos === 2 && publisher.attachment !== 0) return true;
    return status !== STATUS.FULL && publisher.closesOnRefusal;
  }

  onReply(status: Status, body: ByteReader): void {
    if (this.endsConnection(status)) return this.fail(lossOf(status));
    if (status === STATUS.NO_QUORUM && this.awaitsMajority) return this.repeat();
    if (status !== STATUS.OK) {
      if (this.publication.kind.isRepeatedBySource) this.refuse(statusForRepeat(status, body));
      else if (status === STATUS.UNAVAILABLE && namesFullDisk(body)) this.refuseForFullDisk();
      else this.refuse(status);
    }
    this.publisher.settle(this.publication);
  }

  protected countDrop(status: Status): void {
    const reason = reasonOf(status);
    this.drops.drop(reason, this.publication, this.publisher, status === STATUS.GONE ? 'superseded' : reason);
  }

  private refuseForFullDisk(): void {
    const { publication, publisher } = this;
    const isTold = publication.packetId !== 0 && publisher.supportsReasonCodes && publisher.attachment === 0;
    this.countDrop(STATUS.UNAVAILABLE);
    publication.refuse(isTold ? FAILURE.DISK_FULL_REFUSAL : FAILURE.DISK_FULL);
  }

  private refuse(status: Status): void {
    const { publication } = this;
    this.countDrop(status);
    // The thread that sent a will or an offer retries after NO_QUORUM, and must not mistake it for a full queue.
    const isPassedOn =
      status === STATUS.NO_QUORUM && (publication.kind.isRepeatedBySource || publication.isOffered);
    publication.refuse(isPassedOn ? FAILURE.NO_QUORUM : failureOf(status));
  }

  onLost(reason: StoreLoss): void {
    const { qos, kind } = this.publication;
    // QoS 1 may arrive twice, so a client without a stored session need not notice that another node has failed.
    const mayRepeat = qos === 1 && !kind.isRepeatedBySource && this.publisher.attachment === 0;
    const repeats = this.isLastStatus || (mayRepeat && reason === STORE_LOSS.BACKEND);
    if (!repeats || this.hasChangedStore) return this.fail(reason);
    this.hasChangedStore = true;
    this.repeat();
  }

  protected fail(reason: StoreLoss): void {
    this.refuse(this.publication.kind.isRepeatedBySource ? STATUS.NO_QUORUM : STATUS.UNAVAILABLE);
    this.publisher.onStoreLost(reason);
    this.publisher.settle(this.publication);
  }

  /** Sends the request to the store. */
  abstract send(): void;

  protected repeat(): void {
    this.send();
  }
}

/** Returns the tenant of the message that waits for this call, if one does. */
export function waitingTenantOf(call: Call): Tenant | undefined {
  const waiting = call.inner ?? call;
  return waiting instanceof AckCall ? waiting.tenant : undefined;
}
