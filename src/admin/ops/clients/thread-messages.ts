import type { ThreadRequest } from '../../../common/clients/requests.js';
import { threadMessage } from '../../control/worker.js';

/** An operator's question to an mqtt thread or a store. */
export const CLIENTS_REQUEST = threadMessage<ThreadRequest, unknown>('clients-question');
