import type { ByteReader } from '../../base/bytes.js';
import { type CounterBlock, DROP, DROPS } from '../../base/metrics.js';
import { REASON } from '../../codec/codec.js';
import { DISK_FULL, STATUS, type Status } from '../../contract/contract.js';
import { DELAYED_ADDRESS } from '../../contract/delayed.js';
import { countLimitDrop, DROP_TEXTS, type DropReason } from '../../contract/drops.js';
import { INSERT_RESULT, type InsertResult } from '../../contract/inbox.js';
import { hasInserted, type Inserted, insertTarget, readInserted } from '../../contract/inbox-messages.js';
import { readExceededQuota } from '../../contract/retain.js';
import type { EncodedSpans } from '../../contract/spans.js';
import { isReturnedId } from '../../contract/will.js';
import { AMOUNT } from '../../tenants/tenants.js';
import { partOf } from '../message/burst.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { InboxTarget } from '../message/subscriber.js';
import { quotaReached, type Tenant } from '../message/tenant.js';
import type { Call } from '../peers/caller.js';
import { lossOf, STORE_LOSS, type StoreLoss } from '../peers/store-loss.js';
import type { Router } from '../routing/router.js';
import type { StoreRoute } from '../routing/serving-stores.js';

/** Returns the STATUS with which to answer the thread or node that sent a publication to this thread. */
export function statusOf({ failure }: Publication): Status {
  if (failure === 0 || failure === STATUS.NO_QUORUM || failure === STATUS.NAMED) return failure;
  return failure === REASON.quotaExceeded ? STATUS.FULL : STATUS.UNAVAILABLE;
}

/** Returns true if a store must ask again for a finished message. A full queue has counted its drop, and would repeat it. */
export function mustBeRepeated(publication: Publication): boolean {
  return publication.failure !== 0 && statusOf(publication) !== STATUS.FULL;
}

/** Converts the STATUS of a reply into a `Publication.failure`, which is 0 for OK. */
export function failureOf(status: Status): number {
  if (status === STATUS.OK) return 0;
  return status === STATUS.FULL || status === STATUS.NO_QUORUM ? REASON.quotaExceeded : STATUS.UNAVAILABLE;
}

/**
 * Returns the failure of a will that a store refused. NO_QUORUM makes the will be retried, and its client's reconnect
 * waits for that. A full disk keeps its own status, because that client may be the one that would empty the queues.
 */
export function failureOfWill(status: Status, body: ByteReader): Status {
  return body.remaining > 0 && body.u8() === DISK_FULL ? status : STATUS.NO_QUORUM;
}

/** A call to a store whose reply a publication awaits. */
export abstract class AckCall implements Call {
  protected readonly router: Router;
  protected readonly publication: Publication;
  protected readonly publisher: Source;
  private hasChangedBackend = false;

  constructor(router: Router, publication: Publication, publisher: Source) {
    this.router = router;
    this.publication = publication;
    this.publisher = publisher;
  }

  get tenant(): Tenant {
    return this.publication.topic!.tenant;
  }

  /**
   * Returns whether a reply must close the publisher's connection. After NO_QUORUM, a persistent session's QoS 2
   * message may have been stored anyway, which only a resend with the same packet id can resolve. Closing also
   * preserves the order when later messages are deferred.
   */
  protected endsConnection(status: Status): boolean {
    const { publication, publisher } = this;
    if (status === STATUS.OK || publication.isWill) return false;
    if (status === STATUS.NO_QUORUM && publication.qos === 2 && publisher.attachment !== 0) return true;
    return status !== STATUS.FULL && publisher.closesOnRefusal === true;
  }

  onReply(status: Status, body: ByteReader): void {
    if (this.endsConnection(status)) return this.fail(lossOf(status));
    // A publisher that cannot be told of a refusal waits while the call is retried.
    if (status === STATUS.NO_QUORUM && !this.publisher.supportsReasonCodes) return this.send();
    if (status !== STATUS.OK)
      this.refuse(this.publication.deduplicationId === 0 ? status : failureOfWill(status, body));
    this.publisher.settle(this.publication);
  }

  protected countRefusal(status: Status): void {
    const { router, publisher, publication } = this;
    for (let left = publication.count; left > 0; left--) countRefusal(router.counters, status);
    router.monitor?.droppedFrom(
      publisher,
      publication,
      status === STATUS.LIMIT ? 'retain_limit' : 'store_unavailable',
    );
  }

  private refuse(status: Status): void {
    this.countRefusal(status);
    const { publication } = this;
    // The thread that sent a will or an offer retries after NO_QUORUM, and must not mistake it for a full queue.
    const isPassedOn =
      status === STATUS.NO_QUORUM && (publication.deduplicationId !== 0 || publication.take >= 0);
    publication.refuse(isPassedOn ? status : failureOf(status));
  }

  onLost(reason: StoreLoss): void {
    const { qos, deduplicationId } = this.publication;
    // QoS 1 may arrive twice, so a client without a stored session need not notice that another node has failed.
    const mayRepeat = qos === 1 && deduplicationId === 0 && this.publisher.attachment === 0;
    if (reason !== STORE_LOSS.BACKEND || !mayRepeat || this.hasChangedBackend) return this.fail(reason);
    this.hasChangedBackend = true;
    this.send();
  }

