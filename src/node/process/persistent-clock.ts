import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CommonTime, type TimeSample } from '../../base/common-time.js';
import type { Log } from '../../base/env.js';
import { writeDurably } from '../../base/io/durable-file.js';
import { everyTick } from '../../base/io/every-tick.js';
import {
  type ClockSource,
  MACHINE,
  originOf,
  SteadyClock,
  type TimeOrigin,
} from '../../base/io/steady-clock.js';
import type { Closable } from '../../base/scope.js';

const CHECK_MS = 1000;
/** The file is rewritten when the wall clock's offset changes by this much, through a step or through drift. */
const CHANGE_MS = 1000;
/** The file is rewritten at least this often, while the node stores anything and while it is idle. */
const WRITE_MS = 60_000;
const IDLE_WRITE_MS = 3_600_000;
/** A step to the cluster's time is logged if it is at least this large. */
const STEP_MS = 2000;

const FILE = 'time';

interface SavedClock {
  /** How far the wall clock was ahead of cluster time. */
  readonly aheadMs: number;
  readonly nowMs: number;
}

/**
 * Carries cluster time across restarts of this node. Stored times, such as a session's disconnect or a will's deadline,
 * are in cluster time, which advances steadily and is shared by all nodes (base/common-time.ts).
 *
 * Only the wall clock can tell how long all nodes were down. Its last known offset from cluster time is subtracted at
 * the start. Otherwise a wall clock that was corrected while the node ran would expire sessions at the next start. A
 * restart never moves cluster time backwards, whatever the wall clock shows.
 *
 * The state is in the file `time` in the data directory. Without that file, cluster time starts at the wall clock's
 * time.
 */
export class PersistentClock implements Closable {
  readonly origin: TimeOrigin;
  private readonly file: string | undefined;
  private readonly log: Log;
  private readonly readings: ClockSource;
  private readonly time: CommonTime;
  private readonly timer: Closable;
  private saved: SavedClock;
  private savedWrites = 0;
  /** A slow disk must not stop the main thread, so the file is written in the background. */
  private writing: Promise<void> = Promise.resolve();
  /** Counts the node's writes. Without new ones, no stored time is newer than the file. */
  writes: () => number = () => 0;

  /** The caller must hold the lock of the data directory. Without a directory nothing is saved. */
  constructor(dataDir: string | undefined, log: Log, readings = MACHINE) {
    this.file = dataDir === undefined ? undefined : join(dataDir, FILE);
    this.log = log;
    this.readings = readings;
    const previous = read(this.file) ?? { aheadMs: 0, nowMs: 0 };
    const nowMs = Math.max(readings.wallMs() - previous.aheadMs, previous.nowMs);
    this.origin = originOf(nowMs, readings);
    const clock = new SteadyClock(this.origin, readings);
    this.time = new CommonTime(() => clock.elapsedMs(), this.origin.zeroMs);
    this.saved = this.sample();
    this.write();
    this.timer = everyTick(CHECK_MS, () => this.saveIfChanged());
  }

  tell(): TimeSample {
    return this.time.tell();
  }

  hear(told: TimeSample): void {
    const stepMs = this.time.hear(told);
    if (Math.abs(stepMs) < STEP_MS) return;
    this.saveIfChanged();
    this.log.info(
      { seconds: Math.round(stepMs / 1000) },
      'the time of the cluster differs from the local time by this many seconds; expiries and delays follow the cluster',
    );
  }

  private sample(): SavedClock {
    const nowMs = this.time.nowMs();
    return { aheadMs: Math.round(this.readings.wallMs() - nowMs), nowMs };
  }

  /** Saves the clock if its offset has changed or the file is old. */
  saveIfChanged(): void {
    const { aheadMs, nowMs } = this.sample();
    const isSame = Math.abs(aheadMs - this.saved.aheadMs) < CHANGE_MS;
    const writes = this.writes();
    if (isSame && nowMs - this.saved.nowMs < (writes === this.savedWrites ? IDLE_WRITE_MS : WRITE_MS)) return;
    this.savedWrites = writes;
    this.saved = { aheadMs, nowMs };
    this.write();
  }

  private write(): void {
    const { file, saved } = this;
    if (file === undefined) return;
    this.writing = this.writing
      .then(() => (saved === this.saved ? writeDurably(file, `${JSON.stringify(saved)}\n`) : undefined))
      // The stores report a full or missing disk, and the previous file is nearly as accurate.
      .catch(() => undefined);
  }

  /** Resolves when the last change is on the disk. Only tests call it. */
  whenSaved(): Promise<void> {
    return this.writing;
  }

  close(): Promise<void> {
    this.timer.close();
    this.saved = this.sample();
    this.write();
    return this.writing;
  }
}

/** Returns the clock as the last node on a directory has saved it. Each start and each stop saves it. */
export function savedClockOf(dataDir: string): SavedClock | undefined {
  return read(join(dataDir, FILE));
}

function read(file: string | undefined): SavedClock | undefined {
  if (file === undefined) return undefined;
  try {
    const { aheadMs, nowMs } = JSON.parse(readFileSync(file, 'utf8')) as SavedClock;
    return Number.isFinite(aheadMs) && Number.isFinite(nowMs) ? { aheadMs, nowMs } : undefined;
  } catch {
    return undefined;
  }
}
