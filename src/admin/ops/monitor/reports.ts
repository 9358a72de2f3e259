/** The reports of the monitoring routes. */
import { z } from 'zod';
import { type Data, missing, model, texts, time } from '../../../common/base/data.js';
import { eachStatistic } from './meter.js';

/** The figures of one node, or their sums. Rates are per second, over the last few seconds. */
const statisticsSchema = z.object({
  connections: z.number(),
  subscriptions: z.number(),
  messagesReceivedRate: z.number(),
  messagesSentRate: z.number(),
  messagesDroppedRate: z.number().describe('A message without any subscriber does not count.'),
  bytesReceivedRate: z.number(),
  bytesSentRate: z.number(),
});
export type Statistics = Data<typeof statisticsSchema>;

const listenerSchema = model('Listener', {
  name: z.string(),
  kind: z.string(),
  port: z.int(),
  path: z.string().optional().describe('The path of a WebSocket listener.'),
  details: model('ListenerDetails', {
    host: z.string().describe('The bound address, or the file of a Unix socket.'),
    tenant: z.string().optional(),
    connections: z.int(),
    connectionsMax: z.int().optional(),
    refused: z.int().describe('The connections above the limit of the listener or of the node.'),
    logins: texts.describe('The kinds of its sources of logins.'),
    rights: texts.describe('The kinds of its sources of access rules.'),
    anonymous: z.boolean(),
  })
    .optional()
    .describe('A listener that a reload has just removed has none.'),
});

const nodeSchema = model('NodeFigures', {
  ...statisticsSchema.shape,
  name: z.string(),
  isSelf: z.boolean(),
  version: z.string(),
  uptimeMs: z.number(),
  utilization: z.number().describe('The share of time for which the busiest thread works, from 0 to 1.'),
  residentBytes: z.number(),
  listeners: z.array(listenerSchema),
});
export type NodeStatistics = Data<typeof nodeSchema>;

const bucketBound = z.number().nullable().describe('The upper bound of its bucket, or null beyond the last.');
const latency = model('Latency', { medianMs: bucketBound, p99Ms: bucketBound });
export type Latency = Data<typeof latency>;

/** Stored things are counted once, however many replicas they have. */
const total = model('TotalFigures', {
  ...statisticsSchema.shape,
  offlineSessions: z.number(),
  queuedMessages: z.number(),
  retainedMessages: z.number(),
  dropped: z.record(z.string(), z.int()).describe('The dropped messages since the nodes started, by reason.'),
  acknowledgementLatency: latency
    .optional()
    .describe('From a PUBLISH to its acknowledgement, in the last minute.'),
  deliveryLatency: latency
    .optional()
    .describe("From a PUBLISH to a subscriber's connection, in the last minute."),
});

export const statsSchema = model('Stats', { atMs: time, total, nodes: z.array(nodeSchema), missing });
export type StatsReport = Data<typeof statsSchema>;

export const historySchema = model('History', {
  atMs: z.array(time).describe('The beginning of each step.'),
  series: z
    .object(eachStatistic(() => z.array(z.number().nullable())))
    .describe('A value is null where no node has a sample.'),
  missing,
});
export type HistoryReport = Data<typeof historySchema>;
