import { releaseGarbageWhenIdle } from '../src/program/node/process/garbage.js';
import { runStoreWorker } from '../src/program/node/threads/store-worker.js';
import { asTask } from '../src/program/node/threads/task.js';

releaseGarbageWhenIdle();

/** The Piscina task of a store thread, which holds sessions and retained messages. Its input is `StoreWorkerInput`. */
export default asTask(runStoreWorker);
