/** Describes the definitions without their secrets, and finds the nodes that do not use them. */

import { z } from 'zod';
import { CHAIN_NAMES, type ChainName } from '../../../broker/config/stored-chains.js';
import {
  BRIDGE,
  CHAIN,
  isPausedByRestore,
  RESTORE_PAUSE,
  RESTORE_PAUSE_ID,
} from '../../../broker/records/definitions.js';
import type { Records } from '../../../broker/records/records.js';
import { versionOf } from '../../../broker/records/versions.js';
import { type Data, model, version } from '../../../common/base/data.js';
import { clean, type Finding, list, note, wrong } from '../../control/finding.js';
import type { SourceFailure } from '../servers/words.js';
import type { Definitions } from './definitions.js';
import type { NodeState } from './node-state.js';
import { nodesWith, type States } from './preconditions.js';
import { withoutSecrets } from './secrets.js';
import { checkBridge, checkChain, storedBridgeNames, storedChainNames } from './stored.js';

const settingsSchema = z.record(z.string(), z.unknown());

const common = {
  isStored: z.boolean().describe('True also if a configuration overrides the stored definition.'),
  problem: z.string().optional().describe('The reason why a node cannot apply the definition.'),
  changedAtMs: z.number().optional(),
  version,
};

export const bridgeRow = model('BridgeDefinition', {
  name: z.string(),
  source: z.enum(['stored', 'file']),
  settings: settingsSchema.optional().describe('The stored keys, with "(not shown)" for each secret.'),
  isPausedByRestore: z.literal(true).optional(),
  ...common,
});

export const failuresSchema = z
  .array(z.object({ source: z.string(), reason: z.string(), nodes: z.array(z.string()) }))
  .optional()
  .describe('The sources whose servers cannot be used.');

export const chainRow = model('ChainDefinition', {
  name: z.enum(CHAIN_NAMES),
  source: z.enum(['stored', 'file', 'none']),
  links: z.array(settingsSchema).describe('The sources of a configuration file have only their kinds.'),
  anonymous: z.boolean(),
  anonymousListeners: z
    .array(z.string())
    .optional()
    .describe('The listeners that admit clients without a user name besides those of the sources.'),
  failures: failuresSchema,
  hasPrevious: z
    .boolean()
    .describe('True if an undo returns to another chain, and false if it deletes this one.'),
  notes: z.array(z.string()).describe("The ways in which the nodes' configurations limit the chain."),
  ...common,
});

export const reportSchema = z.object({
  isEnabled: z.boolean().describe('False if a node has admin.definitions: false.'),
  bridges: z.array(bridgeRow),
  chains: z.array(chainRow),
  missing: z.array(z.string()).describe('The names of the nodes that did not answer.'),
});

export type BridgeDefinition = Data<typeof bridgeRow>;
export type ChainDefinition = Data<typeof chainRow>;

export async function reportDefinitions({
  records,
  requests,
}: Definitions): Promise<Data<typeof reportSchema>> {
  const states = await requests.state.requestAll({});
  const names = new Set([
    ...storedBridgeNames(records),
    ...states.responses.flatMap(({ value }) => value.configuredBridges),
  ]);
  return {
    isEnabled: states.responses.every(({ value }) => value.isEnabled),
    bridges: [...names].sort().map(name => describeBridge(records, states, name)),
    chains: CHAIN_NAMES.map(name => describeChain(records, states, name)),
    missing: states.missing,
  };
}

export function describeBridge(records: Records, states: States, name: string): BridgeDefinition {
  const row = {
    ...describeSettings(records, states, name),
    version: versionOf(BRIDGE, records.get(BRIDGE, name)),
  };
  const isPaused = isPausedByRestore(records.get(RESTORE_PAUSE, RESTORE_PAUSE_ID), name);
  return isPaused ? { ...row, isPausedByRestore: true } : row;
}

/** Settings that fail the schema are left out, because a secret may be anywhere in them. */
function describeSettings(records: Records, states: States, name: string): Omit<BridgeDefinition, 'version'> {
  const isStored = storedBridgeNames(records).includes(name);
  if (nodesWith(states, ({ configuredBridges }) => configuredBridges.includes(name)))
    return { name, source: 'file', isStored };
  const record = records.get(BRIDGE, name);
  const checked = checkBridge(name, record?.settings);
  if (typeof checked === 'string') return { name, source: 'stored', isStored, problem: checked };
  return {
    name,
    source: 'stored',
    isStored,
    settings: withoutSecrets(record!.settings),
    changedAtMs: record!.changedAtMs,
  };
}

