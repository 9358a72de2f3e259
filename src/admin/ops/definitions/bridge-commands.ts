/** Defines the stored bridges, and tests and pauses them. A change answers when it is in force. */

import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { tenantOfBridge } from '../../../broker/config/bridge-tenants.js';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { BRIDGES_MAX, type BridgeSettings, bridgeSchema } from '../../../broker/config/bridges.js';
import { withoutDefaults } from '../../../broker/config/defaults.js';
import { withReadFields } from '../../../broker/config/readings.js';
import {
  BRIDGE,
  type BridgeRecord,
  isPausedByRestore,
  RESTORE_PAUSE,
  RESTORE_PAUSE_ID,
  type Settings,
  SINK_PERIODS,
} from '../../../broker/records/definitions.js';
import { prefixOf, RecordsError } from '../../../broker/records/records.js';
import { nextChangeMs } from '../../../broker/records/versions.js';
import { recordOf } from '../../../common/base/data.js';
import { ShoalError } from '../../../common/base/errors.js';
import { PLAIN_ERRORS } from '../../../common/base/schema-errors.js';
import { ClientsError } from '../../../common/clients/clients.js';
import { counted } from '../../../common/clients/words.js';
import { BIRTHS_ID_PREFIX, shownUrl, type TestResult } from '../../../common/contract/bridges.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { covers } from '../../../common/topic/topic.js';
import { recordTopicOf } from '../../../integrations/bridge/sync-record.js';
import { readSecrets } from '../../../integrations/connector/io/secrets.js';
import { deletes } from '../../control/consequences.js';
import { tenantId } from '../../control/invoke.js';
import { type Change, change, eachAlone, type Setting, wish } from '../../control/setting.js';
import { bridgesFeature } from '../bridges/feature.js';
import { allBridgeSessions, endBridgeSessions } from '../bridges/sessions.js';
import { clientsFeature } from '../clients/feature.js';
import { reportLetters } from '../dead-letters/report.js';
import type { Definitions } from './definitions.js';
import { nodesWith, requireEnabled, requireSupport, servingNodes, settle } from './preconditions.js';
import { type BridgeDefinition, describeBridge } from './report.js';
import { endRestorePause, exceptFromRestorePause } from './restore-pause.js';
import { droppedSecrets, hiddenKeyError, withKeptSecrets, withoutSecrets } from './secrets.js';
import { checkBridge, storedBridgeNames } from './stored.js';

export const NO_SUCH_BRIDGE = 'no such bridge is stored; "shoalmq bridges" lists the bridges';
const KEYS_MAX = 64;

type Saved = BridgeDefinition & { readonly warnings: readonly string[] };

/** Reads an edit as the configuration file is read, and adds the secrets that it may keep. */
async function resolve(
  name: string,
  edit: Settings,
  stored: Settings | undefined,
): Promise<{ written: Settings; settings: BridgeSettings }> {
  const [read] = withReadFields(z.array(z.object(bridgeSchema.shape)), [edit]);
  const written = withKeptSecrets(read as Settings, stored);
  const settings = hiddenKeyError(written) ?? checkBridge(name, written);
  if (typeof settings === 'string') throw new RecordsError('invalid', settings);
  const [tenantIssue] = tenantId.safeParse(settings.tenant, PLAIN_ERRORS).error?.issues ?? [];
  if (tenantIssue !== undefined) throw new RecordsError('invalid', tenantIssue.message);
  await readSecrets(name, settings).catch(error => {
    throw error instanceof ShoalError ? new RecordsError('invalid', error.message) : error;
  });
  return { written, settings };
}

export const bridgeValue = recordOf(z.unknown(), KEYS_MAX).meta({
  examples: [{ url: 'http://127.0.0.1:1/ingest', topics: [{ filter: 'devices/#' }] }],
});

