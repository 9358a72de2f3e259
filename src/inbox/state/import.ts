import type { ByteReader, ByteWriter } from '../../base/bytes.js';
import { NO_BYTES } from '../../base/bytes.js';
import { skipTarget } from '../../contract/inbox-messages.js';
import { Message, readMessage } from '../../contract/message.js';
import { readSubscriptions, type Subscription, writeSubscriptions } from '../../contract/subscription.js';
import { type ImportProgress, peekSource } from '../../kv/coprocessor/import-progress.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { matches, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../topic/topic.js';
import { bytesOf, type DeliveredSet, readDeliveredSet } from './delivered-set.js';
import { DATA } from './keys.js';
import { REATTACH_GRACE_MS, type SessionLifecycle } from './lifecycle.js';
import type { Queue } from './queue.js';
import type { RangeMeta } from './range-meta.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';

/** A message as it lies in a queue. */
export interface QueuedEntry {
  readonly seq: number;
  readonly value: Uint8Array;
}

/** A session that a node had stored by itself, before sessions were those of the cluster. */
export interface FormerSession {
  readonly tenant: string;
  readonly clientId: string;
  readonly expirySeconds: number;
  readonly detachedAtMs: number;
  readonly nextSeq: number;
  readonly sentSeq: number;
  readonly will: FormerWill | undefined;
  readonly subscriptions: readonly Subscription[];
  /** QoS 2 messages that came from the client and are not released; PUBRELs that it is owed. */
  readonly received: readonly number[];
  readonly owed: readonly number[];
  /** In their order; more may follow. */
  readonly queue: readonly QueuedEntry[];
  /** Of a tenant that moves: QoS 2 messages of the client that only some have, by packet id. */
  readonly begun?: ReadonlyMap<number, DeliveredSet>;
}

export interface FormerWill {
  readonly delaySeconds: number;
  /** 0: not known yet. */
  readonly dueMs: number;
  /** Client id and Message, as it is stored. */
  readonly value: Uint8Array;
}

/** ADD, behind the command and its step (kv/coprocessor/import-progress.ts). */
export function writeFormerSession(writer: ByteWriter, session: FormerSession): void {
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
  for (const [packetId, reach] of session.begun ?? []) writer.u16(packetId).blob(bytesOf(reach));
}

/** What {@link writeSessionExport} wrote; the bytes in it are views. */
export function readFormerSession(input: ByteReader): FormerSession {
  const tenant = input.text();
  const clientId = input.text();
  const left = { expirySeconds: input.u32(), detachedAtMs: input.u53() };
  const numbers = { nextSeq: input.u53(), sentSeq: input.u53() };
  const will =
    input.u8() === 0 ? undefined : { delaySeconds: input.u32(), dueMs: input.u53(), value: input.blob() };
  const subscriptions = readSubscriptions(input);
  const received = Array.from({ length: input.u32() }, () => input.u16());
  const owed = Array.from({ length: input.u32() }, () => input.u53());
  const queue = readEntries(input);
  const begun = new Map<number, DeliveredSet>();
  while (input.remaining > 0) begun.set(input.u16(), readDeliveredSet(input.blob()));
  return { tenant, clientId, ...left, ...numbers, will, subscriptions, received, owed, queue, begun };
}

/** ADD_QUEUED, likewise: more of the queue of a session that was added. */
export function writeQueueExport(
  writer: ByteWriter,
  { tenant, clientId }: Pick<FormerSession, 'tenant' | 'clientId'>,
  entries: readonly QueuedEntry[],
): void {
  writeEntries(writer.text(tenant).text(clientId), entries);
}

/** Of {@link writeQueueExport}, behind the names. */
export function readEntries(input: ByteReader): QueuedEntry[] {
  return Array.from({ length: input.u32() }, () => ({ seq: input.u53(), value: input.blob() }));
}

function writeEntries(writer: ByteWriter, entries: readonly QueuedEntry[]): void {
  writer.u32(entries.length);
  for (const { seq, value } of entries) writer.u53(seq).blob(value);
}

