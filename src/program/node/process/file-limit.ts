import { readdirSync, readFileSync } from 'node:fs';
import { performance } from 'node:perf_hooks';
import { REFUSALS_MAX } from '../../../broker/mqtt/connection/admission.js';
import type { Log } from '../../../common/base/env.js';
import { hasFreeDescriptors } from '../../../common/base/io/descriptors.js';

/** The descriptors reserved for the metrics server, `$SYS`, reloaded files and plugins. */
const RESERVE = 128;
const LOG_MS = 60_000;
export const DESCRIPTORS_REMEDY =
  'raise the limit of open files (ulimit -n; LimitNOFILE= of a systemd unit; --ulimit nofile= of a container)';

/** Returns the limit of open files, or Infinity if it is unknown. Node.js has already raised it to the hard limit. */
export function openFilesMax(): number {
  try {
    const limit = /^Max open files +(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1];
    return limit === undefined ? Number.POSITIVE_INFINITY : Number(limit);
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/**
 * Returns how many connections fit under the limit of open files: at least 1, or Infinity if the limit is unknown. Call
 * it after everything below the mqtt threads is open. `mqttFiles` is the need of those threads.
 */
export function connectionsThatFit(mqttFiles: number): number {
  const limit = openFilesMax();
  if (!Number.isFinite(limit)) return limit;
  return Math.max(1, limit - readdirSync('/proc/self/fd').length - RESERVE - REFUSALS_MAX - mqttFiles);
}

/**
 * Detects that the process has no file descriptor left, and logs that once a minute. Connections alone cannot cause this
 * ({@link connectionsThatFit}), but other code in the process can.
 */
export class DescriptorWatch {
  isExhausted = false;
  private readonly log: Log;
  private loggedAtMs = Number.NEGATIVE_INFINITY;

  constructor(log: Log) {
    this.log = log;
  }

  check(): void {
    this.isExhausted = !hasFreeDescriptors(1);
    if (!this.isExhausted || performance.now() - this.loggedAtMs < LOG_MS) return;
    this.loggedAtMs = performance.now();
    this.log.error({}, `no file can be opened and no connection be accepted: ${DESCRIPTORS_REMEDY}`);
  }
}
