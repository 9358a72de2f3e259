import { ByteReader, bufferOf } from '../../../common/base/bytes.js';
import { DROP, type Drop } from '../../../common/base/metrics.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import {
  type DeliveryEvent,
  storedIdOf,
  type UndeliveredReason,
} from '../../../common/contract/deliveries.js';
import type { DropReason } from '../../../common/contract/drops.js';
import { INSERT_RESULT, type InsertResult } from '../../../common/contract/inbox.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { EntryHead, isQos0Entry, lifetimeOf } from '../../../common/contract/queue-entry.js';
import { type Client, InboxKeys } from '../../../storage/inbox/format/keys.js';
import type { InboxService } from '../../../storage/inbox/service/service.js';
import { messageOf } from '../../../storage/inbox/state/bodies.js';
import type { QueueWatcher } from '../../../storage/inbox/state/queue-watcher.js';
import type { SessionRecord } from '../../../storage/inbox/state/session-record.js';
import type { KvReader } from '../../../storage/kv/engine/engine.js';
import type { Replica } from '../../../storage/kv/replicated/replica.js';
import { Expiries } from './expiries.js';
import { FollowedMessages, isFollowed, textLengthOf } from './followed-topics.js';
import type { Following, StoreDrop, StoreReport } from './thread-messages.js';

/** Nothing slows a store down for the threads that read its reports, so it has a rate, and a burst beyond that. */
const TICK_BYTES = 2 * 2 ** 20;
const BURST_BYTES = 32 * 2 ** 20;
/** A report ends at this size, so that it fits into a request to another node. */
const REPORT_BYTES = 512 * 1024;
/** The size of an event or a drop, without its texts. */
const EVENT_BYTES = 192;
/** The gap of a store's death begins at most about this many ticks before it. */
const PROGRESS_TICKS = 10;
const DROP_REASONS = new Map<Drop, DropReason>([
  [DROP.EXPIRED, 'expired'],
  [DROP.QUEUE_FULL, 'queue_full'],
  [DROP.SESSION_GONE, 'session_gone'],
]);

export interface StoredMessagesOptions {
  readonly node: string;
  readonly inbox: InboxService;
  readonly engine: KvReader;
  /** Returns cluster time. */
  nowMs(): number;
  dateMs(): number;
  /** Calls `flush` when the present work of the thread has ended. */
  schedule(flush: () => void): void;
  post(report: StoreReport): void;
}

/** Reports the followed messages that the queues of a store take or lose, and the drops that no mqtt thread sees. */
export class StoredMessages implements QueueWatcher {
  private readonly options: StoredMessagesOptions;
  private readonly keys = new InboxKeys();
  private readonly reader = new ByteReader();
  private readonly message = new Message();
  private readonly followed = new FollowedMessages();
  private filters: readonly string[] = [];
  private expiries: Expiries | undefined;
  /** A leader may apply its last entries just after it has stepped down. A repeated event is better than a lost one. */
  private ledAtTick: readonly Replica[] = [];
  private unsent: { events: DeliveryEvent[]; drops: StoreDrop[]; losses: Map<string, number> } | undefined;
  private unsentBytes = 0;
  private spentBytes = 0;
  private ticks = 0;

  constructor(options: StoredMessagesOptions) {
    this.options = options;
    options.inbox.onDropped = (client, drop, count, message) => this.dropped(client, drop, count, message);
  }

  follow({ filters, isServing }: Following): void {
    const { options } = this;
    this.filters = filters;
    options.inbox.memory.watcher = filters.length > 0 ? this : undefined;
    const isWanted = (entry: Uint8Array) => this.read(entry, options.engine) !== undefined;
    this.expiries = filters.length > 0 && isServing ? new Expiries(options, isWanted) : undefined;
  }

  /** Call it ten times a second. */
  tick(): void {
    this.spentBytes = Math.max(0, this.spentBytes - TICK_BYTES);
    if (this.filters.length === 0) return;
    const { directory } = this.options.inbox.proposer;
    this.ledAtTick = directory.replicas.filter(replica => directory.leads(replica));
    this.expiries?.tick();
    if (++this.ticks % PROGRESS_TICKS !== 0) return;
    this.flush();
    this.options.post({ events: [], drops: [], losses: [], untilMs: Math.floor(this.options.dateMs()) });
  }

