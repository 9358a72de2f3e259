import type { Transferable } from 'node:worker_threads';
import type { Piscina } from 'piscina';

/** A Piscina pool. Piscina derives the type of `transferList` from the wrong overload of `postMessage`, which this corrects. */
export interface Pool<Task = unknown, Result = never> extends Piscina<Task, Result> {
  run(task: Task, options?: { transferList?: Transferable[]; signal?: AbortSignal }): Promise<Result>;
  run(...parameters: Parameters<Piscina<Task, Result>['run']>): Promise<Result>;
}
