import { z } from 'zod';
import { isDefinitionKey } from '../../../broker/records/definitions.js';
import { mapKeyError, prefixError } from '../../../storage/kv/map/map-codec.js';
import { checkedText } from '../../control/invoke.js';
import { refusal } from '../../control/response.js';
import { rowsOf, type StoreSources, storeRoute } from '../storage/store-route.js';
import {
  foundSchema,
  get,
  LISTED_MAX,
  list,
  listedSchema,
  outcomeSchema,
  put,
  remove,
  TIMEOUT_MS,
  TIMEOUT_MS_MAX,
} from './commands.js';

const NO_MAP = refusal(
  409,
  'the map is kept by a cluster, and this node is in none: start it with cluster.seeds, or cluster.enabled: true',
);

const HAS_SECRETS = refusal(403, 'this key may hold secrets; use "shoalmq bridges show" or "shoalmq chains"');

const key = checkedText(mapKeyError);
const timeoutMs = z.number().min(1).max(TIMEOUT_MS_MAX).default(TIMEOUT_MS);
const expected = z
  .int()
  .min(0)
  .optional()
  .describe('The revision that the key must have, or 0 if it must not exist.');
const value = z.string().describe('The value in Base64.');

/** Even reading needs an administrator, because the map holds whatever operators have put there. */
const MAP = { method: 'POST', role: 'administrator' } as const;

export const mapRoutes = (sources: StoreSources) => rowsOf(MAP_ROUTES, sources);

const MAP_ROUTES = [
  storeRoute({
    ...MAP,
    path: '/kv/map/get',
    summary: "Read a key of the cluster's map",
    isReadOnly: true,
    body: z.object({ key, timeoutMs }),
    response: foundSchema,
    handle: ({ kv }, body) => {
      if (kv.access === undefined) return NO_MAP;
      return isDefinitionKey(body.key) ? HAS_SECRETS : get(kv.access, body);
    },
  }),
  storeRoute({
    ...MAP,
    path: '/kv/map/put',
    summary: "Write a key of the cluster's map",
    body: z.object({ key, value, expected, timeoutMs }),
    response: outcomeSchema,
    handle: ({ kv, clock }, body) => (kv.access === undefined ? NO_MAP : put(kv.access, body, clock)),
  }),
  storeRoute({
    ...MAP,
    path: '/kv/map/delete',
    summary: "Delete a key of the cluster's map",
    body: z.object({ key, expected, timeoutMs }),
    response: outcomeSchema,
    handle: ({ kv, clock }, body) => (kv.access === undefined ? NO_MAP : remove(kv.access, body, clock)),
  }),
  storeRoute({
    ...MAP,
    path: '/kv/map/list',
    summary: "List keys of the cluster's map",
    isReadOnly: true,
    body: z.object({
      prefix: checkedText(prefixError).default(''),
      after: key.optional(),
      entriesMax: z.int().min(1).max(LISTED_MAX).default(LISTED_MAX),
      timeoutMs,
    }),
    response: listedSchema,
    handle: ({ kv }, body) => (kv.access === undefined ? NO_MAP : list(kv.access, body)),
  }),
];
