import type { ByteReader } from '../../base/bytes.js';
import { type CounterBlock, DROP, DROPS } from '../../base/metrics.js';
import { DISK_FULL, STATUS } from '../../contract/contract.js';
import { INSERT_RESULT } from '../../contract/inbox.js';
import { readInserted } from '../../contract/inbox-messages.js';
import { REASON } from '../codec/packet.js';
import type { Call } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { InboxTarget, Tenant } from '../tenant.js';
import type { Publication } from './publication.js';
import type { Source } from './publisher.js';

/** How a publication ended, for whoever handed it to this thread. */
export function statusOf({ failure }: Publication): number {
  if (failure === 0 || failure === STATUS.NO_QUORUM || failure === STATUS.NAMED) return failure;
  return failure === REASON.quotaExceeded ? STATUS.FULL : STATUS.UNAVAILABLE;
}

/** The failure that such an answer stands for; 0 for none. */
export function failureOf(status: number): number {
  if (status === STATUS.OK) return 0;
  return status === STATUS.FULL || status === STATUS.NO_QUORUM ? REASON.quotaExceeded : STATUS.UNAVAILABLE;
}

/**
 * NO_QUORUM has a will tried again, and its client waits for that. Not so on a full disk: that client may be the one who empties
 * the queues.
 */
export function failureOfWill(status: number, body: ByteReader): number {
  return body.remaining > 0 && body.u8() === DISK_FULL ? status : STATUS.NO_QUORUM;
}

/** A store's answer that a publication waits for. */
export abstract class AckCall implements Call {
  protected readonly router: Router;
  protected readonly publication: Publication;
  protected readonly publisher: Source;

  constructor(router: Router, publication: Publication, publisher: Source) {
    this.router = router;
    this.publication = publication;
    this.publisher = publisher;
  }

  get tenant(): Tenant {
    return this.publication.topic!.tenant;
  }

  /**
   * QoS 2 between stored sessions may be kept all the same: only a client that comes back and sends it again finds out, by its
   * packet id. That also keeps the order where others are held back.
   */
  protected endsConnection(status: number): boolean {
    const { publication, publisher } = this;
    if (status === STATUS.OK || publication.isWill) return false;
    if (status === STATUS.NO_QUORUM && publication.qos === 2 && publisher.attachment !== 0) return true;
    return status !== STATUS.FULL && publisher.endsByRefusal === true;
  }

  onReply(status: number, body: ByteReader): void {
    if (this.endsConnection(status)) return this.onLost();
    // Whoever cannot be told that it is not kept waits until it is.
    if (status === STATUS.NO_QUORUM && !this.publisher.supportsReasonCodes) return this.send();
    if (status !== STATUS.OK) this.refuse(this.publication.will === 0 ? status : failureOfWill(status, body));
    this.publisher.settle(this.publication);
  }

  private refuse(status: number): void {
    countRefusal(this.router.counters, status);
    const { publication } = this;
    // Whoever has handed it to this thread tries again, and must not take that for a full queue.
    const isPassedOn = status === STATUS.NO_QUORUM && (publication.will !== 0 || publication.take >= 0);
    publication.refuse(isPassedOn ? status : failureOf(status));
  }

  onLost(): void {
    this.refuse(this.publication.will === 0 ? STATUS.UNAVAILABLE : STATUS.NO_QUORUM);
    this.publisher.onStoreLost();
    this.publisher.settle(this.publication);
  }

  /** Asks the store, and again. */
  abstract send(): void;
}

export class RetainCall extends AckCall {
  /** No room for one more retained message: this one is not kept, and delivered all the same (MQTT 5, 3.3.1.3). */
  override onReply(status: number, body: ByteReader): void {
    if (status === STATUS.LIMIT) countRefusal(this.router.counters, status);
    super.onReply(status === STATUS.LIMIT ? STATUS.OK : status, body);
  }

  send(): void {
    this.router.sendRetained(this.publication, this);
  }
}

/** Of all retained messages at QoS 0: their publishers do not wait, but what is not kept is counted. */
export class UnwaitedRetain implements Call {
  private readonly counters: CounterBlock;

  constructor(counters: CounterBlock) {
    this.counters = counters;
  }

  onReply(status: number): void {
    if (status !== STATUS.OK) countRefusal(this.counters, status);
  }

  onLost(): void {
    countRefusal(this.counters, STATUS.UNAVAILABLE);
  }
}

export function countRefusal({ values }: CounterBlock, status: number): void {
  values[DROPS + (status === STATUS.LIMIT ? DROP.LIMIT : DROP.STORE_UNAVAILABLE)]! += 1;
}

const NO_TARGETS: readonly never[] = [];

/** A message on its way into the queues of stored sessions. */
export class InsertCall extends AckCall {
  /** The attachment whose packet id is marked; 0 none. */
  readonly mark: number;
  /** For all whose ordinary subscriptions match. */
  readonly isForAll: boolean;
  targets: readonly InboxTarget[] = NO_TARGETS;

  constructor(router: Router, publication: Publication, publisher: Source, mark: number, isForAll: boolean) {
    super(router, publication, publisher);
    this.mark = mark;
    this.isForAll = isForAll;
  }

  /** Before it is sent. */
  add(target: InboxTarget): this {
    this.targets = [...this.targets, target];
    if (target.inboxConsumer !== undefined) target.inboxConsumer.promised++;
    return this;
  }

  /** The connection that has to have its session still. */
  get source(): number {
    return this.publication.isWill ? 0 : this.publisher.attachment;
  }

  /** The client that is not to get its own messages where it has said so. */
  get sourceName(): string {
    return this.publisher.clientId;
  }

  send(): void {
    this.router.sendInsert(this.publication, this);
  }

  /** The windows of chosen members count the message from now on, when the inbox pushes it. */
  private settlePromises(): void {
    for (const { inboxConsumer } of this.targets) if (inboxConsumer !== undefined) inboxConsumer.promised--;
  }

  /** It is not sent. */
  drop(): void {
    this.settlePromises();
  }

  override onLost(): void {
    this.settlePromises();
    super.onLost();
  }

  override onReply(status: number, body: ByteReader): void {
    if (this.endsConnection(status)) return this.onLost();
    if (status !== STATUS.NO_QUORUM || this.publisher.hearsReasons) this.settlePromises();
    if (status === STATUS.OK) {
      const { receivers, dropped, named } = readInserted(body);
      this.publication.receivers += receivers;
      if (dropped > 0) this.onDropped(dropped, named);
    }
    super.onReply(status, body);
  }

  /** Sessions that did not get the message, or lost another for it: only the first is the publisher's. */
  private onDropped(
    dropped: number,
    named: readonly { readonly clientId: string; readonly result: number }[],
  ): void {
    const { router, publication } = this;
    const { values } = router.counters;
    let gone = 0;
    for (const { clientId, result } of named) {
      if (result === INSERT_RESULT.GONE) {
        gone++;
        continue;
      }
      router.dropLog?.queueFull(publication.topic!.tenant.name, clientId);
      if (result === INSERT_RESULT.DROPPED_NEWEST && publication.failure === 0)
        publication.refuse(REASON.quotaExceeded);
    }
    values[DROPS + DROP.SESSION_GONE]! += gone;
    values[DROPS + DROP.QUEUE_FULL]! += dropped - gone;
  }
}
