import { z } from 'zod';
import { type Data, model } from '../../../common/base/data.js';
import { replicaAt } from '../../../storage/kv/balance/cluster-view.js';
import { recoverableKeys } from '../../../storage/kv/balance/holes.js';
import { encodeOrder } from '../../../storage/kv/balance/order-codec.js';
import { SERVICE } from '../../../storage/kv/keys.js';
import { overlap } from '../../../storage/kv/kv.js';
import { ok, type Response, refusal } from '../../control/response.js';
import { holeRow, holesOf } from './holes.js';
import { holesSchema, keysRow, keysSchema, namedRange, namedStore, serviceWords } from './ranges.js';
import {
  awaitEffect,
  type KvContext,
  type KvSource,
  orderSchema,
  request,
  shown,
} from './ranges-commands.js';

/** The commands that tell an operator what a recovery affects, and that replace lost ranges. */

export const affectedSchema = model('AffectedKeys', {
  ...keysSchema.shape,
  tenants: z
    .array(model('TenantCount', { name: z.string(), count: z.int() }))
    .nullable()
    .describe('The largest tenants with their sessions or retained messages, if the store tells them.'),
  more: z.int().describe('The number of further tenants.'),
});
export type AffectedReport = Data<typeof affectedSchema>;

export const recreatedSchema = model('RecreatedRanges', { ...orderSchema.shape, holes: holesSchema });
export type RecreateReport = Data<typeof recreatedSchema>;

export async function affected(
  kv: KvSource,
  range: string,
  store: string,
): Promise<Response<AffectedReport>> {
  const view = kv.statuses.view();
  const [found, named] = [namedRange(view, shown(range)), namedStore(view, shown(store), 'alive')];
  if (found.kind === 'unknown') return refusal(404, found.why);
  if (named.kind === 'unknown') return refusal(404, named.why);
  const replica = replicaAt(named.value, found.value.range) ?? found.value;
  const order = encodeOrder({ kind: 'tenants', range: replica.range });
  const response = named.value.alive ? await request(kv, named.value.store, order) : undefined;
  const { tenants, more } = typeof response === 'object' && response.kind === 'tenants' ? response : UNKNOWN;
  return ok({ ...keysRow(recoverableKeys(view, replica) ?? replica.boundary), tenants, more });
}

const UNKNOWN = { tenants: null, more: 0 };

/** Makes a store create an empty range in each hole of a service. */
export async function recreate(
  context: KvContext,
  name: string,
  store: string,
): Promise<Response<RecreateReport>> {
  const { kv } = context;
  const services = Object.values(SERVICE);
  const service = services.find(one => serviceWords(one) === name);
  if (service === undefined)
    return refusal(
      404,
      `no service is called ${shown(name)}; there are ${services.map(serviceWords).join(', ')}`,
    );
  const view = kv.statuses.view();
  const named = namedStore(view, shown(store), 'alive');
  if (named.kind === 'unknown') return refusal(404, named.why);
  if (!named.value.alive) return refusal(409, `${named.value.name} is lost, so it cannot create a range`);
  const holes = holesOf(view, kv.bootstrappedServices, service);
  if (holes.length === 0)
    return refusal(
      409,
      `no keys of ${name} have lost all their replicas; "cluster doctor" says what is wrong`,
    );
  for (const hole of holes) {
    const response = await request(kv, named.value.store, encodeOrder({ kind: 'recreate', ...hole }));
    if (typeof response === 'string') return refusal(504, response);
    if (response.kind === 'refused') return refusal(409, response.why);
  }
  const report = await awaitEffect(context, now =>
    holesOf(now, kv.bootstrappedServices, service).every(left => !holes.some(hole => overlap(hole, left))),
  );
  return ok({ ...report, holes: holes.map(hole => holeRow(view, hole)) });
}
