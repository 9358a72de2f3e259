import {
  importedSchema,
  importRequestSchema,
  importState,
  readRequestSchema,
  readSchema,
  readState,
} from './state-commands.js';
import { storeRoute } from './store-route.js';

export const STATE_ROUTES = [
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
