/**
 * Tells a bad message from a bad target, once the oldest message of a sink has failed alone.
 *
 * The sink then sends later messages one at a time, as probes. A message is bad if the target rejects it, stores another,
 * and rejects it again. If no probe is stored, the target is failing and the sink pauses. Each round begins with the oldest
 * message, so a repair during a pause keeps the order. A rejected message that is stored after all clears every suspect.
 *
 * A message can also make the target hang or crash. That looks like an ordinary outage, which should keep the order, so a
 * round then has only one probe. Every second round sends it after the pause, in which a crashed target may have restarted.
 */

import type { Publication } from '../../broker/mqtt/message/publication.js';
import type { MonotonicClock } from '../../common/base/env.js';
import type { Fifo } from '../../common/base/fifo.js';

export interface Candidate {
  readonly publication: Publication;
  /** Only the messages of a sink for all tenants have one. */
  readonly tenant?: string | undefined;
  /** The publisher and the topic, within which the order holds. It is computed when it is first needed. */
  stream: string | undefined;
}

/** `wait` asks for `LONE_MS` or a further message, whichever comes first. `pause` says that the target is failing. */
export type Verdict = 'give-up' | 'continue' | 'wait' | 'pause';

/** The first two are responses of the target. With the others, it has broken off or has not answered in time. */
export type ErrorKind = 'data' | 'ambiguous' | 'abort' | 'timeout';

/** A turn is the number of one response of the target. */
interface Suspect {
  readonly sinceMs: number;
  readonly firstTurn: number;
  lastTurn: number;
  rejections: number;
  /** The rejections since the target has stored another message. */
  confirmations: number;
}

/** A message with a data error waits this long for another to compare it with. */
export const LONE_MS = 1_000;
/** At most this many messages in a row are given up without such a comparison. */
const LONE_MAX = 3;
/** One confirmation would blame good messages behind a load balancer that alternates with a broken server. */
const CONFIRMATIONS: Readonly<Record<ErrorKind, number>> = { data: 2, ambiguous: 6, abort: 6, timeout: 3 };
/** An ambiguous error often ends by itself, so this many pauses precede the first probe. */
const AMBIGUOUS_PAUSES = 2;
/** After a target has stored a message that it had rejected, its ambiguous errors blame no message for this long. */
const UNRELIABLE_MS = 60_000;
/** The probes of a round double between these numbers, so that the end of a long run of bad messages is reached. */
const PROBES_MIN = 16;
const PROBES_MAX = 256;

export class Triage<Item extends Candidate> {
  /** The message to send next instead of the oldest. It keeps its place among the waiting ones. */
  probe: Item | undefined;
  /** True if the present backlog has had a bad message. */
  hasFoundBad = false;
  private readonly waiting: Fifo<Item>;
  private readonly clock: MonotonicClock;
  private readonly suspects = new Map<Item, Suspect>();
  private turn = 0;
  private storedTurn = 0;
  private roundTurn = 0;
  private probesMax = PROBES_MIN;
  private loneCount = 0;
  private unreliableUntilMs = 0;
  /** The last error of the oldest message, while that is a suspect. */
  private kind: ErrorKind | undefined;
  private hasPausedInRound = false;
  /** True if the target has stored a probe right after it had broken off, so it does not crash. */
  private survivesAborts = false;

  constructor(waiting: Fifo<Item>, clock: MonotonicClock) {
    this.waiting = waiting;
    this.clock = clock;
  }

  get hasSuspects(): boolean {
    return this.suspects.size > 0;
  }

  get hasRejected(): boolean {
    return this.hasSuspects && (this.kind === 'data' || this.kind === 'ambiguous');
  }

  /** True if only a new message can show that the target works. */
  get needsMessage(): boolean {
    return this.hasSuspects && this.suspects.size >= this.waiting.length;
  }

  /** A suspect must be sent alone. */
  isSuspect(item: Item): boolean {
    return this.hasSuspects && this.suspects.has(item);
  }

  onStored(batch: readonly Item[]): void {
    if (batch.length === 0) return;
    if (this.probe !== undefined && this.kind === 'abort') {
      this.survivesAborts = !this.hasPausedInRound;
      // The probe may have failed only because the oldest message had made the target crash.
      this.suspects.delete(this.probe);
    }
    this.probe = undefined;
    this.storedTurn = ++this.turn;
    this.loneCount = 0;
    if (this.isSuspect(batch[0]!)) {
      this.unreliableUntilMs = this.clock.monotonicMs() + UNRELIABLE_MS;
      this.reset();
    } else if (this.hasFoundBad && this.waiting.length === 0) this.reset();
  }

  /**
   * A success before a pause says nothing about the state of the target afterwards. A probe that has not reached the target
   * stays due if the oldest message may have made that crash.
   */
  onPause(): void {
    if (this.hasRejected) this.probe = undefined;
    this.hasPausedInRound = true;
    this.storedTurn = 0;
  }

  onGivenUp(item: Item): void {
    this.probe = undefined;
    this.suspects.delete(item);
    if (this.kind === 'abort' && !this.survivesAborts) this.storedTurn = 0;
    if (this.waiting.length === 0) this.reset();
  }

