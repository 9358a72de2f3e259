/** The input and the results of a chain's trial. The mqtt threads import only the types. */
import { z } from 'zod';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';

export const trialClient = z.strictObject({
  clientId: z.string().default('test'),
  username: z.string().optional(),
  password: z.string().optional(),
  topic: z
    .string()
    .refine(text => parseFilter(text, PROTOCOL_TOPIC_LIMITS).kind === 'plain', 'must be a topic or a filter')
    .optional()
    .describe('A topic or filter for which the rights are tried too.'),
});
export type TrialClient = z.output<typeof trialClient>;

export const clientCounts = z.object({
  connected: z.int(),
  disconnected: z.int().describe('The connected clients that would have to log in again.'),
  refused: z.int().describe('Those of them that the chain refuses whatever their password.'),
});
export type ClientCounts = z.output<typeof clientCounts>;

export const subscriptionCounts = z.object({
  checked: z.int(),
  denied: z.int().describe('Those of them that the chain does not allow as a whole.'),
  queuedMessages: z.int().describe('The messages that wait in memory for the clients of those.'),
  publishers: z.int().optional().describe('The clients that could no longer publish to their last topic.'),
  unchecked: z.int().describe('The further ones for which no answer came in time.'),
});
export type SubscriptionCounts = z.output<typeof subscriptionCounts>;

export const verdict = z.object({
  action: z.enum(['connect', 'publish', 'subscribe']),
  isAllowed: z.boolean(),
  reason: z.string(),
});
export type Verdict = z.output<typeof verdict>;
