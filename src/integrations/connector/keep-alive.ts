import type { MonotonicClock } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';

/** The slowest link that a bridge waits for carries this many bytes a second. */
const SLOW_LINK_BYTES = 8 * 1024;
const SPACING_BYTES_MIN = 1024;
const SPACING_BYTES_MAX = 1024 * 1024;
/** A broker that reads at a steady pace answers about this many pings in one keep-alive interval. */
const PINGS_PER_INTERVAL = 4;
const OPEN_PINGS_MAX = 65_536;

/** Returns the time that a slow link needs for a packet, in whole seconds. */
export function transferMs(packetBytes: number): number {
  return 1_000 * Math.floor(packetBytes / SLOW_LINK_BYTES);
}

/** An unanswered ping, with the output that was written between the previous ping and this one. */
interface Ping {
  readonly sinceMs: number;
  readonly unacknowledgedBytes: number;
  readonly transferMs: number;
}

/**
 * Decides when a client pings, and when its broker counts as silent. A ping waits behind all earlier output, and the
 * socket's buffers hide how far that has come. Pings are therefore also placed among QoS 0 messages, as far apart as the
 * broker has shown that it reads, so that a slow broker keeps answering. A ping behind a large packet gets more time.
 */
export class KeepAlive {
  /** The number of pings that were sent, and of those that were answered. */
  sent = 0;
  responded = 0;
  /** With 0, only `ping` sends pings and no silence is too long. */
  intervalMs = 0;
  private readonly clock: MonotonicClock;
  private readonly sendPing: () => void;
  private readonly open = new Fifo<Ping>();
  private pingedAtMs = 0;
  /** The time of the first ping since the last input. */
  private silentSinceMs: number | undefined;
  private unacknowledgedBytes = 0;
  private spacingBytes = SPACING_BYTES_MIN;

  constructor(clock: MonotonicClock, sendPing: () => void) {
    this.clock = clock;
    this.sendPing = sendPing;
  }

  get isSilent(): boolean {
    const { silentSinceMs, intervalMs } = this;
    if (silentSinceMs === undefined || intervalMs === 0) return false;
    return this.clock.monotonicMs() - silentSinceMs >= intervalMs + (this.open.at(0)?.transferMs ?? 0);
  }

  start(intervalMs: number): void {
    this.intervalMs = intervalMs;
    this.pingedAtMs = this.clock.monotonicMs();
  }

  tick(): void {
    if (this.intervalMs > 0 && this.clock.monotonicMs() - this.pingedAtMs >= this.intervalMs) this.ping();
  }

  ping(extraMs = 0): void {
    const { pingedAtMs: sinceMs, unacknowledgedBytes } = this;
    this.open.push({ sinceMs, unacknowledgedBytes, transferMs: extraMs });
    this.sent++;
    this.unacknowledgedBytes = 0;
    this.pingedAtMs = this.clock.monotonicMs();
    this.silentSinceMs ??= this.pingedAtMs;
    this.sendPing();
  }

  onPublished(packetBytes: number, qos: number): void {
    if (this.intervalMs === 0 || this.open.length >= OPEN_PINGS_MAX) return;
    if (qos === 0) this.unacknowledgedBytes += packetBytes;
    if (packetBytes >= SLOW_LINK_BYTES || this.unacknowledgedBytes >= this.spacingBytes)
      this.ping(transferMs(packetBytes));
  }

  /** Any input counts as a response, because PINGRESP may wait behind many messages. */
  onInput(): void {
    this.silentSinceMs = undefined;
  }

  onPingresp(): void {
    const ping = this.open.shift();
    if (ping === undefined) return;
    this.responded++;
    const { sinceMs, unacknowledgedBytes } = ping;
    const share = this.intervalMs / PINGS_PER_INTERVAL / Math.max(1, this.clock.monotonicMs() - sinceMs);
    // A broker's rate limit lets a first burst through, so the spacing at most doubles.
    const bytes = unacknowledgedBytes * Math.min(share, 2);
    this.spacingBytes = Math.min(Math.max(bytes, SPACING_BYTES_MIN), SPACING_BYTES_MAX);
  }
}
