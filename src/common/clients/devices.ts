/** The answers to an operator's questions about devices (ops/devices/feature.ts). */
import { z } from 'zod';
import { type Data, missing, model, texts, time, warnings } from '../base/data.js';

const deviceConnection = model('DeviceConnection', {
  node: z.string(),
  user: z.string(),
  address: z.string(),
  port: z.int(),
  connectedAtMs: time,
  endedAtMs: time
    .optional()
    .describe('This and the following fields are absent while the connection is open.'),
  by: z.enum(['client', 'server', 'network', 'takeover']).optional(),
  reasonCode: z.int().optional().describe('As in MQTT 5.'),
  reason: z.string().optional(),
});

/** Older traffic counts less and less, so that each figure is that of about the last five minutes. */
const recentTraffic = model('RecentTraffic', {
  messagesIn: z.number().describe('The messages from the client in about the last five minutes.'),
  bytesIn: z.number(),
  messagesOut: z.number(),
  bytesOut: z.number(),
});

const expectation = model('DeviceExpectation', {
  source: z.enum(['rule', 'estimate']),
  prefix: z.string().optional().describe('The prefix of the rule.'),
  periodSeconds: z.int().describe('The longest time that the device may go without publishing.'),
  dueAtMs: time.describe('The device is overdue after this time, which includes any grace period.'),
  status: z
    .enum(['on-time', 'overdue', 'grace', 'unknown', 'folded'])
    .describe(
      "A late device is in `grace` until it has had one period to return after the broker's downtime. It is `unknown` if it may have published to a missing node. Changing ids may be several devices, so they are `folded` instead of `on-time`.",
    ),
});

const device = model('Device', {
  tenant: z.string(),
  clientId: z.string(),
  state: z
    .enum(['connected', 'lost', 'sent-away', 'disconnected', 'unknown'])
    .describe(
      'A `lost` device has left without a DISCONNECT. A stop, a drain or a kick leaves it `sent-away`. It is `unknown` if it may be connected to a missing node.',
    ),
  lastPublishAtMs: time
    .optional()
    .describe('It is absent if no PUBLISH is on record. Refused ones do not count.'),
  expected: expectation
    .optional()
    .describe('It is absent if the device is exempt, or has neither a rule nor an estimate.'),
  exemptBy: z.string().optional().describe('The prefix of the rule that exempts the device.'),
  folded: model('FoldedIds', { ids: z.int(), prefix: z.string() })
    .optional()
    .describe('The number and the common beginning of the changing ids that this item stands for.'),
  possiblyReplacedBy: z
    .string()
    .optional()
    .describe('A later client id of the same look, user and address, which may be the same device.'),
  reconnects: z.int().describe('The connects after a loss or a takeover, in about the last hour.'),
  sharedBy: texts.optional().describe('The addresses of the devices that appear to share this client id.'),
  traffic: recentTraffic,
  connections: z.array(deviceConnection).describe('The last connections to any node, newest first.'),
});

const coverage = {
  recordedSinceMs: time.describe('The records of all answering nodes reach back to this time.'),
  missing,
  warnings,
};

export const deviceHistory = model('DeviceHistory', { ...device.shape, ...coverage });

export const deviceRanking = model('DeviceRanking', {
  items: z.array(device),
  total: z.int().describe('The length of the whole ranking.'),
  counts: model('DeviceCounts', {
    overdue: z.int().describe('The devices that have not published for longer than expected.'),
    overdueByEstimate: z.int().describe('The overdue devices that have no rule.'),
    possiblyOverdue: z.int().describe('The late devices that may have published to a missing node.'),
    inGrace: z.int().describe("The late devices that may still return after the broker's downtime."),
    changingIds: z
      .int()
      .describe('The client ids that are taken for changing ids. The view `changing-ids` lists them.'),
    possiblyReplaced: z
      .int()
      .describe('The client ids that have `possiblyReplacedBy`. Each counts as a device.'),
    overduePossiblyReplaced: z.int().describe('Those of them that are overdue.'),
    recorded: z.int().describe('The client ids that have a past connection on record.'),
    recordedConnected: z.int().describe('The recorded client ids that are connected.'),
    gone: z.int().describe('The devices that have left, and are connected to no answering node.'),
    lost: z.int().describe('The gone devices without a DISCONNECT, apart from ids that look random.'),
    silent: z.int().describe('The connected devices whose last PUBLISH is older than `silentSeconds`.'),
    neverPublished: z.int(),
    reconnecting: z.int().describe('The devices with three or more `reconnects`.'),
  }),
  recordedTenants: texts.optional().describe('With a `prefix`, the tenants of the recorded client ids.'),
  traffic: recentTraffic,
  ...coverage,
});

export type DeviceConnection = Data<typeof deviceConnection>;
export type Expectation = Data<typeof expectation>;
export type Device = Data<typeof device>;
export type DeviceHistory = Data<typeof deviceHistory>;
export type DeviceRanking = Data<typeof deviceRanking>;
