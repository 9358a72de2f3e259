import type { Log } from '../../base/env.js';
import type { Limits } from '../mqtt.js';

const WINDOW_MS = 60_000;
/** Sessions named in that time; the counters have all. */
const NAMED_MAX = 20;

/** Names the sessions whose queues are full, each once a minute at most. */
export class DropLog {
  private readonly log: Log;
  private readonly limits: Limits;
  private readonly nowMs: () => number;
  private readonly named = new Set<string>();
  private sinceMs = 0;

  constructor(log: Log, limits: Limits, nowMs: () => number) {
    this.log = log;
    this.limits = limits;
    this.nowMs = nowMs;
  }

  /** A message for this session was dropped, or an older one for its sake. */
  queueFull(tenant: string, clientId: string): void {
    const nowMs = this.nowMs();
    if (nowMs - this.sinceMs >= WINDOW_MS) {
      this.named.clear();
      this.sinceMs = nowMs;
    }
    const name = `${tenant}\0${clientId}`;
    if (this.named.size >= NAMED_MAX || this.named.has(name)) return;
    this.named.add(name);
    const { queueMessagesMax, queueBytesMax, queueDropPolicy } = this.limits;
    this.log.warn(
      { tenant, clientId, queueMessagesMax, queueBytesMax, queueDropPolicy },
      'the queue of a session is full (limits.queue…): it loses messages',
    );
  }
}
