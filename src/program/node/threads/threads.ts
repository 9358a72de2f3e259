import { MessageChannel, type MessagePort } from 'node:worker_threads';
import type { WorkerThread } from '../../../admin/control/threads.js';
import type { Log } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import { within } from '../../../common/base/io/timeout.js';
import { CounterBlock } from '../../../common/base/metrics.js';
import { SOLE_THREAD } from '../../../common/contract/hosts.js';
import type { StopPlan } from '../../../common/contract/stop.js';
import type { MqttControl, MqttReport } from './mqtt-worker.js';
import type { LimitsControl, StoreControl, StoreReport } from './store-control.js';
import type { Role, TaskEnd, TaskPool } from './task.js';

type Control = MqttControl | StoreControl | LimitsControl;
export type Report = MqttReport | StoreReport;

/**
 * How long a thread may take to become ready. Stores read all their files before opening them, which takes minutes for
 * some hundred gigabytes. The watchdog (watchdog.ts) finds a thread that waits for a lock much sooner.
 */
const START_MS_MAX: Readonly<Record<Role, number>> = { mqtt: 60_000, match: 1_800_000, apply: 1_800_000 };

/** The main thread's handle on one worker thread. The handle survives restarts of the thread. */
export class Thread implements WorkerThread {
  readonly role: Role;
  readonly index: number;
  /** Mesh index. */
  readonly peer: number;
  readonly name: string;
  readonly block = new CounterBlock();
  private readonly pool: TaskPool;
  private readonly log: Log;
  private port: MessagePort | undefined;
  private running: Promise<TaskEnd> | undefined;
  private incarnation = new AbortController();
  /** Receives every report of the thread except log lines. */
  onReport: (report: Report) => void = () => undefined;

  /** False for a surplus thread: the configuration may ask for more threads than a role can use. */
  readonly hasWork: boolean;

  constructor(role: Role, index: number, peer: number, pool: TaskPool, log: Log, hasWork = true) {
    this.hasWork = hasWork;
    this.role = role;
    this.index = index;
    this.peer = peer;
    this.name = `${role}-${index}`;
    this.pool = pool;
    this.log = log;
  }

  /** The number by which links between nodes address this thread, or undefined if it has no links. */
  get linkedAs(): number | undefined {
    if (this.role === 'mqtt') return this.index;
    if (!this.hasWork) return undefined;
    return this.role === 'apply' ? SOLE_THREAD.STORE - this.index : SOLE_THREAD.MATCH;
  }

  /**
   * Starts or restarts the thread with `input`, to which the control port is added. Resolves when the thread reports
   * `ready`. A thread that is not ready within `timeoutMs` is terminated.
   */
  async start(input: object, timeoutMs = START_MS_MAX[this.role]): Promise<void> {
    const { port1, port2 } = new MessageChannel();
    this.port = port1;
    this.block.values.fill(0);
    port1.on('message', (report: Report) => {
      if (report.kind === 'log') this.log[report.level](report.fields, report.message);
      else this.onReport(report);
    });
    const whole = { ...input, metrics: this.block.memory, port: port2 };
    this.incarnation = new AbortController();
    this.running = this.pool.run(whole, { transferList: [port2], signal: this.incarnation.signal });
    const failed = this.running.then(end => {
      throw errorOf(end, this.name);
    });
    failed.catch(() => undefined);
    const ready = Promise.race([this.next('ready'), failed]);
    if (await isDoneWithin(ready, timeoutMs)) return;
    this.incarnation.abort();
    throw new Error(`thread ${this.name} was not ready within ${timeoutMs} ms`);
  }

  /** Resolves when the current incarnation ends, and rejects if it crashes. */
  get ended(): Promise<TaskEnd> {
    return this.running ?? Promise.resolve({ kind: 'stopped' });
  }

  send(control: Control): void {
    this.port?.postMessage(control);
  }

  /** Resolves with the next report of one of these kinds. */
  next<K extends Report['kind']>(...kinds: K[]): Promise<Extract<Report, { kind: K }>> {
    const { port } = this;
    if (port === undefined) return Promise.reject(new Error(`thread ${this.name} is not running`));
    return new Promise(resolve => {
      // Several reports may arrive in one turn, so the listener filters them synchronously.
      const onMessage = (report: Report) => {
        if (!(kinds as string[]).includes(report.kind)) return;
        port.off('message', onMessage);
        resolve(report as Extract<Report, { kind: K }>);
      };
      port.on('message', onMessage);
    });
  }

  /** Stops the thread. If it has not ended within `timeoutMs`, it is terminated and an error is logged. */
  async stop(timeoutMs: number, leftMs = timeoutMs): Promise<void> {
    this.send({ kind: 'stop', leftMs });
    const ended = this.ended.catch(() => undefined);
    if (!(await isDoneWithin(ended, timeoutMs))) {
      this.log.error({ thread: this.name, timeoutMs }, 'a thread does not stop in time and is ended');
      this.incarnation.abort();
    }
    this.port?.close();
    this.port = undefined;
  }

  /** Closes the control port of a thread that has died. */
  closePort(): void {
    this.port?.close();
    this.port = undefined;
  }
}

/** Tells `shards` to disconnect their clients, and waits for their pending work. */
export async function sendClientsAway(
  shards: readonly Thread[],
  plan: StopPlan,
  timeoutMs: number,
): Promise<void> {
  // A thread that is dead or dies now has nothing to drain.
  const drained = shards.map(shard =>
    within(timeoutMs, Promise.race([shard.next('drained'), shard.ended])).catch(() => undefined),
  );
  for (const shard of shards) shard.send({ kind: 'drain', plan, timeoutMs });
  await Promise.all(drained);
}

/** Returns whether `work` finishes within the time-out. Rejects if `work` does. */
function isDoneWithin(work: Promise<unknown>, timeoutMs: number): Promise<boolean> {
  return within(
    timeoutMs,
    work.then(() => true),
    false,
  );
}

/** Returns the error for a thread that ended before the node was ready. */
export function errorOf(end: TaskEnd, name: string): Error {
  return end.kind === 'failed'
    ? new ShoalError(end.code, end.message)
    : new Error(`thread ${name} ended before the node was ready`);
}
