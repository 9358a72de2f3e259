import type { ByteReader } from '../../base/bytes.js';
import { BatchReader, creditFor, readPushHead } from '../../contract/inbox-push.js';
import { EntryHead } from '../../contract/queue-entry.js';
import { STORE_LOSS, type StoreLoss } from '../peers/store-loss.js';
import { ownQueueLimits, storeQueueLimits } from '../subscriptions/subscribe.js';
import type { InboxConsumer } from './inbox-queue.js';
import { MessageCache } from './message-cache.js';
import { MessageReader } from './message-reader.js';
import { STALLED_TICKS } from './queue-budget.js';
import type { PushedEntry, StoredDelivery } from './stored-delivery.js';

const LIMITS_RETRY_TICKS = 20;

/** The inbox consumers of one shard, by store thread and attachment. Attachments are unique only within one store. */
export class InboxConsumers {
  readonly cache: MessageCache;
  readonly reader: MessageReader;
  private readonly batch = new BatchReader();
  /** The consumers whose messages wait, each with the oldest of these and the ticks for which it has been the oldest. */
  private readonly watched = new Map<InboxConsumer, { oldest: StoredDelivery | undefined; ticks: number }>();
  private readonly lackingFlags = new Set<InboxConsumer>();
  private ticks = 0;
  private readonly byStore: (Map<number, InboxConsumer> | undefined)[] = [];

  constructor(thread: { readonly mayReadAhead: boolean }) {
    this.cache = new MessageCache(thread);
    this.reader = new MessageReader(this.cache);
  }

  add(inboxConsumer: InboxConsumer): void {
    (this.byStore[inboxConsumer.store] ??= new Map()).set(inboxConsumer.attachment, inboxConsumer);
  }

  remove(inboxConsumer: InboxConsumer): void {
    const { store, attachment } = inboxConsumer;
    if (this.find(store, attachment) === inboxConsumer) this.byStore[store]!.delete(attachment);
    inboxConsumer.releaseWaiting();
  }

  find(store: number, attachment: number): InboxConsumer | undefined {
    return this.byStore[store]?.get(attachment);
  }

  /** Handles INBOX_BATCH. Each connection sends all that it can before the next one, so that its packets are adjacent. */
  onBatch(store: number, body: ByteReader): void {
    const { batch, cache } = this;
    const entries = batch.entries(body, this.readEntry);
    while (batch.nextConnection()) {
      const consumer = this.receiverOf(store, batch.attachment, batch.recipient);
      if (consumer === undefined) continue;
      if (batch.skippedSeq > 0) consumer.skipTo(batch.skippedSeq);
      while (batch.nextDelivery()) consumer.add(batch.seq, entries[batch.index]!);
      consumer.onPushed(batch.credit);
    }
    for (const { message } of entries) cache.settle(message);
    cache.trim();
  }

  private readonly readEntry = (reader: ByteReader, bytes: number): PushedEntry => {
    const { cache } = this;
    const head = new EntryHead(reader);
    const message = cache.hold(head.isReference ? cache.readReference(reader) : cache.readWhole(reader));
    return { head, message, credit: creditFor(bytes) };
  };

  /** Handles INBOX_MESSAGES. A store of release 0.4.0 cannot be asked for these messages again, so they are never evicted. */
  onMessages(store: number, recipient: number, body: ByteReader): void {
    const { attachment, count } = readPushHead(body);
    const consumer = this.receiverOf(store, attachment, recipient);
    if (consumer === undefined) return;
    if (count === 0) return consumer.session.onStoreLost(STORE_LOSS.DETACHED);
    for (let left = count; left > 0; left--) {
      const [seq, head, message] = [body.u53(), new EntryHead(body, false), this.cache.readWhole(body)];
      consumer.add(seq, { head, message, credit: creditFor(message.bytes) });
    }
    consumer.onPushed(count);
  }

  private receiverOf(store: number, attachment: number, recipient: number): InboxConsumer | undefined {
    const consumer = this.find(store, attachment);
    if (consumer === undefined || recipient === consumer.recipient || recipient === 0) return consumer;
    const { session } = consumer;
    session.shard.log.error(
      { tenant: session.tenant.name, clientId: session.clientId, attachment },
      "the store sent this connection another client's messages; they stay queued, and the connection is closed",
    );
    session.onStoreLost(STORE_LOSS.MISDIRECTED);
    return undefined;
  }

  /** Disconnects the clients whose store is lost. They reconnect and find their sessions at the new store. */
  disconnectWhere(isLost: (inboxConsumer: InboxConsumer) => boolean, reason: StoreLoss): void {
    for (const inboxConsumer of this.byStore.flatMap(consumers => [...(consumers?.values() ?? [])]))
      if (isLost(inboxConsumer)) inboxConsumer.session.onStoreLost(reason);
  }

  /** Watches a consumer whose messages wait, until it has sent them all. */
  watch(consumer: InboxConsumer): void {
    if (!this.watched.has(consumer)) this.watched.set(consumer, { oldest: consumer.nextToSend, ticks: 0 });
  }

  /** Repeats the limits of a session whose range has ignored their flags, until the cluster's upgrade is complete. */
  storeLimitsLater(consumer: InboxConsumer): void {
    this.lackingFlags.add(consumer);
  }

  private repeatLimits(): void {
    for (const { session } of this.lackingFlags) if (!session.ended) storeQueueLimits(session);
    this.lackingFlags.clear();
  }

  /** Tells the inbox of the clients that have stopped reading or have resumed, so that the former lose messages first. */
  tick(): void {
    this.cache.trim();
    this.reader.tick();
    if (this.lackingFlags.size > 0 && ++this.ticks % LIMITS_RETRY_TICKS === 0) this.repeatLimits();
    for (const [consumer, seen] of this.watched) {
      const { session, nextToSend } = consumer;
      seen.ticks = nextToSend === seen.oldest && !consumer.isReading ? seen.ticks + 1 : 0;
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