  follows(bytes: Uint8Array, topicStart: number, topicEnd: number): boolean {
    return isFollowed(this.filters, bytes, topicStart, topicEnd);
  }

  offered(session: SessionRecord, entry: Uint8Array, result: InsertResult, reader: KvReader): void {
    if (isQos0Entry(entry) || !this.leads(session)) return;
    const { isShared } = new EntryHead(this.reader.over(entry));
    const message = this.read(entry, reader)!;
    if (result === INSERT_RESULT.DROPPED_NEWEST || result === INSERT_RESULT.OVER_BUDGET) {
      const id = `${storedIdOf(message.publishedAtMs, session.nextSeq)}-${session.dropped}`;
      return this.report('undelivered', session, id, message, 'queue_full');
    }
    // A shared group may still give its message to another member.
    if (!isShared)
      this.report('queued', session, storedIdOf(message.publishedAtMs, session.nextSeq - 1), message);
    this.expiries?.note(session, lifetimeOf(entry));
  }

  removed(client: Client, seq: number, entry: Uint8Array, reason: UndeliveredReason, reader: KvReader): void {
    const message = this.read(entry, reader);
    if (message !== undefined && this.leads(client))
      this.report('undelivered', client, storedIdOf(message.publishedAtMs, seq), message, reason);
  }

  skipped(client: Client, seq: number, entry: Uint8Array, reader: KvReader): void {
    const message = this.read(entry, reader);
    if (message !== undefined)
      this.report('undelivered', client, storedIdOf(message.publishedAtMs, seq), message, 'expired');
  }

  /** Returns an entry's message if it is followed. It is valid until the next read. */
  private read(entry: Uint8Array, reader: KvReader): Message | undefined {
    if (isQos0Entry(entry)) return undefined;
    const message = readMessage(this.reader.over(messageOf(entry, reader)), this.message);
    return this.follows(message.topic, 0, message.topic.length) ? message : undefined;
  }

  /** Every replica applies a command, and one reports it. */
  private leads({ tenant, clientId }: Client): boolean {
    const { directory } = this.options.inbox.proposer;
    const replica = directory.replicaAt(this.keys.client(tenant, clientId));
    return directory.leads(replica) || this.ledAtTick.includes(replica!);
  }

  private report(
    event: DeliveryEvent['event'],
    { tenant, clientId: clientid }: Client,
    id: string,
    { topic, properties, publishedAtMs }: Message,
    reason?: UndeliveredReason,
  ): void {
    if (clientid.startsWith(BRIDGE_ID_PREFIX)) return;
    const { events, losses } = this.open();
    const { node, nowMs, dateMs } = this.options;
    const publishedDateMs = publishedAtMs + Math.round(dateMs() - nowMs());
    const message = this.followed.describe(id, bufferOf(topic), bufferOf(properties), publishedDateMs);
    if (!this.admits(clientid.length + textLengthOf(message)))
      return void losses.set(tenant, (losses.get(tenant) ?? 0) + 1);
    const ts = Math.floor(dateMs());
    events.push({ event, node, tenant, clientid, ts, ...message, ...(reason && { reason }) });
  }

  private dropped({ tenant, clientId }: Client, drop: Drop, count: number, first?: Uint8Array): void {
    if (count === 0) return;
    const topic = first ? bufferOf(readMessage(this.reader.over(first), this.message).topic).toString() : '';
    // Drops leave half of the bytes to the events, whose loss would be a gap in the archive.
    if (this.spentBytes < BURST_BYTES / 2 && this.admits(clientId.length + topic.length))
      this.open().drops.push({ tenant, clientId, topic, count, reason: DROP_REASONS.get(drop)! });
  }

  private admits(bytes: number): boolean {
    if (this.spentBytes >= BURST_BYTES) return false;
    this.spentBytes += EVENT_BYTES + bytes;
    this.unsentBytes += EVENT_BYTES + bytes;
    return true;
  }

  private open(): NonNullable<StoredMessages['unsent']> {
    if (this.unsentBytes > REPORT_BYTES) this.flush();
    if (this.unsent === undefined) this.options.schedule(() => this.flush());
    return (this.unsent ??= { events: [], drops: [], losses: new Map() });
  }

  private flush(): void {
    if (this.unsent === undefined) return;
    const { events, drops, losses } = this.unsent;
    this.unsentBytes = 0;
    this.unsent = undefined;
    this.options.post({ events, drops, losses: [...losses] });
  }
}
