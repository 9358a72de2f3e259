/** The watermark is the date up to which the archive is complete. A start derives the gap of a crash from it. */
import { closeSync, constants, fdatasyncSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import type { MessagePort } from 'node:worker_threads';
import { crc32 } from 'node:zlib';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import type { Gap } from '../archive.js';

/** No tenant's folder has a dot in its name. */
const WATERMARK_FILE = 'watermark.bin';
const CHECKED_BYTES = 16;
/** An idle archive advances its watermark only this often. */
const IDLE_MS = 60_000;
/** A thread whose messages are this late counts as a gap until they arrive. */
export const LATE_MS = 10_000;
const CLOCK_STEP_MS = 2000;

export interface SavedWatermark {
  /** Every message before this date is on the disk, or lies in a gap that is. */
  readonly untilMs: number;
  /** The cluster time of a graceful shutdown, or 0 while the archive runs. */
  readonly stoppedAtMs: number;
}

/** Returns undefined if the file is missing or damaged. */
export function readWatermark(dir: string): SavedWatermark | undefined {
  try {
    const bytes = readFileSync(join(dir, WATERMARK_FILE));
    if (crc32(bytes.subarray(0, CHECKED_BYTES)) !== bytes.readUInt32LE(CHECKED_BYTES)) return undefined;
    return { untilMs: bytes.readDoubleLE(0), stoppedAtMs: bytes.readDoubleLE(8) };
  } catch {
    return undefined;
  }
}

/** Overwrites the file in place, which takes one disk operation and also works on most full disks. */
export function writeWatermark(dir: string, { untilMs, stoppedAtMs }: SavedWatermark): void {
  const bytes = Buffer.alloc(CHECKED_BYTES + 4);
  bytes.writeDoubleLE(stoppedAtMs, bytes.writeDoubleLE(untilMs));
  bytes.writeUInt32LE(crc32(bytes.subarray(0, CHECKED_BYTES)), CHECKED_BYTES);
  const fd = openSync(join(dir, WATERMARK_FILE), constants.O_WRONLY | constants.O_CREAT, PRIVATE_FILE);
  try {
    writeSync(fd, bytes);
    fdatasyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/** Tracks how far the mqtt threads have handed over their messages, also across steps of the clock. */
export class Watermark {
  /** The port of each mqtt thread, with the date up to which it has handed over its messages. */
  readonly sources = new Map<MessagePort, number>();
  /** The watermark that the previous run has left. */
  readonly previous: SavedWatermark | undefined;
  private readonly dir: string;
  private readonly dateMs: () => number;
  private readonly openedAtMs = performance.now();
  private dateAheadMs: number;
  private advancedAtMs = Number.NEGATIVE_INFINITY;

  constructor(dir: string, dateMs: () => number) {
    this.dir = dir;
    this.dateMs = dateMs;
    this.dateAheadMs = dateMs() - performance.now();
    this.previous = readWatermark(dir);
  }

  get receivedUntilMs(): number {
    return Math.min(this.dateMs(), ...this.sources.values());
  }

  /** The time whose messages are still in an mqtt thread that is late. */
  get lateGaps(): Gap[] {
    const [fromMs, toMs] = [this.receivedUntilMs, this.dateMs()];
    return toMs - fromMs > LATE_MS ? [{ fromMs, toMs, reason: 'overload' }] : [];
  }

  /** `previousRunAtMs` is the latest cluster time at which the node is known to have served clients, or 0. */
  gapBeforeStart(previousRunAtMs: number): Gap | undefined {
    const { untilMs = 0, stoppedAtMs = 0 } = this.previous ?? {};
    const nowMs = this.dateMs();
    // If the clock has been set back, the lost messages have later dates than the present.
    const lastMs = untilMs > nowMs ? untilMs + IDLE_MS + LATE_MS : nowMs;
    const range = { fromMs: Math.min(untilMs, nowMs), toMs: lastMs + 1 };
    if (stoppedAtMs === 0) return { ...range, reason: 'crash' };
    // The node has run without this directory.
    return previousRunAtMs > stoppedAtMs ? { ...range, reason: 'not-recording' } : undefined;
  }

  /**
   * Returns a gap if the clock has stepped since the last call. The messages just before a step have timestamps by the
   * old clock, so a query by the new one misses them.
   */
  noteClockStep(): Gap | undefined {
    const nowMs = this.dateMs();
    const stepMs = nowMs - performance.now() - this.dateAheadMs;
    this.dateAheadMs += stepMs;
    if (Math.abs(stepMs) < CLOCK_STEP_MS) return undefined;
    for (const port of this.sources.keys()) this.sources.set(port, nowMs - CLOCK_STEP_MS);
    this.advancedAtMs = Number.NEGATIVE_INFINITY;
    const spanMs = Math.ceil(Math.min(Math.abs(stepMs), performance.now() - this.openedAtMs));
    // After a step back, the watermark lies in the future until the next flush.
    const toMs = nowMs + (stepMs < 0 ? LATE_MS : 1);
    return { fromMs: nowMs - spanMs - CLOCK_STEP_MS, toMs, reason: 'clock-step' };
  }

  /** Call it when everything before the date `untilMs` is durable. */
  advance(untilMs: number, hasNewMessages: boolean): void {
    if (!hasNewMessages && performance.now() - this.advancedAtMs < IDLE_MS) return;
    this.advancedAtMs = performance.now();
    this.save(untilMs, 0);
  }

  save(untilMs: number, stoppedAtMs: number): void {
    try {
      writeWatermark(this.dir, { untilMs, stoppedAtMs });
    } catch {
      // An old watermark only widens the gap of a crash, and the folders report what is wrong with the disk.
    }
  }

  remove(): void {
    rmSync(join(this.dir, WATERMARK_FILE), { force: true });
  }
}
