import { OUTCOME, STANDING, type Summary, trafficWeight } from '../../../common/clients/device-record.js';
import {
  PUBLISHES_MAX,
  secondOf,
  type Timeline,
  weightedGap,
} from '../../../common/clients/device-timeline.js';

const TICK_MS = 100;
const NEVER = -1;

const float = new Float32Array(1);
const floatBits = new Int32Array(float.buffer);

function bitsOf(value: number): number {
  float[0] = value;
  return floatBits[0]!;
}

function numberOf(bits: number): number {
  floatBits[0] = bits;
  return float[0]!;
}

/**
 * The recent traffic of a connection, and the times at which it has published. The meter of the tenant's usage supplies them
 * about once a second, so a message costs nothing here.
 *
 * A field with a fraction takes three times the memory of a small integer. The counts are therefore kept as the bits of
 * 32-bit floats, and the times as ticks since the CONNACK.
 */
export class Activity {
  connectedAtMs = 0;
  private countedTick = 0;
  private firstPublishedTick = NEVER;
  private publishedTick = NEVER;
  private publishes = 0;
  /** The gap between two messages that has the most weight, and the next one in case an outage has caused the first. */
  private gapFromTick = 0;
  private gapUntilTick = 0;
  private nextGapFromTick = 0;
  private nextGapUntilTick = 0;
  private recentMessagesIn = 0;
  private recentBytesIn = 0;
  private recentMessagesOut = 0;
  private recentBytesOut = 0;

  /** Adds the traffic since the last call. A device whose messages were all refused has not published. */
  addTraffic(
    nowMs: number,
    messagesIn: number,
    bytesIn: number,
    messagesOut: number,
    bytesOut: number,
    refusedMessages = 0,
  ): void {
    const tick = Math.max(0, (nowMs - this.connectedAtMs) / TICK_MS) | 0;
    const weight = trafficWeight((tick - this.countedTick) * TICK_MS);
    this.countedTick = tick;
    if (messagesIn > refusedMessages) this.notePublish(tick);
    this.recentMessagesIn = bitsOf(numberOf(this.recentMessagesIn) * weight + messagesIn);
    this.recentBytesIn = bitsOf(numberOf(this.recentBytesIn) * weight + bytesIn);
    this.recentMessagesOut = bitsOf(numberOf(this.recentMessagesOut) * weight + messagesOut);
    this.recentBytesOut = bitsOf(numberOf(this.recentBytesOut) * weight + bytesOut);
  }

  private notePublish(tick: number): void {
    const { publishedTick, gapFromTick, gapUntilTick, nextGapFromTick, nextGapUntilTick } = this;
    if (tick <= publishedTick) return;
    this.publishedTick = tick;
    this.publishes = Math.min(this.publishes + 1, PUBLISHES_MAX);
    if (publishedTick === NEVER) this.firstPublishedTick = tick;
    else if (tick - publishedTick >= weightedGap(gapUntilTick - gapFromTick, tick - gapUntilTick)) {
      this.nextGapFromTick = gapFromTick;
      this.nextGapUntilTick = gapUntilTick;
      this.gapFromTick = publishedTick;
      this.gapUntilTick = tick;
    } else if (
      tick - publishedTick >=
      weightedGap(nextGapUntilTick - nextGapFromTick, tick - nextGapUntilTick)
    ) {
      this.nextGapFromTick = publishedTick;
      this.nextGapUntilTick = tick;
    }
  }

  private timeline(): Timeline {
    const { connectedAtMs, publishes } = this;
    const ticks = publishes === 0 ? [] : [this.firstPublishedTick, this.publishedTick];
    if (publishes > 1) ticks.splice(1, 0, this.gapFromTick, this.gapUntilTick);
    if (publishes > 2)
      ticks.splice(
        this.nextGapFromTick < this.gapFromTick ? 1 : 3,
        0,
        this.nextGapFromTick,
        this.nextGapUntilTick,
      );
    const spans = ticks.map(tick => secondOf(connectedAtMs + tick * TICK_MS));
    return { isSingle: true, firstSecond: secondOf(connectedAtMs), connectedAtMs, publishes, spans };
  }

  /** Returns the recent messages in both directions. */
  messagesAt(nowMs: number): number {
    return (numberOf(this.recentMessagesIn) + numberOf(this.recentMessagesOut)) * this.weightAt(nowMs);
  }

  bytesInAt(nowMs: number): number {
    return numberOf(this.recentBytesIn) * this.weightAt(nowMs);
  }

  private weightAt(nowMs: number): number {
    return trafficWeight(nowMs - this.connectedAtMs - this.countedTick * TICK_MS);
  }

  /** Returns the summary of this connection while it is open. */
  summaryAt(nowMs: number): Summary {
    const { connectedAtMs, publishedTick } = this;
    const weight = this.weightAt(nowMs);
    return {
      outcome: OUTCOME.CONNECTED,
      standing: STANDING.ESTABLISHED,
      atMs: nowMs,
      publishedAtMs: publishedTick === NEVER ? 0 : connectedAtMs + publishedTick * TICK_MS,
      breaks: 0,
      messagesIn: numberOf(this.recentMessagesIn) * weight,
      bytesIn: numberOf(this.recentBytesIn) * weight,
      messagesOut: numberOf(this.recentMessagesOut) * weight,
      bytesOut: numberOf(this.recentBytesOut) * weight,
      timeline: this.timeline(),
      origin: undefined,
    };
  }
}
