/** Stores, tests and deletes bridges. Each command throws a RecordsError to refuse, and answers when its change is in force. */

import { z } from 'zod';
import { ShoalError } from '../../base/errors.js';
import { PLAIN_ERRORS } from '../../base/schema-errors.js';
import { recordTopicOf } from '../../bridge/sync-record.js';
import { ClientsError } from '../../clients/clients.js';
import { counted } from '../../clients/words.js';
import { tenantOfBridge } from '../../config/bridge-tenants.js';
import { sinkKindOf } from '../../config/bridge-urls.js';
import { BRIDGES_MAX, type BridgeSettings, bridgeSchema } from '../../config/bridges.js';
import { changedKeys, withoutDefaults } from '../../config/defaults.js';
import { withReadFields } from '../../config/readings.js';
import { readSecrets } from '../../connector/io/secrets.js';
import { BIRTHS_ID_PREFIX, shownUrl, type TestResult } from '../../contract/bridges.js';
import { tenantId } from '../../control/invoke.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import {
  BRIDGE,
  isPausedByRestore,
  RESTORE_PAUSE,
  RESTORE_PAUSE_ID,
  type Settings,
  SINK_PERIODS,
} from '../../records/definitions.js';
import { prefixOf, RecordsError, readRecord } from '../../records/records.js';
import { nextChangeMs, requireVersion } from '../../records/versions.js';
import { covers } from '../../topic/topic.js';
import { bridgesFeature } from '../bridges/feature.js';
import { allBridgeSessions, endBridgeSessions } from '../bridges/sessions.js';
import { clientsFeature } from '../clients/feature.js';
import { reportLetters } from '../dead-letters/report.js';
import type { Definitions } from './feature.js';
import {
  nodesWith,
  requireEnabled,
  requireSupport,
  type States,
  servingNodes,
  settle,
} from './preconditions.js';
import { type BridgeDefinition, describeBridge } from './report.js';
import { endRestorePause, exceptFromRestorePause } from './restore-pause.js';
import { droppedSecrets, hiddenKeyError, withKeptSecrets } from './secrets.js';
import { checkBridge, storedBridgeNames } from './stored.js';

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

function requireNotInFile(states: States, name: string): void {
  const nodes = nodesWith(states, ({ configuredBridges }) => configuredBridges.includes(name));
  if (nodes !== '')
    throw new RecordsError(
      'conflict',
      `the configuration of ${nodes} defines this bridge; change bridges.${name} there, and reload`,
    );
}

function noSuchBridge(name: string): RecordsError {
  return new RecordsError('not-found', `no bridge ${name} is stored; "shoalmq bridges" lists the bridges`);
}

async function requirePossible(
  definitions: Definitions,
  name: string,
  stored: Settings | undefined,
  settings: BridgeSettings,
): Promise<void> {
  const before = checkBridge(name, stored);
  if (typeof before !== 'string') await requireKeptBacklog(definitions, name, before, settings);
}

/** Returns the keys to which an edit gives another meaning. It refuses what `setBridge` would refuse. */
export async function compareBridge(
  definitions: Definitions,
  name: string,
  edit: Settings,
): Promise<string[]> {
  const stored = (await definitions.records.getLatest(BRIDGE, name))?.settings;
  const { written, settings } = await resolve(name, edit, stored);
  const keys = changedKeys(
    withoutDefaults(bridgeSchema, stored ?? {}),
    withoutDefaults(bridgeSchema, written),
  );
  if (keys.length === 0) return keys;
  requireNotInFile(requireEnabled(await requireSupport(definitions, [prefixOf(BRIDGE) + name])), name);
  await requirePossible(definitions, name, stored, settings);
  return keys;
}

