import { z } from 'zod';
import { type Data, missing, model, time, warnings } from '../base/data.js';

/** The recent refusals, as threads, nodes and the API report them. */

export const refusalKind = z.enum(['connection', 'subscription', 'message']);
export type RefusalKind = Data<typeof refusalKind>;

export const refusalFilter = z.object({
  tenant: z.string().optional(),
  /** True if the caller may see the clients that were refused before their tenant was known. */
  seesAllTenants: z.boolean(),
  kind: refusalKind.optional(),
  contains: z.string().optional(),
});
export type RefusalFilter = Data<typeof refusalFilter>;

const client = {
  clientId: z.string().describe('Empty if the client has sent none. Long texts are cut.'),
  user: z.string().describe('Without a tenant, this is only the name that the client has claimed.'),
  address: z.string(),
  listener: z.string(),
  node: z.string().describe('The node of the latest refusal.'),
  topic: z.string().optional().describe('The filter, or the topic of one of the latest messages.'),
  detail: z.string().optional().describe('The rule or the source that has refused that topic.'),
  count: z.int(),
  lastAtMs: time,
};

export const refusalGroup = z.object({
  kind: refusalKind,
  tenant: z.string().optional().describe('Absent if the clients were refused before they had logged in.'),
  reasonCode: z.int().optional().describe('As in MQTT 5.'),
  cause: z.string(),
  count: z.int().describe('It includes the clients that are not listed.'),
  firstAtMs: time,
  lastAtMs: time,
  clients: z.array(z.object(client)),
});
export type RefusalGroup = Data<typeof refusalGroup>;
export type RefusedClient = RefusalGroup['clients'][number];

const explainedGroup = model('Refusal', {
  ...refusalGroup.shape,
  clients: z.array(model('RefusedClient', client)).describe('The latest clients, newest first.'),
  remedy: z.string(),
});

export const refusalsSchema = model('Refusals', { items: z.array(explainedGroup), missing, warnings });
export type RefusalsReport = Data<typeof refusalsSchema>;
