import { z } from 'zod';
import { recordOf, warnings } from '../../base/data.js';
import { SOURCES_MAX } from '../../config/auth-sources.js';
import { CHAIN_NAMES } from '../../config/stored-chains.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../topic/topic.js';
import { compareBridge, deleteBridge, pauseBridge, setBridge, testBridge } from './bridge-commands.js';
import { compareChain, removeChain, setChain, tryChain } from './chain-commands.js';
import type { Definitions } from './feature.js';
import { allFields, fieldsSchema } from './fields.js';
import { settle } from './preconditions.js';
import { bridgeRow, chainRow, failuresSchema, reportDefinitions, reportSchema } from './report.js';
import { beginRestorePause, endRestorePause } from './restore-pause.js';
import { BRIDGE_NAME, BRIDGE_NAME_ERROR } from './stored.js';

const ACCESS = { role: 'administrator', scope: 'cluster' } as const;
const KEYS_MAX = 64;
const EXCEPTIONS_MAX = 1_024;
const SECRETS =
  'A secret that is left out or is "(not shown)" is kept while the target stays the same; null removes it.';

const settings = recordOf(z.unknown(), KEYS_MAX);
const bridge = z.strictObject({
  settings: settings.describe(`The keys of bridges.NAME in the configuration. ${SECRETS}`),
});
const chain = z.strictObject({
  links: z
    .array(settings)
    .max(SOURCES_MAX)
    .describe(`The sources, as in auth.login or auth.rights. ${SECRETS}`),
  anonymous: z.boolean().optional().describe('Also admit clients that send no user name.'),
});
const chainEdit = chain.extend({
  force: z.boolean().optional().describe('Store it although a failing source replaces a working one.'),
});
const client = z.strictObject({
  clientId: z.string().default('test'),
  username: z.string().optional(),
  password: z.string().optional(),
  topic: z
    .string()
    .refine(text => parseFilter(text, PROTOCOL_TOPIC_LIMITS).kind === 'plain', 'must be a topic or a filter')
    .optional()
    .describe('A topic or filter for which the rights are tried too.'),
});

const trial = z.object({
  connected: z.int(),
  disconnected: z.int().describe('The connected clients that would have to log in again.'),
  refused: z.int().describe('Those of them that the chain refuses whatever their password.'),
  verdicts: z.array(
    z.object({
      action: z.enum(['connect', 'publish', 'subscribe']),
      isAllowed: z.boolean(),
      reason: z.string(),
    }),
  ),
  subscriptions: z
    .object({
      checked: z.int(),
      denied: z.int().describe('Those of them that the chain does not allow as a whole.'),
      queuedMessages: z.int().describe('The messages that wait in memory for the clients of those.'),
      unchecked: z.int().describe('The further ones for which no answer came in time.'),
    })
    .optional()
    .describe('The subscriptions of the connected clients, for a chain of rights.'),
  failures: failuresSchema,
  warnings,
  missing: reportSchema.shape.missing,
});

export function definitionRoutes(definitions: Definitions) {
  return [
    route({
      ...ACCESS,
      method: 'GET',
      path: '/api/v1/definitions',
      summary: 'List the definitions of bridges, logins and rights, without their secrets',
      response: reportSchema,
      handle: async () => ok(await reportDefinitions(definitions)),
    }),
    route({
      ...ACCESS,
      method: 'GET',
      path: '/api/v1/definitions/fields',
      summary: 'Describe the keys of each kind of bridge and source',
      response: fieldsSchema,
      handle: () => ok(allFields()),
    }),
    ...bridgeRoutes(definitions),
    ...restorePauseRoutes(definitions),
    ...chainRoutes(definitions),
    ...checkRoutes(definitions),
  ];
}

function bridgeRoutes(definitions: Definitions) {
  const path = '/api/v1/definitions/bridges/:name';
  const name = z.string().regex(BRIDGE_NAME, BRIDGE_NAME_ERROR);
  const common = { ...ACCESS, params: z.object({ name }) };
  const response = bridgeRow.extend({ warnings });
  const result = z.object({
    node: z.string(),
    url: z.string(),
    isOk: z.boolean(),
    response: z.string(),
    remedy: z.string().optional(),
  });
  return [
    route({
      ...common,
      method: 'PUT',
      path,
      summary: 'Add a bridge or a sink, or replace its settings and keep its backlog',
      body: bridge,
      hasSecretBody: true,
      isVersioned: true,
      response,
      handle: async ({ params, body, ifMatch }) =>
        ok(await setBridge(definitions, params.name, () => body.settings, ifMatch)),
    }),
    route({
      ...common,
      method: 'POST',
      path: `${path}/test`,
      summary: "Connect to a bridge's target from every node, and store nothing",
      body: bridge,
      hasSecretBody: true,
      response: z.object({ results: z.array(result) }),
      handle: async ({ params, body }) =>
        ok({ results: await testBridge(definitions, params.name, body.settings) }),
    }),
    route({
      ...common,
      method: 'POST',
      path: `${path}/pause`,
      summary: 'Pause or resume a stored bridge; a paused one goes on collecting',
      body: z.strictObject({ paused: z.boolean().default(true) }),
      response,
      handle: async ({ params, body }) => ok(await pauseBridge(definitions, params.name, body.paused)),
    }),
    route({
      ...common,
      method: 'DELETE',
      path,
      summary: 'Delete a stored bridge with its backlog',
      query: z.object({
        dryRun: z.stringbool().default(false).describe('Only count the messages that would be dropped.'),
      }),
      response: z.object({ dropped: z.int(), warnings }),
      isVersioned: true,
      handle: async ({ params, query, ifMatch }) =>
        ok(await deleteBridge(definitions, params.name, query.dryRun, ifMatch)),
    }),
  ];
}

