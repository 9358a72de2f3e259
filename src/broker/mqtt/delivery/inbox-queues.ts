import type { ByteReader } from '../../../common/base/bytes.js';
import { BatchReader, creditFor, readLost } from '../../../common/contract/inbox-push.js';
import { EntryHead } from '../../../common/contract/queue-entry.js';
import { STORE_LOSS, type StoreLoss } from '../peers/store-loss.js';
import type { Turns } from '../thread/turns.js';
import type { InboxQueue } from './inbox-queue.js';
import { MessageCache } from './message-cache.js';
import { MessageReader } from './message-reader.js';
import { STALLED_TICKS } from './queue-budget.js';
import type { PushedEntry, StoredDelivery } from './stored-delivery.js';

const LIMITS_RETRY_TICKS = 20;
/** A client is fast if it finishes at least so many messages in one turn. */
const FAST_MESSAGES_MIN = 16; // @tiny 1 2
/** Its extra credit is what it finishes in this share of a tick, which is longer than a store's turn with its flush. */
const EXTRA_CREDIT_SHARE = 1 / 8; // @tiny 1 4
const EXTRA_CREDIT_MAX = 2048; // @tiny 2 16

/** A client is behind if its next message is this old. */
const BEHIND_MS = 1000;

/** The stored queues of one shard, by store thread and attachment. Attachments are unique only within one store. */
export class InboxQueues {
  readonly cache: MessageCache;
  readonly reader: MessageReader;
  /** The memory that the queues of fast clients hold outside the cache (prefetched.ts). */
  prefetchedBytes = 0;
  /** True if a fast client is behind. It gets one window of messages in a turn, so it needs shorter turns. */
  isFastBehind = false;
  private readonly batch = new BatchReader();
  /** The queues whose messages wait, each with the oldest of these and the ticks for which it has been the oldest. */
  private readonly watched = new Map<InboxQueue, { oldest: StoredDelivery | undefined; ticks: number }>();
  private readonly lackingFlags = new Set<InboxQueue>();
  /** The queues of fast clients, with the messages that each has finished in this tick. */
  private readonly fast = new Map<InboxQueue, number>();
  private ticks = 0;
  private readonly byStore: (Map<number, InboxQueue> | undefined)[] = [];

  private finished: InboxQueue[] = [];
  private readonly turns: Turns;

  constructor(turns: Turns, thread: { readonly mayReadAhead: boolean }) {
    this.turns = turns;
    this.cache = new MessageCache(thread);
    this.reader = new MessageReader(this.cache);
  }

  add(queue: InboxQueue): void {
    (this.byStore[queue.store] ??= new Map()).set(queue.attachment, queue);
  }

  remove(queue: InboxQueue): void {
    const { store, attachment } = queue;
    if (this.find(store, attachment) === queue) this.byStore[store]!.delete(attachment);
  }

  find(store: number, attachment: number): InboxQueue | undefined {
    return this.byStore[store]?.get(attachment);
  }

  /**
   * Handles INBOX_BATCH. Each connection sends all that it can before the next one, so that its packets are adjacent. An
   * entry becomes an object only for the receivers that cannot take its bytes. If copies would be large, the store has pushed
   * a Reference instead (inbox/state/entry-builder.ts).
   */
  onBatch(store: number, body: ByteReader): void {
    const { batch, cache } = this;
    batch.over(body);
    const entries = new Array<PushedEntry | undefined>(batch.entryCount);
    while (batch.nextConnection()) {
      const queue = this.receiverOf(store, batch.attachment, batch.recipient);
      if (queue === undefined) continue;
      if (batch.skippedSeq > 0) queue.skipTo(batch.skippedSeq);
      if (batch.isRepairDue) queue.session.onStoredDebt('due');
      while (batch.nextDelivery()) {
        const { seq, index } = batch;
        if (!queue.takePushed(seq, batch.entry))
          queue.add(seq, (entries[index] ??= this.readEntry(batch.entry)));
      }
      queue.onPushed(batch.credit);
    }
    for (const entry of entries) if (entry) cache.settle(entry.message);
    cache.trim();
  }

