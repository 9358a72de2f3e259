import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { MessageHead } from '../../../common/contract/message.js';
import {
  entryBytes,
  hasRetainFlag,
  isSharedEntry,
  qosOfEntry,
} from '../../../common/contract/queue-entry.js';
import {
  hashOfMissed,
  type Missed,
  REPAIR,
  type Repair,
  writeStoredDebt,
} from '../../../common/contract/queue-repair.js';
import { OPTION } from '../../../common/contract/subscription.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { REPAIR_VERSION } from '../../kv/migrate/old-rules.js';
import { REPAIR_TIME_VERSION } from '../../kv/replicated/records.js';
import { messageOf } from './bodies.js';
import { type Growth, policyOf } from './growth.js';
import { MissedTopics } from './missed-topics.js';
import type { RangeMeta } from './range-meta.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

const READER = new ByteReader();
const HEAD = new MessageHead();

/** Marks the sessions whose full queues have dropped a message with RETAIN (contract/queue-repair.ts). */
export class QueueRepairs {
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly growth: Growth;
  private readonly missed: MissedTopics;

  constructor(sessions: Sessions, meta: RangeMeta, growth: Growth) {
    this.sessions = sessions;
    this.meta = meta;
    this.growth = growth;
    this.missed = new MissedTopics(sessions);
  }

  /** Must be called before the queued entry `seq` gives way to `entry`. */
  onDisplaced(session: SessionRecord, seq: number, entry: Uint8Array, writer: KvWriter): void {
    if (!this.mayMark(session)) return;
    const isDisplacedByLive = !isLookedUp(entry, writer);
    this.owe(session, seq, this.sessions.journal.get(session, seq, writer)!, isDisplacedByLive, writer);
  }

  /** Must be called for an entry that the queue has not taken. */
  onRefused(session: SessionRecord, entry: Uint8Array, writer: KvWriter): void {
    if (this.mayMark(session)) this.owe(session, 0, entry, false, writer);
  }

  /** Must be called for each entry that a session with missed topics takes. It may settle its topic. */
  onQueued(session: SessionRecord, entry: Uint8Array, writer: KvWriter): void {
    const isFound = isLookedUp(entry, writer);
    // A new connection skips a message of a lookup unless it has QoS 2, so its topic must stay owed.
    if (isSharedEntry(entry) || (isFound && qosOfEntry(entry) < 2)) return;
    const { topic, publishedAtMs, hash, isLookedUp: lacksRetain } = missedOf(messageOf(entry, writer), 0);
    const missed = this.missed.get(session, topic, writer);
    if (missed === undefined || publishedAtMs < missed.publishedAtMs) return;
    // A message without RETAIN leaves no trace if it is displaced, so the debt stays and follows its fate.
    if (lacksRetain && !isFound && policyOf(session, this.growth.settings).displaces)
      this.missed.add(session, topic, { ...missed, seq: session.nextSeq, isLookedUp: false }, writer);
    // A lookup may have read an older message of the same millisecond.
    else if (!isFound || publishedAtMs > missed.publishedAtMs || hash === missed.hash)
      this.missed.remove(session, topic, writer);
  }

  /** Applies a connection's report, and writes the rest of its reply. */
  report(session: SessionRecord, repair: Repair | undefined, writer: KvWriter, output: ByteWriter): void {
    if (this.meta.version < REPAIR_VERSION) return;
    if (repair === REPAIR.RUNNING || (repair === REPAIR.NONE && session.repair === REPAIR.RUNNING))
      this.set(session, repair);
    if (session.repair === REPAIR.NONE) {
      session.repairSinceMs = 0;
      this.missed.clear(session, writer);
    }
    if (repair !== REPAIR.RUNNING) return;
    writeStoredDebt(output, {
      sinceMs: session.repairSinceMs,
      isIncomplete: this.missed.isIncomplete(session),
      missed: this.missed.all(session, writer),
    });
  }

