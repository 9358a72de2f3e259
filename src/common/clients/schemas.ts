/**
 * The schemas of what `Clients` takes and returns. The routes publish them, and clients.ts derives its types from them.
 * Threads import only those types, and so do not load this file.
 */
import { z } from 'zod';
import { missing, model, texts, time, warnings } from '../base/data.js';
import { REQUEST_ITEMS_MAX } from './clients.js';

/** A whole number in a query. */
export const whole = z.coerce.number().int().min(0);

export const preview = {
  payloadBytesMax: whole.optional().describe('Payloads are cut to this length, 256 bytes by default.'),
};

// -- Subscriptions -------------------------------------------------------------------------------------------

export const subscription = model('Subscription', {
  tenant: z.string(),
  clientId: z.string(),
  filter: z.string().describe('The filter as it was subscribed, including any $share/group/ prefix.'),
  group: z.string().optional().describe('The name of the shared group.'),
  qos: z.int(),
  noLocal: z.boolean(),
  retainAsPublished: z.boolean(),
  subscriptionId: z.int().optional(),
  connected: z.boolean(),
  persistent: z.boolean(),
  node: z.string().optional().describe('The node to which the client is connected.'),
  denied: z
    .boolean()
    .optional()
    .describe('True if the connected client may not read the topic of the query.'),
});

export const newSubscription = z.strictObject({
  filter: z.string(),
  qos: z.number().optional(),
  noLocal: z.boolean().optional(),
  retainAsPublished: z.boolean().optional(),
  retainHandling: z.number().optional().describe('A client that is not connected gets no retained messages.'),
});

export const filterResult = z.object({
  filter: z.string(),
  reasonCode: z.int().describe('As in SUBACK or UNSUBACK of MQTT 5. Codes from 0x80 on are refusals.'),
  reason: z.string(),
});

// -- Clients -------------------------------------------------------------------------------------------------

export const traffic = model('ClientTraffic', {
  bytes: z.int(),
  packets: z.int(),
  messages: z.array(z.int()).describe('The PUBLISH packets at QoS 0, 1 and 2.'),
  dropped: z.int().describe('The messages that the broker refused from the client, or did not send to it.'),
});

export const connection = model('Connection', {
  node: z.string(),
  user: z.string().describe('Empty for an anonymous client.'),
  address: z.string(),
  port: z.int().describe("The client's port, or 0 where the transport does not tell."),
  transport: z.enum(['tcp', 'tls', 'ws', 'wss']).describe('A Unix socket counts as tcp, and has no address.'),
  listener: z.string().describe('The name of the listener.'),
  protocolVersion: z.int().describe('3 is MQTT 3.1, 4 is 3.1.1, 5 is 5.'),
  cleanStart: z.boolean(),
  keepAliveSeconds: z.int().describe('The agreed keep-alive, or 0 if there is none.'),
  connectedAtMs: time,
  lastReceivedAtMs: time,
  packetBytesMax: z.int().optional().describe("The client's Maximum Packet Size, if it has set one."),
  willTopic: z.string().optional(),
  inflight: z.int().describe('The messages that were sent to the client and are not acknowledged.'),
  inflightMax: z.int(),
  awaitingRelease: z.int().describe('The QoS 2 messages from the client that wait for its PUBREL.'),
  unsentBytes: z.int().describe('The bytes of output that the client has not read yet.'),
  delayMs: z
    .number()
    .describe('The time for which the oldest unsent or unacknowledged message, or output, has been waiting.'),
  received: traffic.describe('The traffic from the client.'),
  sent: traffic.describe('The traffic to the client.'),
});

export const disconnect = z.object({
  atMs: time,
  by: z
    .enum(['client', 'server', 'network', 'takeover', 'refusal'])
    .describe('`refusal` is a refused CONNECT, and `takeover` another connection with the same client id.'),
  reasonCode: z.int().optional().describe('As in MQTT 5. It is absent if the network ended the connection.'),
  reason: z.string(),
  node: z.string(),
  user: z.string(),
  address: z.string(),
});

