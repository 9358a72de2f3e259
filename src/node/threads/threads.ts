import { setTimeout as sleep } from 'node:timers/promises';
import { MessageChannel, type MessagePort } from 'node:worker_threads';
import type { Log } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import { CounterBlock } from '../../base/metrics.js';
import { SOLE_THREAD } from '../../contract/hosts.js';
import type { MqttControl, MqttReport } from './mqtt-worker.js';
import type { StoreControl, StoreReport } from './store-control.js';
import type { TaskEnd } from './task.js';

export type Role = 'mqtt' | 'match' | 'apply';
type Control = MqttControl | StoreControl;
export type Report = MqttReport | StoreReport;

/**
 * For a thread to be ready. Stores read all of their files before they open them, which takes minutes for some hundred
 * gigabytes; one that waits for a lock instead is found sooner (watchdog.ts).
 */
const START_MS_MAX: Readonly<Record<Role, number>> = { mqtt: 60_000, match: 1_800_000, apply: 1_800_000 };

/** What runs the tasks of one role: worker threads (node/pool.ts), or the thread of a program that has the broker within itself. */
export interface TaskPool {
  run(
    input: object,
    options: { readonly transferList: MessagePort[]; readonly signal: AbortSignal },
  ): Promise<TaskEnd>;
  destroy(): Promise<void>;
}

export type OpenPool = (role: Role, count: number) => TaskPool;

/** One worker thread of the node, through all its lives. */
export class Thread {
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
  /** Takes the reports that nobody waits for. */
  onReport: (report: Report) => void = () => undefined;

  /** Whether there is anything for it to do: there may be more threads than a role has work for. */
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

  /** How links to threads of other nodes know it; undefined for one that has none. */
  get linkedAs(): number | undefined {
    if (this.role === 'mqtt') return this.index;
    if (!this.hasWork) return undefined;
    return this.role === 'match' ? SOLE_THREAD.MATCH : SOLE_THREAD.STORE - this.index;
  }

  /**
   * Starts (again); `input` is the worker's, without its port. Resolves when it says `ready`; one that does not within
   * `timeoutMs` is ended.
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

  /** How this life ends; rejects when the thread broke. */
  get ended(): Promise<TaskEnd> {
    return this.running ?? Promise.resolve({ kind: 'stopped' });
  }

  send(control: Control): void {
    this.port?.postMessage(control);
  }

  /** The next report of this kind, or of one of these kinds. */
  next<K extends Report['kind']>(...kinds: K[]): Promise<Extract<Report, { kind: K }>> {
    const { port } = this;
    if (port === undefined) return Promise.reject(new Error(`thread ${this.name} is not running`));
    return new Promise(resolve => {
      // Several reports may come in one breath, so nothing is awaited between them.
      const look = (report: Report) => {
        if (!(kinds as string[]).includes(report.kind)) return;
        port.off('message', look);
        resolve(report as Extract<Report, { kind: K }>);
      };
      port.on('message', look);
    });
  }

  /** One that has not ended within `timeoutMs` is ended, and the log says so. */
  async stop(timeoutMs: number): Promise<void> {
    this.send({ kind: 'stop' });
    const ended = this.ended.catch(() => undefined);
    if (!(await isDoneWithin(ended, timeoutMs))) {
      this.log.error({ thread: this.name, timeoutMs }, 'a thread does not stop in time and is ended');
      this.incarnation.abort();
    }
    this.port?.close();
    this.port = undefined;
  }

  /** The thread died: what belongs to this life goes. */
  bury(): void {
    this.port?.close();
    this.port = undefined;
  }
}

/** Has `shards` send their clients away, and waits for what those have under way. */
export async function sendClientsAway(shards: readonly Thread[], timeoutMs: number): Promise<void> {
  const late = sleep(timeoutMs, undefined, { ref: false });
  // One that is dead, or dies now, has nothing to drain.
  const drained = shards.map(shard =>
    Promise.race([shard.next('drained'), shard.ended, late]).catch(() => undefined),
  );
  for (const shard of shards) shard.send({ kind: 'drain' });
  await Promise.all(drained);
}

/** False if the time is over first; rejects as `work` does. */
async function isDoneWithin(work: Promise<unknown>, timeoutMs: number): Promise<boolean> {
  const patience = new AbortController();
  const tooLong = sleep(timeoutMs, false, { signal: patience.signal }).catch(() => false);
  try {
    return await Promise.race([work.then(() => true), tooLong]);
  } finally {
    patience.abort();
  }
}

/** Why it does not start. */
export function errorOf(end: TaskEnd, name: string): Error {
  return end.kind === 'failed'
    ? new ShoalError(end.code, end.message)
    : new Error(`thread ${name} ended before the node was ready`);
}
