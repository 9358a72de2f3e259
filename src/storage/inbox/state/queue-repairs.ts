import { ByteReader } from '../../../common/base/bytes.js';
import { MessageHead } from '../../../common/contract/message.js';
import { entryBytes, hasRetainFlag, isSharedEntry } from '../../../common/contract/queue-entry.js';
import { REPAIR, type Repair } from '../../../common/contract/queue-repair.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { REPAIR_VERSION } from '../../kv/migrate/old-rules.js';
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
    if (isSharedEntry(oldest)) return;
    if (isRetained(oldest, reader)) this.set(session, REPAIR.DUE);
    else if (hasRetainFlag(oldest) && (!isLookedUp(entry, reader) || this.isCrowded(session, reader)))
      this.set(session, REPAIR.DUE);
  }

  /** Must be called for an entry that the queue has not taken. */
  onRefused(session: SessionRecord, entry: Uint8Array, reader: KvReader): void {
    if (!this.mayMark(session) || isSharedEntry(entry)) return;
    if (isRetained(entry, reader) || (hasRetainFlag(entry) && this.isCrowded(session, reader)))
      this.set(session, REPAIR.DUE);
  }

  /** Applies a connection's report. */
  report(session: SessionRecord, repair: Repair | undefined): void {
    if (this.meta.version < REPAIR_VERSION) return;
    if (repair === REPAIR.RUNNING || (repair === REPAIR.NONE && session.repair === REPAIR.RUNNING))
      this.set(session, repair);
  }

  private mayMark({ repair, isOwn, holdsLetters }: SessionRecord): boolean {
    return repair !== REPAIR.DUE && !isOwn && !holdsLetters && this.meta.version >= REPAIR_VERSION;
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

/** Returns whether an entry's message was published with RETAIN, and has come live. */
function isRetained(entry: Uint8Array, reader: KvReader): boolean {
  HEAD.read(READER.over(messageOf(entry, reader)));
  return HEAD.retain;
}

/** See mqtt/message/looked-up.ts. */
function isLookedUp(entry: Uint8Array, reader: KvReader): boolean {
  return hasRetainFlag(entry) && !isRetained(entry, reader);
}
