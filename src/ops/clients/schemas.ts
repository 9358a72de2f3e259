/** The schemas that the routes for clients and messages share. They describe the types of clients/clients.ts. */
import { z } from 'zod';
import { ClientsError, PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX } from '../../clients/clients.js';
import { type Answer, type Refusal, refusal } from '../../control/answer.js';

const STATUS_OF = { invalid: 400, 'not-found': 404, conflict: 409, unavailable: 503 } as const;

/** Answers with the result of a request to `Clients`, or with the refusal for its failure. */
export function answered<T>(request: Promise<T>): Promise<Answer<NoInfer<T>>> {
  return request.then(body => ({ status: 200, body }), refusalFor);
}

export function refusalFor(error: unknown): Refusal {
  if (error instanceof ClientsError) return refusal(STATUS_OF[error.kind], error.message);
  throw error;
}

/** A whole number in a query. */
export const whole = z.coerce.number().int().min(0);

export const paging = {
  limit: whole
    .min(1)
    .max(PAGE_ITEMS_MAX)
    .optional()
    .describe(`The most items, ${PAGE_ITEMS_DEFAULT} by default.`),
  cursor: z.string().optional().describe('The cursor of the previous page.'),
};

export const preview = {
  payloadBytesMax: whole.optional().describe('Payloads are cut to this length, 256 bytes by default.'),
};

export const missing = z.array(z.string()).describe('The nodes that did not answer.');

export function pageOf<Item extends z.ZodType>(item: Item) {
  const cursor = z
    .string()
    .optional()
    .describe('Continues the list, even after a short page. It is absent at the end.');
  return z.object({ items: z.array(item), cursor, missing });
}

const time = z.number().describe('Milliseconds since 1970.');

const traffic = z.object({
  bytes: z.number(),
  packets: z.number(),
  messages: z.array(z.number()).describe('The PUBLISH packets at QoS 0, 1 and 2.'),
  dropped: z.number(),
});

const connection = z.object({
  node: z.string(),
  user: z.string(),
  address: z.string(),
  port: z.number(),
  transport: z.enum(['tcp', 'tls', 'ws', 'wss']),
  listener: z.string().describe('The name of the listener.'),
  protocolVersion: z.number().describe('3 is MQTT 3.1, 4 is 3.1.1, 5 is 5.'),
  cleanStart: z.boolean(),
  keepAliveSeconds: z.number(),
  connectedAtMs: time,
  lastReceivedAtMs: time,
  packetBytesMax: z.number().optional(),
  willTopic: z.string().optional(),
  inflight: z.number(),
  inflightMax: z.number(),
  awaitingRelease: z.number().describe('The QoS 2 messages from the client that wait for its PUBREL.'),
  unsentBytes: z.number(),
  delayMs: z.number().describe('The time for which the oldest unsent message or output has been waiting.'),
  received: traffic.describe('The traffic from the client.'),
  sent: traffic.describe('The traffic to the client.'),
});

export const client = z.object({
  tenant: z.string(),
  clientId: z.string(),
  connected: z.boolean(),
  persistent: z.boolean(),
  expirySeconds: z.number(),
  subscriptionCount: z.number(),
  queuedMessages: z.number(),
  queuedBytes: z.number(),
  queueDropped: z.number(),
  connection: connection.optional(),
  disconnectedAtMs: time.optional(),
  expiresAtMs: time.optional(),
  lastDisconnect: z
    .object({
      atMs: time,
      by: z.enum(['client', 'server', 'network', 'takeover', 'refusal']),
      reasonCode: z.number().optional(),
      reason: z.string(),
      node: z.string(),
      user: z.string(),
      address: z.string(),
    })
    .optional(),
});

export const subscription = z.object({
  tenant: z.string(),
  clientId: z.string(),
  filter: z.string(),
  group: z.string().optional(),
  qos: z.number(),
  noLocal: z.boolean(),
  retainAsPublished: z.boolean(),
  subscriptionId: z.number().optional(),
  connected: z.boolean(),
  persistent: z.boolean(),
  node: z.string().optional(),
  denied: z.boolean().optional().describe('True if the client may not read the topic of the query.'),
});

export const properties = z.strictObject({
  payloadFormatIndicator: z.number().optional(),
  messageExpiryInterval: z.number().optional().describe('In seconds.'),
  contentType: z.string().optional(),
  responseTopic: z.string().optional(),
  correlationDataBase64: z.string().optional(),
  userProperties: z.array(z.tuple([z.string(), z.string()])).optional(),
});

export const message = z.object({
  topic: z.string(),
  qos: z.number(),
  retain: z.boolean(),
  publishedAtMs: time,
  payloadBytes: z.number().describe('The length of the whole payload.'),
  payloadBase64: z.string(),
  properties,
});
