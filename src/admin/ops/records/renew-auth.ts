import { RecordsGate } from '../../../broker/mqtt/auth/records-gate.js';
import type { ThreadContext } from '../../control/worker.js';

/**
 * Opens a thread's hooks again after a change of the records, and admits nobody meanwhile. The gate closes before this
 * returns, and so before the thread can learn that its records are current.
 */
export async function renewAuthBehindGate(context: ThreadContext): Promise<void> {
  const gate = (context.shard.server.records.gate ??= RecordsGate.standalone());
  gate.hold();
  await context.renewAuth();
  gate.release();
}
