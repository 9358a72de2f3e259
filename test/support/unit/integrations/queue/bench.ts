import { expect } from 'vitest';
import {
  noQueueCounts,
  OUTCOME,
  type Outcome,
  QUEUE_FRAME,
} from '../../../../../src/common/contract/queues.js';
import {
  type Job,
  JobQueue,
  type Rules,
  STATUS_EACH_MS,
  TICK_MS,
} from '../../../../../src/integrations/queue/queue.js';
import { randomFor } from '../../../seed.js';

export const RULES: Rules = {
  order: 'none',
  ageSecondsMax: 3_600,
  attemptsMax: 3,
  ackTimeoutSeconds: 10,
  inflightMax: 4,
};
export { TICK_MS };

export interface Sent {
  readonly member: number;
  readonly token: number;
  readonly job: Job;
  readonly atMs: number;
}

/** A queue with a clock, and with members that repeat their status. */
export class Bench {
  nowMs = 0;
  readonly counts = noQueueCounts();
  readonly sent: Sent[] = [];
  /** The fate of each finished job, or the reason of its dead letter. */
  readonly finished = new Map<Job, string>();
  readonly members = new Map<number, { filter: string; window: number }>();
  queue: JobQueue<Job, null>;
  private readonly jobs: Job[] = [];
  private readonly random = randomFor('tokens');
  private rules: Rules;
  onSent: (sent: Sent) => void = () => undefined;

  constructor(rules: Partial<Rules> = {}) {
    this.rules = { ...RULES, ...rules };
    this.queue = this.newQueue();
  }

  /** Replaces the runner, as a reload, a restore or the death of its node does. Its members report within a second. */
  restart(rules: Partial<Rules> = {}): void {
    this.rules = { ...this.rules, ...rules };
    this.queue = this.newQueue();
    this.reconnect();
  }

  /** Lets the session deliver all unfinished jobs again, as after a move of its tenant. */
  reconnect(): void {
    this.queue.clear();
    for (const job of this.jobs) if (!this.finished.has(job)) this.queue.add(job);
  }

  private newQueue(): JobQueue<Job, null> {
    const clock = { clusterMs: () => this.nowMs, monotonicMs: () => this.nowMs };
    return new JobQueue(this.rules, {
      env: { clock, random: this.random },
      counts: this.counts,
      send: (_, member, token, job) => {
        expect(this.finished.has(job), 'a finished job is sent').toBe(false);
        this.sent.push({ member, token, job, atMs: this.nowMs });
        this.onSent(this.sent.at(-1)!);
      },
      dismiss: () => expect.unreachable('only an ordered queue disconnects a member'),
      finish: (job, fate, reason) => {
        expect(this.finished.has(job), 'a job is finished twice').toBe(false);
        this.finished.set(job, reason || fate);
      },
    });
  }

  add(topic = 'jobs/a', expiryMs = Number.POSITIVE_INFINITY): Job {
    const times = { publishedAtMs: this.nowMs, expiresAtMs: this.nowMs + expiryMs };
    const job = { topic: Buffer.from(topic), key: '', isRedelivery: false, ...times };
    this.jobs.push(job);
    this.queue.add(job);
    return job;
  }

  join(member: number, filter = 'jobs/#', window = 100): void {
    this.members.set(member, { filter, window });
    this.queue.onReport(null, member, { kind: QUEUE_FRAME.STATUS, filter, window });
  }

  /** By default, all jobs have reached the member before it leaves. */
  leave(member: number, lastToken = Number.MAX_SAFE_INTEGER): void {
    this.members.delete(member);
    this.queue.onReport(null, member, { kind: QUEUE_FRAME.LEAVING, token: lastToken });
    this.queue.onReport(null, member, { kind: QUEUE_FRAME.LEFT });
    this.queue.handOut();
  }

  answer({ member, token }: Sent, outcome: Outcome = OUTCOME.ACKNOWLEDGED, reasonCode = 0x83): void {
    this.queue.onReport(null, member, { kind: QUEUE_FRAME.OUTCOME, token, outcome, reasonCode });
    this.queue.handOut();
  }

  wait(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      this.nowMs += TICK_MS;
      if (this.nowMs % STATUS_EACH_MS === 0)
        for (const [member, { filter, window }] of this.members) this.join(member, filter, window);
      this.queue.tick();
    }
  }

  takersOf(job: Job): number[] {
    return this.sent.filter(one => one.job === job).map(({ member }) => member);
  }
}
