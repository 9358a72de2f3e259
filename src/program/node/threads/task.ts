import type { MessagePort } from 'node:worker_threads';
import type { WorkerThread } from '../../../admin/control/threads.js';
import { type ErrorCode, ShoalError } from '../../../common/base/errors.js';

/**
 * The outcome of a thread's task. A coded error crosses threads as plain data, because cloning an Error loses its code.
 */
export type TaskEnd =
  | { readonly kind: 'stopped' }
  | { readonly kind: 'failed'; readonly code: ErrorCode; readonly message: string };

export type Role = WorkerThread['role'];

/**
 * Runs the tasks of one role, in worker threads (node/pool.ts) or in the thread of a program that embeds the broker.
 */
export interface TaskPool {
  run(
    input: object,
    options: { readonly transferList: MessagePort[]; readonly signal: AbortSignal },
  ): Promise<TaskEnd>;
  destroy(): Promise<void>;
}

export type OpenPool = (role: Role, count: number, memoryBytes: number) => TaskPool;

/** Makes a Piscina task of a function that runs a thread until it is told to stop. */
export function asTask<T>(run: (input: T) => Promise<void>): (input: T) => Promise<TaskEnd> {
  return async input => {
    try {
      await run(input);
      return { kind: 'stopped' };
    } catch (error) {
      if (!(error instanceof ShoalError)) throw error;
      return { kind: 'failed', code: error.code, message: error.message };
    }
  };
}
