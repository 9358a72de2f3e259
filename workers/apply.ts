import { runStoreWorker } from '../src/node/threads/store-worker.js';
import { asTask } from '../src/node/threads/task.js';

/** A thread that owns sessions and retained messages, as a Piscina task: ends when it is told to stop. Input: `StoreWorkerInput`. */
export default asTask(runStoreWorker);
