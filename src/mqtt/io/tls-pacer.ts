/**
 * Paces the new connections of one TLS listener in one thread, so that a reconnect storm neither delays connected
 * clients nor makes the new ones time out. A connection passes two queues, each in the order of arrival:
 *
 * 1. Before its handshake, which takes about a millisecond. A turn starts only a few. Accepting comes first, because
 *    libuv accepts one connection in a turn, and the kernel drops clients when its backlog is full.
 * 2. After its handshake, while the listener's logins are behind, as they are when many passwords must be hashed.
 *
 * No time-out of the broker runs in either queue. A connection that finds WAITING_MAX others waiting is closed.
 */

/** Starts or continues one connection. */
export type Step = () => void;

export const WAITING_MAX = 32_768;
export const TOO_MANY_WAITING = `${WAITING_MAX} connections wait for a handshake or a login already`;
const STEPS_PER_TURN = 4;
/** While every turn brings a new connection, handshakes start only this often. */
const ACCEPTING_MS = 5;
const LOGINS_POLL_MS = 10;

export class TlsPacer {
  readonly #areLoginsBehind: () => boolean;
  readonly #handshakes = new Set<Step>();
  readonly #logins = new Set<Step>();
  #hasAccepted = false;
  #startedMs = Number.NEGATIVE_INFINITY;
  #immediate: NodeJS.Immediate | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(areLoginsBehind: () => boolean = () => false) {
    this.#areLoginsBehind = areLoginsBehind;
  }

  /** Calls `start` when a new connection may make its handshake. Returns false if the connection must be closed. */
  beforeHandshake(start: Step): boolean {
    if (this.#handshakes.size + this.#logins.size >= WAITING_MAX) return false;
    this.#handshakes.add(start);
    this.#hasAccepted = true;
    this.#immediate ??= setImmediate(this.#turn);
    return true;
  }

  /** Calls `admit` when a connection may log in, which is usually at once. */
  beforeLogin(admit: Step): void {
    if (this.#logins.size === 0 && !this.#areLoginsBehind()) return admit();
    this.#logins.add(admit);
    this.#immediate ??= setImmediate(this.#turn);
  }

  /** Forgets the step of a connection that has closed. */
  cancel(step: Step): void {
    if (!this.#handshakes.delete(step)) this.#logins.delete(step);
    if (this.#logins.size === 0) clearTimeout(this.#timer);
  }

  readonly #turn = (): void => {
    const nowMs = performance.now();
    if (this.#handshakes.size > 0 && (!this.#hasAccepted || nowMs - this.#startedMs >= ACCEPTING_MS)) {
      this.#startedMs = nowMs;
      runSome(this.#handshakes);
    }
    this.#hasAccepted = false;
    const mayLogIn = this.#logins.size > 0 && !this.#areLoginsBehind();
    if (mayLogIn) runSome(this.#logins);
    clearTimeout(this.#timer);
    this.#immediate = this.#handshakes.size > 0 || mayLogIn ? setImmediate(this.#turn) : undefined;
    if (this.#immediate === undefined && this.#logins.size > 0)
      this.#timer = setTimeout(this.#poll, LOGINS_POLL_MS);
  };

  readonly #poll = (): void => {
    this.#immediate ??= setImmediate(this.#turn);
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
