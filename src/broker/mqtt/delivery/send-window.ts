import { INFLIGHT_AUTOMATIC } from '../../config/limits.js';
import { InflightOut } from './inflight-out.js';

const WINDOW_MIN = 256;
const WINDOW_MAX = 8192;
/** A wider window has as many messages as the client acknowledges in this time. */
const WINDOW_MS = 50;
/** The clock is read once for this many acknowledgements. */
const ACKS_PER_CHECK = 128;
/** Times are kept below this number, because V8 needs a further object for each larger one. */
const CLOCK_MASK = 2 ** 30 - 1;

/**
 * The packet ids in flight to one client, and the limit on their number [MQTT-3.3.4-9].
 *
 * Unless the operator has fixed that limit, it follows the client's speed. A fast client would otherwise wait a round
 * trip for each window. A slow one keeps the smallest window, because messages in flight delay its PINGRESP, do not
 * expire, and cannot go to another member of a shared group.
 */
export class SendWindow extends InflightOut {
  /** The most messages that may be in flight now. More can be in flight after the window has narrowed. */
  inflightMax: number;
  private readonly widest: number;
  private readonly receiveMax: number;
  /** The acknowledgements since `countedSinceMs`. */
  private acknowledged = 0;
  private countedSinceMs = 0;

  /** `limit` is `limits.inflightOutboundMax`. */
  constructor(receiveMax: number, limit: number) {
    super();
    this.receiveMax = receiveMax;
    const isAutomatic = limit === INFLIGHT_AUTOMATIC;
    this.inflightMax = Math.min(receiveMax, isAutomatic ? WINDOW_MIN : limit);
    this.widest = isAutomatic && receiveMax > WINDOW_MIN ? Math.min(receiveMax, WINDOW_MAX) : 0;
  }

  /** True if the window is as wide as the client's Receive Maximum allows. */
  get isBoundByClient(): boolean {
    return this.inflightMax === this.receiveMax;
  }

  /** Counts a message that the client has finished with. */
  protected countAcknowledged(clock: { monotonicMs(): number }): void {
    if (this.widest > 0 && ++this.acknowledged % ACKS_PER_CHECK === 0) this.fit(clock.monotonicMs());
  }

  /** Narrows the window if the acknowledgements have become rare. Call it once a second while messages are in flight. */
  checkWindow(monotonicMs: number): void {
    this.age();
    if (this.widest > 0 && this.inflightMax > WINDOW_MIN) this.fit(monotonicMs);
  }

  private fit(monotonicMs: number): void {
    const nowMs = monotonicMs & CLOCK_MASK;
    const elapsedMs = (nowMs - this.countedSinceMs) & CLOCK_MASK;
    if (elapsedMs < WINDOW_MS) return;
    const fitting = Math.floor((this.acknowledged * WINDOW_MS) / elapsedMs);
    this.inflightMax = this.holdsTooMuch ? WINDOW_MIN : Math.max(WINDOW_MIN, Math.min(this.widest, fitting));
    this.acknowledged = 0;
    this.countedSinceMs = nowMs;
  }

  /** True if the messages in flight take so much of the broker's memory that the window must stay narrow. */
  protected get holdsTooMuch(): boolean {
    return false;
  }

  protected narrow(): void {
    if (this.widest > 0) this.inflightMax = WINDOW_MIN;
  }

  override shrink(): void {
    super.shrink();
    this.narrow();
  }
}
