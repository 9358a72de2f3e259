import type { ClusterEnv } from '../../../common/base/env.js';
import type { Gatherer } from '../../transport/transport.js';
import { FixedDelay, type SetTimer } from './fixed-delay.js';
import { ShardInput } from './shard-input.js';

/**
 * A resumed queue waits this long after the CONNACK. Many programs add their listener only after the connect has
 * returned, and MQTT.js acknowledges and discards the messages that it reads together with the CONNACK.
 */
export const RESUME_HOLD_MS = 20;
/** Messages that arrive this far apart have different timestamps, even on nodes whose clocks differ by a millisecond. */
const TIMESTAMP_GAP_MS = 2;

/** A full output window is measured this often while its client keeps up (connection/output-window.ts). */
const WINDOW_POLL_MS = 10;

/** Lets a read for which the event loop has called end its turn. */
export interface ReadScope {
  /** Calls `flushTurn` at once. */
  flush(): void;
  /** `begin` and `end` enclose the handling of a short read, and then either call `flushTurn` at once or schedule it. */
  begin(): void;
  /** `beganMs` is the monotonic time at which the read's bytes were handed over. */
  end(beganMs: number): void;
}

interface TurnOptions {
  readonly clock: ClusterEnv['clock'];
  /** Asks the thread for the end of the turn. It may be called many times in a turn. */
  readonly schedule: () => void;
  readonly reads?: ReadScope;
  readonly setTimer?: SetTimer | undefined;
  readonly afterPoll?: ((run: () => void) => void) | undefined;
  /** Is given the monotonic time before each input, and returns it. */
  readonly onBegin: (nowMs: number) => number;
}

/** The clocks of an mqtt thread, and the work that waits for the end of its turn or for its next tick. */
export class Turns {
  readonly input = new ShardInput(() => this.endTurn());
  readonly reads: ReadScope | undefined;
  readonly schedule: () => void;
  readonly resumeHold: FixedDelay;
  readonly timestampGap: FixedDelay;
  readonly windowPoll: FixedDelay;
  private readonly clock: ClusterEnv['clock'];
  private readonly onBegin: TurnOptions['onBegin'];
  private readonly requestPoll: (run: () => void) => void;
  private nowMs = 0;
  /** True if the clock was read in this turn. */
  private hasReadClock = false;
  private isTurnEnding = false;
  private gatherers: Gatherer[] = [];
  private readonly dueAtTick: (() => void)[] = [];

  constructor({ clock, schedule, reads, setTimer, afterPoll, onBegin }: TurnOptions) {
    this.clock = clock;
    this.schedule = schedule;
    this.reads = reads;
    this.onBegin = onBegin;
    this.requestPoll = afterPoll ?? (run => this.atNextTick(run));
    this.nowMs = clock.clusterMs();
    const monotonicMs = () => clock.monotonicMs();
    const setTurnTimer: SetTimer | undefined =
      setTimer && ((ms, run) => setTimer(ms, () => this.runAsTurn(run)));
    this.resumeHold = new FixedDelay(RESUME_HOLD_MS, monotonicMs, setTurnTimer);
    this.timestampGap = new FixedDelay(TIMESTAMP_GAP_MS, monotonicMs, setTurnTimer);
    this.windowPoll = new FixedDelay(WINDOW_POLL_MS, monotonicMs, setTurnTimer);
  }

  private runAsTurn(work: () => void): void {
    this.beginTurn();
    work();
    this.endTurn();
  }

  monotonicMs(): number {
    return this.clock.monotonicMs();
  }

  /**
   * Returns the cluster time at the start of the current work. Reading the clock per message would cost as much as
   * decoding it.
   */
  clusterMs(): number {
    return this.nowMs;
  }

  /** Reads the cluster time, and leaves `clusterMs` as it is. */
  exactClusterMs(): number {
    return this.clock.clusterMs();
  }

  /** Returns the date of a cluster time since the node's start, by default that of `clusterMs` (base/dates.ts). */
  dateMs(timeMs = this.nowMs): number {
    return timeMs + (this.clock.dateAheadMs?.() ?? 0);
  }

  /** Updates `clusterMs`. */
  readClock(): void {
    this.hasReadClock = true;
    this.nowMs = this.clock.clusterMs();
  }

  readClockOnce(): void {
    if (!this.hasReadClock) this.readClock();
  }

  /** Reads the clocks before bytes, frames or a tick are handled. Returns the monotonic time in milliseconds. */
  beginTurn(): number {
    this.readClock();
    return this.onBegin(this.clock.monotonicMs());
  }

  /** Schedules the flush that writes this turn's output. */
  endTurn(): void {
    if (!this.isTurnEnding) this.schedule();
  }

  /** Registers a transport that hands over its gathered input at the end of this turn. */
  awaitGathered(gatherer: Gatherer): void {
    this.gatherers.push(gatherer);
    this.schedule();
  }

  deliverGathered(): void {
    const { gatherers } = this;
    if (gatherers.length === 0) return;
    this.gatherers = [];
    this.isTurnEnding = true;
    for (const gatherer of gatherers) gatherer.deliverGathered();
    this.isTurnEnding = false;
  }

  /** Notes that the turn's output is written. */
  onFlushed(): void {
    this.hasReadClock = false;
  }

  /** Calls `run` with the monotonic time, in a turn of its own, when the input that the sockets have now is handled. */
  afterPoll(run: (nowMs: number) => void): void {
    this.requestPoll(() =>
      this.runAsTurn(() => {
        this.deliverGathered();
        this.input.handleResumed();
        run(this.monotonicMs());
      }),
    );
  }

  atNextTick(run: () => void): void {
    this.dueAtTick.push(run);
  }

  tick(): void {
    for (const run of this.dueAtTick.splice(0)) run();
  }
}
