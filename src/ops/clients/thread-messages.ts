import type { Question } from '../../clients/questions.js';
import { threadMessage } from '../../control/worker.js';

/** An operator's question to an mqtt thread or a store. */
export const CLIENTS_QUESTION = threadMessage<Question, unknown>('clients-question');
