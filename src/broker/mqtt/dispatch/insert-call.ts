import type { ByteReader } from '../../../common/base/bytes.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { DELAYED_ADDRESS, readEnvelope } from '../../../common/contract/delayed.js';
import { DROP_TEXTS, type DropReason } from '../../../common/contract/drops.js';
import { ANSWER, type Answer, INSERT_RESULT, type InsertResult } from '../../../common/contract/inbox.js';
import {
  hasInserted,
  type Inserted,
  insertTarget,
  readInserted,
} from '../../../common/contract/inbox-messages.js';
import type { EncodedSpans } from '../../../common/contract/spans.js';
import { AMOUNT } from '../../tenants/tenants.js';
import { partOf } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import { FAILURE, noRoomYet, overQuota } from '../message/failure.js';
import type { DeferredInsert, Publication } from '../message/publication.js';
import type { Source, StoreRoute } from '../message/source.js';
import type { InboxTarget } from '../message/subscriber.js';
import { quotaReached } from '../message/tenant.js';
import { lossOf, type StoreLoss } from '../peers/store-loss.js';
import { AckCall } from './ack-call.js';
import type { QueueGates } from './queue-gates.js';

/** The part of `Inserts` that its calls use. */
export interface InsertSender {
  readonly drops: Drops;
  readonly gates: QueueGates;
  send(call: InsertCall): void;
  /** Logs that a session's queue has dropped a message. Returns true if the publisher is to be told. */
  onQueueFull(tenant: string, clientId: string, result: InsertResult): boolean;
}

function dropReasonOf(insertResult: number): DropReason {
  if (insertResult === INSERT_RESULT.GONE) return 'session_gone';
  return insertResult === INSERT_RESULT.DROPPED_OLDEST ? 'displaced' : 'queue_full';
}

const NO_TARGETS: readonly never[] = [];

/** Inserts a message into the queues of stored sessions. */
export class InsertCall extends AckCall implements DeferredInsert {
  /** The attachment in whose session the QoS 2 packet id is marked as received, or 0. */
  readonly mark: number;
  /** The keys within which the message goes to every stored session with a matching non-shared subscription, or null. */
  spans: EncodedSpans | null;
  targets: readonly InboxTarget[] = NO_TARGETS;
  route: StoreRoute | undefined;
  /** False if the call was last sent in a request that names no publisher, so that other connections may share it. */
  isNamed = true;
  protected readonly sender: InsertSender;

  constructor(
    sender: InsertSender,
    publication: Publication,
    publisher: Source,
    mark: number,
    spans: EncodedSpans | null,
  ) {
    super(sender.drops, publication, publisher);
    this.sender = sender;
    this.mark = mark;
    this.spans = spans;
    this.route = publisher.storeRoute;
  }

  /** Adds a session that is addressed by name. It must be called before `send`. */
  add(target: InboxTarget): this {
    this.targets = [...this.targets, target];
    if (target.storedQueue !== undefined) target.storedQueue.pendingShared += this.publication.count;
    return this;
  }

  /**
   * Returns the attachment that must still hold its session for the store to accept the message, or 0 for no such
   * check.
   */
  get requiredAttachment(): number {
    return this.publication.kind.isWill ? 0 : this.publisher.attachment;
  }

  /** True if the message would be sent again after NO_QUORUM, behind newer ones and perhaps to be stored twice. */
  get waits(): boolean {
    const { kind, deduplicationId } = this.publication;
    // Such a request carries no deduplication id, which a will needs if a stop may leave it to the next start.
    const needsId = kind.isRepeatedBySource || (kind.isWill && deduplicationId !== 0);
    return this.awaitsMajority && this.mark === 0 && !needsId;
  }

  /** True for messages that go to ordinary subscribers or to one named member, or are only marked. Only they share requests. */
  get isPlain(): boolean {
    const { qos, kind, deduplicationId } = this.publication;
    const { spans, targets } = this;
    if (qos === 0 || kind.isWill || deduplicationId !== 0) return false;
    if (targets.length === 0) return spans !== null || this.mark !== 0;
    return spans === null && targets.length === 1 && targets[0]!.clientId !== '' && targets[0]!.group !== '';
  }

  /** The answer of the receivers outside the store, which have all replied before a marked message is sent. */
  get answer(): Answer {
    const { publication, publisher } = this;
    if (this.mark === 0 || !publisher.keepsAnswers || !this.isTold) return ANSWER.NONE;
    if (publication.failure !== null) return ANSWER.REFUSED;
    return publication.isTaken() ? ANSWER.TAKEN : ANSWER.UNTAKEN;
  }

  /** True if the publisher learns of a refusal: from its reason code, or because its connection is closed. */
  protected get isTold(): boolean {
    return this.publisher.supportsReasonCodes || this.publication.failure?.isTemporary === true;
  }

  /** Returns the publisher's client id, which the store needs for No Local. */
  get sourceName(): string {
    return this.publisher.clientId;
  }

  /** True if the message already counts against the quota, as one does that a member has returned to its group. */
  private get isCounted(): boolean {
    return this.publication.kind.isExemptFromQuota || this.publisher.isExemptFromQuota;
  }

  /** Returns the flags of NO_CAPACITY. */
  get noCapacity(): number {
    const noCapacity = this.tenant.account?.noCapacity ?? 0;
    return noCapacity === 0 || this.isCounted ? 0 : noCapacity;
  }

  send(): void {
    const hasReceivers = this.spans !== null || this.targets.length > 0;
    // A receipt may report that the quota is reached. It then gets only the guaranteed room of a queue.
    const isExempt = this.isCounted || this.publication.topic!.isReserved;
    if (hasReceivers && !isExempt && this.tenant.account?.hasCapacityFor(AMOUNT.QUEUED_BYTES) === false)
      this.dropReceivers();
    this.sender.send(this);
  }

