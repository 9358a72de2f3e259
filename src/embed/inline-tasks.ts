import { runMatchWorker } from '../node/threads/match-worker.js';
import { type Embedder, type MqttWorkerInput, runMqttWorker } from '../node/threads/mqtt-worker.js';
import type { StoreWorkerInput } from '../node/threads/store-control.js';
import { runStoreWorker } from '../node/threads/store-worker.js';
import { asTask } from '../node/threads/task.js';
import type { OpenPool, TaskPool } from '../node/threads/threads.js';

/** Runs the node's threads as tasks of this one; with 3 threads, only the one that owns the connections. */
export async function poolsFor(embedder: Embedder, threads: 1 | 3): Promise<OpenPool> {
  const clients = inline((input: MqttWorkerInput) => runMqttWorker(input, embedder));
  if (threads === 1) {
    const pools = { mqtt: clients, match: inline(runMatchWorker), apply: inline(runStoreWorker) };
    return role => pools[role];
  }
  const { openPool } = await import('../node/pool.js');
  return (role, count) => (role === 'mqtt' ? clients : openPool(role, count));
}

function inline<T extends MqttWorkerInput | StoreWorkerInput>(run: (input: T) => Promise<void>): TaskPool {
  const task = asTask(run);
  return {
    run: async input => {
      try {
        return await task(input as T);
      } catch (error) {
        // A broken invariant: in one thread there is nobody who could go on without it.
        setImmediate(() => {
          throw error;
        });
        throw error;
      }
    },
    destroy: async () => undefined,
  };
}
