import { z } from 'zod';
import { CHAIN_NAMES, type ChainName } from '../../../broker/config/stored-chains.js';
import type { Chain, Settings } from '../../../broker/records/definitions.js';
import { warnings } from '../../../common/base/data.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { change, changedKeysOf, type Key, wish } from '../../control/setting.js';
import { force, settingRoute } from '../../control/setting-route.js';
import { bridgeSetting, bridgeValue, NO_SUCH_BRIDGE, pauseBridge, testBridge } from './bridge-commands.js';
import { chainSetting, chainValue, tryChain } from './chain-commands.js';
import type { Definitions } from './definitions.js';
import { allFields, fieldsSchema } from './fields.js';
import { settle } from './preconditions.js';
import {
  bridgeRow,
  chainRow,
  describeBridge,
  describeChain,
  failuresSchema,
  reportDefinitions,
  reportSchema,
} from './report.js';
import { beginRestorePause, endRestorePause } from './restore-pause.js';
import { SECRETS } from './secrets.js';
import { BRIDGE_NAME, BRIDGE_NAME_ERROR } from './stored.js';
import { clientCounts, subscriptionCounts, trialClient, verdict } from './trial-schemas.js';

const ACCESS = { role: 'administrator', scope: 'cluster' } as const;
const CHECKING = { method: 'POST', isReadOnly: true, hasSecretBody: true } as const;
const EXCEPTIONS_MAX = 1_024;

const bridge = z.strictObject({
  settings: bridgeValue.describe(`The keys of bridges.NAME in the configuration. ${SECRETS}`),
});
const chainEdit = chainValue.extend({ force });

const result = z.object({
  node: z.string(),
  url: z.string(),
  isOk: z.boolean(),
  response: z.string(),
  remedy: z.string().optional(),
});

const trial = z.object({
  ...clientCounts.shape,
  verdicts: z.array(verdict),
  subscriptions: subscriptionCounts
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
  ];
}

function bridgeRoutes(definitions: Definitions) {
  const path = '/api/v1/definitions/bridges/:name';
  const name = z.string().regex(BRIDGE_NAME, BRIDGE_NAME_ERROR);
  const common = { ...ACCESS, params: z.object({ name }) };
  const response = bridgeRow.extend({ warnings });
  const setting = bridgeSetting(definitions);
  const wishFor = (name: string, settings?: Settings) =>
    wish(setting, { tenant: ALL_TENANTS, name }, settings && (() => settings));
  return [
    settingRoute({
      ...common,
      setting,
      method: 'PUT',
      path,
      summary: 'Add a bridge or a sink, or replace its settings and keep its backlog',
      body: bridge,
      hasSecretBody: true,
      response,
      wishes: ({ params, body }) => wishFor(params.name, body.settings),
      respond: async ({ name }) =>
        describeBridge(definitions.records, await definitions.requests.state.requestAll({}), name),
    }),
    route({
      ...common,
      ...CHECKING,
      path: `${path}/check`,
      summary: 'Say which keys of a bridge these settings would change, and store nothing',
      body: bridge,
      response: z.object({ changedKeys: z.array(z.string()) }),
      handle: async ({ params, body }) =>
        ok({
          changedKeys:
            changedKeysOf(await change([wishFor(params.name, body.settings)], { dryRun: true })) ?? [],
        }),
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
    settingRoute({
      ...common,
      setting,
      method: 'DELETE',
      path,
      summary: 'Delete a stored bridge with its backlog',
      response: z.object({ dropped: z.int() }),
      missing: NO_SUCH_BRIDGE,
      wishes: ({ params }) => wishFor(params.name),
      respond: ({ fields: { wouldDelete } }) => wouldDelete && { dropped: wouldDelete.messages },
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
  const setting = chainSetting(definitions);
  const common = { ...ACCESS, params: z.object({ name: z.enum(CHAIN_NAMES) }) };
  const changing = {
    ...common,
    setting,
    response: chainRow,
    respond: async ({ name }: Key) =>
      describeChain(definitions.records, await definitions.requests.state.requestAll({}), name as ChainName),
  };
  const missing = 'no such chain is stored; "shoalmq chains" shows the chains';
  const wishFor = (name: string, value?: Chain | 'undo') =>
    wish(setting, { tenant: ALL_TENANTS, name }, value && (() => value));
  return [
    settingRoute({
      ...changing,
      method: 'PUT',
      path,
      summary: 'Store the chain of logins or of rights, and check the connected clients against it',
      body: chainEdit,
      hasSecretBody: true,
      wishes: ({ params, body }) => wishFor(params.name, body),
    }),
    route({
      ...common,
      method: 'POST',
      path: `${path}/test`,
      summary: 'Try a login against a chain, count the clients that it would disconnect, and store nothing',
      body: chainValue.extend({ client: trialClient.optional() }),
      hasSecretBody: true,
      response: trial,
      handle: async ({ params, body }) => ok(await tryChain(definitions, params.name, body, body.client)),
    }),
    route({
      ...common,
      ...CHECKING,
      path: `${path}/check`,
      summary: 'Say whether these sources would change a chain, and store nothing',
      body: chainEdit,
      response: z.object({ isChanged: z.boolean(), warnings }),
      async handle({ params, body }) {
        const outcome = await change([wishFor(params.name, body)], { dryRun: true });
        const warnings = [...outcome.warnings, ...outcome.fields.consequences!.map(({ text }) => text)];
        return ok({ isChanged: changedKeysOf(outcome) !== undefined, warnings });
      },
    }),
    settingRoute({
      ...changing,
      method: 'POST',
      path: `${path}/undo`,
      summary: 'Return to the chain before the last change, or to none',
      missing,
      wishes: ({ params }) => wishFor(params.name, 'undo'),
    }),
    settingRoute({
      ...changing,
      method: 'DELETE',
      path,
      summary: 'Delete a stored chain, so that only the configuration decides',
      missing,
      wishes: ({ params }) => wishFor(params.name),
    }),
  ];
}
