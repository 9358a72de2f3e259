import type { Publication } from '../publish/publication.js';
import type { InboxConsumer } from './inbox-consumer.js';
import { STALLED_TICKS } from './queue-budget.js';
import { ownQueueLimits, storeQueueLimits } from './subscribe.js';

/** The inbox consumers of one shard, by store thread and attachment. Attachments are unique only within one store. */
export class InboxConsumers {
  /** The consumers whose messages wait, each with the oldest of these and the ticks for which it has been the oldest. */
  private readonly watched = new Map<InboxConsumer, { oldest: Publication | undefined; ticks: number }>();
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

  /** Watches a consumer whose messages wait, until it has sent them all. */
  watch(consumer: InboxConsumer): void {
    if (!this.watched.has(consumer)) this.watched.set(consumer, { oldest: consumer.nextToSend, ticks: 0 });
  }

  /** Tells the inbox of the clients that have stopped reading or have resumed, so that the former lose messages first. */
  tick(): void {
    for (const [consumer, seen] of this.watched) {
      const { session, nextToSend } = consumer;
      seen.ticks = nextToSend === seen.oldest ? seen.ticks + 1 : 0;
      seen.oldest = nextToSend;
      if (session.ended || nextToSend === undefined) this.watched.delete(consumer);
      const hasBudget =
        session.connection.policy.limits.connectedQueuesBytesMax > 0 && ownQueueLimits(session) === undefined;
      const isStalled = hasBudget && seen.ticks >= STALLED_TICKS;
      if (session.ended || isStalled === consumer.isStalled) continue;
      consumer.isStalled = isStalled;
      storeQueueLimits(session);
    }
  }
}
