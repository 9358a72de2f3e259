import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { DATE_ERROR_MS, Dates, type Period } from '../../../common/base/dates.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';

/** The wall clock's offset counts as changed if it differs by this much, through a step or through drift. */
export const CHANGE_MS = 1000;

const FILE = 'time';
const STEPS_FILE = 'clock-steps';

export interface SavedClock {
  /** How far the wall clock was ahead of cluster time. */
  readonly aheadMs: number;
  readonly nowMs: number;
}

/** The steps of the wall clock. The file exists only after one. */
interface SavedSteps {
  /** The highest value that `aheadMs` has had, if the wall clock has gone back since. */
  readonly aheadMaxMs?: number | undefined;
  readonly periods: readonly Period[];
  readonly correctedAtMs?: number | undefined;
}

/** The files `time` and `clock-steps` of a data directory, in which persistent-clock.ts keeps its state. */
export class ClockFiles {
  /** The clock as it was saved last. It is undefined until the first node on the directory has saved it. */
  clock: SavedClock | undefined;
  /** Resolves when the last change is on the disk. A slow disk must not stop the main thread, so nothing waits for it. */
  writing: Promise<void> = Promise.resolve();
  private readonly dataDir: string | undefined;
  private steps: SavedSteps | undefined;
  /** The last steps that have reached the disk. */
  private writtenSteps: SavedSteps | undefined;

  /** Without a directory nothing is saved. */
  constructor(dataDir: string | undefined) {
    this.dataDir = dataDir;
    this.clock = dataDir === undefined ? undefined : savedClockOf(dataDir);
    this.steps = this.writtenSteps = this.clock && savedStepsOf(dataDir!);
  }

  get correctedAtMs(): number | undefined {
    return this.steps?.correctedAtMs;
  }

  /** If no periods are saved, the saved offset is that of all times so far. */
  get dates(): Dates {
    const aheadMs = this.clock?.aheadMs ?? 0;
    return (
      Dates.from(this.steps?.periods) ?? new Dates([[0, Math.abs(aheadMs) < DATE_ERROR_MS ? 0 : aheadMs]])
    );
  }

  /**
   * Returns the cluster time at which a node starts. If its wall clock had gone back, it may have been corrected since, and
   * that step is no downtime. In doubt less time has passed, because a session must not expire early.
   */
  startMsAt(wallMs: number): number {
    if (this.clock === undefined) return wallMs;
    const { aheadMs, nowMs } = this.clock;
    return [wallMs - this.highestAheadMs, wallMs - aheadMs].find(startMs => startMs >= nowMs) ?? nowMs;
  }

  private get highestAheadMs(): number {
    return Math.max(this.clock?.aheadMs ?? 0, this.steps?.aheadMaxMs ?? Number.NEGATIVE_INFINITY);
  }

  save(clock: SavedClock, dates: Dates, correctedAtMs: number | undefined): void {
    const { highestAheadMs } = this;
    this.clock = clock;
    const aheadMaxMs = highestAheadMs - clock.aheadMs >= CHANGE_MS ? highestAheadMs : undefined;
    const hasStepped =
      aheadMaxMs !== undefined || Math.abs(clock.aheadMs) >= DATE_ERROR_MS || dates.aheadMs !== 0;
    if (hasStepped || this.steps !== undefined)
      this.steps = { aheadMaxMs, periods: dates.periods, correctedAtMs };
    // The stores report a full or missing disk. The previous files are nearly as accurate, and the next save tries again.
    this.writing = this.writing
      .then(() => (clock === this.clock ? this.write() : undefined))
      .catch(() => undefined);
  }

  private async write(): Promise<void> {
    const { dataDir, clock, steps } = this;
    if (dataDir === undefined) return;
    const stepsText = JSON.stringify(steps);
    if (stepsText !== JSON.stringify(this.writtenSteps)) {
      await writeDurably(join(dataDir, STEPS_FILE), `${stepsText}\n`);
      this.writtenSteps = steps;
    }
    await writeDurably(join(dataDir, FILE), `${JSON.stringify(clock)}\n`);
  }
}

/** Returns the clock as the last node on a directory has saved it. Each start and each stop saves it. */
function savedClockOf(dataDir: string): SavedClock | undefined {
  const { aheadMs, nowMs } = readJson<SavedClock>(join(dataDir, FILE));
  return Number.isFinite(aheadMs) && Number.isFinite(nowMs)
    ? { aheadMs: aheadMs!, nowMs: nowMs! }
    : undefined;
}

function savedStepsOf(dataDir: string): SavedSteps | undefined {
  const { aheadMaxMs, periods, correctedAtMs } = readJson<SavedSteps>(join(dataDir, STEPS_FILE));
  const isValid = periods !== undefined && [aheadMaxMs ?? 0, correctedAtMs ?? 0].every(Number.isFinite);
  return isValid ? { aheadMaxMs, periods, correctedAtMs } : undefined;
}

/** Returns an empty object for a file that is missing or damaged. */
function readJson<Fields>(file: string): Partial<Fields> {
  try {
    return { ...JSON.parse(readFileSync(file, 'utf8')) };
  } catch {
    return {};
  }
}
