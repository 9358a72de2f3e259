/** The schemas that the routes for clients and messages share. They describe the types of clients/clients.ts. */
import { z } from 'zod';
import { model, time } from '../../base/data.js';

/** A whole number in a query. */
export const whole = z.coerce.number().int().min(0);

export const preview = {
  payloadBytesMax: whole.optional().describe('Payloads are cut to this length, 256 bytes by default.'),
};

const traffic = model('ClientTraffic', {
  bytes: z.int(),
  packets: z.int(),
  messages: z.array(z.int()).describe('The PUBLISH packets at QoS 0, 1 and 2.'),
  dropped: z.int(),
});

const connection = model('Connection', {
  node: z.string(),
  user: z.string(),
  address: z.string(),
  port: z.int(),
  transport: z.enum(['tcp', 'tls', 'ws', 'wss']),
  listener: z.string().describe('The name of the listener.'),
  protocolVersion: z.int().describe('3 is MQTT 3.1, 4 is 3.1.1, 5 is 5.'),
  cleanStart: z.boolean(),
  keepAliveSeconds: z.int(),
  connectedAtMs: time,
  lastReceivedAtMs: time,
  packetBytesMax: z.int().optional(),
  willTopic: z.string().optional(),
  inflight: z.int(),
  inflightMax: z.int(),
  awaitingRelease: z.int().describe('The QoS 2 messages from the client that wait for its PUBREL.'),
  unsentBytes: z.int(),
  delayMs: z.number().describe('The time for which the oldest unsent message or output has been waiting.'),
  received: traffic.describe('The traffic from the client.'),
  sent: traffic.describe('The traffic to the client.'),
});

export const client = model('Client', {
  tenant: z.string(),
  clientId: z.string(),
  connected: z.boolean(),
  persistent: z.boolean(),
  expirySeconds: z.int(),
  subscriptionCount: z.int(),
  queuedMessages: z.int(),
  queuedBytes: z.int(),
  queueDropped: z.int(),
  connection: connection.optional(),
  disconnectedAtMs: time.optional(),
  expiresAtMs: time.optional(),
  lastDisconnect: z
    .object({
      atMs: time,
      by: z.enum(['client', 'server', 'network', 'takeover', 'refusal']),
      reasonCode: z.int().optional(),
      reason: z.string(),
      node: z.string(),
      user: z.string(),
      address: z.string(),
    })
    .optional(),
});

export const subscription = model('Subscription', {
  tenant: z.string(),
  clientId: z.string(),
  filter: z.string(),
  group: z.string().optional(),
  qos: z.int(),
  noLocal: z.boolean(),
  retainAsPublished: z.boolean(),
  subscriptionId: z.int().optional(),
  connected: z.boolean(),
  persistent: z.boolean(),
  node: z.string().optional(),
  denied: z.boolean().optional().describe('True if the client may not read the topic of the query.'),
});

export const properties = model('MessageProperties', {
  payloadFormatIndicator: z.int().optional(),
  messageExpiryInterval: z.int().optional().describe('In seconds.'),
  contentType: z.string().optional(),
  responseTopic: z.string().optional(),
  correlationDataBase64: z.string().optional(),
  userProperties: z.array(z.tuple([z.string(), z.string()])).optional(),
});

export const message = model('Message', {
  topic: z.string(),
  qos: z.int(),
  retain: z.boolean(),
  publishedAtMs: time,
  payloadBytes: z.int().describe('The length of the whole payload.'),
  payloadBase64: z.string(),
  properties,
});
