import type { InboxConsumer } from './inbox-consumer.js';

/** Above all mesh peers. */
const PEERS = 1024;

/** The connections of a shard that have stored sessions, as their stores name them. */
export class InboxConsumers {
  private readonly byName = new Map<number, InboxConsumer>();

  add(inboxConsumer: InboxConsumer): void {
    this.byName.set(nameOf(inboxConsumer), inboxConsumer);
  }

  remove(inboxConsumer: InboxConsumer): void {
    const name = nameOf(inboxConsumer);
    if (this.byName.get(name) === inboxConsumer) this.byName.delete(name);
  }

  find(store: number, attachment: number): InboxConsumer | undefined {
    return this.byName.get(nameOf({ store, attachment }));
  }

  /** Those clients come back, and find their sessions where they are then. */
  lose(isLost: (inboxConsumer: InboxConsumer) => boolean): void {
    for (const inboxConsumer of [...this.byName.values()])
      if (isLost(inboxConsumer)) inboxConsumer.session.onStoreLost();
  }
}

/** Each store counts for itself. */
function nameOf({ store, attachment }: Pick<InboxConsumer, 'store' | 'attachment'>): number {
  return attachment * PEERS + store;
}
