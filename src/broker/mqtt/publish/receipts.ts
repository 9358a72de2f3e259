import type { Dispatcher } from '../dispatch/dispatcher.js';
import type { Publication } from '../message/publication.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import { BrokerPublisher } from './broker-publisher.js';

class ReceiptPublisher extends BrokerPublisher {
  private readonly onFinished: () => void;

  constructor(dispatcher: Dispatcher, onFinished: () => void) {
    super(dispatcher, '', false);
    this.onFinished = onFinished;
  }

  protected override onPendingDecreased(): void {
    this.onFinished();
  }
}

/**
 * Publishes the events `delivered` and `undelivered`, which wait for a store that has no majority. Each tenant has a
 * publisher of its own while some are pending, because a publisher finishes its messages in order.
 */
export class Receipts {
  private readonly publishers = new Map<string, ReceiptPublisher>();
  private readonly dispatcher: Dispatcher;
  private readonly memory: MemoryAccount;

  constructor(dispatcher: Dispatcher, memory: MemoryAccount) {
    this.dispatcher = dispatcher;
    this.memory = memory;
  }

  get isIdle(): boolean {
    return this.publishers.size === 0;
  }

  /** Returns false if the receipt is lost, because too many of its tenant are pending. */
  publish(tenant: string, receipt: Publication): boolean {
    const { dispatcher, memory } = this;
    if (!memory.admits(tenant, memory.chargeOf(tenant), receipt.costBytes)) return false;
    this.publishers
      .getOrInsertComputed(tenant, () => new ReceiptPublisher(dispatcher, () => this.recharge(tenant)))
      .publish(dispatcher.router.tenant(tenant), receipt);
    this.recharge(tenant);
    return true;
  }

  private recharge(tenant: string): void {
    const pendingBytes = this.publishers.get(tenant)?.pendingBytes ?? 0;
    this.memory.charge(tenant, pendingBytes - this.memory.chargeOf(tenant));
    if (pendingBytes === 0) this.publishers.delete(tenant);
  }
}