/**
 * Takes sessions into the range that nodes had for themselves. Each comes with its queue and what was in flight, so its client
 * notices nothing.
 *
 * A client may have been at several nodes, and has one session from now on: that which came first, with the packet
 * identifiers that it knows. What was stored elsewhere joins it: subscriptions that it does not have, waiting messages
 * that it subscribes to, and the longer life. But where the client has begun a session since, under this release, it knows
 * of no other: that stays as it is, and gets waiting messages that it subscribes to.
 */
export class Adoption {
  private readonly sessions: Sessions;
  private readonly own: RangeMeta;
  private readonly incarnation: SessionLifecycle;
  private readonly queue: Queue;
  private readonly adopted: ImportProgress;
  private readonly message = new Message();

  constructor(
    sessions: Sessions,
    own: RangeMeta,
    incarnation: SessionLifecycle,
    queue: Queue,
    adopted: ImportProgress,
  ) {
    this.own = own;
    this.sessions = sessions;
    this.incarnation = incarnation;
    this.queue = queue;
    this.adopted = adopted;
  }

  add(input: ByteReader, writer: KvWriter): void {
    const source = peekSource(input);
    if (!this.adopted.begins(input, writer) || input.remaining === 0) return;
    const former = readFormerSession(input);
    const { tenant, clientId, expirySeconds, detachedAtMs, nextSeq, sentSeq } = former;
    if (!this.own.placements.admits(tenant, source)) return;
    const known = this.sessions.load(tenant, clientId, writer);
    const session = known ?? this.sessions.create(tenant, clientId, this.own);
    if (known === undefined) {
      Object.assign(session, { expirySeconds, detachedAtMs, nextSeq, sentSeq, source });
      this.begin(session, former, writer);
    } else if (session.source !== 0) {
      for (const subscription of former.subscriptions) this.subscribe(session, subscription, writer);
      this.incarnation.prolong(session, { expirySeconds, detachedAtMs }, writer);
    }
    this.takeQueue(session, source, former.queue, writer);
  }

  private begin(
    session: Session,
    { will, subscriptions, received, owed, begun }: FormerSession,
    writer: KvWriter,
  ): void {
    const { keys } = this.sessions;
    const { detachedAtMs } = session;
    if (will !== undefined) {
      const dueMs = will.dueMs || detachedAtMs + REATTACH_GRACE_MS;
      this.incarnation.leaveWill(session, will.delaySeconds, dueMs, will.value, writer);
    }
    for (const subscription of subscriptions) this.subscribe(session, subscription, writer);
    if (this.own.hasOnceLevel)
      for (const [packetId, reach] of begun ?? [])
        writer.put(keys.received(session, packetId), bytesOf(reach));
    for (const packetId of received) writer.put(keys.received(session, packetId), NO_BYTES);
    for (const seq of owed) writer.put(keys.seq(session, DATA.OWED, seq), NO_BYTES);
    this.incarnation.schedule(session, writer);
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
    if (!this.adopted.begins(input, writer) || input.remaining === 0) return;
    const session = this.sessions.load(input.text(), input.text(), writer);
    if (session !== undefined && this.own.placements.admits(session.tenant, source))
      this.takeQueue(session, source, readEntries(input), writer);
  }

  /** Messages keep their places, by which clients know those under way; but a client that is served already is past them. */
  private takeQueue(
    session: Session,
    source: number,
    entries: readonly QueuedEntry[],
    writer: KvWriter,
  ): void {
    const isOwn = session.source === source;
    const subscriptions = isOwn ? [] : this.sessions.subscriptions(session, writer);
    for (const { seq, value } of entries) {
      if (isOwn && (!session.isAttached || seq <= session.sentSeq))
        this.queue.put(session, seq, value, writer);
      else if (isOwn || this.isWanted(value, subscriptions)) this.queue.append(session, value, writer);
    }
    this.sessions.touch(session);
  }

  private isWanted(value: Uint8Array, subscriptions: readonly Subscription[]): boolean {
    const reader = this.sessions.reader.over(value);
    skipTarget(reader);
    const { topic } = readMessage(reader, this.message);
    const name = Buffer.from(topic).toString('utf8');
    return subscriptions.some(({ filter }) => {
      const parsed = parseFilter(filter, PROTOCOL_TOPIC_LIMITS);
      // What a shared subscription has given to this client nobody else gets.
      return parsed.kind !== 'invalid' && matches(parsed.filter, name);
    });
  }
}