export function bridgeSetting(definitions: Definitions): Setting<BridgeRecord, Settings> {
  const { records, requests, context } = definitions;
  /** The backlog of a bridge that is being deleted, as it was counted while the bridge ran. */
  const backlogs = new WeakMap<object, Backlog | undefined>();
  const exported = ({ settings }: Pick<BridgeRecord, 'settings'>) => withoutDefaults(bridgeSchema, settings);
  return {
    records,
    record: BRIDGE,
    noun: 'bridges',
    schema: bridgeValue,
    takesAllTenants: true,
    limits: { countMax: BRIDGES_MAX },
    idOf: ({ name }) => name,
    keyOf: ({ settings }, name) => ({ tenant: tenantOf(settings) ?? ALL_TENANTS, name }),
    titleOf: ({ name }) => `bridge ${name}`,
    exported,
    withoutSecrets,
    problemOf: (stored, name) => [checkBridge(name, stored?.settings)].find(one => typeof one === 'string'),
    async configured() {
      const states = await requests.state.requestAll({});
      return ({ name }) => {
        const nodes = nodesWith(states, ({ configuredBridges }) => configuredBridges.includes(name));
        return nodes
          ? `the configuration of ${nodes} defines this bridge; change bridges.${name} there, and reload`
          : undefined;
      };
    },
    async resolve(edit, { name, before, warnings }) {
      const { written, settings } = await resolve(name, edit, before?.settings);
      const old = checkBridge(name, before?.settings);
      if (typeof old !== 'string' && isDeepStrictEqual(exported(before!), exported({ settings: written })))
        return before;
      requireEnabled(await requireSupport(definitions, [prefixOf(BRIDGE) + name]));
      if (typeof old !== 'string') await requireKeptBacklog(definitions, name, old, settings);
      warnings.push(...droppedSecrets(edit, written, before?.settings));
      return { settings: written, changedAtMs: nextChangeMs(context.env.clock.wallMs(), before) };
    },
    forecast: eachAlone(async change => {
      if (!change.isDeletion) return [];
      const count = (await backlogOf(definitions, change))?.messages ?? 0;
      const text = `Deleting the ${change.title} drops ${counted(count, 'message')}.`;
      return [{ ...deletes(change.title, 'messages', count), text }];
    }),
    async prepare(change) {
      if (change.isDeletion) backlogs.set(change, await backlogOf(definitions, change));
      // A bridge that the operator adds is none of the restored ones.
      else if (change.before === undefined) await exceptFromRestorePause(records, change.name);
    },
    async finish(change) {
      const { name, isDeletion, warnings } = change;
      const backlog = backlogs.get(change);
      // A runner that has not learnt of a deletion would open a new session.
      const settled = await settle(definitions, nodes =>
        isDeletion
          ? !backlog || nodes.every(({ running }) => !(name in running))
          : nodes.some(({ running }) => running[name] === true),
      );
      warnings.unshift(...settled.warnings);
      if (!isDeletion) return { warnings };
      if (backlog) await deleteData(definitions, change, backlog);
      await endUnusedRestorePause(definitions);
      return { dropped: backlog?.messages ?? 0, warnings };
    },
  };
}

/** Returns undefined for a sink of all tenants. */
function tenantOf(settings: Settings | undefined): string | undefined {
  return settings?.allTenants === true ? undefined : String(settings?.tenant ?? DEFAULT_TENANT);
}

/** A bridge of a configuration file can be resumed only from the pause after a restore. */
export async function pauseBridge(definitions: Definitions, name: string, isPaused: boolean): Promise<Saved> {
  const { records, requests } = definitions;
  if (!isPaused) {
    const before = await requests.state.requestAll({});
    const { source, isStored, isPausedByRestore: isHeld } = describeBridge(records, before, name);
    const isPausedInFile = nodesWith(before, ({ pausedBridges }) => pausedBridges.includes(name)) !== '';
    if (isHeld && (source === 'file' || isStored)) {
      await exceptFromRestorePause(records, name);
      await endUnusedRestorePause(definitions);
    }
    if (isHeld && source === 'file' && !isPausedInFile) {
      const { states, warnings } = await settle(definitions);
      return { ...describeBridge(records, states, name), warnings };
    }
  }
  const edit = wish(bridgeSetting(definitions), { tenant: ALL_TENANTS, name }, stored => {
    if (stored === undefined) throw new RecordsError('not-found', NO_SUCH_BRIDGE);
    return { ...stored.settings, paused: isPaused || null };
  });
  const { warnings } = await change([edit]);
  return { ...describeBridge(records, await requests.state.requestAll({}), name), warnings };
}

/**
 * Ends the pause once it holds no bridge back, so that it cannot surprise an operator who adds one months later. A session
 * without a bridge may be that of a restored bridge which has yet to be put into the configuration.
 */
async function endUnusedRestorePause({ records, requests, context }: Definitions): Promise<void> {
  const pause = await records.getLatest(RESTORE_PAUSE, RESTORE_PAUSE_ID);
  if (pause === undefined) return;
  const states = await requests.state.requestAll({});
  const unpaused = [
    ...storedBridgeNames(records).filter(name => records.get(BRIDGE, name)?.settings.paused !== true),
    ...states.responses.flatMap(({ value }) =>
      value.configuredBridges.filter(name => !value.pausedBridges.includes(name)),
    ),
  ];
  if (states.missing.length > 0 || unpaused.some(name => isPausedByRestore(pause, name))) return;
  const { leftovers = [], missing } = await context.use(bridgesFeature).report();
  const hasUnclaimed = leftovers.some(({ name }) => isPausedByRestore(pause, name));
  if (missing.length === 0 && !hasUnclaimed) await endRestorePause(records);
}

