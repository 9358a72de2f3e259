import type { Publication } from '../../../broker/mqtt/message/publication.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { LimitedLog } from '../../../common/base/limited-log.js';
import type { Forecast } from '../../../common/clients/clients.js';
import { later } from '../../../common/clients/forecast.js';
import {
  type BlockingKey,
  type MemberReport,
  noQueueCounts,
  QUEUE_FRAME,
  QUEUE_ID_PREFIX,
  type Queue,
  type QueueStatus,
} from '../../../common/contract/queues.js';
import { DeadLetters } from '../../connector/io/dead-letters.js';
import { JobQueue } from '../queue.js';
import { JobStore, type JobStoreOptions, type StoredJob } from './job-store.js';

/** The way to a member's thread: the next thread, and the peer to which that one passes a frame on. */
export interface Address {
  readonly peer: number;
  readonly relayed: number;
}

export interface RunnerOptions extends Pick<JobStoreOptions, 'shard' | 'queue' | 'callLater'> {
  readonly env: ClusterEnv;
  send(address: Address, member: number, token: number, job: Publication, follows: number): void;
  dismiss(address: Address, member: number): void;
  onStateChanged(): void;
}

const TOPIC_LENGTH_MAX = 300;

/** Runs one queue on this thread. */
export class QueueRunner {
  readonly queue: Queue;
  private readonly options: RunnerOptions;
  private readonly store: JobStore;
  private readonly jobs: JobQueue<StoredJob, Address>;
  private deadLetters: DeadLetters;
  private readonly counts = noQueueCounts();
  private readonly log: LimitedLog;
  private isHandOutDue = false;
  private state: QueueStatus['state'] = 'starting';
  private problem: string | undefined;

  constructor(options: RunnerOptions) {
    const { shard, env, queue, send } = options;
    const { clock, log } = env;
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
      send: (address, member, token, job, follows) => send(address, member, token, job.publication, follows),
      dismiss: options.dismiss,
      finish: (job, fate, reason) => {
        if (fate === 'deadLettered') return this.publishDead(job, reason);
        if (fate === 'expired') shard.drops.count('expired');
        this.store.remove(job);
      },
    });
    this.store = new JobStore({
      shard,
      clock,
      queue,
      taker: this.jobs,
      callLater: options.callLater,
      forecast: () => this.forecast(),
      onReady: refusal => this.setState(refusal === undefined ? 'running' : 'unavailable', refusal),
      onLost: reason => {
        this.forget();
        this.setState('unavailable', `its session has no connection: ${reason}`);
      },
    });
  }

  get status(): QueueStatus {
    const { queue, state, problem, jobs, blockingKey, counts } = this;
    const { memberCount: members, workerProblem, inflight, oldest } = jobs;
    const { tenant, name } = queue;
    return { tenant, name, state, problem, members, workerProblem, inflight, oldest, blockingKey, counts };
  }

  /** The key with the most jobs among those that block later ones. */
  private get blockingKey(): BlockingKey | undefined {
    const { jobs, store } = this;
    const isCrowded = store.isFull && jobs.hasMemberWithoutKey;
    let found: BlockingKey | undefined;
    for (const { first, hasFailed, jobs: loaded } of jobs.keys()) {
      const { key, topic } = first;
      const count = hasFailed || isCrowded ? loaded + store.deferredOf(key) : 0;
      if (count > (found?.jobs ?? 1))
        found = { key, cause: hasFailed ? 'failed' : 'backlog', topic: topic.toString(), jobs: count };
    }
    return found;
  }

  onReport(address: Address, member: number, report: MemberReport): void {
    this.jobs.onReport(address, member, report);
    if (this.isHandOutDue || (report.kind === QUEUE_FRAME.STATUS && this.jobs.memberCount > 1)) return;
    this.isHandOutDue = true;
    this.options.callLater(this.handOut);
  }

  private readonly handOut = (): void => {
    this.isHandOutDue = false;
    this.jobs.handOut();
    this.store.resume();
  };

  /** Call it ten times a second. */
  tick(): void {
    this.jobs.tick();
    this.store.tick();
  }

  close(): void {
    this.store.close();
    this.forget();
  }

  private publishDead(job: StoredJob, reason: string): void {
    const { tenant, name } = this.queue;
    const topicOf = () => job.topic.toString().slice(0, TOPIC_LENGTH_MAX);
    this.log.write(() => ({ tenant, queue: name, topic: topicOf(), reason }), 'a queue gives up a job');
    const { deadLetters } = this;
    const { publication, seq, id } = job;
    const onStored = () => {
      if (deadLetters !== this.deadLetters) return;
      this.store.remove(job);
      this.jobs.onDeadLetterStored(job);
    };
    deadLetters.send({ publication, number: seq, id }, reason, () => this.options.callLater(onStored));
  }

  private forget(): void {
    this.jobs.clear();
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
