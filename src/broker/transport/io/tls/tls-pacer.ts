/**
 * Paces the new connections of one TLS listener in one thread, so that a reconnect storm neither delays connected
 * clients nor makes the new ones time out. A handshake takes about a millisecond, so a turn starts only a few. Accepting
 * comes first, because a turn accepts only a few connections, and the kernel drops clients when its backlog is full.
 *
 * A connection joins the queue with its first bytes, so a silent one takes no place. No time-out of the broker runs in
 * the queue. A connection that finds WAITING_MAX others waiting is closed.
 *
 * Handshakes in progress are limited by a sliding window: at most WINDOW of them are started after the newest one that
 * has succeeded. Clients behind a common bottleneck therefore get handshakes only as fast as they finish them. A client
 * that others have overtaken is slow by itself, and holds nobody up. A failure says nothing about the bottleneck, and
 * frees only its own place. If the handshakes make no progress for STALL_MS, the window opens again.
 */

/** Starts the handshake of one connection. `number` must be passed once to `succeeded` or `failed`. */
export type Step = (number: number) => void;

export const WAITING_MAX = 32_768;
export const TOO_MANY_WAITING = `${WAITING_MAX} connections wait for a handshake already`;
/** A waiting connection is read, so that a client that gives up costs no handshake, until it has sent this much. */
export const WAITING_BYTES_MAX = 8192;
export const WINDOW = 512;
export const STALL_MS = 1000;
/** So many successes from before the window count as progress. Fewer would let a few slow clients keep it shut. */
export const LATE_SUCCESSES = 32;
const STEPS_PER_TURN = 4;
/** While every turn brings a new connection, handshakes start only this often. */
const ACCEPTING_MS = 5;

export class TlsPacer {
  readonly #waiting = new Set<Step>();
  #hasAccepted = false;
  #startedMs = Number.NEGATIVE_INFINITY;
  /** The numbers of the last handshake that was started, and of the one after which the window begins. */
  #lastStarted = 0;
  #windowStart = 0;
  #lateSuccesses = 0;
  #immediate: NodeJS.Immediate | undefined;
  /** The timer runs while the window is full. */
  #stall: NodeJS.Timeout | undefined;

  /** Must be called for each accepted connection. */
  accepted(): void {
    this.#hasAccepted = true;
  }

  /** Calls `start` when a connection may make its handshake. Returns false if the connection must be closed. */
  enqueue(start: Step): boolean {
    if (this.#waiting.size >= WAITING_MAX) return false;
    this.#waiting.add(start);
    this.#schedule();
    return true;
  }

  /** Forgets the step of a connection that has closed. */
  cancel(step: Step): void {
    this.#waiting.delete(step);
  }

  succeeded(number: number): void {
    if (number > this.#windowStart || ++this.#lateSuccesses % LATE_SUCCESSES === 0) this.#advance(number);
  }

  failed(number: number): void {
    if (number > this.#windowStart) this.#advance(this.#windowStart + 1);
  }

  #advance(number: number): void {
    this.#windowStart = Math.max(this.#windowStart, number);
    clearTimeout(this.#stall);
    this.#stall = undefined;
    this.#schedule();
  }

  get #capacity(): number {
    return this.#windowStart + WINDOW - this.#lastStarted;
  }

  #schedule(): void {
    if (this.#waiting.size === 0) return;
    if (this.#capacity > 0) this.#immediate ??= setImmediate(this.#turn);
    else this.#stall ??= setTimeout(() => this.#advance(this.#lastStarted), STALL_MS).unref();
  }

  readonly #turn = (): void => {
    const nowMs = performance.now();
    if (!this.#hasAccepted || nowMs - this.#startedMs >= ACCEPTING_MS) {
      this.#startedMs = nowMs;
      this.#start(Math.min(STEPS_PER_TURN, this.#capacity));
    }
    this.#hasAccepted = false;
    this.#immediate = undefined;
    this.#schedule();
  };

  #start(countMax: number): void {
    let left = countMax;
    for (const step of this.#waiting) {
      if (left-- === 0) return;
      this.#waiting.delete(step);
      step(++this.#lastStarted);
    }
  }
}
