import { z } from 'zod';
import { BOUNDARY_KEY_BYTES_MAX } from '../../kv/replicated/descriptor.js';
import { importState, readState } from './state-commands.js';
import { holes, storeRoute } from './store-route.js';

const CURSOR_LENGTH_MAX = 2 * BOUNDARY_KEY_BYTES_MAX;
const count = z.int().min(0);
const store = z.int().min(1).optional().describe('The store of the previous answer.');
const piece = z.string().describe('A piece of the stream of records, in Base64.');

export const STATE_ROUTES = [
  storeRoute({
    method: 'POST',
    path: '/kv/state/read',
    summary: 'Read the next piece of the stored state for a backup',
    role: 'administrator',
    isReadOnly: true,
    body: z.object({
      service: z.enum(['sessions', 'retained', 'map']),
      store,
      reader: count.default(0),
      after: z.string().max(CURSOR_LENGTH_MAX).default('').describe('The position of the previous answer.'),
      partial: z.boolean().default(false).describe('Skip the keys of which no running store has a replica.'),
    }),
    response: z.object({
      state: z.enum(['page', 'later']),
      store: count,
      reader: count,
      after: z.string(),
      piece,
      last: z.boolean(),
      holes: holes.optional(),
    }),
    handle: ({ kv, records }, body) => readState(kv, records.stored, body),
  }),
  storeRoute({
    method: 'POST',
    path: '/kv/state/adopt',
    summary: 'Import the next piece of a backup',
    role: 'administrator',
    body: z.object({
      service: z.enum(['sessions', 'retained']),
      store,
      source: count,
      at: count.default(0),
      piece: piece.default(''),
    }),
    response: z.object({
      state: z.enum(['taken', 'later']),
      store: count,
      held: count,
      steps: count,
      taken: count,
    }),
    handle: ({ kv }, body) => importState(kv, body),
  }),
];