/** A connected client, a stored session, or both. */
export const client = model('Client', {
  tenant: z.string(),
  clientId: z.string(),
  connected: z.boolean(),
  persistent: z.boolean().describe('True if the session is stored, and so can outlive its connection.'),
  expirySeconds: z.int().describe('How long the session outlives its connection. 0xFFFFFFFF means for ever.'),
  subscriptionCount: z.int(),
  queuedMessages: z
    .int()
    .describe(
      'The QoS 1 and 2 messages that wait to be sent. For a bridge or a queue, also those in flight.',
    ),
  queuedBytes: z.int().describe('For a stored session, this includes the messages in flight.'),
  queueDropped: z.int().describe('The messages that the full queue has dropped. A restart may reset it.'),
  connection: connection.optional().describe('Absent if there is none, or if its node did not answer.'),
  disconnectedAtMs: time.optional().describe('Present while a stored session has no connection.'),
  expiresAtMs: time.optional().describe('Present with disconnectedAtMs, unless the session never expires.'),
  lastDisconnect: disconnect.optional().describe('Nodes remember only their latest disconnects.'),
});

export const inflightMessage = z.object({
  packetId: z.int(),
  awaiting: z.enum(['PUBACK', 'PUBREC', 'PUBCOMP']),
});

export const clientDetails = client.extend({
  subscriptions: z.array(subscription).describe('The first page of its subscriptions.'),
  inflight: z.array(inflightMessage).describe('The first messages in flight.'),
  missing,
});

export const kickOptions = z.strictObject({
  serverReference: z
    .string()
    .min(1)
    .optional()
    .describe('The address that MQTT 5 clients are told to use instead.'),
  reason: z.string().min(1).optional().describe('The Reason String for MQTT 5 clients.'),
});

export const kicked = model('Kicked', { kicked: z.int(), missing, warnings });

export const sessionPass = z.strictObject({
  from: z.string().min(1).optional().describe('The present owner. Required unless clientIds is given.'),
  to: z.string().min(1).describe('The new owner. User names have no tenant before them.'),
});

export const abandoned = model('AbandonedSessions', { sessions: z.int(), queuedMessages: z.int(), missing });

export const passed = model('Passed', { passed: z.int(), missing });

// -- Messages ------------------------------------------------------------------------------------------------

export const properties = model('MessageProperties', {
  payloadFormatIndicator: z.int().optional(),
  messageExpiryInterval: z
    .int()
    .optional()
    .describe('In seconds. A stored message has the time that remains.'),
  contentType: z.string().optional(),
  responseTopic: z.string().optional(),
  correlationDataBase64: z.string().optional(),
  userProperties: z
    .array(z.tuple([z.string(), z.string()]))
    .max(REQUEST_ITEMS_MAX)
    .meta({ boundsRequestsOnly: true })
    .optional()
    .describe(`A request takes at most ${REQUEST_ITEMS_MAX}. A message from an MQTT client may have more.`),
});

/** A retained or queued message. The publisher is not stored with a message. */
export const message = model('Message', {
  topic: z.string(),
  qos: z.int(),
  retain: z.boolean(),
  isWill: z.boolean().optional().describe('True for a retained will. A queue does not store this.'),
  publishedAtMs: time,
  payloadBytes: z.int().describe('The length of the whole payload. payloadBase64 may be only its beginning.'),
  payloadBase64: z.string(),
  properties,
  omittedUserProperties: z
    .int()
    .optional()
    .describe(`The number of user properties behind the first ${REQUEST_ITEMS_MAX}, which are not shown.`),
});

export const topicLevel = model('TopicLevel', {
  topic: z.string().describe('The whole topic, down to this level.'),
  name: z.string(),
  hasChildren: z.boolean(),
  message: message.optional().describe('The retained message of this very topic.'),
});

/**
 * `no-subscribers` means that no receiver has taken the message. `refused` means that a queue is full, a setting or quota of
 * the tenant forbids it or the store has no majority, and `failed` that a thread or node was lost. Some receivers may have the message in both cases.
 */
export const publishResult = z.enum(['published', 'no-subscribers', 'delayed', 'refused', 'failed']);

// -- Explain -------------------------------------------------------------------------------------------------

export const explanation = z.object({
  verdict: z
    .enum(['yes', 'later', 'maybe', 'no'])
    .describe('`later` means that the message would be queued, and `maybe` that the outcome is open.'),
  reason: z.string().describe('A stable name for the reason, such as no-subscription.'),
  drop: z.string().optional().describe('The name of the drop in events and traces, such as queue_quota.'),
  summary: z.string().describe('The answer in one sentence.'),
  facts: texts.describe('The facts that lead to the answer, one sentence each.'),
  remedy: z.string().optional().describe('A sentence that says what the operator can do.'),
  missing,
});

/** The topic is the one to which the message will be published, and `publishedAtMs` is the time of its arrival. */
export const delayedMessage = model('DelayedMessage', {
  id: z.string(),
  dueAtMs: time,
  clientId: z.string().optional().describe('Absent if the API has published the message.'),
  user: z.string().optional(),
  ...message.shape,
});
