import type { BidiWriter } from '../../../cluster/rpc/handler.js';
import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import { type AttemptResponse, readAttempt, writeResponse } from './attempt-codec.js';
import type { Attempt } from './client.js';

/** Receives the response to an attempt exactly once, immediately or later. */
export interface AttemptCaller {
  respond(response: AttemptResponse): void;
}

/** Handles the requests that reach one store. */
export interface StoreHandler {
  /** Handles an unvalidated frame from another store. The handler may keep the bytes. */
  frame(bytes: Uint8Array): void;
  /** Handles a client's attempt. The handler may keep `attempt.body`. */
  attempt(attempt: Attempt, caller: AttemptCaller): void;
  /** Handles an unvalidated order, and calls `answered` once, now or later, with at most `ORDER_BYTES_MAX` bytes. */
  steer(order: Uint8Array, onResponse: (response: Uint8Array) => void): void;
}

/** A caller's stream is paused while this many of its attempts are unanswered. */
export const SERVED_OPEN_MAX = 8192;

/** Serves the stream of one caller. */
export class CallsHandler implements AttemptCaller {
  private readonly store: StoreHandler;
  private readonly writer: BidiWriter<Uint8Array>;
  private readonly soon: (run: () => void) => void;
  private readonly batch = new VarintWriter(1024);
  private open = 0;
  private isPaused = false;
  private isFull = false;
  private isScheduled = false;
  private isOver = false;

  constructor(store: StoreHandler, writer: BidiWriter<Uint8Array>, soon: (run: () => void) => void) {
    this.store = store;
    this.writer = writer;
    this.soon = soon;
  }

  message(bytes: Uint8Array): void {
    if (this.isOver) return;
    const reader = new VarintReader(bytes);
    const session = reader.number();
    while (reader.remaining > 0 || session === 0) {
      const attempt = session === 0 ? undefined : readAttempt(reader, session);
      if (attempt === undefined) {
        // The message is malformed, so close the stream.
        this.closed();
        this.writer.end();
        return;
      }
      this.open++;
      this.store.attempt(attempt, this);
    }
    this.setPaused();
  }

  respond(response: AttemptResponse): void {
    this.open--;
    if (this.isOver) return;
    writeResponse(this.batch, response);
    if (this.isScheduled) return;
    this.isScheduled = true;
    this.soon(() => this.flush());
  }

  private flush(): void {
    this.isScheduled = false;
    if (this.isOver || this.batch.length === 0) return;
    const bytes = this.batch.copy();
    this.batch.reset();
    this.isFull = !this.writer.send(bytes);
    this.setPaused();
  }

  room(): void {
    this.isFull = false;
    this.setPaused();
  }

  /** Pauses the stream while answers cannot be sent or too many are outstanding, and resumes it afterwards. */
  private setPaused(): void {
    const mustPause = this.isFull || this.open >= SERVED_OPEN_MAX;
    if (this.isOver || mustPause === this.isPaused) return;
    this.isPaused = mustPause;
    if (mustPause) this.writer.pause();
    else this.writer.resume();
  }

  ended(): void {
    this.writer.end();
  }

  closed(): void {
    this.isOver = true;
  }
}
