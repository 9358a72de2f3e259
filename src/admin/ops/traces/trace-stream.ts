import { Fifo } from '../../../common/base/fifo.js';
import type { NodeEvent } from '../../../common/contract/trace.js';

const WAITING_MAX = 4_096;
/** The bound for the whole payloads of the waiting events, as Base64. */
const WAITING_BYTES_MAX = 16 * 1024 * 1024;

/** The events of a trace that its caller has not read yet. A full stream skips new events, and says so afterwards. */
export class TraceStream implements AsyncIterable<NodeEvent> {
  private readonly waiting = new Fifo<NodeEvent>();
  private readonly noticeOf: (detail: string) => NodeEvent;
  private bytes = 0;
  private skipped = 0;
  private isEnded = false;
  private wake: () => void = () => undefined;

  constructor(noticeOf: (detail: string) => NodeEvent) {
    this.noticeOf = noticeOf;
  }

  push(event: NodeEvent): void {
    if (this.waiting.length >= WAITING_MAX || this.bytes + bytesOf(event) > WAITING_BYTES_MAX) this.skipped++;
    else {
      this.waiting.push(event);
      this.bytes += bytesOf(event);
    }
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

  async *[Symbol.asyncIterator](): AsyncIterator<NodeEvent> {
    for (;;) {
      const { skipped } = this;
      if (skipped > 0 && this.waiting.length <= WAITING_MAX / 2 && this.bytes <= WAITING_BYTES_MAX / 2) {
        this.skipped = 0;
        this.notice(`${skipped} events were skipped, because the caller reads too slowly`);
      }
      if (this.waiting.length > 0) {
        this.bytes -= bytesOf(this.waiting.at(0)!);
        yield this.waiting.shift()!;
      } else if (this.isEnded) return;
      else
        await new Promise<void>(resolve => {
          this.wake = resolve;
        });
    }
  }
}

function bytesOf({ whole }: NodeEvent): number {
  return whole?.base64?.length ?? 0;
}
