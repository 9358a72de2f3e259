import { runMatchWorker } from '../node/threads/match-worker.js';
import { type Embedder, type MqttWorkerInput, runMqttWorker } from '../node/threads/mqtt-worker.js';
import type { StoreWorkerInput } from '../node/threads/store-control.js';
import { runStoreWorker } from '../node/threads/store-worker.js';
import type { OpenPool, TaskPool } from '../node/threads/task.js';
import { asTask } from '../node/threads/task.js';

/** Runs the node's workers as tasks of this thread. With 3 threads, only the mqtt worker runs here. */
export async function poolsFor(embedder: Embedder, threads: 1 | 3): Promise<OpenPool> {
  const clients = inline((input: MqttWorkerInput) => runMqttWorker(input, embedder));
  if (threads === 1) {
    const pools = { mqtt: clients, match: inline(runMatchWorker), apply: inline(runStoreWorker) };
    return role => pools[role];
  }
  const { openPool } = await import('../node/pool.js');
  return (role, ...rest) => (role === 'mqtt' ? clients : openPool(role, ...rest));
}

function inline<T extends MqttWorkerInput | StoreWorkerInput>(run: (input: T) => Promise<void>): TaskPool {
  const task = asTask(run);
  return {
    run: async input => {
      try {
        return await task(input as T);
      } catch (error) {
        // An invariant is broken. The error is rethrown as uncaught, because no other thread could restart the worker.
        setImmediate(() => {
          throw error;
        });
        throw error;
      }
    },
    destroy: async () => undefined,
  };
}
