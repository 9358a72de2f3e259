import { releaseGarbageWhenIdle } from '../src/node/process/garbage.js';
import { runMqttWorker } from '../src/node/threads/mqtt-worker.js';
import { asTask } from '../src/node/threads/task.js';

releaseGarbageWhenIdle();

/** The Piscina task of an mqtt thread, which owns client connections. Its input is `MqttWorkerInput`. */
export default asTask(runMqttWorker);
