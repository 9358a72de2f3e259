import type { InboxConsumer } from './inbox-consumer.js';

/** The inbox consumers of one shard, by store thread and attachment. Attachments are unique only within one store. */
export class InboxConsumers {
  private readonly byStore: (Map<number, InboxConsumer> | undefined)[] = [];

  add(inboxConsumer: InboxConsumer): void {
    (this.byStore[inboxConsumer.store] ??= new Map()).set(inboxConsumer.attachment, inboxConsumer);
  }

  remove(inboxConsumer: InboxConsumer): void {
    const { store, attachment } = inboxConsumer;
    if (this.find(store, attachment) === inboxConsumer) this.byStore[store]!.delete(attachment);
  }

  find(store: number, attachment: number): InboxConsumer | undefined {
    return this.byStore[store]?.get(attachment);
  }

  /** Disconnects the clients whose store is lost. They reconnect and find their sessions at the new store. */
  disconnectWhere(isLost: (inboxConsumer: InboxConsumer) => boolean): void {
    for (const inboxConsumer of this.byStore.flatMap(consumers => [...(consumers?.values() ?? [])]))
      if (isLost(inboxConsumer)) inboxConsumer.session.onStoreLost();
  }
}
