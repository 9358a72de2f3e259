import type { MonotonicClock } from '../../../common/base/env.js';
import { WaitGroup } from '../../../common/base/wait-group.js';
import type { Boundary } from '../kv.js';
import { NO_CALLER } from './proposal-queue.js';
import { type RangeProposer, RangeRequest } from './range-proposer.js';

/** The budget of each kind of job in one step. A unit is the work of ending one session. */
export const STEP_UNITS = 1024; // @tiny 1 8
/** Steps take this much of the 100 ms between two ticks, from their start until their commands are applied. */
const TICK_SHARE_MS = 50;
/** A step counts for at most this long, because a longer one has mostly waited for a disk or for other nodes. */
const COUNTED_MS_MAX = 100;
/** The next step starts after this long even if a range has not answered, so that it does not stop the others. */
const WAIT_MS_MAX = 1000;

export interface DueStep {
  /** The units that are left. A job subtracts what it uses, and may overdraw them by one command. */
  left: number;
  /** Proposes a command to the ranges that overlap `span`. The step ends when all its commands are applied. */
  propose(proposer: Pick<RangeProposer, 'scatter'>, span: Boundary, command: Uint8Array): void;
}

/** Does a part of some work, and returns true if it needs another step. */
export type DueJob = (step: DueStep) => boolean;

/** Clients wait for what a `deadline` job does, so those never wait behind the `cleanup` of deleted or expired data. */
type JobKind = 'deadline' | 'cleanup';

/**
 * Runs a store's background jobs in short steps until they are done. One step is under way at a time, and all steps
 * together take at most half of the time, so the requests of clients get the rest. The jobs of a kind take turns.
 *
 * The class is pure. Call `turn` before the proposers flush, and `tick` ten times a second.
 */
export class DueWork {
  private readonly clock: MonotonicClock;
  private readonly isBehind: () => boolean;
  private readonly jobs: Record<JobKind, Map<object, DueJob>> = { deadline: new Map(), cleanup: new Map() };
  private running: { readonly beganMs: number } | undefined;
  /** The time that steps have taken, less the shares of the ticks since then. */
  private spentMs = 0;

  /** No step starts while `isBehind` says that the store has too many proposals. */
  constructor(clock: MonotonicClock, isBehind: () => boolean) {
    this.clock = clock;
    this.isBehind = isBehind;
  }

  /** Adds a job, unless its owner still has one. */
  add(kind: JobKind, owner: object, job: DueJob): void {
    if (!this.jobs[kind].has(owner)) this.jobs[kind].set(owner, job);
  }

  /** True if `turn` would start a step. */
  get pending(): boolean {
    const { deadline, cleanup } = this.jobs;
    if (deadline.size + cleanup.size === 0 || this.running !== undefined) return false;
    return this.spentMs < TICK_SHARE_MS && !this.isBehind();
  }

  turn(): void {
    if (!this.pending) return;
    const running = (this.running = { beganMs: this.clock.monotonicMs() });
    const commands = new WaitGroup(() => {
      if (this.running === running) this.endStep(running.beganMs);
    });
    const propose: DueStep['propose'] = (proposer, span, command) =>
      proposer.scatter(
        new RangeRequest(NO_CALLER, 0, command),
        span,
        part => part.raw(command),
        commands.add(),
      );
    for (const jobs of Object.values(this.jobs)) run(jobs, { left: STEP_UNITS, propose });
    commands.close();
  }

  tick(): void {
    const { running } = this;
    this.spentMs = Math.max(0, this.spentMs - TICK_SHARE_MS);
    if (running && this.clock.monotonicMs() - running.beganMs >= WAIT_MS_MAX) this.running = undefined;
  }

  private endStep(beganMs: number): void {
    this.running = undefined;
    this.spentMs += Math.min(this.clock.monotonicMs() - beganMs, COUNTED_MS_MAX);
  }
}

/** Runs each job at most once, so that its next part sees the effect of this one. */
function run(jobs: Map<object, DueJob>, step: DueStep): void {
  let count = jobs.size;
  for (const [owner, job] of jobs) {
    if (count-- === 0 || step.left <= 0) return;
    jobs.delete(owner);
    if (job(step)) jobs.set(owner, job);
  }
}
