import type { Log } from '../../base/env.js';
import type { Limits } from '../mqtt.js';

const WINDOW_MS = 60_000;
/** The most sessions that are logged per `WINDOW_MS`. The metrics count every drop. */
const NAMED_MAX = 20;

/** Logs the sessions whose queues are full, each at most once a minute. */
export class DropLog {
  private readonly log: Log;
  private readonly limitsOf: (tenant: string) => Limits;
  private readonly nowMs: () => number;
  private readonly named = new Set<string>();
  private sinceMs = 0;

  constructor(log: Log, limitsOf: (tenant: string) => Limits, nowMs: () => number) {
    this.log = log;
    this.limitsOf = limitsOf;
    this.nowMs = nowMs;
  }

  /** Reports that a session's full queue has dropped a message, either the new one or an older one. */
  queueFull(tenant: string, clientId: string): void {
    const nowMs = this.nowMs();
    if (nowMs - this.sinceMs >= WINDOW_MS) {
      this.named.clear();
      this.sinceMs = nowMs;
    }
    const name = `${tenant}\0${clientId}`;
    if (this.named.size >= NAMED_MAX || this.named.has(name)) return;
    this.named.add(name);
    const { queueMessagesMax, queueBytesMax, queueDropPolicy } = this.limitsOf(tenant);
    this.log.warn(
      { tenant, clientId, queueMessagesMax, queueBytesMax, queueDropPolicy },
      'a session is losing messages because its queue is full; raise limits.queueMessagesMax or limits.queueBytesMax',
    );
  }
}
