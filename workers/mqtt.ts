import { runMqttWorker } from '../src/node/threads/mqtt-worker.js';
import { asTask } from '../src/node/threads/task.js';

/** A thread that owns connections, as a Piscina task: ends when it is told to stop. Input: `MqttWorkerInput`. */
export default asTask(runMqttWorker);
