import type { Clock } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import { DeadlineHeap, type Timed } from '../underlay/deadline-heap.js';

/** Something to be done at the end of this turn. */
export interface Task {
  run(): void;
}

/** An event at a given time. An agenda holds each alarm at most once. */
export interface Alarm extends Timed {
  due(nowMs: number): void;
}

export interface AgendaHooks {
  /** Calls `run` once, soon, with an empty stack: `queueMicrotask`, or the simulator's own queue. */
  soon(run: () => void): void;
  /** Like `soon`, but after timers and I/O: `setImmediate`. Without it, a stream of tasks can starve timers and I/O. */
  later?(run: () => void): void;
  /** The next deadline is now earlier than it was: arm a timer for it. */
  wake(dueMs: number): void;
}

/**
 * Timers and I/O get a turn after this many tasks. Callers that ask again on each response would otherwise starve them.
 */
const TASKS_MAX = 10_000;

/**
 * Schedules work for the end of the turn or for a time of the monotonic clock. It owns no timer: its driver calls
 * `tick` at or after `nextDeadlineMs`.
 */
export class Agenda {
  private readonly clock: Clock;
  private readonly hooks: AgendaHooks;
  private readonly alarms = new DeadlineHeap<Alarm>();
  private readonly tasks = new Fifo<Task>();
  private isCalled = false;
  /** Tasks that were run since timers and I/O had their turn for certain. */
  private taken = 0;
  private readonly flush = (): void => {
    // Tasks added by tasks run in the same turn: each call crosses the queue twice, and a turn in between would cost
    // more.
    for (let task = this.tasks.shift(); task !== undefined; task = this.tasks.shift()) {
      task.run();
      if (++this.taken >= TASKS_MAX && this.tasks.length > 0) {
        this.call();
        return;
      }
    }
    this.isCalled = false;
  };

  constructor(clock: Clock, hooks: AgendaHooks) {
    this.clock = clock;
    this.hooks = hooks;
  }

  get nowMs(): number {
    return this.clock.monotonicMs();
  }

  /** Runs the task at the end of the turn, behind those added before it. */
  soon(task: Task): void {
    this.tasks.push(task);
    if (this.isCalled) return;
    this.isCalled = true;
    this.call();
  }

  private call(): void {
    const { hooks } = this;
    const isLater = this.taken >= TASKS_MAX && hooks.later !== undefined;
    if (this.taken >= TASKS_MAX) this.taken = 0;
    if (isLater) hooks.later!(this.flush);
    else hooks.soon(this.flush);
  }

  /** Sets the alarm, or moves it. */
  at(alarm: Alarm, dueMs: number): void {
    const firstMs = this.alarms.firstMs;
    this.alarms.set(alarm, dueMs);
    if (dueMs < firstMs) this.hooks.wake(dueMs);
  }

  cancel(alarm: Alarm): void {
    this.alarms.delete(alarm);
  }

  /** The next deadline, or Infinity if there is none. */
  get nextDeadlineMs(): number {
    return this.alarms.firstMs;
  }

  tick(): void {
    const { nowMs } = this;
    // An alarm that is set again for a time past waits for the next tick.
    for (let left = this.alarms.size; left > 0; left--) {
      const alarm = this.alarms.takeDue(nowMs);
      if (alarm === undefined) return;
      alarm.due(nowMs);
    }
  }

  /** Fires all alarms as if the time were infinity. */
  expire(): void {
    for (const alarm of [...this.alarms.all()]) {
      this.alarms.delete(alarm);
      alarm.due(Number.POSITIVE_INFINITY);
    }
  }

  /** The number of pending alarms and tasks. */
  get size(): number {
    return this.alarms.size + this.tasks.length;
  }
}
