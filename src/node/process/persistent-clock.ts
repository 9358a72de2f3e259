import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { CommonTime, type ToldTime } from '../../base/common-time.js';
import type { Log } from '../../base/env.js';
import {
  MACHINE,
  originOf,
  type Readings,
  SteadyClock,
  type TimeOrigin,
} from '../../base/io/steady-clock.js';
import type { Closable } from '../../base/scope.js';

const LOOK_MS = 1000;
/** The wall clock was set, or has drifted so far. */
const CHANGE_MS = 1000;
/** How old what is written may become. */
const WRITE_MS = 60_000;
/** A step to the time of the cluster that is worth a word. */
const STEP_MS = 2000;

interface Noted {
  /** What the wall clock was ahead of our time. */
  readonly aheadMs: number;
  readonly nowMs: number;
}

/**
 * The time of this node over its restarts. What is stored (when a session was left, when a will is due) is in our time,
 * which passes as time does and is that of the other nodes (base/common-time.ts). While all are down only the wall clock tells
 * how long; what it had been ahead of our time before is subtracted, or a clock that was put right while we ran would end
 * sessions at the next start. Our time does not go back by a start, whatever the clock says then.
 *
 * File `time` in the data directory. Without it our time begins as the wall clock's.
 */
export class PersistentClock implements Closable {
  readonly origin: TimeOrigin;
  private readonly file: string | undefined;
  private readonly log: Log;
  private readonly readings: Readings;
  private readonly time: CommonTime;
  private readonly timer: NodeJS.Timeout;
  private noted: Noted;

  /** Under the lock of the data directory; without one nothing is noted. */
  constructor(dataDir: string | undefined, log: Log, readings = MACHINE) {
    this.file = dataDir === undefined ? undefined : join(dataDir, 'time');
    this.log = log;
    this.readings = readings;
    const former = read(this.file) ?? { aheadMs: 0, nowMs: 0 };
    const nowMs = Math.max(readings.wallMs() - former.aheadMs, former.nowMs);
    this.origin = originOf(nowMs, readings);
    const clock = new SteadyClock(this.origin, readings);
    this.time = new CommonTime(() => clock.elapsedMs(), this.origin.zeroMs);
    this.noted = this.look();
    this.write();
    this.timer = setInterval(() => this.keep(), LOOK_MS);
    this.timer.unref();
  }

  tell(): ToldTime {
    return this.time.tell();
  }

  hear(told: ToldTime): void {
    const stepMs = this.time.hear(told);
    if (Math.abs(stepMs) < STEP_MS) return;
    this.keep();
    this.log.info(
      { seconds: Math.round(stepMs / 1000) },
      'this node goes by the time of its cluster for expiries and delays, which is so far ahead of its own',
    );
  }

  private look(): Noted {
    const nowMs = this.time.nowMs();
    return { aheadMs: Math.round(this.readings.wallMs() - nowMs), nowMs };
  }

  /** Writes down what has changed. */
  keep(): void {
    const { aheadMs, nowMs } = this.look();
    const isSame = Math.abs(aheadMs - this.noted.aheadMs) < CHANGE_MS;
    if (isSame && nowMs - this.noted.nowMs < WRITE_MS) return;
    this.noted = { aheadMs, nowMs };
    this.write();
  }

  private write(): void {
    if (this.file === undefined) return;
    try {
      writeFileSync(`${this.file}.new`, `${JSON.stringify(this.noted)}\n`);
      renameSync(`${this.file}.new`, this.file);
    } catch {
      // The disk is full or gone: the stores say so. What is written there already is nearly as good.
    }
  }

  close(): void {
    clearInterval(this.timer);
    this.noted = this.look();
    this.write();
  }
}

function read(file: string | undefined): Noted | undefined {
  if (file === undefined) return undefined;
  try {
    const { aheadMs, nowMs } = JSON.parse(readFileSync(file, 'utf8')) as Noted;
    return Number.isFinite(aheadMs) && Number.isFinite(nowMs) ? { aheadMs, nowMs } : undefined;
  } catch {
    return undefined;
  }
}
