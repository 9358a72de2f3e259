import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { MonotonicClock } from '../../common/base/env.js';

/** A batch that was too large limits the later ones for this long, after which the target's limit may have been raised. */
const TOO_LARGE_MS = 600_000;
/** Batches that take nearly as long as one that timed out grow by this factor. */
const SLOW_GROWTH = 1.05;

/** Adapts the size of a sink's batches to the responses of its target. */
export class BatchLimits {
  private readonly settings: BridgeSettings;
  private readonly clock: MonotonicClock;
  /** Halves with each bisection, and doubles with each batch that is stored outside of one. */
  private usualMessages: number;
  /** A rejected record is among this many of the oldest messages. */
  private bisected = 0;
  private tooLarge = { bytes: 0, untilMs: 0 };
  private timely: { bytes: number; readonly timeoutMs: number };

  constructor(settings: BridgeSettings, clock: MonotonicClock) {
    this.settings = settings;
    this.clock = clock;
    this.usualMessages = settings.batchMessagesMax;
    this.timely = { bytes: settings.batchBytesMax, timeoutMs: settings.timeoutMs };
  }

  get isBisecting(): boolean {
    return this.bisected > 0;
  }

  get messages(): number {
    return this.isBisecting ? Math.ceil(this.bisected / 2) : this.usualMessages;
  }

  get bytes(): number {
    const { tooLarge, timely } = this;
    return this.clock.monotonicMs() < tooLarge.untilMs
      ? Math.min(tooLarge.bytes, timely.bytes)
      : timely.bytes;
  }

  onStored(messages: number, tookMs: number): void {
    const { settings, timely } = this;
    if (this.isBisecting) this.bisected = Math.max(0, this.bisected - messages);
    else this.usualMessages = Math.min(2 * this.usualMessages, settings.batchMessagesMax);
    const growth = tookMs < timely.timeoutMs / 4 ? 2 : SLOW_GROWTH;
    timely.bytes = Math.min(growth * timely.bytes, settings.batchBytesMax);
  }

  onRejected(messages: number): void {
    if (!this.isBisecting) this.usualMessages = Math.ceil(messages / 2);
    this.bisected = messages > 1 ? messages : 0;
  }

  onTooLarge(bytes: number): void {
    this.tooLarge = { bytes: bytes / 2, untilMs: this.clock.monotonicMs() + TOO_LARGE_MS };
  }

  /** A gateway or the server may have a shorter time-out than the sink, so the measured time counts. */
  onTimeout(bytes: number, tookMs: number): void {
    this.timely = { bytes: bytes / 2, timeoutMs: tookMs };
  }
}
