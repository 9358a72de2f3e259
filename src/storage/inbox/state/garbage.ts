import { NO_BYTES } from '../../../common/base/bytes.js';
import { DROP } from '../../../common/base/metrics.js';
import { entryBytes } from '../../../common/contract/queue-entry.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { copyOf, kindAt, readOrdered53, tenantOf } from '../../kv/keys.js';
import { CAPACITY_VERSION, COLLECT_BYTES_VERSION } from '../../kv/migrate/old-rules.js';
import { removeStep } from '../../kv/replicated/spans.js';
import { DATA, holdsEntry, KIND, NUMBER_BYTES } from '../format/keys.js';
import type { DueEntries } from '../format/session-commands.js';
import type { EndedMember } from '../format/values.js';
import { garbageValue, readGarbageValue } from '../format/values.js';
import { clientOf } from './client-walk.js';
import { returnableTo } from './group-messages.js';
import type { RangeMeta } from './range-meta.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

/** The command that ends a session deletes at most this many of its entries. */
export const COLLECT_MAX = 64; // @tiny 4 16
/** From storage format 9 on, the sessions of a COLLECT that names few share this many, because a backlog may have millions. */
export const BACKLOG_COLLECT_MAX = 8192;
export const FEW_SESSIONS = 8;
/** From storage format 13 on, the sessions of a COLLECT also share this many bytes, because a deletion reads each entry. */
const COLLECT_BYTES_MAX = 8 * 1024 * 1024;
const ANY_BYTES = Number.POSITIVE_INFINITY;
/** Other members wait for the messages of shared groups, so a command takes more entries of a session that has some. */
export const RETURN_ENTRIES_MAX = 2048; // @tiny 2 8
const RETURN_BYTES_MAX = 4 * 1024 * 1024; // @tiny 256 4096

/** Returns how many entries a COLLECT of `count` sessions deletes of each, from storage format 9 on. */
export function collectedMaxOf(count: number): number {
  return count <= FEW_SESSIONS ? Math.floor(BACKLOG_COLLECT_MAX / count) : COLLECT_MAX;
}

/** Deletes the entries of ended sessions in steps. It returns their group messages, and reports all others as dropped. */
export class Garbage {
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;

  constructor(sessions: Sessions, meta: RangeMeta) {
    this.sessions = sessions;
    this.meta = meta;
  }

  /** Takes the first step for a session that has been removed. If it `hasMoved`, another store has its messages. */
  add(session: SessionRecord, hasMoved: boolean, writer: KvWriter): void {
    const { queueMessages, queueBytes, hasGroupMessages } = session;
    const messages = hasMoved ? 0 : queueMessages;
    const mayReturn = hasGroupMessages && messages > 0;
    if (!mayReturn && messages > 0) this.sessions.listener?.dropped(session, DROP.SESSION_GONE, messages);
    const key = copyOf(this.sessions.keys.due(session, KIND.GARBAGE, 0));
    const value = garbageValue(mayReturn ? session : undefined);
    this.sessions.undeleted.set(key, queueMessages, Math.ceil(queueBytes / Math.max(1, queueMessages)));
    if (this.step(key, value, COLLECT_MAX, ANY_BYTES, writer)) this.sessions.undeleted.delete(key);
    else this.sessions.putDue(key, value, writer);
  }

  /** Applies COLLECT: takes the next step for each of the listed `g` entries. */
  collect({ entries }: DueEntries, writer: KvWriter): void {
    const entriesMax = this.meta.version >= CAPACITY_VERSION ? collectedMaxOf(entries.length) : COLLECT_MAX;
    const bytesMax =
      this.meta.version >= COLLECT_BYTES_VERSION ? COLLECT_BYTES_MAX / entries.length : ANY_BYTES;
    for (const { key } of entries) {
      if (this.meta.has(key) && this.step(key, writer.get(key) ?? NO_BYTES, entriesMax, bytesMax, writer))
        this.sessions.removeDue(key, writer);
    }
  }

  /** Deletes some entries of the session with the given `g` entry. Returns true when none is left. */
  private step(
    key: Uint8Array,
    value: Uint8Array,
    entriesMax: number,
    bytesMax: number,
    writer: KvWriter,
  ): boolean {
    const member = readGarbageValue(value);
    if (member !== undefined) return this.stepWithGroups(key, member, writer);
    const { keys, journal, undeleted } = this.sessions;
    const removed = (dataKey: Uint8Array, entry: Uint8Array) => {
      journal.bodies.removed(dataKey, entry);
      this.tellWatcher(dataKey, entry, writer);
    };
    const deleted = removeStep(writer, keys.dataBeside(key), entriesMax, { removed }, bytesMax);
    undeleted.subtract(key, deleted.keys);
    return deleted.isDone;
  }

  private tellWatcher(key: Uint8Array, entry: Uint8Array, writer: KvWriter): void {
    const { watcher } = this.sessions;
    if (watcher === undefined || key[kindAt(key)] !== KIND.CLIENTS || !holdsEntry(key)) return;
    const client = { tenant: tenantOf(key), clientId: clientOf(key, key.indexOf(0, kindAt(key)) + 1) };
    if (this.meta.placements.isMovedOut(client.tenant)) return;
    watcher.removed(client, readOrdered53(key, key.length - NUMBER_BYTES), entry, 'session_gone', writer);
  }

  private stepWithGroups(garbage: Uint8Array, { clientId, sentSeq }: EndedMember, writer: KvWriter): boolean {
    const { sessions, meta } = this;
    const client = { tenant: tenantOf(garbage), clientId };
    const { start, end } = sessions.keys.dataBeside(garbage);
    const found: (readonly [key: Uint8Array, entry: Uint8Array])[] = [];
    let bytes = 0;
    let isLast = true;
    writer.scan(start, end, (key, entry) => {
      bytes += key[start.length] === DATA.QUEUED ? entryBytes(entry) : entry.length;
      isLast = found.push([copyOf(key), copyOf(entry)]) < RETURN_ENTRIES_MAX && bytes < RETURN_BYTES_MAX;
      return isLast;
    });
    let lost = 0;
    for (const [key, entry] of found) {
      writer.remove(key);
      if (key[start.length] !== DATA.QUEUED) continue;
      sessions.journal.bodies.count(entry, -1);
      if (returnableTo(entry, readOrdered53(key, start.length + 1), sentSeq) === '') {
        lost++;
        this.tellWatcher(key, entry, writer);
      } else sessions.groupMessages.add(client, { number: meta.nextNumber(), entry }, writer);
    }
    sessions.undeleted.subtract(garbage, found.length);
    if (lost > 0) this.sessions.listener?.dropped(client, DROP.SESSION_GONE, lost);
    return isLast;
  }
}
