/**
 * Paces the new connections of one TLS listener in one thread, so that a reconnect storm neither delays connected
 * clients nor makes the new ones time out. Connections wait in the order of arrival for their handshake, which takes
 * about a millisecond. A turn starts only a few. Accepting comes first, because libuv accepts one connection in a turn,
 * and the kernel drops clients when its backlog is full.
 *
 * No time-out of the broker runs in the queue. A connection that finds WAITING_MAX others waiting is closed.
 */

/** Starts the handshake of one connection. */
export type Step = () => void;

export const WAITING_MAX = 32_768;
export const TOO_MANY_WAITING = `${WAITING_MAX} connections wait for a handshake already`;
const STEPS_PER_TURN = 4;
/** While every turn brings a new connection, handshakes start only this often. */
const ACCEPTING_MS = 5;

export class TlsPacer {
  readonly #handshakes = new Set<Step>();
  #hasAccepted = false;
  #startedMs = Number.NEGATIVE_INFINITY;
  #immediate: NodeJS.Immediate | undefined;

  /** Calls `start` when a new connection may make its handshake. Returns false if the connection must be closed. */
  beforeHandshake(start: Step): boolean {
    if (this.#handshakes.size >= WAITING_MAX) return false;
    this.#handshakes.add(start);
    this.#hasAccepted = true;
    this.#immediate ??= setImmediate(this.#turn);
    return true;
  }

  /** Forgets the step of a connection that has closed. */
  cancel(step: Step): void {
    this.#handshakes.delete(step);
  }

  readonly #turn = (): void => {
    const nowMs = performance.now();
    if (this.#handshakes.size > 0 && (!this.#hasAccepted || nowMs - this.#startedMs >= ACCEPTING_MS)) {
      this.#startedMs = nowMs;
      runSome(this.#handshakes);
    }
    this.#hasAccepted = false;
    this.#immediate = this.#handshakes.size > 0 ? setImmediate(this.#turn) : undefined;
  };
}

function runSome(steps: Set<Step>): void {
  let left = STEPS_PER_TURN;
  for (const step of steps) {
    steps.delete(step);
    step();
    if (--left === 0) return;
  }
}
