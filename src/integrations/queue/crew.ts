/** Distinguishes a bad job from a bad worker, by the responses of a queue's members. */

import { backoffMs } from '../../common/base/backoff.js';
import type { Key } from './key-order.js';
import { SerialMap } from './serial-map.js';
import type { Cursor } from './waiting-list.js';

/** A member or a crew is failing after this many failures without an acknowledgement. */
const FAILING_FROM = 5;
/** After this many failures in a row, untried jobs go first, because they show whether the jobs or the workers are bad. */
const DOUBT_FROM = 3;
/** A failing member gets this many jobs without a pause, so that a short run of bad jobs costs no time. */
const PROMPT_PROBES = 3;
export const PAUSE_MS_MAX = 8_000;
/** Without `inflightMax`, a member holds as many jobs as it finishes in this time, so that a fast one gets batches. */
const BATCH_MS = 10;
const BATCH_JOBS_MIN = 10;
const BATCH_JOBS_MAX = 256;

export function growingPauseMs(step: number): number {
  return step <= 0 ? 0 : backoffMs(1_000, PAUSE_MS_MAX, step);
}

/** The members of a queue as a whole. They are failing if many different jobs have failed, and none has passed since. */
export class Crew {
  /** The number of jobs that have passed. */
  passed = 0;
  private readonly failedJobs = new Set<number>();
  private failuresInRow = 0;

  /** True if the last attempt that has ended was a success. */
  get isPassing(): boolean {
    return this.passed > 0 && this.failuresInRow === 0;
  }

  get isInDoubt(): boolean {
    return this.failuresInRow >= DOUBT_FROM;
  }

  get isFailing(): boolean {
    return this.failedJobs.size >= FAILING_FROM;
  }

  onPassed(): void {
    this.passed++;
    this.failuresInRow = 0;
    if (this.failedJobs.size > 0) this.failedJobs.clear();
  }

  onFailed(job: number): void {
    this.failuresInRow++;
    if (!this.isFailing) this.failedJobs.add(job);
  }
}

/** A member as the runner knows it. The tokens of its attempts grow in the order of sending. */
export class CrewMember<Entry, Attempt, Address> {
  readonly id: number;
  address: Address;
  readonly filter: string;
  window = 0;
  /** The most jobs that the member may hold if the queue has no `inflightMax`. */
  batchJobs = BATCH_JOBS_MIN;
  heardMs = 0;
  readonly attempts = new SerialMap<Attempt>();
  /** The index of the job of each attempt that has timed out, by token. The client's packet ids bound their number. */
  readonly overdue = new Map<number, number>();
  isStalled = false;
  hasSuspect = false;
  /** These three concern an ordered queue (key-order.ts). */
  takesFollowers = false;
  keysHeld = 0;
  readonly keysToFollow = new Set<Key<Entry, this>>();
  readonly inFresh: Cursor = { ticket: 0 };
  readonly inSuspects: Cursor = { ticket: 0 };
  readonly inReturned: Cursor = { ticket: 0 };
  /** The member's place among the returned jobs when it looks for one that has not failed. */
  readonly inUntried: Cursor = { ticket: 0 };
  acknowledged = 0;
  /** The refusals since the last acknowledgement. */
  refusals = 0;
  /** The jobs that the member was sent while it was failing, and the earliest time for the next. */
  probes = 0;
  probeDueMs = 0;
  private acknowledgedBefore = 0;
  private highestResponded = 0;
  /** The attempts up to this token were sent behind one that the member has failed to answer. */
  private blockedTo = 0;

  constructor(id: number, address: Address, filter: string) {
    this.id = id;
    this.address = address;
    this.filter = filter;
  }

  get isFailing(): boolean {
    return this.refusals >= FAILING_FROM;
  }

  get isHealthy(): boolean {
    return !this.isStalled && !this.isFailing;
  }

  onResponse(token: number, isAcknowledged: boolean): void {
    this.highestResponded = Math.max(this.highestResponded, token);
    this.blockedTo = 0;
    this.isStalled = false;
    if (!isAcknowledged) return;
    this.acknowledged++;
    this.refusals = this.probes = this.probeDueMs = 0;
  }

  /** Fits `batchJobs` to the member's speed in the time since the last call. */
  fitBatch(elapsedMs: number): void {
    const jobs = Math.floor(((this.acknowledged - this.acknowledgedBefore) * BATCH_MS) / elapsedMs);
    this.batchJobs = Math.max(BATCH_JOBS_MIN, Math.min(jobs, BATCH_JOBS_MAX));
    this.acknowledgedBefore = this.acknowledged;
  }

  onProbe(nowMs: number): void {
    this.probeDueMs = nowMs + growingPauseMs(++this.probes - PROMPT_PROBES + 1);
  }

  /**
   * Records that an attempt stays unanswered, and returns whether the worker may have begun it: it has answered a later
   * one, or this one was next. Call it in the order of the tokens. `lastToken` is the highest that was given out.
   */
  abandon(token: number, lastToken: number): boolean {
    if (token < this.highestResponded) return true;
    if (token <= this.blockedTo) return false;
    this.blockedTo = lastToken;
    return true;
  }
}