  /** Refuses the message as a full queue would. The call is still made, because it may carry a mark and keeps the order. */
  private dropReceivers(): void {
    const { publisher, publication } = this;
    this.releasePendingShared();
    this.targets = NO_TARGETS;
    this.spans = null;
    for (let left = publication.count; left > 0; left--) this.tenant.account!.countRefusal();
    this.drops.drop('queue_quota', publication, publisher);
    const isAwaited = publication.qos > 0 && this.sender.gates.closeAll(publication.topic!);
    publication.refuse((isAwaited ? noRoomYet : overQuota)(quotaReached('queuedBytes')));
  }

  /** Stops counting the message as pending for the chosen members. It counts as in flight once the inbox pushes it. */
  private releasePendingShared(): void {
    for (const { storedQueue } of this.targets)
      if (storedQueue !== undefined) storedQueue.pendingShared -= this.publication.count;
  }

  drop(): void {
    this.releasePendingShared();
  }

  protected override fail(reason: StoreLoss): void {
    this.releasePendingShared();
    super.fail(reason);
  }

  override onReply(status: Status, body: ByteReader): void {
    if (this.endsConnection(status)) return this.fail(lossOf(status));
    if (status !== STATUS.NO_QUORUM || !this.awaitsMajority) this.releasePendingShared();
    if (status === STATUS.OK) this.onInserted(body);
    super.onReply(status, body);
  }

  private onInserted(body: ByteReader): void {
    const { publication } = this;
    let isTaken = false;
    for (let index = 0; index < publication.count && hasInserted(body); index++) {
      const { receivers, dropped, named } = readInserted(body);
      if (receivers === 0 && isTaken) publication.miss(index);
      else if (receivers > 0 && !isTaken) for (let at = 0; at < index; at++) publication.miss(at);
      isTaken ||= receivers > 0;
      if (dropped > 0) this.onDropped(dropped, named, index);
    }
    if (isTaken) publication.receivers++;
    this.route?.onStored(this.isNamed);
  }

  skipResults(body: ByteReader): void {
    for (let left = this.publication.count; left > 0 && hasInserted(body); left--) readInserted(body);
  }

  /**
   * Counts the sessions that dropped the message at `index` of the publication, or an older one. Only a drop of that
   * message is reported to the publisher.
   */
  protected onDropped(dropped: number, named: Inserted['named'], index: number): void {
    const { sender, publication, tenant } = this;
    for (const { clientId, result } of named) {
      if (result === INSERT_RESULT.REFUSED_BEFORE) {
        publication.refuseForFullQueue(index);
        continue;
      }
      const isGone = result === INSERT_RESULT.GONE;
      if (!isGone && sender.gates.has(tenant.name, clientId)) this.awaitCapacity(clientId, result, index);
      if (result === INSERT_RESULT.OVERFLOWED) continue;
      this.drops.drop(dropReasonOf(result), partOf(publication, index), clientId);
      if (!isGone && sender.onQueueFull(tenant.name, clientId, result)) publication.refuseForFullQueue(index);
    }
    this.drops.count('queue_full', dropped - named.length);
  }

  /** Keeps a client from being acknowledged while a sink or a queue with `whenFull: wait` is full. */
  private awaitCapacity(clientId: string, result: InsertResult, index: number): void {
    const { sender, publication, publisher } = this;
    // A range below version 9 gives other results, and cannot be asked for room.
    const closesGate = result === INSERT_RESULT.OVERFLOWED || result === INSERT_RESULT.OVER_BUDGET;
    const gate = closesGate ? sender.gates.close(this.tenant.name, clientId) : undefined;
    if (!publisher.canWait) return;
    if (result === INSERT_RESULT.OVERFLOWED) gate!.withhold(publication, index, publisher);
    // This closes the connection, as a full disk does.
    else publication.refuse(FAILURE.UNAVAILABLE);
  }
}

const DELAYED_TARGETS = [insertTarget({ clientId: DELAYED_ADDRESS, qos: 1 })];

/** Stores the Envelope of a delayed message (contract/delayed.ts). */
export class DelayedCall extends InsertCall {
  constructor(sender: InsertSender, publication: Publication, publisher: Source) {
    super(sender, publication, publisher, publication.markAttachment, null);
    this.targets = DELAYED_TARGETS;
  }

  /** A connection detaches without waiting for its QoS 0 messages. */
  override get requiredAttachment(): number {
    return this.publication.qos === 0 ? 0 : super.requiredAttachment;
  }

  /** Nearly every refusal of a delayed message is temporary. */
  protected override get isTold(): boolean {
    return true;
  }

  /** The quota of queued bytes applies when the message is due. */
  override send(): void {
    this.sender.send(this);
  }

  protected override onDropped(_dropped: number, named: Inserted['named'], index: number): void {
    const { publication } = this;
    const message = partOf(publication, index);
    const reason = named[0]!.result === INSERT_RESULT.GONE ? 'delay_unsupported' : 'delayed_limit';
    const failure = (canEverFit(message) ? noRoomYet : overQuota)(DROP_TEXTS[reason]);
    this.drops.drop(reason, message, this.publisher);
    if (publication.count === 1) publication.refuse(failure);
    else publication.refusePart(index, failure);
  }
}

/** Returns false if the limits would refuse even the tenant's only delayed message. */
function canEverFit({ buffer, payloadStart, payloadEnd }: Publication): boolean {
  const { delayedMessagesMax, delayedBytesMax, delayed } = readEnvelope(
    buffer.subarray(payloadStart, payloadEnd),
  );
  return delayedMessagesMax > 0 && delayed.length <= delayedBytesMax;
}
