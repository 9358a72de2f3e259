import { z } from 'zod';
import { recordOf } from '../../../common/base/data.js';
import { ok } from '../../control/response.js';
import { holesReport } from './holes.js';
import { rangesReport, rangesSchema, storeNameSchema, storesReport, storesSchema } from './ranges.js';
import {
  balancersReport,
  balancersSchema,
  forget,
  order,
  orderSchema,
  overridesSchema,
  rulesReport,
  rulesSchema,
  setBalancer,
  setRules,
} from './ranges-commands.js';
import { affected, affectedSchema, recreate, recreatedSchema } from './recovery-commands.js';
import { rowsOf, type StoreSources, storeRoute } from './store-route.js';

/** This is far more than the balancers have. */
const RULES_MAX = 256;

export const kvRoutes = (sources: StoreSources) => rowsOf(KV_ROUTES, sources);

const range = z.string().describe('The id of a range.');
const store = z.string().describe('The name or id of a store, such as apply-0@a.');

const READ = { method: 'GET', role: 'viewer' } as const;
const CHANGE = { method: 'POST', role: 'administrator' } as const;
const ORDER = { ...CHANGE, response: orderSchema };

const KV_ROUTES = [
  storeRoute({
    ...READ,
    path: '/kv/ranges',
    summary: 'List the ranges',
    response: rangesSchema,
    handle: ({ kv: { statuses, bootstrappedServices } }) =>
      ok({ ...rangesReport(statuses.view()), holes: holesReport(statuses.view(), bootstrappedServices) }),
  }),
  storeRoute({
    ...READ,
    path: '/kv/stores',
    summary: 'List the stores',
    response: storesSchema,
    handle: ({ kv, clock }) => ok(storesReport(kv.statuses.view(), kv.ownStores, clock.monotonicMs())),
  }),
  storeRoute({
    ...READ,
    path: '/kv/balancers',
    summary: 'List the balancers with their last commands',
    response: balancersSchema,
    handle: async context => ok(await balancersReport(context)),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/balancers',
    summary: 'Start or stop a balancer',
    body: z.object({ name: z.string(), running: z.boolean() }),
    response: overridesSchema,
    handle: (context, { name, running }) => setBalancer(context, name, running),
  }),
  storeRoute({
    ...READ,
    path: '/kv/rules',
    summary: "List the balancers' rules",
    response: rulesSchema,
    handle: ({ kv }) => ok(rulesReport(kv.statuses.overrides)),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/rules',
    summary: "Change the balancers' rules",
    body: z.object({
      set: recordOf(z.number(), RULES_MAX).default({}),
      unset: z.array(z.string()).max(RULES_MAX).default([]),
    }),
    response: overridesSchema,
    handle: (context, { set, unset }) => setRules(context, set, unset),
  }),
  storeRoute({
    ...ORDER,
    path: '/kv/transfer',
    summary: "Transfer a range's leadership",
    body: z.object({ range, to: store }),
    handle: (context, body) => order(context, { kind: 'transfer', range: body.range, stores: [body.to] }),
  }),
  storeRoute({
    ...ORDER,
    path: '/kv/split',
    summary: 'Split a range',
    body: z.object({ range, key: z.string().min(1).optional() }),
    handle: (context, body) => order(context, { kind: 'split', ...body, stores: [] }),
  }),
  storeRoute({
    ...ORDER,
    path: '/kv/merge',
    summary: 'Merge a range with its neighbour',
    body: z.object({ range }),
    handle: (context, body) => order(context, { kind: 'merge', ...body, stores: [] }),
  }),
  storeRoute({
    ...ORDER,
    path: '/kv/move',
    summary: 'Move a replica to another store',
    body: z.object({ range, from: store, to: store }),
    handle: (context, body) =>
      order(context, { kind: 'move', range: body.range, stores: [body.from, body.to] }),
  }),
  storeRoute({
    ...ORDER,
    path: '/kv/recover',
    summary: 'Make one replica the whole of a range that has lost its majority',
    body: z.object({ range, store, forced: z.boolean().default(false) }),
    handle: (context, { store: survivor, ...body }) =>
      order(context, { kind: 'recover', ...body, stores: [survivor] }),
  }),
  storeRoute({
    ...CHANGE,
    isReadOnly: true,
    path: '/kv/affected',
    summary: 'Tell which keys and tenants the recovery of a range on a store would affect',
    body: z.object({ range, store }),
    response: affectedSchema,
    handle: ({ kv }, body) => affected(kv, body.range, body.store),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/recreate',
    summary: 'Create empty ranges in place of those that have lost all their replicas',
    body: z.object({ service: z.string().describe('sessions, retained or map.'), store }),
    response: recreatedSchema,
    handle: (context, body) => recreate(context, body.service, body.store),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/forget',
    summary: 'Forget a store that is lost',
    body: z.object({ store }),
    response: z.object({ forgotten: storeNameSchema }),
    handle: ({ kv }, body) => forget(kv, body.store),
  }),
];
