import type { InboxConsumer } from './inbox-consumer.js';

/** This is larger than the number of any mesh peer. */
const PEERS = 1024;

/** The inbox consumers of one shard, indexed by store thread and attachment. */
export class InboxConsumers {
  private readonly byKey = new Map<number, InboxConsumer>();

  add(inboxConsumer: InboxConsumer): void {
    this.byKey.set(keyOf(inboxConsumer), inboxConsumer);
  }

  remove(inboxConsumer: InboxConsumer): void {
    const name = keyOf(inboxConsumer);
    if (this.byKey.get(name) === inboxConsumer) this.byKey.delete(name);
  }

  find(store: number, attachment: number): InboxConsumer | undefined {
    return this.byKey.get(keyOf({ store, attachment }));
  }

  /** Disconnects the clients whose store is lost. They reconnect and find their sessions at the new store. */
  disconnectWhere(isLost: (inboxConsumer: InboxConsumer) => boolean): void {
    for (const inboxConsumer of [...this.byKey.values()])
      if (isLost(inboxConsumer)) inboxConsumer.session.onStoreLost();
  }
}

/** Attachments are unique only within one store, so the key combines both numbers. */
function keyOf({ store, attachment }: Pick<InboxConsumer, 'store' | 'attachment'>): number {
  return attachment * PEERS + store;
}
