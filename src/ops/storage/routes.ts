import { z } from 'zod';
import { ok } from '../../control/answer.js';
import type { Route } from '../../control/route.js';
import { holesReport } from './holes.js';
import { MAP_ROUTES } from './map-routes.js';
import { RANGE_STATES, rangesReport, STORE_STATES, storesReport } from './ranges.js';
import { balancersReport, forget, order, rulesReport, setBalancer, setRules } from './ranges-commands.js';
import { affected, recreate } from './recovery-commands.js';
import { STATE_ROUTES } from './state-routes.js';
import { holes, keysRow, type StoreSources, storeRoute } from './store-route.js';

/** Returns the routes of the replicated storage. */
export function kvRoutes(sources: StoreSources) {
  const all = [...KV_ROUTES, ...MAP_ROUTES, ...STATE_ROUTES];
  return all.flatMap<Route>(rows => rows(sources)) as ReturnType<(typeof all)[number]>[number][];
}

const range = z.string().describe('The id of a range.');
const store = z.string().describe('The name or id of a store, such as apply-0@a.');
const storeName = z.object({ id: z.string(), name: z.string() });

const rangeRow = keysRow.extend({
  id: z.string(),
  sole: z.literal(false),
  state: z.enum(RANGE_STATES),
  epoch: z.number(),
  level: z.number(),
  genesis: z.string(),
  pristine: z.boolean(),
  leader: storeName.nullable(),
  members: z.array(storeName.extend({ role: z.enum(['voter', 'learner']), alive: z.boolean() })),
  bytes: z.number(),
  sessions: z.number(),
  writesPerSecond: z.number(),
  applyShare: z.number(),
  queriesPerSecond: z.number(),
  splitAt: z.string(),
});

const storeRow = storeName.extend({
  state: z.enum(STORE_STATES),
  sinceMs: z.number(),
  isOwn: z.boolean(),
  cores: z.number(),
  services: z.array(z.string()),
  leads: z.number(),
  replicas: z.number(),
  bytes: z.number(),
  sole: z.literal(0),
  zone: z.string(),
  sessions: z.number(),
});

const balancerRow = z.object({
  name: z.string(),
  running: z.boolean(),
  commands: z.number(),
  failures: z.number(),
  last: z.array(z.object({ store: z.string(), command: z.string(), agoMs: z.number() })),
  resting: z.array(z.string()),
});

const rules = z.object({
  rules: z.array(z.object({ name: z.string(), value: z.number(), initial: z.number() })),
});
const overrides = rules.extend({ stopped: z.array(z.string()) });

const READ = { method: 'GET', role: 'viewer' } as const;
const CHANGE = { method: 'POST', role: 'administrator' } as const;
const ORDER = { ...CHANGE, response: z.object({ state: z.enum(['done', 'begun']) }) };

const KV_ROUTES = [
  storeRoute({
    ...READ,
    path: '/kv/ranges',
    summary: 'List the ranges',
    response: z.object({ ranges: z.array(rangeRow), holes }),
    handle: ({ kv: { statuses, bootstrappedServices } }) =>
      ok({ ...rangesReport(statuses.view()), holes: holesReport(statuses.view(), bootstrappedServices) }),
  }),
  storeRoute({
    ...READ,
    path: '/kv/stores',
    summary: 'List the stores',
    response: z.object({ stores: z.array(storeRow) }),
    handle: ({ kv, clock }) => ok(storesReport(kv.statuses.view(), kv.ownStores, clock.monotonicMs())),
  }),
  storeRoute({
    ...READ,
    path: '/kv/balancers',
    summary: 'List the balancers with their last commands',
    response: z.object({ balancers: z.array(balancerRow), silent: z.array(z.string()) }),
    handle: async context => ok(await balancersReport(context)),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/balancers',
    summary: 'Start or stop a balancer',
    body: z.object({ name: z.string(), running: z.boolean() }),
    response: overrides,
    handle: (context, { name, running }) => setBalancer(context, name, running),
  }),
  storeRoute({
    ...READ,
    path: '/kv/rules',
    summary: "List the balancers' rules",
    response: rules,
    handle: ({ kv }) => ok(rulesReport(kv.statuses.overrides)),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/rules',
    summary: "Change the balancers' rules",
    body: z.object({
      set: z.record(z.string(), z.number()).default({}),
      unset: z.array(z.string()).default([]),
    }),
    response: overrides,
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
    response: keysRow.extend({
      tenants: z.array(z.object({ name: z.string(), count: z.number() })).nullable(),
      more: z.number(),
    }),
    handle: ({ kv }, body) => affected(kv, body.range, body.store),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/recreate',
    summary: 'Create empty ranges in place of those that have lost all their replicas',
    body: z.object({ service: z.string().describe('sessions, retained or map.'), store }),
    response: ORDER.response.extend({ holes }),
    handle: (context, body) => recreate(context, body.service, body.store),
  }),
  storeRoute({
    ...CHANGE,
    path: '/kv/forget',
    summary: 'Forget a store that is lost',
    body: z.object({ store }),
    response: z.object({ forgotten: storeName }),
    handle: ({ kv }, body) => forget(kv, body.store),
  }),
];
