/**
 * Restarts the threads of a serving node when they die. A thread that dies more than RESTARTS_MAX times in a minute makes the
 * node unhealthy, and is retried every second. A store whose files are damaged is given up.
 */
import { performance } from 'node:perf_hooks';
import type { Log } from '../../../common/base/env.js';
import { isStorageError, type ShoalError } from '../../../common/base/errors.js';
import { type CounterBlock, THREAD_RESTARTS } from '../../../common/base/metrics.js';
import { errorOf, type Thread } from './threads.js';

export interface SupervisedNode {
  /** Returns false while the node starts or stops, when no thread is restarted. */
  isServing(): boolean;
  /** Called at once when a thread has died. */
  release(dead: Thread): void;
  relaunch(dead: Thread): Promise<void>;
}

const RESTARTS_MAX = 5;
const RESTART_WINDOW_MS = 60_000;
const RESTART_DELAY_MS = 1000;

export class Supervisor {
  /** Resolves when a store is given up. */
  readonly failed: Promise<ShoalError>;
  private readonly log: Log;
  private readonly counters: CounterBlock;
  private readonly node: SupervisedNode;
  private readonly deaths = new Map<Thread, number[]>();
  private readonly downNames = new Set<string>();
  private hasFailed = false;
  private onFailed!: (error: ShoalError) => void;

  constructor(log: Log, counters: CounterBlock, node: SupervisedNode) {
    this.log = log;
    this.counters = counters;
    this.node = node;
    this.failed = new Promise(resolve => (this.onFailed = resolve));
  }

  /** The names of the threads that have died and do not run again yet. */
  get down(): string[] {
    return [...this.downNames];
  }

  get isHealthy(): boolean {
    return !this.hasFailed && ![...this.deaths.values()].some(times => times.length > RESTARTS_MAX);
  }

  /** Call it after each launch of a thread. */
  watch(thread: Thread): void {
    const onEnd = (error: unknown) => this.onEnd(thread, error);
    thread.ended.then(end => onEnd(end.kind === 'failed' ? errorOf(end, thread.name) : 'it ended'), onEnd);
  }

  private onEnd(thread: Thread, error: unknown): void {
    if (!this.node.isServing()) return;
    if (isStorageError(error) && !this.mayReopen(thread, error)) return this.giveUp(thread, error);
    this.log.error({ thread: thread.name, err: error }, 'a thread died and is started again');
    this.counters.values[THREAD_RESTARTS]! += 1;
    this.downNames.add(thread.name);
    this.restart(thread).catch(failure => {
      this.log.error({ thread: thread.name, err: failure }, 'the thread does not start');
      setTimeout(() => this.onEnd(thread, failure), RESTART_DELAY_MS).unref();
    });
  }

  /** A failed write may have left the files intact, so a store is opened again, unless that has just failed or is futile. */
  private mayReopen(store: Thread, { code }: ShoalError): boolean {
    if (code === 'SHOAL_DATA_DIR_LOCKED') return false;
    return !this.downNames.has(store.name) && (this.deaths.get(store)?.length ?? 0) < RESTARTS_MAX;
  }

  private giveUp(store: Thread, error: ShoalError): void {
    this.log.error({ thread: store.name, err: error }, 'a store has failed, and is not started again');
    this.downNames.add(store.name);
    this.hasFailed = true;
    this.onFailed(error);
  }

  private async restart(dead: Thread): Promise<void> {
    this.node.release(dead);
    const nowMs = performance.now();
    const recent = (this.deaths.get(dead) ?? []).filter(atMs => nowMs - atMs < RESTART_WINDOW_MS);
    this.deaths.set(dead, [...recent, nowMs]);
    if (recent.length > 0) await new Promise(resolve => setTimeout(resolve, RESTART_DELAY_MS));
    await this.node.relaunch(dead);
    this.downNames.delete(dead.name);
    this.log.info({ thread: dead.name }, 'the thread runs again');
  }
}
