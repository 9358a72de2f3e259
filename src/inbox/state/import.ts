import type { ByteReader, ByteWriter } from '../../base/bytes.js';
import { NO_BYTES } from '../../base/bytes.js';
import { TIMINGS } from '../../base/timings.js';
import { type QueueLimits, readQueueLimits, writeQueueLimits } from '../../contract/inbox.js';
import { Message, readMessage } from '../../contract/message.js';
import { groupOfEntry } from '../../contract/queue-entry.js';
import { readSubscriptions, type Subscription, writeSubscriptions } from '../../contract/subscription.js';
import { behindStep, type ImportProgress, peekSource } from '../../kv/coprocessor/import-progress.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { RETURNS_VERSION } from '../../kv/replicated/records.js';
import { matches, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../topic/topic.js';
import { bytesOf, type DeliveredSet, readDeliveredSet } from '../format/delivered-set.js';
import { DATA } from '../format/keys.js';
import { messageOf } from './bodies.js';
import type { BodyPins } from './body-pins.js';
import type { SessionLifecycle } from './lifecycle.js';
import type { Queue } from './queue.js';
import type { RangeMeta } from './range-meta.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';

/** A queued message in its stored form, with its sequence number. */
export interface QueuedEntry {
  readonly seq: number;
  readonly value: Uint8Array;
}

/** A session in portable form, read from a backup, another store group or a node's old data directory. */
export interface SessionExport {
  readonly tenant: string;
  readonly clientId: string;
  readonly expirySeconds: number;
  readonly detachedAtMs: number;
  readonly nextSeq: number;
  readonly sentSeq: number;
  readonly will: WillExport | undefined;
  readonly subscriptions: readonly Subscription[];
  /**
   * `received` holds the packet ids of the client's unreleased QoS 2 messages, and `owed` the sequence numbers that
   * need a PUBREL.
   */
  readonly received: readonly number[];
  readonly owed: readonly number[];
  /** The first queued messages, in order. ADD_QUEUED commands may bring more. */
  readonly queue: readonly QueuedEntry[];
  /** The client's QoS 2 messages that only some receivers have, by packet id. It is set only for a tenant's move. */
  readonly partlyDelivered?: ReadonlyMap<number, DeliveredSet>;
  /** The session's own limits. Only ranges from version 9 on can read them. */
  readonly queueLimits?: QueueLimits | undefined;
}

/** Takes the place of a packet id in `partlyDelivered`, and is followed by the QueueLimits. */
const LIMITS_TAG = 0;

export interface WillExport {
  readonly delaySeconds: number;
  /** The time at which the will fires, or 0 if its delay has not started. */
  readonly dueMs: number;
  /** The will in its stored form: client id and Message. */
  readonly value: Uint8Array;
}

/** Writes the body of an ADD command, which follows the step header (kv/coprocessor/import-progress.ts). */
export function writeSessionExport(writer: ByteWriter, session: SessionExport): void {
  const { tenant, clientId, expirySeconds, detachedAtMs, nextSeq, sentSeq, will, received, owed } = session;
  writer.text(tenant).text(clientId);
  writer.u32(expirySeconds).u53(detachedAtMs).u53(nextSeq).u53(sentSeq);
  writer.u8(will === undefined ? 0 : 1);
  if (will !== undefined) writer.u32(will.delaySeconds).u53(will.dueMs).blob(will.value);
  writeSubscriptions(writer, session.subscriptions);
  writer.u32(received.length);
  for (const packetId of received) writer.u16(packetId);
  writer.u32(owed.length);
  for (const seq of owed) writer.u53(seq);
  writeEntries(writer, session.queue);
  for (const [packetId, delivered] of session.partlyDelivered ?? [])
    writer.u16(packetId).blob(bytesOf(delivered));
  if (session.queueLimits !== undefined) writeQueueLimits(writer.u16(LIMITS_TAG), session.queueLimits);
}

/** Reads a session that {@link writeSessionExport} wrote. Its byte arrays are views of the input. */
export function readSessionExport(input: ByteReader): SessionExport {
  const tenant = input.text();
  const clientId = input.text();
  const expiry = { expirySeconds: input.u32(), detachedAtMs: input.u53() };
  const numbers = { nextSeq: input.u53(), sentSeq: input.u53() };
  const will =
    input.u8() === 0 ? undefined : { delaySeconds: input.u32(), dueMs: input.u53(), value: input.blob() };
  const subscriptions = readSubscriptions(input);
  const received = Array.from({ length: input.u32() }, () => input.u16());
  const owed = Array.from({ length: input.u32() }, () => input.u53());
  const queue = readEntries(input);
  const partlyDelivered = new Map<number, DeliveredSet>();
  let queueLimits: QueueLimits | undefined;
  while (input.remaining > 0) {
    const packetId = input.u16();
    if (packetId === LIMITS_TAG) queueLimits = readQueueLimits(input);
    else partlyDelivered.set(packetId, readDeliveredSet(input.blob()));
  }
  return {
    tenant,
    clientId,
    ...expiry,
    ...numbers,
    will,
    subscriptions,
    received,
    owed,
    queue,
    partlyDelivered,
    queueLimits,
  };
}

/** Writes the body of an ADD_QUEUED command, which holds more queued messages of an imported session. */
export function writeQueueExport(
  writer: ByteWriter,
  { tenant, clientId }: Pick<SessionExport, 'tenant' | 'clientId'>,
  entries: readonly QueuedEntry[],
): void {
  writeEntries(writer.text(tenant).text(clientId), entries);
}

/** Reads the queued messages that {@link writeQueueExport} wrote after the tenant and the client id. */
export function readEntries(input: ByteReader): QueuedEntry[] {
  return Array.from({ length: input.u32() }, () => ({ seq: input.u53(), value: input.blob() }));
}

function writeEntries(writer: ByteWriter, entries: readonly QueuedEntry[]): void {
  writer.u32(entries.length);
  for (const { seq, value } of entries) writer.u53(seq).blob(value);
}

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
    const body = behindStep(input);
    if (body.remaining === 0) return void this.accept(input, [], writer);
    const exported = readSessionExport(body);
    if (!this.accept(input, exported.queue, writer)) return;
    const { tenant, clientId, expirySeconds, detachedAtMs, nextSeq, sentSeq, queueLimits } = exported;
    if (!this.meta.placements.admits(tenant, source)) return;
    const known = this.sessions.load(tenant, clientId, writer);
    const session = known ?? this.sessions.create(tenant, clientId, this.meta);
    if (known === undefined) {
      Object.assign(session, { expirySeconds, detachedAtMs, nextSeq, sentSeq, queueLimits, source });
      this.begin(session, exported, writer);
    } else if (session.source !== 0) {
      for (const subscription of exported.subscriptions) this.subscribe(session, subscription, writer);
      this.lifecycle.prolong(session, { expirySeconds, detachedAtMs }, writer);
    }
    this.takeQueue(session, source, exported.queue, writer);
  }

  private begin(
    session: Session,
    { will, subscriptions, received, owed, partlyDelivered }: SessionExport,
    writer: KvWriter,
  ): void {
    const { keys } = this.sessions;
    const { detachedAtMs } = session;
    if (will !== undefined) {
      const dueMs = will.dueMs || detachedAtMs + TIMINGS.reconnectGraceMs;
      this.lifecycle.importWill(session, will.delaySeconds, dueMs, will.value, writer);
    }
    for (const subscription of subscriptions) this.subscribe(session, subscription, writer);
    if (!this.meta.replay?.ignoresDeduplicationIds)
      for (const [packetId, delivered] of partlyDelivered ?? [])
        writer.put(keys.received(session, packetId), bytesOf(delivered));
    for (const packetId of received) writer.put(keys.received(session, packetId), NO_BYTES);
    for (const seq of owed) writer.put(keys.seq(session, DATA.OWED, seq), NO_BYTES);
    this.lifecycle.schedule(session, writer);
  }

  private subscribe(session: Session, subscription: Subscription, writer: KvWriter): void {
    const { filter, options, subscriptionId } = subscription;
    const { keys, value } = this.sessions;
    const key = keys.filter(session, filter);
    if (writer.get(key) !== undefined) return;
    writer.put(key, value.reset().u8(options).u32(subscriptionId).view());
    this.sessions.subscribed(session, subscription);
  }

  addQueued(input: ByteReader, writer: KvWriter): void {
    const source = peekSource(input);
    const body = behindStep(input);
    if (body.remaining === 0) return void this.accept(input, [], writer);
    const [tenant, clientId, entries] = [body.text(), body.text(), readEntries(body)];
    if (!this.accept(input, entries, writer)) return;
    const session = this.sessions.load(tenant, clientId, writer);
    if (session !== undefined && this.meta.placements.admits(session.tenant, source))
      this.takeQueue(session, source, entries, writer);
  }

  /** Imports a delayed message. It was accepted before, so the limits do not apply. */
  addDelayed(input: ByteReader, writer: KvWriter): void {
    const source = peekSource(input);
    if (!this.progress.acceptStep(input, writer) || input.remaining === 0) return;
    const [tenant] = [input.text(), input.text()];
    if (this.meta.placements.admits(tenant, source))
      this.sessions.delayed.add(tenant, input.raw(input.remaining), writer);
  }

  /**
   * Imports queued messages under their old sequence numbers, from which their packet ids are derived. Unsent messages
   * of a connected client are appended instead, because its cursor has passed their positions.
   */
  private takeQueue(
    session: Session,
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

  private isWanted(message: Uint8Array, subscriptions: readonly Subscription[]): boolean {
    const { topic } = readMessage(this.sessions.reader.over(message), this.message);
    const name = Buffer.from(topic).toString('utf8');
    return subscriptions.some(({ filter }) => {
      const parsed = parseFilter(filter, PROTOCOL_TOPIC_LIMITS);
      // Shared subscriptions count too: no other member gets a message that was queued for this client.
      return parsed.kind !== 'invalid' && matches(parsed.filter, name);
    });
  }
}
