import { ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { NOBODY } from '../../../common/contract/owner.js';
import { QOS0_MODE } from '../../../common/contract/qos0.js';
import { groupOfEntry } from '../../../common/contract/queue-entry.js';
import { OPTION, type StoredSubscription } from '../../../common/contract/subscription.js';
import { matches, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import { type ImportProgress, peekSource, peekStepBody } from '../../kv/coprocessor/import-progress.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { QOS0_VERSION, RETURNS_VERSION } from '../../kv/migrate/old-rules.js';
import { bytesOf } from '../format/delivered-set.js';
import type { QueuedEntry, SessionExport } from '../format/import-commands.js';
import { readAddDelayed, readQueueExport, readSessionExport } from '../format/import-commands.js';
import { DATA } from '../format/keys.js';
import { subscriptionValue } from '../format/values.js';
import { messageOf } from './bodies.js';
import type { BodyPins } from './body-pins.js';
import { limitsAt } from './growth.js';
import type { SessionLifecycle } from './lifecycle.js';
import type { Queue } from './queue.js';
import type { RangeMeta } from './range-meta.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

/**
 * Imports sessions into a range. Each session comes with its queue and its in-flight state, so its client notices
 * nothing.
 *
 * A client may have had sessions on several nodes, but has only one after the import. The first session to be imported
 * wins and keeps its packet ids. Later ones add their missing subscriptions, the queued messages that match a
 * subscription, and their expiry if it is later. If the client has already created a session in this cluster, that
 * session stays as it is and only gains the queued messages that match its subscriptions.
 */
export class SessionImporter {
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly lifecycle: SessionLifecycle;
  private readonly queue: Queue;
  private readonly progress: ImportProgress;
  private readonly pins: BodyPins;
  private readonly message = new Message();
  /** Counts the sessions of the latest source that the range had already. It is not stored, and no command reads it. */
  private merged = { source: 0, sessions: 0 };

  constructor(
    sessions: Sessions,
    meta: RangeMeta,
    lifecycle: SessionLifecycle,
    queue: Queue,
    progress: ImportProgress,
    pins: BodyPins,
  ) {
    this.pins = pins;
    this.meta = meta;
    this.sessions = sessions;
    this.lifecycle = lifecycle;
    this.queue = queue;
    this.progress = progress;
  }

  /** Like `acceptStep`, but a step whose bodies are no longer pinned is ignored until the import is repeated. */
  private accept(input: ByteReader, entries: readonly QueuedEntry[], reader: KvReader): boolean {
    this.pins.renew();
    return (
      entries.every(({ value }) => this.pins.covers(value, reader)) && this.progress.acceptStep(input, reader)
    );
  }

  add(input: ByteReader, writer: KvWriter): void {
    const source = peekSource(input);
    const exported = peekStepBody(input, readSessionExport);
    if (!this.accept(input, exported?.queue ?? [], writer) || exported === undefined) return;
    const { tenant, clientId, expirySeconds, detachedAtMs, nextSeq, sentSeq } = exported;
    const queueLimits = limitsAt(this.meta.version, exported.queueLimits);
    if (!this.meta.placements.admits(tenant, source)) return;
    const known = this.sessions.load(tenant, clientId, writer);
    const session = known ?? this.sessions.create(tenant, clientId, this.meta);
    if (known === undefined) {
      Object.assign(session, { expirySeconds, detachedAtMs, nextSeq, sentSeq, queueLimits, source });
      session.owner = exported.owner ?? NOBODY;
      this.begin(session, exported, writer);
    } else if (session.source !== 0) {
      for (const subscription of exported.subscriptions) this.subscribe(session, subscription, writer);
      this.lifecycle.prolong(session, { expirySeconds, detachedAtMs }, writer);
    }
    // A session without an expiry interval only carries a will.
    if (known !== undefined && expirySeconds > 0)
      this.merged = { source, sessions: this.mergedOf(source) + 1 };
    this.takeQueue(session, source, exported.queue, writer);
  }

  mergedOf(source: number): number {
    return this.merged.source === source ? this.merged.sessions : 0;
  }

  private begin(
    session: SessionRecord,
    { will, subscriptions, received, pendingPubrels, partlyDelivered }: SessionExport,
    writer: KvWriter,
  ): void {
    const { keys } = this.sessions;
    const { detachedAtMs } = session;
    if (will !== undefined) {
      const dueMs = will.dueMs || detachedAtMs + TIMINGS.reconnectGraceMs;
      this.lifecycle.importWill(session, will.delaySeconds, dueMs, will.value, writer);
    }
    for (const subscription of subscriptions) this.subscribe(session, subscription, writer);
    if (!this.meta.earlyRules?.ignoresDeduplicationIds)
      for (const [packetId, delivered] of partlyDelivered ?? [])
        writer.put(keys.received(session, packetId), bytesOf(delivered));
    for (const packetId of received) writer.put(keys.received(session, packetId), NO_BYTES);
    for (const seq of pendingPubrels) writer.put(keys.seq(session, DATA.PENDING_PUBREL, seq), NO_BYTES);
    this.lifecycle.schedule(session, writer);
  }

  private subscribe(session: SessionRecord, subscription: StoredSubscription, writer: KvWriter): void {
    const { keys, value } = this.sessions;
    const key = keys.filter(session, subscription.filter);
    if (writer.get(key) !== undefined) return;
    const asksForQos0 =
      (subscription.options & OPTION.QUEUES_QOS0) !== 0 && this.meta.version >= QOS0_VERSION;
    if (asksForQos0 && !session.isAttached) session.qos0Mode = QOS0_MODE.LIVE;
    writer.put(key, subscriptionValue(value, subscription));
    this.sessions.subscribed(session, subscription);
  }

  addQueued(input: ByteReader, writer: KvWriter): void {
    const source = peekSource(input);
    const part = peekStepBody(input, readQueueExport);
    if (!this.accept(input, part?.entries ?? [], writer) || part === undefined) return;
    const session = this.sessions.load(part.tenant, part.clientId, writer);
    if (session !== undefined && this.meta.placements.admits(session.tenant, source))
      this.takeQueue(session, source, part.entries, writer);
  }

  /** Imports a delayed message. It was accepted before, so the limits do not apply. */
  addDelayed(input: ByteReader, writer: KvWriter): void {
    const source = peekSource(input);
    const body = peekStepBody(input, readAddDelayed);
    if (
      this.progress.acceptStep(input, writer) &&
      body !== undefined &&
      this.meta.placements.admits(body.tenant, source)
    )
      this.sessions.delayed.add(body.tenant, body.delayed, writer);
  }

  /**
   * Imports queued messages under their old sequence numbers, from which their packet ids are derived. Unsent messages
   * of a connected client are appended instead, because its cursor has passed their positions.
   */
  private takeQueue(
    session: SessionRecord,
    source: number,
    entries: readonly QueuedEntry[],
    writer: KvWriter,
  ): void {
    const isSameSource = session.source === source;
    const subscriptions = isSameSource ? [] : this.sessions.subscriptions(session, writer);
    for (const { seq, value } of entries) {
      if (this.meta.version >= RETURNS_VERSION && groupOfEntry(value) !== '')
        this.queue.markGroupMessages(session);
      if (isSameSource && (!session.isAttached || seq <= session.sentSeq))
        this.queue.put(session, seq, value, writer);
      else if (isSameSource || this.isWanted(messageOf(value, writer), subscriptions))
        this.queue.append(session, value, writer);
    }
    this.sessions.touch(session);
  }

  private isWanted(message: Uint8Array, subscriptions: readonly StoredSubscription[]): boolean {
    const { topic } = readMessage(new ByteReader(message), this.message);
    const name = Buffer.from(topic).toString('utf8');
    return subscriptions.some(({ filter }) => {
      const parsed = parseFilter(filter, PROTOCOL_TOPIC_LIMITS);
      // Shared subscriptions count too: no other member gets a message that was queued for this client.
      return parsed.kind !== 'invalid' && matches(parsed.filter, name);
    });
  }
}