  private mayMark({ repair, repairSinceMs, isOwn, holdsLetters }: SessionRecord): boolean {
    const owesAll = repair === REPAIR.DUE && repairSinceMs === 0;
    return !owesAll && !isOwn && !holdsLetters && this.meta.version >= REPAIR_VERSION;
  }

  /** Records a dropped entry if it is a retained message. The entry must stay valid only until the next read. */
  private owe(
    session: SessionRecord,
    seq: number,
    dropped: Uint8Array,
    isDisplacedByLive: boolean,
    writer: KvWriter,
  ): void {
    if (isSharedEntry(dropped)) return;
    const [qos, isFlagged] = [qosOfEntry(dropped), hasRetainFlag(dropped)];
    const message = messageOf(dropped, writer);
    const { retain, publishedAtMs, payloadStart, payloadEnd } = headOf(message);
    if (!retain && !isFlagged) return;
    const mayNeedName = qos === 2 || payloadStart === payloadEnd || session.declinesRetained !== false;
    const missed = mayNeedName ? missedOf(message, seq) : undefined;
    if (session.repair !== REPAIR.DUE || publishedAtMs < session.repairSinceMs) {
      if (!retain && !isDisplacedByLive && !this.isCrowded(session, writer)) return;
      const earlierMs = session.repair === REPAIR.NONE ? publishedAtMs : session.repairSinceMs;
      if (this.meta.version >= REPAIR_TIME_VERSION)
        session.repairSinceMs = Math.min(publishedAtMs, earlierMs);
      this.set(session, REPAIR.DUE);
    }
    if (missed === undefined || session.repairSinceMs === 0) return;
    if (qos === 2 || missed.isDeletion || this.declinesRetained(session, writer))
      this.missed.add(session, missed.topic, missed, writer);
  }

  private declinesRetained(session: SessionRecord, reader: KvReader): boolean {
    return (session.declinesRetained ??= this.sessions
      .subscriptions(session, reader)
      .some(({ options }) => (options & OPTION.RETAIN_HANDLING) === OPTION.DECLINES_RETAINED));
  }

  /**
   * Returns whether live messages take half of the queue's limits. Only then is a dropped message of a lookup worth another
   * lookup. Otherwise each repair could overflow the queue by itself, and cause the next.
   */
  private isCrowded(session: SessionRecord, reader: KvReader): boolean {
    const { queueMessagesMax, queueBytesMax } = policyOf(session, this.growth.settings).limits;
    let [messages, bytes] = [0, 0];
    const hasHalf = (): boolean => 2 * messages >= queueMessagesMax || 2 * bytes >= queueBytesMax;
    if (2 * session.queueMessages < queueMessagesMax && 2 * session.queueBytes < queueBytesMax) return false;
    this.sessions.journal.scan(session, 0, reader, (_, entry) => {
      const size = entryBytes(entry);
      if (isLookedUp(entry, reader)) return true;
      messages++;
      bytes += size;
      return !hasHalf();
    });
    return hasHalf();
  }

  private set(session: SessionRecord, repair: Repair): void {
    session.repair = repair;
    this.sessions.touch(session);
    if (repair === REPAIR.DUE && session.isAttached) this.sessions.listener?.repairDue(session);
  }
}

/** The result is valid until the next call. */
function headOf(message: Uint8Array): MessageHead {
  HEAD.read(READER.over(message));
  return HEAD;
}

function missedOf(message: Uint8Array, seq: number): Missed & { readonly topic: string } {
  const { topicStart, topicEnd, retain, publishedAtMs, payloadStart, payloadEnd } = headOf(message);
  return {
    topic: readUtf8(message, topicStart, topicEnd),
    publishedAtMs,
    seq,
    hash: hashOfMissed(message, message, HEAD),
    isDeletion: payloadStart === payloadEnd,
    isLookedUp: !retain,
  };
}

/** See mqtt/message/looked-up.ts. */
function isLookedUp(entry: Uint8Array, reader: KvReader): boolean {
  return hasRetainFlag(entry) && !headOf(messageOf(entry, reader)).retain;
}
