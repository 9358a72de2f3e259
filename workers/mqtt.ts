import { releaseGarbageWhenIdle } from '../src/program/node/process/garbage.js';
import { runMqttWorker } from '../src/program/node/threads/mqtt-worker.js';
import { asTask } from '../src/program/node/threads/task.js';

releaseGarbageWhenIdle();

/** The Piscina task of an mqtt thread, which owns client connections. Its input is `MqttWorkerInput`. */
export default asTask(runMqttWorker);
