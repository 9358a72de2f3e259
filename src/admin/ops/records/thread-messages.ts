import { threadMessage } from '../../control/worker.js';

/**
 * Ends the clients of these listeners, because a stored chain that the node does not know applies to them.
 */
export const END_UNCHECKED_CLIENTS = threadMessage<readonly string[]>('end-unchecked-clients');
/** Tells a store whether messages may wait for a majority beyond their time-out. */
export const MESSAGES_MAY_WAIT = threadMessage<boolean>('messages-may-wait');
