import { TIMINGS } from '../base/timings.js';
import { defineService, opaque, pipeline } from '../rpc/service.js';

/**
 * Carries batches of messages between hosts (messages.ts). Each host serves under its host id, and announces the newest
 * batch version that it reads in the attribute `level`. The RPC layer never resends a batch: links.ts numbers and
 * resends them.
 */
export const dictService = defineService('session-dict', {
  notes: pipeline({ request: opaque, response: opaque, balance: 'direct', deadlineMs: TIMINGS.claimWaitMs }),
});
