/**
 * An ordered queue on a simulated clock, with a store, three nodes whose frames take time, and workers that do one job
 * after the other. It checks the guarantees of the order at each step.
 */
import { assert } from '../../../../../src/common/base/assert.js';
import {
  type MemberReport,
  noQueueCounts,
  OUTCOME,
  type Outcome,
  QUEUE_FRAME,
} from '../../../../../src/common/contract/queues.js';
import { KeyBacklogs } from '../../../../../src/integrations/queue/key-backlogs.js';
import {
  type Job,
  JobQueue,
  type Rules,
  STATUS_EACH_MS,
  TICK_MS,
} from '../../../../../src/integrations/queue/queue.js';
import type { SeededRandom } from '../../../sim/random.js';

const STEP_MS = 10;
const JOB_BYTES = 100;
const RULES: Rules = { order: 'topic', attemptsMax: 3, ackTimeoutSeconds: 5 };

export interface PoolJob extends Job {
  readonly seq: number;
  /** The job of the same key before this one. */
  readonly previous: PoolJob | undefined;
}

/** A worker that skips a job leaves it unanswered, and goes on. Only MQTT 5 can refuse one. */
export type Reaction = 'acknowledge' | 'refuse' | 'crash' | 'hang' | 'skip';

export interface Worker {
  readonly id: number;
  readonly node: PoolNode;
  readonly version: 4 | 5;
  readonly jobMs: number;
  readonly waiting: { readonly token: number; readonly job: PoolJob }[];
  readonly skipped: PoolJob[];
  spentMs: number;
  lastToken: number;
  unsentToken: number;
  done: number;
}

/** Calls that wait for their times, and keep their order. */
class Line {
  private calls: { readonly dueMs: number; readonly call: () => void }[] = [];

  push(dueMs: number, call: () => void): void {
    this.calls.push({ dueMs, call });
  }

  run(nowMs: number): void {
    while (this.calls.length > 0 && this.calls[0]!.dueMs <= nowMs) this.calls.shift()!.call();
  }
}

class PoolNode {
  readonly fromRunner = new Line();
  readonly toRunner = new Line();
  /** The runner that this node knows of. */
  runner: Runner;

  constructor(runner: Runner) {
    this.runner = runner;
  }
}

class Runner {
  readonly queue: JobQueue<PoolJob, PoolNode>;
  readonly backlogs: KeyBacklogs;
  readonly memory: { jobs: number; bytes: number; readonly jobsMax: number; readonly bytesMax: number };
  /** The replies of the store, and the removals on their way to it. */
  readonly withStore = new Line();
  private readonly pool: Pool;
  private readonly redeliverTo: number;
  private isReading = false;
  private readSeq = 0;

  constructor(pool: Pool) {
    const { random, rules, counts, jobsMax } = pool;
    const clock = { clusterMs: () => pool.nowMs, monotonicMs: () => pool.nowMs };
    this.pool = pool;
    this.redeliverTo = pool.sentSeq;
    this.memory = { jobs: 0, bytes: 0, jobsMax, bytesMax: 2 * jobsMax * JOB_BYTES };
    this.backlogs = new KeyBacklogs(this.memory);
    this.queue = new JobQueue(rules, {
      env: { clock, random },
      counts,
      send: (node, id, token, job, follows) =>
        node.fromRunner.push(pool.soon(), () => pool.onJob(id, token, job, follows)),
      dismiss: (node, id) => node.fromRunner.push(pool.soon(), () => pool.onDismissed(id)),
      finish: (job, fate) => {
        pool.onFinished(job, fate);
        if (fate !== 'deadLettered') return this.remove(job);
        this.withStore.push(pool.soon(), () => {
          this.remove(job);
          this.queue.onDeadLetterStored(job);
        });
      },
    });
  }

