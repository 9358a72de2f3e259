import type { Clock, Log } from '../base/env.js';

/** What a will takes besides its bytes. */
const ENTRY_BYTES = 150;
/** A will may take this part of what is free, so large ones are refused long before the many small ones are. */
const SHARE = 64;
const SAY_EACH_MS = 60_000;

/** Memory for wills. The log says when it does not take them all. */
export class WillQuota {
  private readonly bytesMax: number;
  private readonly clock: Clock;
  private readonly log: Log;
  private bytes = 0;
  private refused = 0;
  private saidMs = Number.NEGATIVE_INFINITY;

  constructor(bytesMax: number, clock: Clock, log: Log) {
    this.bytesMax = bytesMax;
    this.clock = clock;
    this.log = log;
  }

  /** False: there is no room for it. */
  take(key: string, will: string): boolean {
    const bytes = sizeOf(key, will);
    const isTaken = bytes <= (this.bytesMax - this.bytes) / SHARE;
    if (isTaken) this.bytes += bytes;
    else this.refuse(bytes);
    return isTaken;
  }

  give(key: string, will: string): void {
    this.bytes -= sizeOf(key, will);
  }

  private refuse(bytes: number): void {
    this.refused++;
    const nowMs = this.clock.monotonicMs();
    if (nowMs - this.saidMs < SAY_EACH_MS) return;
    this.saidMs = nowMs;
    const { refused, bytesMax } = this;
    this.log.warn(
      { bytes, bytesMax, refused },
      'there is no room for the wills of all clients without a persistent session: some will not be published should their node die',
    );
  }
}

function sizeOf(key: string, will: string): number {
  return key.length + will.length + ENTRY_BYTES;
}
