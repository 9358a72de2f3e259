/**
 * Shares a runner's memory among the keys of an ordered queue, so that a key with a long backlog does not hide the others.
 * A job beyond its key's share is *deferred*: it stays in the store, and only its sequence number is kept, by which it is
 * read again when the key has room.
 *
 * Every key may have one job in memory. Further ones use only half of it, and a key gets an eighth of what is left of that.
 */

import { Fifo } from '../../common/base/fifo.js';

const SHARES = 8;
/** One read has at most this many jobs, and ends with the job that reaches this size. */
const READ_JOBS_MAX = 1_024;
const READ_BYTES = 512 * 1024;

/** The jobs that a runner has in memory, and its limits. */
export interface JobMemory {
  readonly jobs: number;
  readonly bytes: number;
  readonly jobsMax: number;
  readonly bytesMax: number;
}

interface Backlog {
  readonly key: string;
  loaded: number;
  deferred: Fifo<number> | undefined;
  /** The size of the key's largest job. */
  bytes: number;
}

export interface DeferredJob {
  readonly key: string;
  readonly seq: number;
}

export class KeyBacklogs {
  /** The number of deferred jobs. */
  size = 0;
  private readonly memory: JobMemory;
  private readonly backlogs = new Map<string, Backlog>();
  /** The keys with deferred jobs that have used up half of their share. */
  private readonly low = new Set<Backlog>();

  constructor(memory: JobMemory) {
    this.memory = memory;
  }

  get needsRead(): boolean {
    return this.low.size > 0 && this.memory.bytes < this.memory.bytesMax;
  }

  deferredOf(key: string): number {
    return this.backlogs.get(key)?.deferred?.length ?? 0;
  }

  /** Returns true if the next job of a key may stay in memory, and otherwise defers it. */
  admit(key: string, seq: number, bytes: number): boolean {
    const backlog = this.backlogs.getOrInsertComputed(key, newBacklog);
    backlog.bytes = Math.max(backlog.bytes, bytes);
    if (!backlog.deferred?.length && backlog.loaded < this.shareOf(backlog)) {
      backlog.loaded++;
      return true;
    }
    (backlog.deferred ??= new Fifo()).push(seq);
    this.size++;
    return false;
  }

  /** Records that a job has left the memory. */
  onRemoved(key: string): void {
    const backlog = this.backlogs.get(key)!;
    backlog.loaded--;
    this.review(backlog);
  }

  /** Returns the jobs to read next. Call `onRead` for each in their order, or `onReadFailed`, before the next call. */
  nextRead(): DeferredJob[] {
    const jobs: DeferredJob[] = [];
    let bytes = 0;
    for (const backlog of this.low) {
      const { key, deferred, loaded } = backlog;
      const count = Math.min(deferred!.length, this.shareOf(backlog, jobs.length, bytes) - loaded);
      this.low.delete(backlog);
      for (let at = 0; at < count; at++) {
        bytes += backlog.bytes;
        if (jobs.push({ key, seq: deferred!.at(at)! }) === READ_JOBS_MAX || bytes >= READ_BYTES) return jobs;
      }
    }
    return jobs;
  }

  /** Records that a deferred job is in memory now, or that the store no longer has it. */
  onRead({ key }: DeferredJob, isFound: boolean): void {
    const backlog = this.backlogs.get(key)!;
    backlog.deferred!.shift();
    this.size--;
    if (isFound) backlog.loaded++;
    this.review(backlog);
  }

  onReadFailed(jobs: readonly DeferredJob[]): void {
    for (const { key } of jobs) this.review(this.backlogs.get(key)!);
  }

  private review(backlog: Backlog): void {
    const { key, loaded, deferred } = backlog;
    if (deferred?.length && loaded * 2 < this.shareOf(backlog)) this.low.add(backlog);
    else this.low.delete(backlog);
    if (loaded === 0 && !deferred?.length) this.backlogs.delete(key);
  }

  /** Returns the number of jobs that a key may have in memory, after the given ones have been added to it. */
  private shareOf(backlog: Backlog, addedJobs = 0, addedBytes = 0): number {
    const { jobs, bytes, jobsMax, bytesMax } = this.memory;
    const room = Math.min(
      jobsMax / 2 - jobs - addedJobs,
      (bytesMax / 2 - bytes - addedBytes) / backlog.bytes,
    );
    return Math.max(1, Math.floor(room / SHARES));
  }
}

function newBacklog(key: string): Backlog {
  return { key, loaded: 0, deferred: undefined, bytes: 1 };
}
