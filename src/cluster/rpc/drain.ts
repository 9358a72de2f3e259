import type { Agenda, Alarm } from './agenda.js';
import type { ServedService } from './served.js';
import type { ServiceView } from './service-view.js';

export interface DrainOptions {
  /** How long the server still accepts new work while callers learn of the drain. */
  readonly graceMs: number;
  /** The time-out for the whole drain, including the grace period. */
  readonly timeoutMs: number;
}

/** Drains a server: announces the drain, refuses new work, finishes pending work and deregisters. */
export class Drain implements Alarm {
  dueMs = 0;
  heapIndex = -1;
  private readonly served: ServedService;
  private readonly agenda: Agenda;
  private readonly view: ServiceView;
  private endMs = 0;
  private isOver = false;
  private wasFinished = false;
  private isStarted = false;
  /** The callbacks that wait for the end of the drain. */
  private done: ((isFinished: boolean) => void)[] = [];

  constructor(served: ServedService, agenda: Agenda, view: ServiceView) {
    this.served = served;
    this.agenda = agenda;
    this.view = view;
  }

  /** Starts the drain. Only the first call's options apply, but every call's `done` is called. */
  begin({ graceMs, timeoutMs }: DrainOptions, done: (isFinished: boolean) => void): void {
    if (this.isOver) {
      done(this.wasFinished);
      return;
    }
    this.done.push(done);
    if (this.isStarted) return;
    this.isStarted = true;
    const { nowMs } = this.agenda;
    this.endMs = nowMs + timeoutMs;
    this.served.announcement = { ...this.served.announcement, draining: true };
    this.view.announce(this.served.announcement);
    for (const stream of [...this.served.streams]) stream.draining();
    this.agenda.at(this, nowMs + Math.min(graceMs, timeoutMs));
  }

  due(nowMs: number): void {
    if (!this.served.isClosing) {
      this.served.isClosing = true;
      this.served.onProgress = () => this.finishIfIdle();
      this.agenda.at(this, this.endMs);
      this.finishIfIdle();
    } else if (nowMs >= this.endMs) this.finish(false);
  }

  /** Ends the drain at once, without waiting for pending work. */
  close(): void {
    this.finish(this.served.isIdle);
  }

  private finishIfIdle(): void {
    if (this.served.isIdle) this.finish(true);
  }

  private finish(isFinished: boolean): void {
    if (this.isOver) return;
    this.isOver = true;
    this.wasFinished = isFinished;
    this.served.onProgress = undefined;
    this.agenda.cancel(this);
    this.view.withdraw(this.served.announcement.id);
    this.served.stop();
    for (const done of this.done) done(isFinished);
  }
}
