import { backoffMs } from '../../common/base/backoff.js';
import type { Random } from '../../common/base/env.js';
import type { ReplicatorOptions } from './crdt.js';
import {
  type BucketsMessage,
  type CrdtMessage,
  type DotsMessage,
  type Entry,
  entryBytes,
  type RootMessage,
} from './message.js';
import type { Neighbour } from './neighbour.js';
import type { OrMap } from './or-map.js';
import type { Dot } from './origin.js';

/** All key hashes. */
const EVERYTHING = [0, 0xffff_ffff];
const NOTHING: readonly never[] = [];
/** The estimated size of one dot in a list. */
const DOT_BYTES = 16;
/**
 * If both maps together have at most this many dots, they are listed at once, which is no longer than bucket digests.
 */
const LISTED_MAX = 64;
const TRIPLE_BYTES = 24;

/**
 * Finds out where two maps differ, and repairs both. Each message in this chain answers the previous one:
 *
 *     root → (equal: silence) buckets → dots → repair → repair
 *
 * Small and empty maps skip the buckets and list all dots at once. The receiver of a list answers with the entries that
 * the sender lacks, the listed dots that it knows to be dropped, and the dots that it wants. Entries that it sent
 * needlessly come back as dropped. Both sides end up with the join, and neither needs the other's ranges of seen
 * counters.
 *
 * The only state between messages is the current partner. A second partner has to wait, because after the first repair
 * it usually has nothing to add. Every step brings the maps closer, so a lost message, a truncated round or a stale
 * answer costs only another round.
 */
export class Reconciliation {
  /** The number of received root digests that differed from the local one. */
  repairs = 0;
  private readonly map: OrMap;
  private readonly random: Random;
  private readonly options: ReplicatorOptions;
  private readonly send: (to: number, message: CrdtMessage) => void;
  private partner = 0;
  private busyUntilMs = Number.NEGATIVE_INFINITY;
  private hasSentBuckets = false;
  /**
   * The key hash at which the last listing was cut off. The next listing resumes there, so that all dots get their
   * turn.
   */
  private cutAt = 0;

  constructor(
    map: OrMap,
    random: Random,
    options: ReplicatorOptions,
    send: (to: number, message: CrdtMessage) => void,
  ) {
    this.map = map;
    this.random = random;
    this.options = options;
    this.send = send;
  }

  root(): RootMessage {
    const { low, high, count } = this.map.digest;
    return { kind: 'root', low: low >>> 0, high: high >>> 0, count };
  }

  /** A random time of `[0, ms)`. */
  jitter(ms: number): number {
    return (this.random.u32() / 0x1_0000_0000) * ms;
  }

  /** Returns the time at which the next regular root digest is due. */
  nextRootMs(nowMs: number): number {
    const { digestMs } = this.options;
    return nowMs + digestMs * 0.75 + this.jitter(digestMs * 0.5);
  }

  /**
   * Answers a root digest. `neighbour` is undefined if the sender is not a neighbour, which is answered but never
   * retried.
   */
  respondToRoot(from: number, theirs: RootMessage, neighbour: Neighbour | undefined, nowMs: number): void {
    const { digest } = this.map;
    if (theirs.low === digest.low >>> 0 && theirs.high === digest.high >>> 0) {
      if (neighbour !== undefined) {
        neighbour.rootDueMs = this.nextRootMs(nowMs);
        neighbour.quietRootDueMs = neighbour.rootDueMs;
        neighbour.repairs = 0;
      }
      return;
    }
    if (nowMs < this.busyUntilMs) {
      this.postpone(neighbour);
      return;
    }
    this.begin(from, nowMs);
    this.repairs++;
    this.expectProgress(neighbour, nowMs);
    if (digest.count === 0 || digest.count + theirs.count <= LISTED_MAX) {
      this.sendDots(from, EVERYTHING);
    } else {
      this.hasSentBuckets = true;
      this.send(from, { kind: 'buckets', digests: digest.buckets(), check: digest.high >>> 0 });
    }
  }