  protected fail(reason: StoreLoss): void {
    this.refuse(this.publication.deduplicationId === 0 ? STATUS.UNAVAILABLE : STATUS.NO_QUORUM);
    this.publisher.onStoreLost(reason);
    this.publisher.settle(this.publication);
  }

  /** Sends the request to the store. It is called again for each retry. */
  abstract send(): void;
}

export class RetainCall extends AckCall {
  /** After LIMIT, the message is still delivered. Only a publisher with reason codes learns that it is not retained. */
  override onReply(status: Status, body: ByteReader): void {
    if (status === STATUS.GONE) {
      countRefusal(this.router.counters, status);
      this.publisher.onSuperseded?.();
      return this.publisher.settle(this.publication);
    }
    if (status === STATUS.LIMIT) {
      this.countRefusal(status);
      const quota = readExceededQuota(body);
      if (quota !== undefined) this.tenant.account?.countRefusal();
      this.publication.refuseForQuota(quota === undefined ? DROP_TEXTS.retain_limit : quotaReached(quota));
    }
    super.onReply(status === STATUS.LIMIT ? STATUS.OK : status, body);
  }

  send(): void {
    this.router.sendRetained(this.publication, this);
  }
}

/** The call for retained QoS 0 messages, whose publishers do not wait. Those without a stamp share one object. */
export class Qos0RetainCall implements Call {
  private readonly counters: CounterBlock;
  private readonly publisher: Source | undefined;

  constructor(counters: CounterBlock, publisher?: Source) {
    this.counters = counters;
    this.publisher = publisher;
  }

  onReply(status: Status): void {
    if (status !== STATUS.OK) countRefusal(this.counters, status);
    if (status === STATUS.GONE) this.publisher?.onSuperseded?.();
  }

  onLost(): void {
    countRefusal(this.counters, STATUS.UNAVAILABLE);
  }
}

export function countRefusal(counters: CounterBlock, status: Status): void {
  if (status === STATUS.LIMIT) countLimitDrop(counters, 'retain_limit');
  else if (status === STATUS.GONE) counters.values[DROPS + DROP.SUPERSEDED]! += 1;
  else counters.values[DROPS + DROP.STORE_UNAVAILABLE]! += 1;
}

function dropReasonOf(insertResult: number): DropReason {
  if (insertResult === INSERT_RESULT.GONE) return 'session_gone';
  return insertResult === INSERT_RESULT.DROPPED_OLDEST ? 'displaced' : 'queue_full';
}

const NO_TARGETS: readonly never[] = [];

/** Inserts a message into the queues of stored sessions. */
export class InsertCall extends AckCall {
  /** The attachment in whose session the QoS 2 packet id is marked as received, or 0. */
  readonly mark: number;
  /** The keys within which the message goes to every stored session with a matching non-shared subscription, or null. */
  spans: EncodedSpans | null;
  targets: readonly InboxTarget[] = NO_TARGETS;
  route: StoreRoute | undefined;
  /** The store thread to which the request was last sent. */
  store = 0;

  constructor(
    router: Router,
    publication: Publication,
    publisher: Source,
    mark: number,
    spans: EncodedSpans | null,
  ) {
    super(router, publication, publisher);
    this.mark = mark;
    this.spans = spans;
    this.route = publisher.storeRoute;
  }

  /** Adds a session that is addressed by name. It must be called before `send`. */
  add(target: InboxTarget): this {
    this.targets = [...this.targets, target];
    if (target.storedQueue !== undefined) target.storedQueue.pendingShared++;
    return this;
  }

  /**
   * Returns the attachment that must still hold its session for the store to accept the message, or 0 for no such
   * check.
   */
  get source(): number {
    return this.publication.isWill ? 0 : this.publisher.attachment;
  }

  /** True if the message would be sent again after NO_QUORUM, and nothing would stop ranges from storing it twice. */
  get waits(): boolean {
    return !this.publisher.supportsReasonCodes && this.mark === 0 && this.publication.deduplicationId === 0;
  }

  /** Returns the publisher's client id, which the store needs for No Local. */
  get sourceName(): string {
    return this.publisher.clientId;
  }

  /** True if the message already counts against the quota, as one does that a member has returned to its group. */
  private get isCounted(): boolean {
    return isReturnedId(this.publication.deduplicationId) || this.publisher.isExemptFromQuota === true;
  }

  /** Returns the flags of NO_ROOM. */
  get noCapacity(): number {
    const noCapacity = this.tenant.account?.noCapacity ?? 0;
    return noCapacity === 0 || this.isCounted ? 0 : noCapacity;
  }

  send(): void {
    const hasReceivers = this.spans !== null || this.targets.length > 0;
    if (hasReceivers && !this.isCounted && this.tenant.account?.hasCapacityFor(AMOUNT.QUEUED_BYTES) === false)
      this.dropReceivers();
    this.router.sendInsert(this.publication, this);
  }

