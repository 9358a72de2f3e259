import { rowsOf, type StoreSources, storeRoute } from '../storage/store-route.js';
import {
  importedSchema,
  importRequestSchema,
  importState,
  readRequestSchema,
  readSchema,
  readState,
} from './commands.js';

export const backupRoutes = (sources: StoreSources) => rowsOf(STATE_ROUTES, sources);

const STATE_ROUTES = [
  storeRoute({
    method: 'POST',
    path: '/kv/state/read',
    summary: 'Read the next piece of the stored state for a backup',
    role: 'administrator',
    isReadOnly: true,
    body: readRequestSchema,
    response: readSchema,
    handle: ({ kv, records }, body) => readState(kv, records, body),
  }),
  storeRoute({
    method: 'POST',
    path: '/kv/state/adopt',
    summary: 'Import the next piece of a backup',
    role: 'administrator',
    body: importRequestSchema,
    response: importedSchema,
    handle: ({ kv }, body) => importState(kv, body),
  }),
];
