import { ByteReader } from '../../../common/base/bytes.js';
import { DROP } from '../../../common/base/metrics.js';
import { admissionOf } from '../../../common/base/queue-limits.js';
import { INSERT_RESULT, type InsertResult } from '../../../common/contract/inbox.js';
import { MessageHead } from '../../../common/contract/message.js';
import { type LateCopies, QOS0_MODE, type Qos0Change } from '../../../common/contract/qos0.js';
import { EntryHead, entryBytes, isQos0Entry } from '../../../common/contract/queue-entry.js';
import { OPTION } from '../../../common/contract/subscription.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { subscriptionValue } from '../format/values.js';
import { QOS0_SIZE_PER_CAPACITY } from './backlog-capacity.js';
import { expanded } from './bodies.js';
import { type Growth, policyOf } from './growth.js';
import type { QueueRepairs } from './queue-repairs.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

type Queued = readonly [seq: number, entry: Uint8Array];

/** The part of `Queue` that holds entries of any QoS. */
interface Entries {
  readonly growth: Growth;
  readonly repairs: QueueRepairs;
  append(session: SessionRecord, value: Uint8Array, writer: KvWriter): void;
  store(session: SessionRecord, entry: Uint8Array, bytes: number, writer: KvWriter): void;
  unqueue(session: SessionRecord, seq: number, writer: KvWriter): boolean;
}

/**
 * Keeps the QoS 0 copies (contract/qos0.ts) in the queues of sessions. They lie among the other entries, so a session gets
 * all its messages in one order. They take only space that nothing else needs: a QoS 0 entry never displaces one of a
 * higher QoS, it gives way when such an entry does not fit, and it leaves a part of the disk and of the quota unused.
 */
export class Qos0Queues {
  private readonly sessions: Sessions;
  private readonly entries: Entries;

  constructor(sessions: Sessions, entries: Entries) {
    this.sessions = sessions;
    this.entries = entries;
  }

  // -- Entries -------------------------------------------------------------------------------------------------

  /** Appends a QoS 0 entry, and returns one of INSERT_RESULT. */
  enqueue(session: SessionRecord, entry: Uint8Array, writer: KvWriter): InsertResult {
    const { growth } = this.entries;
    const policy = policyOf(session, growth.settings);
    const bytes = entryBytes(entry);
    const admission = admissionOf(policy.limits, session.queueMessages, session.queueBytes, bytes);
    if (growth.hasQuotaForQos0) {
      if (admission === 'fits' || growth.grow(session, policy, entry, QOS0_SIZE_PER_CAPACITY) === undefined) {
        this.note(session, session.nextSeq);
        this.entries.store(session, entry, bytes, writer);
        return INSERT_RESULT.QUEUED;
      }
      if (admission === 'displaces' && this.displace(session, entry, writer))
        return INSERT_RESULT.DROPPED_OLDEST;
    }
    session.dropped++;
    return INSERT_RESULT.DROPPED_QOS0;
  }

  /** Records that a queue gets a QoS 0 entry. */
  note(session: SessionRecord, seq: number): void {
    session.oldestQos0Seq = session.mayHaveQos0 ? Math.min(session.oldestQos0Seq, seq) : seq;
    if (session.mayHaveQos0) return;
    session.mayHaveQos0 = true;
    this.sessions.touch(session);
  }

  /**
   * Stores an entry in place of the oldest QoS 0 entries of a full queue. The caller reports one drop. Returns false if
   * the entry does not fit even without any of them.
   */
  displace(session: SessionRecord, entry: Uint8Array, writer: KvWriter): boolean {
    const { limits } = policyOf(session, this.entries.growth.settings);
    const bytes = entryBytes(entry);
    // A queue that has grown beyond its limits keeps its size.
    const bytesMax = Math.max(limits.queueBytesMax, session.queueBytes);
    if (bytes > bytesMax) return false;
    let count = 0;
    let fits = false;
    while (!fits && this.dropOldest(session, entry, writer)) {
      count++;
      fits = session.queueBytes + bytes <= bytesMax;
    }
    session.dropped += count;
    this.sessions.listener?.dropped(session, DROP.QUEUE_FULL, count - Number(fits));
    if (fits) this.entries.store(session, entry, bytes, writer);
    return fits;
  }

