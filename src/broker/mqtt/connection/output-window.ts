import type { ClientSocket } from '../../transport/transport.js';

/** This is about TCP's initial window, so a burst on a fast link starts no slower than it would anyway. */
const WINDOW_BYTES_MIN = 16 * 1024;
/** The window may shrink to this once the link has been the limit for a whole period. */
const SLOW_WINDOW_BYTES_MIN = 4 * 1024;
/** Messages that are due their share of the link may exceed the window up to this factor. */
const OVERDRAFT = 2;
/** The window holds what the client receives in two such periods. */
const PERIOD_MS = 500;

/** A connection as its window sees it. */
interface Writer {
  readonly socket: ClientSocket;
  readonly turns: { monotonicMs(): number };
  readonly sentBytes: number;
  readonly writtenBytes: number;
}

/**
 * Bounds the output that is on its way to a client, in this process, in the kernel and on the network, to what the client
 * receives in about a second. Further messages wait unencoded, where they can be replaced, and where a PINGRESP passes them.
 *
 * Linux's low-water mark for unsent bytes would not do that. It applies only at the start of a segment of up to 64 KiB,
 * which takes a slow link many seconds, and it leaves out the bytes in the queues of the network.
 */
export class OutputWindow {
  bytes = WINDOW_BYTES_MIN;
  /** The output that had reached the client at the last measurement. */
  deliveredBytes: number;
  private readonly writer: Writer;
  private readonly onFull: () => void;
  private measuredAtBytes = 0;
  private periodBeganMs: number;
  private periodBeganAtBytes: number;
  /** The moving average of the bytes that the client receives in a period. */
  private periodBytes = 0;
  /** The number of periods in a row, each closely measured, at whose end output was still on its way. */
  private busyPeriods = 0;

  /** No event tells that a full window has room again, so `onFull` must arrange calls of `measure`. */
  constructor(writer: Writer, onFull: () => void) {
    this.writer = writer;
    this.onFull = onFull;
    this.deliveredBytes = this.periodBeganAtBytes = writer.writtenBytes;
    this.periodBeganMs = writer.turns.monotonicMs();
  }

  /** Returns the bytes that may be added before the output reaches a `share` of the window. */
  freeBytes(share = 1): number {
    const { writer } = this;
    const mayBeFull = writer.sentBytes - this.deliveredBytes >= this.bytes * share;
    if (mayBeFull && writer.writtenBytes !== this.measuredAtBytes) this.measure();
    const freeBytes = this.bytes * share - (writer.sentBytes - this.deliveredBytes);
    if (freeBytes <= 0) this.onFull();
    return Math.max(0, freeBytes);
  }

  get allowsShare(): boolean {
    return this.freeBytes(OVERDRAFT) > 0;
  }

  /** Returns whether the client has received more since the last call. */
  measure(): boolean {
    const { socket, turns, writtenBytes } = this.writer;
    const before = this.deliveredBytes;
    const elapsedMs = turns.monotonicMs() - this.periodBeganMs;
    this.measuredAtBytes = writtenBytes;
    this.deliveredBytes = Math.max(before, writtenBytes - (socket.undeliveredBytes?.() ?? 0));
    if (elapsedMs >= PERIOD_MS) {
      const receivedBytes = ((this.deliveredBytes - this.periodBeganAtBytes) * PERIOD_MS) / elapsedMs;
      const weight = 2 ** (-elapsedMs / PERIOD_MS);
      this.periodBytes = this.periodBytes * weight + receivedBytes * (1 - weight);
      const isBusy = writtenBytes - this.deliveredBytes >= SLOW_WINDOW_BYTES_MIN / 2;
      this.busyPeriods = isBusy && elapsedMs < 3 * PERIOD_MS ? this.busyPeriods + 1 : 0;
      this.periodBeganMs += elapsedMs;
      this.periodBeganAtBytes = this.deliveredBytes;
    }
    const bytesMin = this.busyPeriods > 1 ? SLOW_WINDOW_BYTES_MIN : WINDOW_BYTES_MIN;
    // The present period lets the window of a fast client double with each round trip.
    this.bytes = Math.max(
      bytesMin,
      Math.ceil(2 * this.periodBytes),
      this.deliveredBytes - this.periodBeganAtBytes,
    );
    return this.deliveredBytes > before;
  }
}