  respondToBuckets(
    from: number,
    theirs: BucketsMessage,
    neighbour: Neighbour | undefined,
    nowMs: number,
  ): void {
    // Both sent their root at once and both answered: one of the two chains is enough.
    const isCrossed = this.hasSentBuckets && this.partner === from && nowMs < this.busyUntilMs;
    if (isCrossed && this.map.replica > from) return;
    if (!this.join(from, neighbour, nowMs)) return;
    const { digest } = this.map;
    const ranges = digest.differences(theirs.digests);
    if (ranges.length > 0) this.sendDots(from, ranges);
    else if (digest.high >>> 0 !== theirs.check) this.sendDots(from, EVERYTHING);
  }

  respondToDots(from: number, theirs: DotsMessage, neighbour: Neighbour | undefined, nowMs: number): void {
    if (!this.join(from, neighbour, nowMs)) return;
    const listed = new Set<Dot>();
    const dropped: number[] = [];
    const wanted: number[] = [];
    const { dots, ranges } = theirs;
    for (let i = 0; i < dots.length; i += 2) {
      const replica = dots[i]!;
      const counter = dots[i + 1]!;
      const dot = this.map.live(replica, counter);
      if (dot !== undefined) listed.add(dot);
      else if (this.map.hasSeen(replica, counter)) dropped.push(replica, counter, counter);
      else wanted.push(replica, counter);
    }
    const missing: Dot[] = [];
    for (let i = 0; i < ranges.length; i += 2) {
      for (const dot of this.map.digest.within(ranges[i]!, ranges[i + 1]!)) {
        if (!listed.has(dot)) missing.push(dot);
      }
    }
    if (!this.sendRepair(from, missing, dropped, wanted)) this.hasten(neighbour, nowMs);
  }

  /**
   * Answers a repair or a delta. The `stale` entries were already dropped here, so the sender is told that, along with
   * their keys' current values, which keeps the keys from vanishing there. `wanted` lists the dots that the sender
   * asked for. Those that are no longer live are left out, because the sender lacks them anyway.
   */
  respondToRepair(from: number, stale: readonly Entry[], wanted: readonly number[]): void {
    const dots = new Set<Dot>();
    const dropped: number[] = [];
    for (const { key, replica, counter } of stale) {
      dropped.push(replica, counter, counter);
      for (const dot of this.map.dots(key)) dots.add(dot);
    }
    for (let i = 0; i < wanted.length; i += 2) {
      const dot = this.map.live(wanted[i]!, wanted[i + 1]!);
      if (dot !== undefined) dots.add(dot);
    }
    this.sendRepair(from, [...dots], dropped, []);
  }

  private begin(partner: number, nowMs: number): void {
    this.partner = partner;
    this.hasSentBuckets = false;
    this.busyUntilMs = nowMs + this.options.repairMs;
  }

  /** Continues or starts a reconciliation with `from`. It returns false while one with another partner is running. */
  private join(from: number, neighbour: Neighbour | undefined, nowMs: number): boolean {
    if (nowMs < this.busyUntilMs && this.partner !== from) {
      this.postpone(neighbour);
      return false;
    }
    if (this.partner === from) this.busyUntilMs = nowMs + this.options.repairMs;
    else this.begin(from, nowMs);
    return true;
  }

  private postpone(neighbour: Neighbour | undefined): void {
    if (neighbour !== undefined) neighbour.rootDueMs = this.busyUntilMs + this.jitter(this.options.repairMs);
  }

  /** Schedules another comparison after a repair, with a growing delay while repairs do not help. */
  private expectProgress(neighbour: Neighbour | undefined, nowMs: number): void {
    if (neighbour === undefined) return;
    const { digestMs, repairMs } = this.options;
    if (nowMs - neighbour.repairedMs > 2 * digestMs) neighbour.repairs = 0;
    neighbour.repairedMs = nowMs;
    neighbour.repairs = Math.min(neighbour.repairs + 1, 16);
    const delayMs = backoffMs(repairMs, digestMs, neighbour.repairs);
    neighbour.rootDueMs = nowMs + delayMs * 0.75 + this.jitter(delayMs * 0.5);
    neighbour.isEager = true;
  }

