import { runMatchWorker } from '../src/node/threads/match-worker.js';
import { asTask } from '../src/node/threads/task.js';

/** The thread that knows who receives what, as a Piscina task: ends when it is told to stop. Input: `StoreWorkerInput`. */
export default asTask(runMatchWorker);
