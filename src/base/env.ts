/**
 * A state machine's only access to time, randomness and logging. Tests simulate it, and `node/` creates the real one.
 */
export interface Env {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
}

export interface Clock {
  /**
   * Returns milliseconds since 1970. Code that serves sessions and messages gets cluster time (common-time.ts), which
   * ignores changes of the system clock. Elsewhere the value may jump.
   */
  wallMs(): number;
  /** Returns how far the present date is ahead of `wallMs` (dates.ts). A clock without this method shows the date. */
  dateAheadMs?(): number;
  /** Monotonic milliseconds with a fraction. For keep-alive, latency, rates. */
  monotonicMs(): number;
}

export interface Random {
  /** A uniform integer in [0, 2^32). Not for secrets. */
  u32(): number;
}

/** Structured log: a message and fields. Never a password, key or payload. */
export interface Log {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
  /** A log without this method takes every level. */
  isLevelEnabled?(level: 'debug'): boolean;
}