/** Refuses the changes after which a bridge would not send the messages that wait for it. */
async function requireKeptBacklog(
  { context }: Definitions,
  name: string,
  before: BridgeSettings,
  after: BridgeSettings,
): Promise<void> {
  if (tenantOfBridge(before) !== tenantOfBridge(after) || (before.durable && !after.durable))
    throw new RecordsError(
      'conflict',
      'a bridge would leave its backlog behind with another tenant or without being durable; add another bridge, and delete this one',
    );
  const outgoing = ({ topics }: BridgeSettings) =>
    topics
      .filter(({ direction }) => direction !== 'in')
      .map(({ localPrefix, filter }) => (localPrefix + filter).split('/'));
  const removed = outgoing(before).find(old => !outgoing(after).some(filter => covers(filter, old)));
  // A sink writes all that it has collected, but a bridge to a broker needs a topic's entry to map it.
  if (removed === undefined || sinkKindOf(after.url[0]!) !== undefined) return;
  const row = (await context.use(bridgesFeature).report(before.tenant)).items.find(one => one.name === name);
  const waiting = row?.backlog?.messages;
  if (waiting !== undefined && waiting <= (row!.state === 'connected' ? before.inflightMax : 0)) return;
  const backlog = waiting === undefined ? 'its backlog' : `its backlog of ${counted(waiting, 'message')}`;
  throw new RecordsError(
    'conflict',
    `the bridge would make dead letters of the messages to ${removed.join('/')} in ${backlog}; keep that topic until they are sent, or delete the bridge`,
  );
}

/** Connects to each URL from each node that might run the bridge. */
export async function testBridge(
  { records, requests }: Definitions,
  name: string,
  edit: Settings,
): Promise<(TestResult & { node: string })[]> {
  const nodes = servingNodes(requireEnabled(await requests.state.requestAll({})));
  const { settings } = await resolve(name, edit, records.get(BRIDGE, name)?.settings);
  const among = ({ id }: { readonly id: number }) => nodes.some(node => node.id === id);
  const { responses, silent } = await requests.testBridge.requestAll({ name, settings }, { among });
  const url = shownUrl(settings.url[0]!);
  return [
    ...responses.flatMap(({ name: node, value }) => value.map(result => ({ ...result, node }))),
    ...silent.map(({ name: node }) => ({
      node,
      url,
      isOk: false,
      response: 'the node did not finish the test in time',
    })),
  ];
}

interface Backlog {
  readonly messages: number;
  readonly hasBirths: boolean;
}

/** Returns undefined if a deletion leaves all data, because no bridge is stored, or a file has one of the same name. */
async function backlogOf(
  { records, requests, context }: Definitions,
  { name, before, text }: Change<BridgeRecord>,
): Promise<Backlog | undefined> {
  if (
    text === undefined ||
    describeBridge(records, await requests.state.requestAll({}), name).source === 'file'
  )
    return undefined;
  const tenant = tenantOf(before?.settings);
  const row = (await context.use(bridgesFeature).report(tenant)).items.find(one => one.name === name);
  const sessions = row?.backlog
    ? []
    : await allBridgeSessions(context.use(clientsFeature).clients, [name], tenant);
  const messages = row?.backlog?.messages ?? sessions.reduce((sum, one) => sum + one.queuedMessages, 0);
  return { messages, hasBirths: row?.missingBirths !== undefined };
}

async function deleteData(
  { records, context }: Definitions,
  { name, before, warnings }: Change<BridgeRecord>,
  { hasBirths }: Backlog,
): Promise<void> {
  const { clients, access } = context.use(clientsFeature);
  const tenant = tenantOf(before?.settings);
  const orWarn = (textOf?: (cause: string) => string) => (error: unknown) => {
    if (!(error instanceof ClientsError)) throw error;
    if (textOf) warnings.push(textOf(error.message));
  };
  if (records.get(SINK_PERIODS, name)) await records.update(SINK_PERIODS, name, () => undefined);
  await endBridgeSessions(clients, name, tenant).catch(
    orWarn(cause => `The backlog remains, because ${cause}. "shoalmq bridges" says how to discard it.`),
  );
  // A later sink of this name must begin with the certificates. Births that remain expire by themselves.
  if (hasBirths) await clients.endSession({ tenant, clientId: BIRTHS_ID_PREFIX + name }).catch(orWarn());
  const filter = recordTopicOf(name);
  await clients
    .deleteRetained({ tenant, filter, ignoresDenials: true })
    .catch(orWarn(cause => `The retained message ${filter} remains, because ${cause}.`));
  const { items: sources } = await reportLetters(access, tenant);
  const letters = sources.reduce((sum, one) => sum + (one.source === name ? one.messages : 0), 0);
  if (letters > 0)
    warnings.push(
      `The broker keeps its ${counted(letters, 'dead letter')}, which you can send to another bridge or sink, or delete, in the dashboard or with "shoalmq dead-letters".`,
    );
}