export function describeChain(records: Records, states: States, name: ChainName): ChainDefinition {
  const nodes = states.responses.map(({ value }) => value).filter(({ servesClients }) => servesClients);
  const record = records.get(CHAIN, name);
  const isStored = storedChainNames(records).includes(name);
  const unaware = nodesWith(states, ({ unknownChains = [] }) => unknownChains.includes(name));
  const row = {
    name,
    isStored,
    version: versionOf(CHAIN, record),
    anonymous: false,
    hasPrevious: record?.previous !== undefined,
    notes: notesOn(name, nodes, isStored),
    anonymousListeners:
      name === 'login' ? [...new Set(nodes.flatMap(node => node.admitsAnonymous ?? node.anonymous))] : [],
    failures: failuresOf(name, states.responses),
    problem: unaware === '' ? undefined : `the chain cannot be read without a majority on ${unaware}`,
  };
  const kinds = nodes.find(({ configured }) => configured[name].length > 0)?.configured[name];
  if (kinds !== undefined) return { ...row, source: 'file', links: kinds.map(kind => ({ kind })) };
  const requiresLogins = name === 'login' && nodes.length > 0 && nodes.every(node => node.requiresLogins);
  if (!isStored) return { ...row, source: 'none', links: requiresLogins ? [{ kind: 'users' }] : [] };
  const { problem, anonymous = false } = checkChain(name, record);
  return {
    ...row,
    source: 'stored',
    links: problem === undefined ? record!.links.map(withoutSecrets) : [],
    anonymous: anonymous && !requiresLogins,
    problem: problem ?? nodes.find(node => node.problem !== undefined)?.problem ?? row.problem,
    changedAtMs: record?.changedAtMs,
  };
}

/** Returns the failures of one chain's sources, each with the nodes that report it. */
export function failuresOf(
  chain: ChainName,
  reports: readonly { readonly name: string; readonly value: Pick<NodeState, 'failures'> }[],
): (SourceFailure & { nodes: string[] })[] {
  const byText = new Map<string, ReturnType<typeof failuresOf>[number]>();
  for (const { name, value } of reports)
    for (const { source, reason } of value.failures ?? []) {
      const nodes = [...(byText.get(source + reason)?.nodes ?? []), name];
      if (source.startsWith(`auth.${chain}[`)) byText.set(source + reason, { source, reason, nodes });
    }
  return [...byText.values()];
}

function notesOn(name: ChainName, nodes: readonly NodeState[], isStored: boolean): string[] {
  const listeners = (of: (node: NodeState) => readonly string[]) => list([...new Set(nodes.flatMap(of))]);
  const [exempt, anonymous] = [listeners(node => node.exempt[name]), listeners(node => node.anonymous)];
  const notes: string[] = [];
  if (exempt) notes.push(`These listeners have sources of their own, and do not use this chain: ${exempt}.`);
  if (isStored && nodes.some(({ isEnabled }) => !isEnabled))
    notes.push('A node with admin.definitions: false ignores this chain.');
  if (isStored && nodes.some(({ mayForget }) => mayForget))
    notes.push('A node that keeps no data on disk forgets this chain at a restart.');
  if (name === 'rights') return notes;
  if (anonymous)
    notes.push(
      `These listeners admit clients without a user name, because their configuration has anonymous: true: ${anonymous}.`,
    );
  if (isStored && nodes.every(node => node.isLoopbackOnly && !node.requiresLogins))
    notes.push(
      'The listeners serve only their own machine. To serve others, start each node with --set auth.requireLogins=true.',
    );
  return notes;
}

export async function definitionFindings({ records, requests }: Definitions): Promise<Finding[]> {
  const states = await requests.state.requestAll({});
  return states.responses.flatMap(({ name, value }) =>
    value.servesClients
      ? findingsOf(records, clean(name), value).map(finding => ({ ...finding, node: name }))
      : [],
  );
}

function findingsOf(records: Records, node: string, state: NodeState): Finding[] {
  if (!state.isEnabled)
    return [
      wrong(
        `Node ${node} ignores the stored bridges, logins and rights, because it has admin.definitions: false.`,
        'Set that key to true, or remove the definitions with "shoalmq bridges delete" and "shoalmq chains delete".',
      ),
    ];
  const chains = storedChainNames(records);
  const overridden = (kind: 'bridge' | 'chain', name: string) =>
    note(
      `The configuration of node ${node} overrides the stored ${kind} ${name}.`,
      `Remove it from the configuration, or run "shoalmq ${kind}s delete ${name}".`,
    );
  const findings = [
    ...storedBridgeNames(records)
      .filter(name => state.configuredBridges.includes(name))
      .map(name => overridden('bridge', name)),
    ...chains.filter(name => state.configured[name].length > 0).map(name => overridden('chain', name)),
    ...(state.warnings ?? []).map(({ what, remedy }) => note(`On ${node}: ${clean(what)}`, clean(remedy))),
  ];
  if (state.mayForget && chains.length > 0)
    findings.push(
      wrong(
        `Node ${node} does not have the stored logins and rights on its disk, so it may admit anybody after a restart.`,
        'Give it a data directory with free space.',
      ),
    );
  return findings;
}
