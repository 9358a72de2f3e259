import { LARGE_OFFSET_MS, type NodeClock } from '../../../admin/control/clock.js';
import { CommonTime, type TimeSample, type TimeStep } from '../../../common/base/common-time.js';
import { DATE_ERROR_MS, type Dates } from '../../../common/base/dates.js';
import type { Log } from '../../../common/base/env.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import {
  type ClockSource,
  MACHINE,
  originOf,
  SteadyClock,
  type TimeOrigin,
} from '../../../common/base/io/steady-clock.js';
import type { Closable } from '../../../common/base/scope.js';
import { CHANGE_MS, ClockFiles, type SavedClock } from './clock-files.js';
import { WallClocks } from './wall-clocks.js';

const CHECK_MS = 1000;
/** The file is rewritten at least this often, while the node stores anything and while it is idle. */
const WRITE_MS = 60_000;
const IDLE_WRITE_MS = 3_600_000;
/** A step to the cluster's time is logged if it is at least this large. */
const STEP_MS = 2000;
/** This many steps are remembered. They outlast a request to a store, even if each gossip packet causes one. */
const STEPS_MAX = 256;

/** A starting node waits this long to hear of other wall clocks, before it trusts its own. */
const FIRST_CONTACT_MS = 3000;

/**
 * Carries cluster time across restarts of this node, and keeps its dates current (base/dates.ts). Stored times, such as a
 * session's disconnect or a will's deadline, are in cluster time, which advances steadily and is shared by all nodes
 * (base/common-time.ts).
 *
 * Only the wall clock can tell how long all nodes were down. Its last known offset from cluster time is subtracted at
 * the start. Otherwise a wall clock that was corrected while the node ran would expire sessions at the next start. A
 * restart never moves cluster time backwards, whatever the wall clock shows. After a crash the file is out of date, so
 * each store also raises the time to that of its last entry (kv/replicated/time-mark.ts).
 *
 * A correction of the wall clock changes the dates of all times since the node's start, because the clock was probably
 * wrong from the boot on. Earlier times keep their dates, because cluster time may have missed the downtime in between.
 *
 * The state is in the files `time` and `clock-steps` in the data directory (clock-files.ts). Without them, cluster time
 * starts at the wall clock's time.
 */
export class PersistentClock implements Closable, NodeClock {
  readonly origin: TimeOrigin;
  readonly steps: TimeStep[] = [];
  readonly previousRunAtMs: number;
  dates: Dates;
  correctedAtMs: number | undefined;
  private readonly files: ClockFiles;
  private readonly log: Log;
  private readonly readings: ClockSource;
  private readonly clock: SteadyClock;
  private time: CommonTime;
  private readonly wallClocks = new WallClocks();
  /** The dates as the previous run has left them, and the cluster time at which this run began. */
  private readonly earlierDates: Dates;
  private beganMs: number;
  /** The monotonic time from which the dates follow the wall clocks. */
  private correctsFromMs = Number.POSITIVE_INFINITY;
  private readonly timer: Closable;
  private savedWrites = 0;
  /** The count of writes at the last tick, if the node was in contact with others then. */
  private sharedWrites: number | undefined;
  /** Counts the node's writes. Without new ones, no stored time is newer than the file. */
  writes: () => number = () => 0;

  /** The caller must hold the lock of the data directory. Without a directory nothing is saved. */
  constructor(dataDir: string | undefined, log: Log, readings = MACHINE) {
    const files = (this.files = new ClockFiles(dataDir));
    this.log = log;
    this.readings = readings;
    const previous = files.clock;
    this.previousRunAtMs = previous?.nowMs ?? 0;
    this.origin = originOf(files.startMsAt(readings.wallMs()), readings);
    this.clock = new SteadyClock(this.origin, readings);
    this.time = this.newTimeline();
    this.beganMs = previous === undefined ? 0 : this.nowMs();
    this.dates = this.earlierDates = files.dates;
    this.origin.dateAheadMs[0] = this.dates.aheadMs;
    this.correctedAtMs = files.correctedAtMs;
    this.save();
    this.timer = everyTick(CHECK_MS, () => this.tick());
  }

  private newTimeline(): CommonTime {
    return new CommonTime(() => this.clock.elapsedMs(), this.origin.zeroMs);
  }

