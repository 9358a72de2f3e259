/** An alarm stays raised this long after its cause has gone, so that a value near its threshold does not flood the log. */
export const HOLD_MS = {
  disk: 10_000,
  memory: 10_000,
  quorum: 0,
  'full-queues': 60_000,
  certificate: 0,
  backlogs: 10_000,
  connections: 60_000,
  limits: 10_000,
  'limit-drops': 0,
  files: 0,
  drops: 0,
  copies: 0,
  definitions: 0,
  'auth-servers': 0,
  'auth-warnings': 0,
  webhook: 0,
  fleet: 60_000,
  'disk-load': 30_000,
  threads: 0,
  descriptors: 10_000,
  log: 60_000,
  'client-ids': 0,
  'offline-sessions': 0,
  bottleneck: 0,
} as const;

/** A sentence that says what is wrong, and one that says what to do. */
export interface Problem {
  readonly what: string;
  readonly remedy: string;
}

export interface Alarm extends Problem {
  readonly name: keyof typeof HOLD_MS;
  readonly node: string;
  readonly sinceMs: number;
}
