import { ALL_SESSIONS, cover, type KeySpan } from './unreached.js';

/** The state of the other nodes, as a node has just found it. */
export interface Survey {
  /** True if this node reaches fewer than half of the members. */
  readonly isInMinority: boolean;
  /** The unreached ranges of each store of the same group on the other nodes that have answered. */
  readonly others: readonly (readonly KeySpan[])[];
}

/** The other nodes are asked after this long, which is longer than an election takes. */
const REQUEST_SECONDS = 4;
/** Another node must do better for this long, because all nodes find a new leader at slightly different times. */
const BETTER_SECONDS = 5;
/** A store thread that has not reported for this long serves nothing. */
const SILENT_SECONDS = 3;

interface Unreached {
  readonly span: KeySpan;
  readonly seconds: number;
  /** How long another node has done better, or has been presumed to because this node is in a minority. */
  readonly betterSeconds: number;
  /** How long another node has said that it reaches the range. */
  readonly reachedElsewhereSeconds: number;
}

/**
 * Decides which ranges one store of this node leaves to other nodes: those whose leader it has not reached for about
 * ten seconds, if another node can probably do better. A range that nobody reaches is no reason to move.
 *
 * The class is pure. Seconds are counted, not measured, so a pause of this process does not count.
 */
export class Unserved {
  private reported: readonly KeySpan[] = [];
  private silentSeconds = 0;
  private ranges: readonly Unreached[] = [];

  /** Takes the store's unreached ranges, which it reports once a second. */
  report(unreached: readonly KeySpan[]): void {
    this.reported = unreached;
    this.silentSeconds = 0;
  }

  /** The survey needs to be current only while `isRequesting`. */
  second(survey: Survey): void {
    const earlier = new Map(this.ranges.map(one => [one.span.start, one]));
    this.silentSeconds++;
    this.ranges = this.unreached.map(span => {
      const before = earlier.get(span.start);
      const isKnown = before !== undefined && before.span.end >= span.end;
      const seconds = isKnown ? before.seconds + 1 : 1;
      const isSurveyed = isKnown && seconds > REQUEST_SECONDS;
      const isReachedElsewhere = survey.others.some(other => !cover(other, span));
      const isBetter = survey.isInMinority || isReachedElsewhere;
      return {
        span,
        seconds,
        betterSeconds: isSurveyed && isBetter ? before.betterSeconds + 1 : 0,
        reachedElsewhereSeconds: isSurveyed && isReachedElsewhere ? before.reachedElsewhereSeconds + 1 : 0,
      };
    });
  }

  get isSilent(): boolean {
    return this.silentSeconds >= SILENT_SECONDS;
  }

  /** The ranges that the store does not reach at this moment. */
  get unreached(): readonly KeySpan[] {
    return this.isSilent ? [ALL_SESSIONS] : this.reported;
  }

  get isRequesting(): boolean {
    return this.ranges.some(({ seconds }) => seconds >= REQUEST_SECONDS);
  }

  /** True from a few seconds before clients are disconnected, so that a load balancer sends them elsewhere. */
  get isWorseThanOthers(): boolean {
    return this.ranges.some(({ betterSeconds }) => betterSeconds > 1);
  }

  get reachesNothing(): boolean {
    return this.isRequesting && cover(this.unreached, ALL_SESSIONS);
  }

  /**
   * True if refused publishers are to be disconnected. A minority keeps them: the majority may not exist, and they would
   * lose the live messages and the messages that wait here.
   */
  get redirectsPublishers(): boolean {
    return this.ranges.some(one => one.reachedElsewhereSeconds >= BETTER_SECONDS);
  }

  /** The keys that are left to other nodes. The subscribers of these sessions are to be disconnected. */
  get abandoned(): KeySpan[] {
    return this.ranges.filter(({ betterSeconds }) => betterSeconds >= BETTER_SECONDS).map(({ span }) => span);
  }
}
