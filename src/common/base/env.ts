/**
 * A state machine's only access to time, randomness and logging. Tests simulate it, and `node/` creates the real one.
 */
export interface Env<Time extends MonotonicClock = Clock> {
  readonly clock: Time;
  readonly random: Random;
  readonly log: Log;
}

/** The environment of code that serves sessions and messages. */
export type ClusterEnv = Env<ClusterClock>;

export interface MonotonicClock {
  /** Monotonic milliseconds with a fraction. For keep-alive, latency, rates. */
  monotonicMs(): number;
}

export interface Clock extends MonotonicClock {
  /** Returns the date in milliseconds since 1970. It jumps when the system's clock is set. */
  wallMs(): number;
}

export interface ClusterClock extends MonotonicClock {
  /** Returns cluster time (common-time.ts) in milliseconds since 1970. It ignores changes of the system's clock. */
  clusterMs(): number;
  /** Returns how far the present date is ahead of `clusterMs` (dates.ts). A clock without this method shows the date. */
  dateAheadMs?(): number;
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
