/** Estimates how long a device may go without publishing, from the gaps between its messages. */
import { type Timeline, weightedGap } from '../../../common/clients/device-timeline.js';
import type { Outage } from './downtime.js';

/** An estimate needs this many gaps between messages. */
const GAPS_MIN = 8;
/** An estimate allows this multiple of the longest recent gap, which forgives one missed report. */
const GAP_FACTOR = 2.5;
const ESTIMATE_SECONDS_MIN = 60;
/** After an outage, a device may take this long to notice it and to reconnect. */
const RECONNECT_SECONDS = 300;

interface Gap {
  readonly seconds: number;
  /** The time from the end of the gap to the last PUBLISH. */
  readonly ageSeconds: number;
  /** It is set if an outage has begun or ended within the gap. */
  readonly interruption: Interruption | undefined;
}

/** The device's silence before and after the outages within a gap, and their duration. */
interface Interruption {
  readonly beforeSeconds: number;
  readonly afterSeconds: number;
  readonly downSeconds: number;
}

/** A gap in the middle of an outage is not interrupted, because another node has heard the device at both of its ends. */
function interruptionOf(first: number, last: number, outages: readonly Outage[]): Interruption | undefined {
  let earliest = Number.POSITIVE_INFINITY;
  let latest = 0;
  let downSeconds = 0;
  for (const [fromMs, untilMs] of outages) {
    const until = untilMs / 1000;
    const from = fromMs === 0 ? until : fromMs / 1000;
    // The times of messages are whole seconds, and up to a second late.
    const hasBegun = from >= first - 1 && from < last;
    const hasEnded = until > first && until <= last + 1;
    if (!hasBegun && !hasEnded) continue;
    earliest = Math.min(earliest, hasBegun ? from : first);
    latest = Math.max(latest, hasEnded ? until : from);
    if (hasBegun && hasEnded) downSeconds += until - from;
  }
  return latest === 0
    ? undefined
    : { beforeSeconds: earliest - first, afterSeconds: last - latest, downSeconds };
}

function gapsOf({ spans }: Timeline, outages: readonly Outage[]): Gap[] {
  const gaps: Gap[] = [];
  for (let at = spans.length - 2; at > 0; at -= 2) {
    const [first, last] = [spans[at - 1]!, spans[at]!];
    const interruption = interruptionOf(first, last, outages);
    gaps.push({ seconds: last - first, ageSeconds: spans.at(-1)! - last, interruption });
  }
  return gaps;
}

/** `gaps` begin with the latest. `lengthOf` says how much of a gap counts. The rest does not age the earlier gaps either. */
function periodOf(gaps: readonly Gap[], lengthOf: (gap: Gap) => number): number {
  let longest = 0;
  let omitted = 0;
  for (const gap of gaps) {
    const length = lengthOf(gap);
    longest = Math.max(longest, weightedGap(length, gap.ageSeconds - omitted));
    omitted += gap.seconds - length;
  }
  return Math.max(ESTIMATE_SECONDS_MIN, Math.ceil(GAP_FACTOR * longest));
}

/**
 * Returns the period, or undefined if the device has published too seldom. A gap that an outage explains does not count. One
 * that it does not explain, such as a night in which the broker was restarted, counts without the outage.
 */
export function estimatedSeconds(
  timeline: Timeline | undefined,
  outages: readonly Outage[],
): number | undefined {
  if (timeline === undefined || timeline.publishes <= GAPS_MIN) return undefined;
  const gaps = gapsOf(timeline, outages);
  const undisturbed = periodOf(gaps, ({ seconds, interruption }) => (interruption ? 0 : seconds));
  if (gaps.every(({ interruption }) => interruption === undefined)) return undisturbed;
  // A short connection with messages in every second has no gap on record, and a slow one may have only interrupted gaps.
  const meanSeconds = (timeline.spans.at(-1)! - timeline.spans[0]!) / (timeline.publishes - 1);
  const fallback = gaps.every(({ interruption }) => interruption !== undefined)
    ? Math.ceil(GAP_FACTOR * Math.min(meanSeconds, ...gaps.map(({ seconds }) => seconds)))
    : 0;
  const usual = Math.max(undisturbed, fallback);
  const period = periodOf(gaps, ({ seconds, interruption }) => {
    if (interruption === undefined) return seconds;
    const { beforeSeconds, afterSeconds, downSeconds } = interruption;
    return beforeSeconds <= usual && afterSeconds <= usual + RECONNECT_SECONDS ? 0 : seconds - downSeconds;
  });
  return Math.max(period, fallback);
}
