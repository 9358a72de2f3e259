import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { recordKey } from '../keys.js';
import { readVersion } from './log-records.js';
import { RECORD, RECORDS_VERSION } from './records.js';

/**
 * The mark is set this far ahead, so that it is rewritten only four times per second. A restart takes longer, so a node
 * that continues from the mark is never ahead of the time that has really passed, however often it crashes.
 */
const AHEAD_MS = 250;

const KEY = recordKey(new ByteWriter(16), RECORD.TIME, 0).copy();

/**
 * An upper bound of the cluster time at which a store has appended its log entries. After a crash, the node continues from
 * there even if its wall clock shows an earlier time. Otherwise stored connections and messages would seem newer than new ones.
 *
 * The mark is written in the transaction of the entries, so it is as durable as they are, and costs no flush. Other
 * transactions do not raise it: a node that has not yet reached its cluster may have any time.
 */
export class TimeMark {
  /** The stored mark, or 0 if there is none. */
  untilMs = 0;
  /** True if the mark must be written even if the store has nothing else to write. */
  isDue = false;
  private readonly nowMs: () => number;

  constructor(reader: KvReader, nowMs: () => number) {
    this.nowMs = nowMs;
    const stored = reader.get(KEY);
    if (stored === undefined) return;
    const record = new ByteReader(stored);
    readVersion(record);
    this.untilMs = record.u53();
  }

  /** Notices that the node has adopted the earlier time of its cluster. Its next start must not push the cluster forward. */
  tick(): void {
    if (this.untilMs > this.nowMs() + 2 * AHEAD_MS) this.isDue = true;
  }

  /** Adds the mark to the store's transaction if that is necessary. */
  write(writer: KvWriter, hasEntries: boolean): void {
    if (!this.isDue && !(hasEntries && this.nowMs() > this.untilMs)) return;
    this.isDue = false;
    this.untilMs = this.nowMs() + AHEAD_MS;
    writer.put(KEY, new ByteWriter(16).u8(RECORDS_VERSION).u53(this.untilMs).view());
  }

  /** Reports that the open transaction was rolled back. The next one with entries writes the mark again. */
  failed(): void {
    this.untilMs = 0;
  }
}
