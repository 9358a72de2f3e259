import type { Publication } from '../../../broker/mqtt/message/publication.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { LimitedLog } from '../../../common/base/limited-log.js';
import type { Forecast } from '../../../common/clients/clients.js';
import { later } from '../../../common/clients/forecast.js';
import {
  limitsOfQueue,
  type MemberReport,
  noQueueCounts,
  QUEUE_ID_PREFIX,
  type Queue,
  type QueueStatus,
} from '../../../common/contract/queues.js';
import { DeadLetters } from '../../connector/io/dead-letters.js';
import { type Delivery, OwnSession } from '../../connector/io/own-session.js';
import { type Job, JobQueue } from '../queue.js';

/** The way to a member's thread: the next thread, and the peer to which that one passes a frame on. */
export interface Address {
  readonly peer: number;
  readonly relayed: number;
}

export interface RunnerOptions {
  readonly shard: Shard;
  readonly env: ClusterEnv;
  readonly queue: Queue;
  /** Returns the bytes of jobs that the runner may hold in memory while it has members. */
  bytesMax(): number;
  send(address: Address, member: number, token: number, job: Publication): void;
  onStateChanged(): void;
}

type StoredJob = Job & { readonly delivery: Delivery };

/** A runner holds the oldest jobs in memory. Members get no later one before some of these are finished. */
const JOBS_MAX = 10_000;
/** Without members, it holds only enough to find the jobs that are too old. */
const IDLE_BYTES_MAX = 256 * 1024;
/** With a backlog, finished jobs are reported together for this long, because each report wakes the store. */
const GATHER_MS = 2;
const TOPIC_LENGTH_MAX = 300;

/** Runs one queue on this thread. */
export class QueueRunner {
  readonly queue: Queue;
  private readonly options: RunnerOptions;
  private readonly session: OwnSession;
  private readonly jobs: JobQueue<StoredJob, Address>;
  private deadLetters: DeadLetters;
  private readonly counts = noQueueCounts();
  private readonly log: LimitedLog;
  /** The size of the jobs in memory, including those whose dead letter is under way. */
  private heldBytes = 0;
  /** The finished jobs that are not acknowledged to the session yet. */
  private readonly finished: Delivery[] = [];
  private gatherTimer: NodeJS.Timeout | undefined;
  private state: QueueStatus['state'] = 'starting';
  private problem: string | undefined;

  constructor(options: RunnerOptions) {
    const { shard, env, queue, send } = options;
    const { clock, log } = env;
    const { tenant, name } = queue;
    this.options = options;
    this.queue = queue;
    this.log = new LimitedLog(
      (fields, message) => log.warn(fields, message),
      1,
      () => clock.monotonicMs(),
    );
    this.deadLetters = this.newDeadLetters();
    this.jobs = new JobQueue(queue, {
      env,
      counts: this.counts,
      send: (address, member, token, { delivery }) => send(address, member, token, delivery.publication),
      finish: (job, fate, reason) => {
        if (fate === 'deadLettered') return this.publishDead(job, reason);
        if (fate === 'expired') shard.drops.count('expired');
        this.remove(job);
      },
    });
    this.session = new OwnSession({
      shard,
      clock,
      clientId: QUEUE_ID_PREFIX + name,
      local: {
        tenant,
        ...limitsOfQueue(queue),
        forecast: () => this.forecast(),
      },
      filters: [{ filter: queue.filter, qos: 1 }],
      inflightMax: JOBS_MAX,
      isFull: () => this.isFull,
      onMessage: delivery => this.onMessage(delivery),
      onReady: ([refusal]) => this.setState(refusal === undefined ? 'running' : 'unavailable', refusal),
      onLost: reason => {
        this.forget();
        this.setState('unavailable', `its session has no connection: ${reason}`);
      },
    });
  }