  private dropOldest(session: SessionRecord, newest: Uint8Array, writer: KvWriter): boolean {
    if (!session.mayHaveQos0) return false;
    let oldest = 0;
    this.sessions.journal.scan(session, session.oldestQos0Seq, writer, (seq, entry) => {
      if (isQos0Entry(entry)) oldest = seq;
      return oldest === 0;
    });
    if (oldest === 0) {
      session.mayHaveQos0 = false;
      this.sessions.touch(session);
      return false;
    }
    session.oldestQos0Seq = oldest + 1;
    this.entries.repairs.onDisplaced(session, oldest, newest, writer);
    return this.entries.unqueue(session, oldest, writer);
  }

  // -- Modes ---------------------------------------------------------------------------------------------------

  /** Applies a connection's change of the mode. The caller writes the session's record. */
  change(session: SessionRecord, { mode, late }: Qos0Change, writer: KvWriter): void {
    const mustMark = (mode === QOS0_MODE.OFF) !== (session.qos0Mode === QOS0_MODE.OFF);
    session.qos0Mode = mode;
    if (mustMark) this.markSubscriptions(session, writer);
    if (late !== undefined) this.insertLate(session, late, writer);
  }

  private markSubscriptions(session: SessionRecord, writer: KvWriter): void {
    const { sessions } = this;
    for (const old of sessions.subscriptions(session, writer)) {
      const marked = { ...old, options: optionsIn(session, old.options) };
      if (marked.options === old.options) continue;
      writer.put(sessions.keys.filter(session, old.filter), subscriptionValue(sessions.value, marked));
      sessions.resubscribed(session, old, marked);
    }
  }

  /** Inserts the late copies that the queue lacks. The entries from `firstSeq` on were never sent, and move behind them. */
  private insertLate(session: SessionRecord, late: LateCopies, writer: KvWriter): void {
    const { journal } = this.sessions;
    const queued: Queued[] = [];
    journal.scan(session, late.comparedSeq, writer, (seq, entry) => queued.push([seq, copyOf(entry)]) > 0);
    const earlier = queued.filter(([seq]) => seq < late.firstSeq);
    const later = queued.slice(earlier.length);
    // Among equal copies, the earlier entries stand for the first ones, and the later entries for the last ones.
    const missing = without(without(late.entries, earlier, writer).reverse(), later, writer).reverse();
    if (missing.length === 0) return;
    for (const [seq] of later) this.entries.unqueue(session, seq, writer);
    for (const entry of missing) this.entries.append(session, entry, writer);
    for (const [, entry] of later) {
      journal.endMessage();
      if (isQos0Entry(entry)) this.entries.append(session, entry, writer);
      else this.entries.store(session, journal.newEntry(entry), entryBytes(entry), writer);
    }
  }
}

/** Returns the options with which a session stores a subscription. */
export function optionsIn({ qos0Mode }: SessionRecord, options: number): number {
  return qos0Mode === QOS0_MODE.OFF ? options & ~OPTION.QUEUES_QOS0 : options | OPTION.QUEUES_QOS0;
}

/** Returns the entries that have no equal among the queued ones. Each queued entry removes the first equal one. */
function without(entries: readonly Uint8Array[], queued: readonly Queued[], reader: KvReader): Uint8Array[] {
  const counts = new Map<string, number>();
  for (const [, entry] of queued) {
    if (!isQos0Entry(entry)) continue;
    const key = identityOf(expanded(entry, reader));
    counts.set(key, (counts.get(key) ?? 0) + 1);
  }
  if (counts.size === 0) return [...entries];
  return entries.filter(entry => {
    const key = identityOf(entry);
    const count = counts.get(key) ?? 0;
    if (count > 0) counts.set(key, count - 1);
    return count === 0;
  });
}

/** Returns the fields in which the live and the queued copy of a message agree. */
function identityOf(entry: Uint8Array): string {
  const reader = new ByteReader(entry);
  const { isShared, ids } = new EntryHead(reader);
  const head = new MessageHead();
  head.read(reader);
  const bytes = Buffer.from(entry.buffer, entry.byteOffset, entry.length);
  const topic = bytes.toString('latin1', head.topicStart, head.topicEnd);
  const payload = bytes.toString('latin1', head.payloadStart, head.payloadEnd);
  return `${isShared} ${ids?.toSorted() ?? ''} ${head.publishedAtMs} ${head.qos} ${topic}\0${payload}`;
}
