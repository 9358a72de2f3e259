import { releaseGarbageWhenIdle } from '../src/program/node/process/garbage.js';
import { runMatchWorker } from '../src/program/node/threads/match-worker.js';
import { asTask } from '../src/program/node/threads/task.js';

releaseGarbageWhenIdle();

/** The Piscina task of the match thread, which finds the subscribers of topics. Its input is `StoreWorkerInput`. */
export default asTask(runMatchWorker);