  /** Refuses the message as a full queue would. The call is still made, because it may carry a mark and keeps the order. */
  private dropReceivers(): void {
    const { router, publisher, publication } = this;
    this.releasePendingShared();
    this.targets = NO_TARGETS;
    this.spans = null;
    for (let left = publication.count; left > 0; left--) {
      this.tenant.account!.countRefusal();
      countLimitDrop(router.counters, 'queue_quota');
    }
    router.monitor?.droppedFrom(publisher, publication, 'queue_quota');
    publication.refuseForQuota(quotaReached('queuedBytes'));
  }

  /** Stops counting the message as pending for the chosen members. It counts as in flight once the inbox pushes it. */
  private releasePendingShared(): void {
    for (const { storedQueue } of this.targets) if (storedQueue !== undefined) storedQueue.pendingShared--;
  }

  /** Discards the call without sending it. */
  drop(): void {
    this.releasePendingShared();
  }

  protected override fail(reason: StoreLoss): void {
    this.releasePendingShared();
    super.fail(reason);
  }

  override onReply(status: Status, body: ByteReader): void {
    if (status !== STATUS.OK) this.router.inserts.onRefused(this);
    if (this.endsConnection(status)) return this.fail(lossOf(status));
    if (status !== STATUS.NO_QUORUM || this.publisher.supportsReasonCodes) this.releasePendingShared();
    if (status === STATUS.OK) this.onInserted(body);
    super.onReply(status, body);
  }

  private onInserted(body: ByteReader): void {
    for (let index = 0; hasInserted(body); index++) {
      const { receivers, dropped, named } = readInserted(body);
      this.publication.receivers += receivers;
      if (dropped > 0) this.onDropped(dropped, named, index);
    }
    this.router.inserts.onInserted(this, body.remaining > 0);
  }

  /**
   * Counts the sessions that dropped the message at `index` of the publication, or an older one. Only a drop of that
   * message is reported to the publisher.
   */
  protected onDropped(dropped: number, named: Inserted['named'], index: number): void {
    const { router, publication } = this;
    const { values } = router.counters;
    let gone = 0;
    let overflowed = 0;
    for (const { clientId, result } of named) {
      if (result !== INSERT_RESULT.GONE && router.gates.has(this.tenant.name, clientId))
        this.awaitCapacity(clientId, result);
      if (result === INSERT_RESULT.OVERFLOWED) {
        overflowed++;
        continue;
      }
      router.monitor?.droppedForStored(clientId, partOf(publication, index), dropReasonOf(result));
      if (result === INSERT_RESULT.GONE) {
        gone++;
        continue;
      }
      const bound = result === INSERT_RESULT.OVER_BUDGET ? 'budget' : 'limits';
      const isLeftover = router.leftovers?.has(`${this.tenant.name}\0${clientId}`) === true;
      const refuses = result !== INSERT_RESULT.DROPPED_OLDEST && !isLeftover;
      router.dropLog?.queueFull(this.tenant.name, clientId, bound, refuses);
      if (refuses) publication.refuseForFullQueue(index);
    }
    values[DROPS + DROP.SESSION_GONE]! += gone;
    values[DROPS + DROP.QUEUE_FULL]! += dropped - gone - overflowed;
  }

  /** Keeps a client from being acknowledged while a sink or a queue with `whenFull: wait` is full. */
  private awaitCapacity(clientId: string, result: InsertResult): void {
    const { router, publication, publisher } = this;
    // A range below version 9 gives other results, and cannot be asked for room.
    const closesGate = result === INSERT_RESULT.OVERFLOWED || result === INSERT_RESULT.OVER_BUDGET;
    const gate = closesGate ? router.gates.close(this.tenant.name, clientId) : undefined;
    if (publisher.canWait !== true) return;
    if (result === INSERT_RESULT.OVERFLOWED) gate!.withhold(publication, publisher);
    // This closes the connection, as a full disk does.
    else publication.refuse(STATUS.UNAVAILABLE);
  }
}

const DELAYED_TARGETS = [insertTarget({ clientId: DELAYED_ADDRESS, qos: 1 })];

/** Stores the Envelope of a delayed message (contract/delayed.ts). */
export class DelayedCall extends InsertCall {
  constructor(router: Router, publication: Publication, publisher: Source) {
    super(router, publication, publisher, publication.markAttachment, null);
    this.targets = DELAYED_TARGETS;
  }

  /** A connection detaches without waiting for its QoS 0 messages. */
  override get source(): number {
    return this.publication.qos === 0 ? 0 : super.source;
  }

  /** The quota of queued bytes applies when the message is due. */
  override send(): void {
    this.router.sendInsert(this.publication, this);
  }

  protected override onDropped(_dropped: number, named: Inserted['named']): void {
    const { router, publisher, publication } = this;
    const reason = named[0]!.result === INSERT_RESULT.GONE ? 'delay_unsupported' : 'delayed_limit';
    if (reason === 'delayed_limit') countLimitDrop(router.counters, reason);
    else router.counters.values[DROPS + DROP.DELAY_UNSUPPORTED]! += 1;
    router.monitor?.droppedFrom(publisher, publication, reason);
    publication.refuseForQuota(DROP_TEXTS[reason]);
  }
}
