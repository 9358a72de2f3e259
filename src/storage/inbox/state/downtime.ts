import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { localKey, SERVICE } from '../../kv/keys.js';

const KIND_DOWNTIME = 0x64;

// All replicas must decide alike, so a change of these numbers needs a new storage format.

const ALIVE_INTERVAL_MS = 3_600_000;
/** A shorter time without ALIVE is no outage. */
const OUTAGE_MS_MIN = 2 * ALIVE_INTERVAL_MS;
/** Older outages are forgotten. */
const OUTAGES_MAX = 64;

/**
 * Records the times in which a range served nobody, because its nodes were off, suspended or without a majority. The leader
 * of a range with sessions proposes ALIVE once an hour, and a gap between two of those is an outage.
 *
 * Entry, from storage format 17 on: `L s range 0x64` → u53 time of the last ALIVE, and for each outage u53 start, u53 end.
 */
export class Downtime {
  /** The time of the last ALIVE, or 0 if there was none. */
  private aliveMs = 0;
  /** The latest outage comes first. */
  private outages: { readonly startMs: number; readonly endMs: number }[] = [];
  private readonly key: Uint8Array;

  constructor(rangeId: number) {
    this.key = localKey(new ByteWriter(16), SERVICE.SESSIONS, rangeId, KIND_DOWNTIME).copy();
  }

  isAliveDue(nowMs: number): boolean {
    return Math.abs(nowMs - this.aliveMs) >= ALIVE_INTERVAL_MS;
  }

  /** Returns true if the range has been in service for `wantedMs` since that time. */
  hasServed(wantedMs: number, sinceMs: number, nowMs: number): boolean {
    // An outage counts before the next ALIVE has recorded it, because clients may arrive first.
    let untilMs = this.isAfterOutage(nowMs) ? this.aliveMs : nowMs;
    let leftMs = wantedMs;
    for (const { startMs, endMs } of this.outages) {
      if (untilMs - endMs >= leftMs) break;
      leftMs -= Math.max(0, untilMs - endMs);
      untilMs = Math.min(untilMs, startMs);
    }
    return sinceMs <= untilMs - leftMs;
  }

  private isAfterOutage(nowMs: number): boolean {
    return this.aliveMs > 0 && nowMs - this.aliveMs >= OUTAGE_MS_MIN;
  }

  /** Applies ALIVE. */
  alive(nowMs: number, writer: KvWriter): void {
    if (this.isAfterOutage(nowMs))
      this.outages = [{ startMs: this.aliveMs, endMs: nowMs }, ...this.outages].slice(0, OUTAGES_MAX);
    this.aliveMs = nowMs;
    const value = new ByteWriter(64).u53(nowMs);
    for (const { startMs, endMs } of this.outages) value.u53(startMs).u53(endMs);
    writer.put(this.key, value.view());
  }

  reset(reader: KvReader): void {
    const stored = reader.get(this.key);
    const value = stored && new ByteReader(stored);
    this.aliveMs = value?.u53() ?? 0;
    this.outages = [];
    while (value?.remaining) this.outages.push({ startMs: value.u53(), endMs: value.u53() });
  }
}
