import type { ClientEvent } from '../../contract/events.js';
import { threadMessage } from '../../control/worker.js';

/** A worker reports its events with this. The main thread hands those of the stores to an mqtt thread, for `$SYS`. */
export const CLIENT_EVENTS = threadMessage<readonly ClientEvent[]>('client-events');
