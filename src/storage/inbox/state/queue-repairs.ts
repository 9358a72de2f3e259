import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { MessageHead } from '../../../common/contract/message.js';
import { entryBytes, hasRetainFlag, isSharedEntry } from '../../../common/contract/queue-entry.js';
import { REPAIR, type Repair } from '../../../common/contract/queue-repair.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { REPAIR_VERSION } from '../../kv/migrate/old-rules.js';
import { REPAIR_TIME_VERSION } from '../../kv/replicated/records.js';
import { messageOf } from './bodies.js';
import { type Growth, policyOf } from './growth.js';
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

  constructor(sessions: Sessions, meta: RangeMeta, growth: Growth) {
    this.sessions = sessions;
    this.meta = meta;
    this.growth = growth;
  }

  /** Must be called before the queued entry `seq` gives way to `entry`. */
  onDisplaced(session: SessionRecord, seq: number, entry: Uint8Array, reader: KvReader): void {
    if (!this.mayMark(session)) return;
    const oldest = this.sessions.journal.get(session, seq, reader)!;
    if (!this.widensDebt(session, oldest, reader)) return;
    if (isRetained(oldest, reader) || !isLookedUp(entry, reader) || this.isCrowded(session, reader))
      this.owe(session, oldest, reader);
  }

  /** Must be called for an entry that the queue has not taken. */
  onRefused(session: SessionRecord, entry: Uint8Array, reader: KvReader): void {
    if (!this.mayMark(session) || !this.widensDebt(session, entry, reader)) return;
    if (isRetained(entry, reader) || this.isCrowded(session, reader)) this.owe(session, entry, reader);
  }

  /** Applies a connection's report, and writes the rest of its reply. */
  report(session: SessionRecord, repair: Repair | undefined, output: ByteWriter): void {
    if (this.meta.version < REPAIR_VERSION) return;
    if (repair === REPAIR.RUNNING || (repair === REPAIR.NONE && session.repair === REPAIR.RUNNING))
      this.set(session, repair);
    if (session.repair === REPAIR.NONE) session.repairSinceMs = 0;
    if (repair === REPAIR.RUNNING && session.repairSinceMs > 0) output.u53(session.repairSinceMs);
  }

  private mayMark({ repair, repairSinceMs, isOwn, holdsLetters }: SessionRecord): boolean {
    const owesAll = repair === REPAIR.DUE && repairSinceMs === 0;
    return !owesAll && !isOwn && !holdsLetters && this.meta.version >= REPAIR_VERSION;
  }

  /** Returns whether a dropped entry is a retained message that no repair covers which is due already. */
  private widensDebt(session: SessionRecord, entry: Uint8Array, reader: KvReader): boolean {
    if (isSharedEntry(entry)) return false;
    const { retain, publishedAtMs } = headOf(entry, reader);
    const isCovered = session.repair === REPAIR.DUE && publishedAtMs >= session.repairSinceMs;
    return (retain || hasRetainFlag(entry)) && !isCovered;
  }

  private owe(session: SessionRecord, entry: Uint8Array, reader: KvReader): void {
    const { publishedAtMs } = headOf(entry, reader);
    const earlierMs = session.repair === REPAIR.NONE ? publishedAtMs : session.repairSinceMs;
    if (this.meta.version >= REPAIR_TIME_VERSION) session.repairSinceMs = Math.min(publishedAtMs, earlierMs);
    this.set(session, REPAIR.DUE);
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
function headOf(entry: Uint8Array, reader: KvReader): MessageHead {
  HEAD.read(READER.over(messageOf(entry, reader)));
  return HEAD;
}

/** Returns whether an entry's message was published with RETAIN, and has come live. */
function isRetained(entry: Uint8Array, reader: KvReader): boolean {
  return headOf(entry, reader).retain;
}

/** See mqtt/message/looked-up.ts. */
function isLookedUp(entry: Uint8Array, reader: KvReader): boolean {
  return hasRetainFlag(entry) && !isRetained(entry, reader);
}