  step(): void {
    const { pool, queue, backlogs, memory } = this;
    queue.handOut();
    this.withStore.run(pool.nowMs);
    if (pool.nowMs % TICK_MS === 0) queue.tick();
    if (!this.isReading && backlogs.needsRead) this.readDeferred();
    while (this.readSeq < pool.jobs.length && !queue.isStocked && memory.jobs < memory.jobsMax) {
      const job = pool.jobs[this.readSeq++]!;
      pool.sentSeq = Math.max(pool.sentSeq, job.seq);
      if (pool.stored.has(job.seq) && backlogs.admit(job.key, job.seq, JOB_BYTES)) this.add(job);
    }
  }

  private readDeferred(): void {
    const { pool, backlogs } = this;
    const jobs = backlogs.nextRead();
    this.isReading = true;
    this.withStore.push(pool.soon(), () => {
      this.isReading = false;
      if (pool.random.chance(0.05)) return backlogs.onReadFailed(jobs);
      for (const one of jobs) {
        backlogs.onRead(one, true);
        this.add(pool.jobs[one.seq - 1]!);
      }
    });
  }

  private add(job: PoolJob): void {
    this.memory.bytes = ++this.memory.jobs * JOB_BYTES;
    this.queue.add({ ...job, isRedelivery: job.seq <= this.redeliverTo });
  }

  private remove({ key, seq }: PoolJob): void {
    this.memory.bytes = --this.memory.jobs * JOB_BYTES;
    this.backlogs.onRemoved(key);
    this.withStore.push(this.pool.soon(), () => this.pool.stored.delete(seq));
  }
}

export class Pool {
  nowMs = 0;
  readonly random: SeededRandom;
  readonly counts = noQueueCounts();
  rules: Rules;
  readonly jobsMax: number;
  readonly jobs: PoolJob[] = [];
  /** The sequence numbers of the jobs in the store, and the highest that a runner has read. */
  readonly stored = new Set<number>();
  sentSeq = 0;
  /** The first fate of each job, by its sequence number. */
  readonly fates = new Map<number, string>();
  readonly workers = new Map<number, Worker>();
  dismissals = 0;
  /** The share of the jobs that a worker's connection has no capacity for. */
  busyShare = 0;
  runner: Runner;
  react: (job: PoolJob, worker: Worker) => Reaction = () => 'acknowledge';
  private readonly nodes: PoolNode[];
  private readonly lastJobs = new Map<string, PoolJob>();
  /** The jobs that a worker has done, and the keys of which one has skipped a job. */
  private readonly done = new Set<number>();
  private readonly skippedKeys = new Set<string>();
  private lastId = 0;

  constructor(random: SeededRandom, rules: Partial<Rules> = {}, jobsMax = 10_000) {
    this.random = random;
    this.rules = { ...RULES, ...rules };
    this.jobsMax = jobsMax;
    this.runner = new Runner(this);
    this.nodes = [0, 1, 2].map(() => new PoolNode(this.runner));
  }

  soon(): number {
    return this.nowMs + STEP_MS * this.random.below(3);
  }

  publish(key: string, count = 1, expiryMs = Number.POSITIVE_INFINITY): void {
    for (let at = 0; at < count; at++) {
      const seq = this.jobs.length + 1;
      const times = { publishedAtMs: this.nowMs, expiresAtMs: this.nowMs + expiryMs };
      const previous = this.lastJobs.get(key);
      const job = { seq, key, topic: Buffer.from(`jobs/${key}`), isRedelivery: false, previous, ...times };
      this.jobs.push(job);
      this.stored.add(seq);
      this.lastJobs.set(key, job);
    }
  }

  hire(version: 4 | 5, jobMs = STEP_MS): Worker {
    const [id, node] = [++this.lastId, this.random.pick(this.nodes)];
    const worker = {
      id,
      node,
      version,
      jobMs,
      waiting: [],
      skipped: [],
      spentMs: 0,
      lastToken: 0,
      unsentToken: 0,
      done: 0,
    };
    this.workers.set(id, worker);
    this.reportStatus(worker);
    return worker;
  }

  disconnect(worker: Worker): void {
    this.workers.delete(worker.id);
    this.report(worker, { kind: QUEUE_FRAME.LEAVING, token: worker.lastToken });
    this.report(worker, { kind: QUEUE_FRAME.LEFT });
  }

