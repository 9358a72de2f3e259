import { workerData } from 'piscina';
import { unpinThread } from '../src/common/rings/io/pin.js';
import { runSinkTask } from '../src/integrations/sink/io/targets.js';

// A thread inherits the CPU of the mqtt thread that starts it, and would compete with that thread alone.
if (workerData.isPinned) unpinThread();

/** The Piscina task of a sink thread, which writes one batch to Kafka, PostgreSQL or an HTTP server. */
export default runSinkTask;