  reset(): void {
    this.probe = undefined;
    this.suspects.clear();
    this.probesMax = PROBES_MIN;
    this.hasFoundBad = this.survivesAborts = false;
  }

  /** Judges a waiting message that has failed alone. */
  onFailed(item: Item, kind: ErrorKind): Verdict {
    const { waiting } = this;
    const isAmbiguous = kind !== 'data';
    this.probe = undefined;
    const nowMs = this.clock.monotonicMs();
    const suspect = this.countRejection(item, nowMs);
    const isLone = !isAmbiguous && this.needsMessage && this.loneCount + waiting.length <= LONE_MAX;
    if (item === waiting.at(0)) {
      this.roundTurn = this.turn;
      this.kind = kind;
      this.hasPausedInRound = false;
      if (isAmbiguous && nowMs < this.unreliableUntilMs) return 'pause';
      if (this.storedTurn > suspect.firstTurn) return this.confirm(suspect, kind);
      if (isAmbiguous && !this.hasFoundBad && suspect.rejections <= AMBIGUOUS_PAUSES) return 'pause';
      if (isLone && nowMs - suspect.sinceMs >= LONE_MS) {
        this.loneCount++;
        return 'give-up';
      }
    }
    if (kind === 'timeout' || (kind === 'abort' && !this.survivesAborts))
      return item === waiting.at(0) ? this.probeOnce(suspect, kind) : 'pause';
    this.probe = this.turn - this.roundTurn < this.probesMax ? this.chooseProbe() : undefined;
    if (this.probe !== undefined) return 'continue';
    if (isLone && nowMs - suspect.sinceMs < LONE_MS) return 'wait';
    this.probesMax = Math.min(2 * this.probesMax, PROBES_MAX);
    return 'pause';
  }

  /** An outage is likely to end during a pause or a time-out, so a probe must then not overtake a message of its stream. */
  private probeOnce({ rejections }: Suspect, kind: ErrorKind): Verdict {
    const isAfterPause = kind === 'abort' && rejections % 2 === 0;
    this.probe = this.firstOfOtherStream();
    if (kind === 'abort' && !isAfterPause) this.probe ??= this.chooseProbe();
    return this.probe === undefined || isAfterPause ? 'pause' : 'continue';
  }

  /** Returns the first message of the stream that was tried longest ago, apart from the oldest message's. */
  private firstOfOtherStream(): Item | undefined {
    const streams = new Set<string>();
    let best: Item | undefined;
    let bestTurn = this.roundTurn;
    for (let at = 0; at < this.waiting.length && bestTurn > 0; at++) {
      const item = this.waiting.at(at)!;
      const lastTurn = this.suspects.get(item)?.lastTurn ?? 0;
      if (!streams.has(streamOf(item)) && lastTurn < bestTurn) [best, bestTurn] = [item, lastTurn];
      streams.add(streamOf(item));
    }
    return best;
  }

  private countRejection(item: Item, sinceMs: number): Suspect {
    const firstTurn = ++this.turn;
    const suspect = this.suspects.get(item) ?? {
      sinceMs,
      firstTurn,
      lastTurn: 0,
      rejections: 0,
      confirmations: 0,
    };
    this.suspects.set(item, suspect);
    suspect.lastTurn = this.turn;
    suspect.rejections++;
    return suspect;
  }

  private confirm(suspect: Suspect, kind: ErrorKind): Verdict {
    if (++suspect.confirmations < CONFIRMATIONS[kind]) return 'continue';
    this.hasFoundBad = true;
    return 'give-up';
  }

  /**
   * Prefers an untried message that overtakes none of its stream, and then the one whose last attempt is longest ago. A
   * backlog with bad messages is probed in its order, because picking the good ones would fill the sink with the others.
   */
  private chooseProbe(): Item | undefined {
    const ofOtherTenant = this.untriedOfOtherTenant();
    if (ofOtherTenant !== undefined) return ofOtherTenant;
    const streams = new Set<string>();
    let best: Item | undefined;
    let bestTurn = this.roundTurn;
    for (let at = 0; at < this.waiting.length; at++) {
      const item = this.waiting.at(at)!;
      const lastTurn = this.suspects.get(item)?.lastTurn ?? 0;
      if (lastTurn === 0 && (this.hasFoundBad || !streams.has(streamOf(item)))) return item;
      streams.add(streamOf(item));
      if (lastTurn < bestTurn) [best, bestTurn] = [item, lastTurn];
    }
    return best;
  }

  /** One tenant's run of bad messages must not make the target seem to fail for all. */
  private untriedOfOtherTenant(): Item | undefined {
    const { waiting } = this;
    if (waiting.at(0)?.tenant === undefined) return undefined;
    const suspected = new Set(Array.from(this.suspects.keys(), ({ tenant }) => tenant));
    for (let at = 0; at < waiting.length; at++)
      if (!suspected.has(waiting.at(at)!.tenant)) return waiting.at(at);
    return undefined;
  }
}

function streamOf(item: Candidate): string {
  const { origin, topicBytes } = item.publication;
  return (item.stream ??= `${item.tenant} ${origin?.toString('latin1') ?? ''}${topicBytes.toString('latin1')}`);
}