  /** The workers of a node lose their connections, and nobody tells the runner. */
  killNode(): void {
    const node = this.random.pick(this.nodes);
    for (const worker of this.workers.values()) if (worker.node === node) this.workers.delete(worker.id);
  }

  /** Starts another runner. The old one's last removals are lost, and each node learns of the new one in its own time. */
  move(rules: Partial<Rules> = {}): void {
    this.rules = { ...this.rules, ...rules };
    this.runner = new Runner(this);
    for (const node of this.nodes)
      node.toRunner.push(this.nowMs + this.random.below(1_500), () => {
        node.runner = this.runner;
      });
  }

  run(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      this.nowMs += STEP_MS;
      for (const node of this.nodes) node.toRunner.run(this.nowMs);
      this.runner.step();
      for (const node of this.nodes) node.fromRunner.run(this.nowMs);
      for (const worker of [...this.workers.values()]) this.work(worker);
    }
  }

  onJob(id: number, token: number, job: PoolJob, follows: number): void {
    const worker = this.workers.get(id);
    if (worker === undefined) return;
    if (token < worker.lastToken) worker.unsentToken = 0;
    worker.lastToken = token;
    if ((follows > 0 && follows <= worker.unsentToken) || this.random.chance(this.busyShare)) {
      worker.unsentToken = token;
      return this.answer(worker, token, OUTCOME.BUSY);
    }
    for (const other of this.workers.values()) {
      const held = [...other.skipped, ...other.waiting.map(one => one.job)];
      assert(other === worker || held.every(({ key }) => key !== job.key), 'one worker holds a key');
    }
    worker.waiting.push({ token, job });
  }

  onDismissed(id: number): void {
    const worker = this.workers.get(id);
    if (worker === undefined) return;
    this.dismissals++;
    this.disconnect(worker);
  }

  onFinished({ seq, previous }: PoolJob, fate: string): void {
    assert(previous === undefined || this.fates.has(previous.seq), 'the queue finishes a key in order');
    assert(fate !== 'acknowledged' || this.done.has(seq), 'a worker has done an acknowledged job');
    if (!this.fates.has(seq)) this.fates.set(seq, fate);
  }

  private work(worker: Worker): void {
    if (this.nowMs % STATUS_EACH_MS === 0) this.reportStatus(worker);
    if (worker.waiting.length === 0 || (worker.spentMs += STEP_MS) < worker.jobMs) return;
    const { token, job } = worker.waiting[0]!;
    const reaction = this.react(job, worker);
    worker.spentMs = reaction === 'hang' ? Number.NEGATIVE_INFINITY : 0;
    if (reaction === 'hang') return;
    if (reaction === 'crash') return this.disconnect(worker);
    worker.waiting.shift();
    if (reaction === 'refuse') return this.answer(worker, token, OUTCOME.REFUSED);
    if (reaction === 'skip') {
      worker.skipped.push(job);
      if (worker.version < 5) this.skippedKeys.add(job.key);
      return;
    }
    const before = job.previous?.seq;
    const isInOrder = before === undefined || this.done.has(before) || this.fates.has(before);
    assert(isInOrder || this.skippedKeys.has(job.key), 'the workers first do the jobs of a key in order');
    this.done.add(job.seq);
    worker.done++;
    this.answer(worker, token, OUTCOME.ACKNOWLEDGED);
  }

  private answer(worker: Worker, token: number, outcome: Outcome): void {
    this.report(worker, { kind: QUEUE_FRAME.OUTCOME, token, outcome, reasonCode: 0x83 });
  }

  private reportStatus(worker: Worker): void {
    const unacknowledged = worker.waiting.length + worker.skipped.length;
    const status = { filter: 'jobs/#', window: 100, unacknowledged, takesFollowers: worker.version < 5 };
    this.report(worker, { kind: QUEUE_FRAME.STATUS, ...status });
  }

  private report({ id, node }: Worker, report: MemberReport): void {
    const { runner } = node;
    node.toRunner.push(this.soon(), () => runner === this.runner && runner.queue.onReport(node, id, report));
  }
}
