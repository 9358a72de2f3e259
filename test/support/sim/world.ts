/**
 * The simulator runs whole clusters in one thread, from one seed. docs/internals/simulation.md is its manual.
 *
 *   world.ts          virtual time and the queue of future events
 *   node.ts           an address at which processes are started, paused and killed, and its clocks
 *   network.ts        datagrams and links: delay, loss, duplication, cuts, partitions, flapping
 *   stream.ts         the ordered path between two nodes: loss becomes delay, and a lasting cut becomes a reset
 *   trace.ts          the most recent events, printed after a failure
 *   sim-transport.ts  the network as a `Transport` of bytes, which passes the contract tests of the real transport
 *   virtual-clock.ts  the time of the clients of test/support/model, which are written with promises
 *   playable.ts       the interface of a suite; each suite has a folder with its model, checkers and scenarios
 *   tiers.ts          the tests of each tier, made from the runs that plans.ts lists
 *   mutants.ts        variants of the product that a suite must catch
 *   run.ts            the command `npm run sim`
 *
 * Invariants:
 * - Only the seed decides a run: no real clock, `Math.random`, timer or hash table order does. Two runs of one seed
 *   give the same trace to the last line.
 * - Each part draws from its own random stream, so that a change in one part does not reshuffle the others. The names
 *   of the streams are part of the seed: renaming one changes every recorded run.
 * - Events with the same time happen in the order in which they were scheduled.
 * - Events, packets held for a paused process, and the bytes of a stream are bounded, so unbounded growth fails a run.
 *
 * Limits: processing costs no virtual time, so delay, loss and bandwidth are simulated, but overload is not. A paused
 * process gets its overdue timers before the packets that waited, as an event loop does after SIGSTOP and SIGCONT.
 */
import { assert } from '../../../src/common/base/assert.js';
import { type Actor, EventQueue } from './event-queue.js';
import { SeededRandom } from './random.js';
import { Trace } from './trace.js';

/** This many events at one point of virtual time indicate an endless loop. */
const EVENTS_PER_MOMENT_MAX = 5_000_000;

const CALL: Actor = {
  happen: (_, payload) => (payload as () => void)(),
};

export class World {
  readonly seed: number;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly #queue = new EventQueue();
  #nowMs = 0;
  #fired = 0;
  #firedInMoment = 0;

  constructor(seed: number) {
    this.seed = seed;
    this.random = new SeededRandom(seed);
    this.trace = new Trace(() => this.#nowMs);
  }

  /** Virtual milliseconds since the world began. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** The number of events that have happened. */
  get fired(): number {
    return this.#fired;
  }

  plan(atMs: number, actor: Actor, what: number, payload: unknown): void {
    assert(atMs >= this.#nowMs, 'an event in the past');
    this.#queue.add(atMs, actor, what, payload);
  }

  after(delayMs: number, call: () => void): void {
    this.plan(this.#nowMs + delayMs, CALL, 0, call);
  }

  /** Advances virtual time to the next event, and fires it. */
  step(): void {
    const { firstMs } = this.#queue;
    this.#firedInMoment = firstMs > this.#nowMs ? 0 : this.#firedInMoment + 1;
    assert(this.#firedInMoment < EVENTS_PER_MOMENT_MAX, 'time stands still');
    this.#nowMs = firstMs;
    this.#fired += 1;
    this.#queue.fire();
  }

  /** Advances virtual time by `forMs`. */
  run(forMs: number): void {
    const untilMs = this.#nowMs + forMs;
    while (this.#queue.firstMs <= untilMs) this.step();
    this.#nowMs = untilMs;
  }

  /**
   * Advances time until `holds` is true, checking every `stepMs`. Returns the time taken, or undefined after
   * `withinMs`.
   */
  runUntil(holds: () => boolean, withinMs: number, stepMs = 100): number | undefined {
    const startMs = this.#nowMs;
    while (!holds()) {
      if (this.#nowMs - startMs >= withinMs) return undefined;
      this.run(Math.min(stepMs, startMs + withinMs - this.#nowMs));
    }
    return this.#nowMs - startMs;
  }
}