/** No route shows a secret, so only the node can say whether an edit changes one. These routes refuse what the PUT would. */
function checkRoutes(definitions: Definitions) {
  const common = { ...ACCESS, method: 'POST', isReadOnly: true, hasSecretBody: true } as const;
  return [
    route({
      ...common,
      path: '/api/v1/definitions/bridges/:name/check',
      summary: 'Say which keys of a bridge these settings would change, and store nothing',
      params: z.object({ name: z.string().regex(BRIDGE_NAME, BRIDGE_NAME_ERROR) }),
      body: bridge,
      response: z.object({ changedKeys: z.array(z.string()) }),
      handle: async ({ params, body }) =>
        ok({ changedKeys: await compareBridge(definitions, params.name, body.settings) }),
    }),
    route({
      ...common,
      path: '/api/v1/definitions/chains/:name/check',
      summary: 'Say whether these sources would change a chain, and store nothing',
      params: z.object({ name: z.enum(CHAIN_NAMES) }),
      body: chainEdit,
      response: z.object({ isChanged: z.boolean(), warnings }),
      handle: async ({ params, body }) => ok(await compareChain(definitions, params.name, body)),
    }),
  ];
}

function restorePauseRoutes(definitions: Definitions) {
  const { records } = definitions;
  const common = {
    ...ACCESS,
    path: '/api/v1/definitions/restore-pause',
    response: z.object({ warnings }),
  } as const;
  const settled = async () => ok({ warnings: (await settle(definitions)).warnings });
  return [
    route({
      ...common,
      method: 'PUT',
      summary: 'Pause all present and future bridges and sinks before a restore',
      body: z.strictObject({
        except: z
          .array(z.string().regex(BRIDGE_NAME, 'must be the name of a bridge'))
          .max(EXCEPTIONS_MAX)
          .default([]),
      }),
      handle: ({ body }) => beginRestorePause(records, body.except).then(settled),
    }),
    route({
      ...common,
      method: 'DELETE',
      summary: 'Resume all bridges and sinks that a restore has paused',
      handle: () => endRestorePause(records).then(settled),
    }),
  ];
}

function chainRoutes(definitions: Definitions) {
  const path = '/api/v1/definitions/chains/:name';
  const common = { ...ACCESS, params: z.object({ name: z.enum(CHAIN_NAMES) }) };
  const response = chainRow.extend({ warnings });
  return [
    route({
      ...common,
      method: 'PUT',
      path,
      summary: 'Store the chain of logins or of rights, and check the connected clients against it',
      body: chainEdit,
      hasSecretBody: true,
      response,
      isVersioned: true,
      handle: async ({ params, body, ifMatch }) =>
        ok(await setChain(definitions, params.name, body, ifMatch)),
    }),
    route({
      ...common,
      method: 'POST',
      path: `${path}/test`,
      summary: 'Try a login against a chain, count the clients that it would disconnect, and store nothing',
      body: chain.extend({ client: client.optional() }),
      hasSecretBody: true,
      response: trial,
      handle: async ({ params, body }) => ok(await tryChain(definitions, params.name, body, body.client)),
    }),
    route({
      ...common,
      method: 'POST',
      path: `${path}/undo`,
      summary: 'Return to the chain before the last change, or to none',
      response,
      isVersioned: true,
      handle: async ({ params, ifMatch }) => ok(await removeChain(definitions, params.name, 'undo', ifMatch)),
    }),
    route({
      ...common,
      method: 'DELETE',
      path,
      summary: 'Delete a stored chain, so that only the configuration decides',
      response,
      isVersioned: true,
      handle: async ({ params, ifMatch }) =>
        ok(await removeChain(definitions, params.name, 'delete', ifMatch)),
    }),
  ];
}