  /** Schedules the next round soon after a limit has truncated a response, which does not count as a failed repair. */
  private hasten(neighbour: Neighbour | undefined, nowMs: number): void {
    if (neighbour === undefined) return;
    neighbour.repairs = 0;
    neighbour.rootDueMs = nowMs + this.options.repairMs + this.jitter(this.options.repairMs);
  }

  /**
   * Sends this replica's dots in `ranges`, in pages that end between key hashes. Dots beyond the pages wait for another
   * round.
   */
  private sendDots(to: number, ranges: readonly number[]): void {
    const dotsMax = Math.floor(this.options.bulkBytesMax / DOT_BYTES);
    const start = this.cutAt <= ranges[ranges.length - 1]! ? this.cutAt : 0;
    this.cutAt = 0;
    let page = { kind: 'dots' as const, ranges: [] as number[], dots: [] as number[] };
    let pages = 1;
    for (let i = 0; i < ranges.length; i += 2) {
      const end = ranges[i + 1]!;
      if (end < start) continue;
      let from = Math.max(start, ranges[i]!);
      let last = -1;
      for (const dot of this.map.digest.within(from, end)) {
        const hash = dot.hash >>> 0;
        if (page.dots.length >= dotsMax * 2 && hash !== last) {
          if (hash > from) page.ranges.push(from, hash - 1);
          this.send(to, page);
          if (++pages > this.options.repairPagesMax) {
            this.cutAt = hash;
            return;
          }
          page = { kind: 'dots', ranges: [], dots: [] };
          from = hash;
        }
        page.dots.push(dot.entry.replica, dot.entry.counter);
        last = hash;
      }
      page.ranges.push(from, end);
    }
    this.send(to, page);
  }

  /**
   * Sends a repair in pages, entries first, so that a new value arrives before the old one is dropped. It returns false
   * if `repairPagesMax` truncated the repair.
   */
  private sendRepair(
    to: number,
    dots: readonly Dot[],
    dropped: readonly number[],
    wanted: readonly number[],
  ): boolean {
    const { bulkBytesMax, repairPagesMax } = this.options;
    let [dotAt, droppedAt, wantedAt] = [0, 0, 0];
    for (let page = 0; page < repairPagesMax; page++) {
      const entries: Entry[] = [];
      let bytes = 0;
      for (; dotAt < dots.length && bytes < bulkBytesMax; dotAt++) {
        const { entry } = dots[dotAt]!;
        const size = entryBytes(entry);
        if (bytes > 0 && bytes + size > bulkBytesMax) break;
        entries.push(entry);
        bytes += size;
      }
      const spaceBytes = dotAt < dots.length ? 0 : bulkBytesMax - bytes;
      const droppedEnd = Math.min(dropped.length, droppedAt + 3 * Math.floor(spaceBytes / TRIPLE_BYTES));
      const left = spaceBytes - (droppedEnd - droppedAt) * 8;
      const wantedEnd = Math.min(wanted.length, wantedAt + 2 * Math.floor(Math.max(0, left) / DOT_BYTES));
      if (entries.length === 0 && droppedEnd === droppedAt && wantedEnd === wantedAt) break;
      this.send(to, {
        kind: 'repair',
        entries: entries.length > 0 ? entries : NOTHING,
        dropped: dropped.slice(droppedAt, droppedEnd),
        wanted: wanted.slice(wantedAt, wantedEnd),
      });
      droppedAt = droppedEnd;
      wantedAt = wantedEnd;
    }
    return dotAt === dots.length && droppedAt === dropped.length && wantedAt === wanted.length;
  }
}
