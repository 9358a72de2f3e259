import { z } from 'zod';
import { missing, model } from '../../../common/base/data.js';
import { message, preview } from '../../../common/clients/schemas.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { QUEUE_SOURCE_PREFIX } from '../../../common/contract/dead-letters.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { clusterPageOf, paging } from '../../control/paging.js';
import { ok, type Refusal } from '../../control/response.js';
import { type Caller, route, scopeOf } from '../../control/route.js';
import { refuseBridge } from '../clients/node-topics.js';
import { CHANGING, VIEWING } from '../route-kinds.js';
import {
  getLetter,
  type LetterSources,
  listLetters,
  removeLetters,
  resendLetters,
  selectLetters,
} from './commands.js';
import { reportLetters } from './report.js';

const source = z
  .string()
  .regex(
    /^(queue\/)?[\w.-]{1,255}$/,
    'must be the name of a bridge or a sink, or queue/ and the name of a queue',
  )
  .describe('The name of a bridge or a sink, or `queue/NAME`.');
const number = z.coerce.number().int().min(1);
const cursor = z
  .string()
  .regex(/^\d{1,15}-\d{1,15}$/, 'the cursor is not one that an earlier answer has returned')
  .optional();
const ONE = 'Selects one dead letter. By default all are selected.';

const sourceRow = model('DeadLetterSource', {
  tenant: z.string(),
  source,
  messages: z.int(),
  bytes: z.int(),
  bytesMax: z
    .int()
    .describe('The limit, or the size that the letters can reach with the room that the disk has now.'),
  isFull: z.boolean().describe('True from nine tenths of bytesMax on.'),
});

const letter = model('DeadLetter', {
  number: z.int().describe('Identifies the dead letter within its source.'),
  id: z.string().describe("The id of the sink's record, which it keeps when it is sent again."),
  reason: z.string(),
  givenUpAtMs: z.number(),
  clientId: z.string().optional().describe('The publisher. Absent for a message of the API.'),
  user: z.string().optional(),
  ...message.shape,
});

const IN_STEPS = {
  ...CHANGING,
  response: model('DeadLetterProgress', {
    count: z.int(),
    cursor: cursor.describe('Present if more remain. Repeat the request with it.'),
  }),
} as const;

/** A tenant manages its queues, but bridges and sinks are the operator's. */
function refuseSinks(caller: Caller | undefined, ...sources: string[]): Refusal | undefined {
  const sinks = sources.filter(one => !one.startsWith(QUEUE_SOURCE_PREFIX));
  return refuseBridge(caller, ...sinks.map(name => BRIDGE_ID_PREFIX + name));
}

export function deadLetterRoutes(sources: LetterSources) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/dead-letters',
      summary: 'List the bridges, sinks and queues that have dead letters',
      query: z.object({ source: source.optional() }),
      response: z.object({
        items: z.array(sourceRow),
        missing,
        selection: cursor.describe(
          'Present with `source`. As the `cursor` of a deletion, it spares the letters that arrive after this count.',
        ),
      }),
      handle: async ({ tenant, query: { source } }) =>
        ok(
          source === undefined
            ? await reportLetters(sources.access, tenant)
            : await selectLetters(sources, { tenant: tenant ?? DEFAULT_TENANT, source }),
        ),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/dead-letters/messages',
      summary: 'List the dead letters of a bridge, a sink or a queue, oldest first',
      query: z.object({ ...paging, ...preview, source }),
      response: clusterPageOf(letter),
      handle: ({ query, caller, tenant = DEFAULT_TENANT }) =>
        listLetters(sources, { ...query, ...scopeOf({ tenant, caller }) }).then(ok),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/dead-letters/message',
      summary: 'Read a dead letter',
      query: z.object({ source, number }),
      response: letter,
      handle: ({ query, caller, tenant = DEFAULT_TENANT }) =>
        getLetter(sources, { ...query, ...scopeOf({ tenant, caller }) }).then(ok),
    }),
    route({
      ...IN_STEPS,
      path: '/api/v1/dead-letters/resend',
      summary: 'Send dead letters again to their bridge, sink or queue',
      body: z.strictObject({
        source,
        number: z.int().min(1).optional().describe(ONE),
        to: source
          .optional()
          .describe('Another bridge, sink or queue of the tenant, which gets them instead.'),
        cursor,
      }),
      handle: ({ body: { source, to = source, ...which }, caller, tenant = DEFAULT_TENANT }) =>
        refuseSinks(caller, source, to) ?? resendLetters(sources, { ...which, source, tenant }, to).then(ok),
    }),
    route({
      ...IN_STEPS,
      method: 'DELETE',
      path: '/api/v1/dead-letters/messages',
      summary: 'Delete dead letters',
      query: z.object({ source, number: number.optional().describe(ONE), cursor }),
      handle: ({ query, caller, tenant = DEFAULT_TENANT }) =>
        refuseSinks(caller, query.source) ?? removeLetters(sources, { ...query, tenant }).then(ok),
    }),
  ];
}