  /** Call it when the stores have raised the time, and before the node contacts others. A raise must not count as age. */
  onStoresOpened(isClustered: boolean): void {
    this.time = this.newTimeline();
    if (this.beganMs > 0) this.beginDates();
    this.correctsFromMs = this.clock.elapsedMs() + (isClustered ? FIRST_CONTACT_MS : 0);
    this.tick();
  }

  nowMs(): number {
    return this.clock.nowMs();
  }

  tell(): TimeSample {
    return this.time.tell();
  }

  /** `sender` has the wall clock of the node that has told its time, at the same moment. */
  hear(told: TimeSample, sender?: { readonly address: string; readonly wallMs: number }): void {
    const timeline = this.tell().sinceMs;
    const stepMs = this.time.hear(told, this.origin.floorMs[0]);
    const { sinceMs, nowMs } = this.tell();
    if (stepMs < 0) this.steps.length = 0;
    if (stepMs > 0 && this.steps.push({ fromMs: nowMs - stepMs, stepMs }) > STEPS_MAX) this.steps.shift();
    if (sinceMs !== timeline) this.wallClocks.clear();
    if (sender !== undefined && told.sinceMs === sinceMs && nowMs - told.nowMs < DATE_ERROR_MS)
      this.wallClocks.hear(sender.address, sender.wallMs - told.nowMs, this.clock.elapsedMs());
    if (Math.abs(stepMs) < STEP_MS) return;
    if (nowMs < this.beganMs) this.beginDates();
    this.tick();
    this.log.info(
      { seconds: Math.round(stepMs / 1000) },
      'the time of the cluster differs from the local time by this many seconds; expiries and delays follow the cluster',
    );
  }

  private beginDates(): void {
    this.beganMs = this.nowMs();
    this.dates = this.earlierDates.changedFrom(this.beganMs, this.dates.aheadMs);
  }

  /** Lets the dates follow the wall clocks, and saves the clock if its offset has changed or the file is old. */
  tick(): void {
    const { aheadMs, nowMs } = this.sample();
    const hasNewDates = this.correctDates(aheadMs);
    const saved = this.files.clock!;
    const isSame = !hasNewDates && Math.abs(aheadMs - saved.aheadMs) < CHANGE_MS;
    const writes = this.writes();
    // A cluster that stores something must not go back to the time of a node that was cut off since its start.
    if (writes > (this.sharedWrites ?? writes)) this.origin.floorMs[0] = nowMs;
    this.sharedWrites = this.wallClocks.hasOthers ? writes : undefined;
    if (isSame && nowMs - saved.nowMs < (writes === this.savedWrites ? IDLE_WRITE_MS : WRITE_MS)) return;
    this.savedWrites = writes;
    this.save();
  }

  /** Returns true if the dates have changed. */
  private correctDates(ownAheadMs: number): boolean {
    const elapsedMs = this.clock.elapsedMs();
    if (elapsedMs < this.correctsFromMs) return false;
    const beforeMs = this.dates.aheadMs;
    const aheadMs = this.wallClocks.agreedAheadMs(ownAheadMs, beforeMs, elapsedMs);
    if (aheadMs === beforeMs) return false;
    this.dates = this.earlierDates.changedFrom(this.beganMs, aheadMs);
    this.origin.dateAheadMs[0] = aheadMs;
    if (Math.abs(aheadMs - beforeMs) < LARGE_OFFSET_MS) return true;
    this.correctedAtMs = this.nowMs();
    this.log.warn(
      { seconds: Math.round((aheadMs - beforeMs) / 1000) },
      'the wall clock has stepped by this many seconds; dates follow it, and expiries count elapsed time; if the clock is wrong, synchronize it with NTP',
    );
    return true;
  }

  private sample(): SavedClock {
    const nowMs = this.nowMs();
    return { aheadMs: Math.round(this.readings.wallMs() - nowMs), nowMs };
  }

  private save(): void {
    this.files.save(this.sample(), this.dates, this.correctedAtMs);
  }

  /** Resolves when the last change is on the disk. Only tests call it. */
  whenSaved(): Promise<void> {
    return this.files.writing;
  }

  close(): Promise<void> {
    this.timer.close();
    this.save();
    return this.files.writing;
  }
}