  get status(): QueueStatus {
    const { queue, state, problem, jobs, counts } = this;
    const { memberCount: members, workerProblem, inflight, oldest } = jobs;
    const { tenant, name } = queue;
    return { tenant, name, state, problem, members, workerProblem, inflight, oldest, counts };
  }

  private get isFull(): boolean {
    const { jobs } = this;
    return (
      jobs.isStocked || this.heldBytes >= (jobs.memberCount === 0 ? IDLE_BYTES_MAX : this.options.bytesMax())
    );
  }

  onReport(address: Address, member: number, report: MemberReport): void {
    const wasIdle = this.jobs.memberCount === 0;
    this.jobs.onReport(address, member, report);
    if (wasIdle) this.session.resume();
  }

  /** Call it ten times a second. */
  tick(): void {
    this.session.tick();
    this.jobs.tick();
    // A failed attempt or a new member may have ended `isStocked`, without an acknowledgement that resumes the session.
    this.session.resume();
  }

  close(): void {
    this.acknowledgeFinished();
    this.session.disconnect();
    this.forget();
  }

  private onMessage(delivery: Delivery): void {
    // A QoS 0 message arrives live, and then again from the store.
    if (delivery.seq === 0) return;
    const { topicBytes, publishedAtMs, expirySeconds, costBytes } = delivery.publication;
    const expiresAtMs = expirySeconds < 0 ? Number.POSITIVE_INFINITY : publishedAtMs + expirySeconds * 1_000;
    const job = { topic: topicBytes, publishedAtMs, expiresAtMs, delivery };
    this.heldBytes += costBytes;
    this.jobs.add(job);
  }

  private publishDead(job: StoredJob, reason: string): void {
    const { tenant, name } = this.queue;
    const topicOf = () => job.topic.toString().slice(0, TOPIC_LENGTH_MAX);
    this.log.write(() => ({ tenant, queue: name, topic: topicOf(), reason }), 'a queue gives up a job');
    const { deadLetters } = this;
    const { publication, seq, id } = job.delivery;
    deadLetters.send({ publication, number: seq, id }, reason, () => {
      if (deadLetters === this.deadLetters) this.remove(job);
    });
  }

  private remove({ delivery }: StoredJob): void {
    this.heldBytes -= delivery.publication.costBytes;
    // The session sends further jobs only in response, so it must hear before the waiting ones run out.
    if (this.finished.push(delivery) >= this.jobs.freshCount) this.acknowledgeFinished();
    else this.gatherTimer ??= setTimeout(this.acknowledgeFinished, GATHER_MS);
  }

  private readonly acknowledgeFinished = (): void => {
    clearTimeout(this.gatherTimer);
    this.gatherTimer = undefined;
    for (const delivery of this.finished.splice(0)) delivery.acknowledge();
  };

  private forget(): void {
    this.jobs.clear();
    this.heldBytes = 0;
    this.deadLetters.close();
    this.deadLetters = this.newDeadLetters();
  }

  private newDeadLetters(): DeadLetters {
    const { tenant, name, deadLetterTopic } = this.queue;
    return new DeadLetters({
      shard: this.options.shard,
      tenant,
      clientId: QUEUE_ID_PREFIX + name,
      topic: deadLetterTopic,
    });
  }

  private forecast(): Forecast {
    const { name } = this.queue;
    if (this.jobs.memberCount === 0)
      return later('not-connected', `the queue "${name}" has no member, so it would keep the message`);
    return {
      verdict: 'yes',
      reason: 'delivered',
      summary: `Yes: the queue "${name}" would get the message.`,
    };
  }

  private setState(state: QueueStatus['state'], problem: string | undefined): void {
    if (state === this.state && problem === this.problem) return;
    this.state = state;
    this.problem = problem;
    const { tenant, name } = this.queue;
    const level = problem === undefined ? 'info' : 'warn';
    this.options.env.log[level]({ tenant, queue: name, problem }, `a queue is ${state}`);
    this.options.onStateChanged();
  }
}
