import { Fifo } from '../../base/fifo.js';
import type { TraceEvent } from '../../contract/trace.js';

const WAITING_MAX = 4_096;

/** The events of a trace that its caller has not read yet. A full stream skips new events, and says so afterwards. */
export class TraceStream implements AsyncIterable<TraceEvent> {
  private readonly waiting = new Fifo<TraceEvent>();
  private readonly noticeOf: (detail: string) => TraceEvent;
  private skipped = 0;
  private isEnded = false;
  private wake: () => void = () => undefined;

  constructor(noticeOf: (detail: string) => TraceEvent) {
    this.noticeOf = noticeOf;
  }

  push(event: TraceEvent): void {
    if (this.waiting.length >= WAITING_MAX) this.skipped++;
    else this.waiting.push(event);
    this.wake();
  }

  notice(detail: string): void {
    this.push(this.noticeOf(detail));
  }

  /** Ends the stream after the waiting events and a last notice. */
  end(detail: string): void {
    this.waiting.push(this.noticeOf(detail));
    this.isEnded = true;
    this.wake();
  }

  async *[Symbol.asyncIterator](): AsyncIterator<TraceEvent> {
    for (;;) {
      const { skipped } = this;
      if (skipped > 0 && this.waiting.length <= WAITING_MAX / 2) {
        this.skipped = 0;
        this.notice(`${skipped} events were skipped, because the caller reads too slowly`);
      }
      if (this.waiting.length > 0) yield this.waiting.shift()!;
      else if (this.isEnded) return;
      else
        await new Promise<void>(resolve => {
          this.wake = resolve;
        });
    }
  }
}