  /** The caller must `settle` the entry's message. */
  readEntry(reader: ByteReader): PushedEntry {
    const { cache } = this;
    const credit = creditFor(reader.remaining);
    const head = new EntryHead(reader);
    const message = cache.hold(head.isReference ? cache.readReference(reader) : cache.readWhole(reader));
    return { head, message, credit };
  }

  /** Handles INBOX_MESSAGES, which says that a connection has lost its session. */
  onLost(store: number, body: ByteReader): void {
    const session = this.find(store, readLost(body))?.session;
    session?.connection.afterCheck(() => session.onStoreLost(STORE_LOSS.DETACHED));
  }

  private receiverOf(store: number, attachment: number, recipient: number): InboxQueue | undefined {
    const queue = this.find(store, attachment);
    if (queue === undefined || recipient === queue.recipient) return queue;
    const { session } = queue;
    session.io.log.error(
      { tenant: session.tenant.name, clientId: session.clientId, attachment },
      "the store sent this connection another client's messages; they stay queued, and the connection is closed",
    );
    session.onStoreLost(STORE_LOSS.MISDIRECTED);
    return undefined;
  }

  /** Disconnects the clients whose store is lost. They reconnect and find their sessions at the new store. */
  disconnectWhere(isLost: (queue: InboxQueue) => boolean, reason: StoreLoss): void {
    for (const queue of this.byStore.flatMap(queues => [...(queues?.values() ?? [])]))
      if (isLost(queue)) queue.session.onStoreLost(reason);
  }

  /** Has a queue report its finished messages to the inbox at the end of this turn. */
  reportLater(queue: InboxQueue): void {
    this.finished.push(queue);
    this.turns.schedule();
  }

  flushFinished(): void {
    const { finished } = this;
    if (finished.length === 0) return;
    this.finished = [];
    for (const queue of finished) queue.flushFinished();
  }

  countFinished(queue: InboxQueue, count: number): void {
    if (count >= FAST_MESSAGES_MIN) this.fast.set(queue, (this.fast.get(queue) ?? 0) + count);
  }

  private reviewFast(): void {
    const nowMs = this.turns.clusterMs();
    this.isFastBehind = false;
    for (const [queue, count] of this.fast) {
      this.isFastBehind ||= nowMs - (queue.nextPublishedAtMs ?? nowMs) > BEHIND_MS;
      queue.extraCredit = Math.min(Math.floor(count * EXTRA_CREDIT_SHARE), EXTRA_CREDIT_MAX);
      if (count === 0) this.fast.delete(queue);
      else this.fast.set(queue, 0);
    }
  }

  /** Watches a queue whose messages wait, until it has sent them all. */
  watch(queue: InboxQueue): void {
    if (!this.watched.has(queue)) this.watched.set(queue, { oldest: queue.nextToSend, ticks: 0 });
  }

  /** Repeats the limits of a session whose range has ignored their flags, until the cluster's upgrade is complete. */
  storeLimitsLater(queue: InboxQueue): void {
    this.lackingFlags.add(queue);
  }

  private repeatLimits(): void {
    for (const queue of this.lackingFlags) if (!queue.session.ended) queue.storeLimits();
    this.lackingFlags.clear();
  }

  /** Tells the inbox of the clients that have stopped reading or have resumed, so that the former lose messages first. */
  tick(): void {
    this.cache.trim();
    this.reader.tick();
    this.reviewFast();
    if (this.lackingFlags.size > 0 && ++this.ticks % LIMITS_RETRY_TICKS === 0) this.repeatLimits();
    for (const [queue, seen] of this.watched) {
      const { session, nextToSend } = queue;
      seen.ticks = nextToSend === seen.oldest && !queue.isReading ? seen.ticks + 1 : 0;
      seen.oldest = nextToSend;
      if (session.ended || nextToSend === undefined) this.watched.delete(queue);
      const { limits, ofTenant } = session.connection.policy;
      const hasBudget = limits.connectedQueuesBytesMax > 0 && ofTenant === null;
      const isStalled = hasBudget && seen.ticks >= STALLED_TICKS;
      if (session.ended || isStalled === queue.isStalled) continue;
      queue.isStalled = isStalled;
      queue.storeLimits();
    }
  }
}