/** Stores the settings that `editOf` returns for the present ones. */
export async function setBridge(
  definitions: Definitions,
  name: string,
  editOf: (stored: Settings | undefined) => Settings,
  ifMatch?: string,
): Promise<Saved> {
  const { records, context } = definitions;
  requireNotInFile(requireEnabled(await requireSupport(definitions, [prefixOf(BRIDGE) + name])), name);
  const present = await records.getLatest(BRIDGE, name);
  requireVersion(BRIDGE, present, ifMatch);
  const edit = editOf(present?.settings);
  const { written, settings } = await resolve(name, edit, present?.settings);
  await requirePossible(definitions, name, present?.settings, settings);
  // A bridge that the operator adds is none of the restored ones.
  if (present === undefined) await exceptFromRestorePause(records, name);
  await records.update(
    BRIDGE,
    name,
    latest => {
      if (JSON.stringify(latest) !== JSON.stringify(present))
        throw new RecordsError(
          'conflict',
          'another request has just changed this bridge; look at it, and try again',
        );
      if (storedBridgeNames(records).filter(other => other !== name).length >= BRIDGES_MAX && !latest)
        throw new RecordsError('full', `${BRIDGES_MAX} bridges are stored already; delete one first`);
      return { settings: written, changedAtMs: nextChangeMs(context.env.clock.wallMs(), latest) };
    },
    ifMatch,
  );
  const { states, warnings } = await settle(definitions, nodes =>
    nodes.some(({ running }) => running[name] === true),
  );
  return {
    ...describeBridge(records, states, name),
    warnings: [...warnings, ...droppedSecrets(edit, written, present?.settings)],
  };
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
  return setBridge(definitions, name, stored => {
    if (stored === undefined) throw noSuchBridge(name);
    return { ...stored, paused: isPaused || null };
  });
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

/** Deletes a bridge with its backlog, and returns the size of that. A bridge of the same name in a file keeps the backlog. */
export async function deleteBridge(
  definitions: Definitions,
  name: string,
  isDryRun: boolean,
  ifMatch?: string,
): Promise<{ dropped: number; warnings?: string[] }> {
  const { records, requests, context } = definitions;
  const { clients } = context.use(clientsFeature);
  const key = prefixOf(BRIDGE) + name;
  const states = await requests.state.requestAll({});
  if ((await records.authority.read(key)) === undefined) {
    requireNotInFile(states, name);
    throw noSuchBridge(name);
  }
  const isInFile = describeBridge(records, states, name).source === 'file';
  const settings = (await records.getLatest(BRIDGE, name))?.settings;
  const tenant = settings?.allTenants === true ? undefined : String(settings?.tenant ?? DEFAULT_TENANT);
  const row = (await context.use(bridgesFeature).report(tenant)).items.find(one => one.name === name);
  const queued = async () =>
    (await allBridgeSessions(clients, [name], tenant)).reduce((sum, one) => sum + one.queuedMessages, 0);
  const dropped = isInFile ? 0 : (row?.backlog?.messages ?? (await queued()));
  if (isDryRun) return { dropped };
  await records.updateText(key, text => void requireVersion(BRIDGE, readRecord(BRIDGE, text), ifMatch));
  // A runner that has not learnt of the deletion would open a new session.
  const { warnings } = await settle(
    definitions,
    nodes => isInFile || nodes.every(({ running }) => !(name in running)),
  );
  if (!isInFile && records.get(SINK_PERIODS, name)) await records.update(SINK_PERIODS, name, () => undefined);
  if (!isInFile)
    await endBridgeSessions(clients, name, tenant).catch(error => {
      if (!(error instanceof ClientsError)) throw error;
      warnings.push(
        `The backlog remains, because ${error.message}. "shoalmq bridges" says how to discard it.`,
      );
    });
  // A later sink of this name must begin with the certificates. Births that remain expire by themselves.
  if (!isInFile && row?.missingBirths !== undefined)
    await clients.endSession({ tenant, clientId: BIRTHS_ID_PREFIX + name }).catch(error => {
      if (!(error instanceof ClientsError)) throw error;
    });
  if (!isInFile)
    await clients
      .deleteRetained({ tenant, filter: recordTopicOf(name), ignoresDenials: true })
      .catch(error => {
        if (!(error instanceof ClientsError)) throw error;
        warnings.push(`The retained message ${recordTopicOf(name)} remains, because ${error.message}.`);
      });
  const { items: sources } = await reportLetters(context.use(clientsFeature).access, tenant);
  const letters = sources.reduce((sum, one) => sum + (one.source === name ? one.messages : 0), 0);
  if (!isInFile && letters > 0)
    warnings.push(
      `The broker keeps its ${counted(letters, 'dead letter')}, which you can send to another bridge or sink, or delete, in the dashboard or with "shoalmq dead-letters".`,
    );
  await endUnusedRestorePause(definitions);
  return { dropped, warnings };
}
