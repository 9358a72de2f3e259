import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { type Missed, readMissed, writeMissed } from '../../../common/contract/queue-repair.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { prefixEnd } from '../../kv/keys.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

/** A session's missed topics take at most this much, because they travel in one reply. */
const BYTES_MAX = 256 * 1024; // @tiny 128 4096
/** The size of an entry without its topic. */
const ENTRY_BYTES = 32;
/** `missedBytes` has this value from the first topic that has not fitted until the end of the repair. */
const INCOMPLETE = 0xffff_ffff;
const READER = new ByteReader();
const VALUE = new ByteWriter(ENTRY_BYTES);

/** Stores the `Missed` of each topic on which a session is owed a message (contract/queue-repair.ts). */
export class MissedTopics {
  private readonly sessions: Sessions;

  constructor(sessions: Sessions) {
    this.sessions = sessions;
  }

  isIncomplete({ missedBytes }: SessionRecord): boolean {
    return missedBytes === INCOMPLETE;
  }

  get(session: SessionRecord, topic: string, reader: KvReader): Missed | undefined {
    const value = reader.get(this.sessions.keys.missed(session, topic));
    return value && readMissed(READER.over(value));
  }

  all(session: SessionRecord, reader: KvReader): Map<string, Missed> {
    const all = new Map<string, Missed>();
    if (session.missedBytes === 0) return all;
    const prefix = Buffer.from(this.sessions.keys.missed(session, ''));
    reader.scan(prefix, prefixEnd(prefix), (key, value) => {
      all.set(readUtf8(key, prefix.length), readMissed(READER.over(value)));
      return true;
    });
    return all;
  }

  /** Stores a message, unless its topic has a newer one. A lookup may have read an older message of the same millisecond. */
  add(session: SessionRecord, topic: string, missed: Missed, writer: KvWriter): void {
    const old = this.get(session, topic, writer);
    if (old === undefined) {
      const bytes = session.missedBytes + bytesOf(topic);
      this.resize(session, bytes > BYTES_MAX ? INCOMPLETE : bytes);
      if (bytes > BYTES_MAX) return;
    } else if (old.publishedAtMs > missed.publishedAtMs) return;
    else if (old.publishedAtMs === missed.publishedAtMs && missed.isLookedUp) return;
    writer.put(this.sessions.keys.missed(session, topic), writeMissed(VALUE.reset(), missed).view());
  }

  /** The topic must be stored. */
  remove(session: SessionRecord, topic: string, writer: KvWriter): void {
    writer.remove(this.sessions.keys.missed(session, topic));
    if (!this.isIncomplete(session)) this.resize(session, session.missedBytes - bytesOf(topic));
  }

  clear(session: SessionRecord, writer: KvWriter): void {
    for (const topic of this.all(session, writer).keys()) this.remove(session, topic, writer);
    this.resize(session, 0);
  }

  private resize(session: SessionRecord, bytes: number): void {
    if (session.missedBytes === bytes) return;
    session.missedBytes = bytes;
    this.sessions.touch(session);
  }
}

const bytesOf = (topic: string): number => ENTRY_BYTES + Buffer.byteLength(topic);
