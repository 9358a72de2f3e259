import { TIMINGS } from './timings.js';

/** The settings of the same names in the section `node`. */
export interface GraceSettings {
  readonly reconnectGraceMs: number;
  readonly reconnectGraceMsMax: number;
}

export const DEFAULT_GRACE: GraceSettings = {
  reconnectGraceMs: TIMINGS.reconnectGraceMs,
  reconnectGraceMsMax: 40 * TIMINGS.reconnectGraceMs,
};

/**
 * Returns the time from which the clients of a lost node count as dead.
 *
 * No node knows whose CONNECT is waiting, because it may wait in the kernel or behind a TLS handshake. But the line is
 * not empty while clients of the lost node keep being admitted, so each return starts the grace again, up to a bound.
 */
export function graceEndMs(settings: GraceSettings, lostMs: number, lastReturnMs: number): number {
  const { reconnectGraceMs, reconnectGraceMsMax } = settings;
  const extendedMs = Math.min(lastReturnMs + reconnectGraceMs, lostMs + reconnectGraceMsMax);
  return Math.max(lostMs + reconnectGraceMs, extendedMs);
}
