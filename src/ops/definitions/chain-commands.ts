/** Stores, tries and deletes chains. Each command throws a RecordsError to refuse, and answers when its change is in force. */

import { isDeepStrictEqual } from 'node:util';
import { changedKeys, withoutDefaults } from '../../config/defaults.js';
import { withReadFields } from '../../config/readings.js';
import type { ChainName, StoredChains } from '../../config/stored-chains.js';
import { clean } from '../../control/finding.js';
import { CHAIN, type Chain, type Settings } from '../../records/definitions.js';
import { prefixOf, RecordsError, readRecord } from '../../records/records.js';
import { nextChangeMs, requireVersion } from '../../records/versions.js';
import { failureText } from '../servers/words.js';
import type { Definitions } from './feature.js';
import {
  nodesWith,
  requireEnabled,
  requireSupport,
  type States,
  servingNodes,
  settle,
} from './preconditions.js';
import { type ChainDefinition, describeChain, failuresOf } from './report.js';
import { droppedSourceSecrets, hiddenKeyError, withKeptSourceSecrets } from './secrets.js';
import { checkChain, SOURCE_SCHEMAS } from './stored.js';
import type {
  ChainTrial,
  ClientCounts,
  SubscriptionCounts,
  TrialClient,
  TrialResult,
} from './thread-messages.js';
import { effectText } from './words.js';

type Saved = ChainDefinition & { readonly warnings: readonly string[] };
type Tried = Omit<TrialResult, 'problem' | 'failures'> & {
  readonly failures: ReturnType<typeof failuresOf>;
  readonly missing: readonly string[];
};

/** Reads an edit as the configuration file is read, and adds the secrets that it may keep. */
function resolve(name: ChainName, edit: Chain, stored: Chain | undefined): Chain {
  const links = withKeptSourceSecrets(
    withReadFields(SOURCE_SCHEMAS[name], edit.links) as Settings[],
    stored?.links ?? [],
  );
  const chain = { links, anonymous: edit.anonymous === true };
  const problem = links.map(hiddenKeyError).find(Boolean) ?? checkChain(name, chain).problem;
  if (problem !== undefined) throw new RecordsError('invalid', problem);
  return { ...chain, links: links.map((link, at) => withStoredForms(name, link, at, stored?.links ?? [])) };
}

/**
 * Keeps the stored form of each value whose meaning stays, such as `[a]` for `a`, or the order of a mapping. A source's id
 * depends on that form, and a new id disconnects its clients. The forms come from the most similar stored source.
 */
function withStoredForms(name: ChainName, link: Settings, at: number, stored: readonly Settings[]): Settings {
  const plain = (source: Settings) => withoutDefaults(SOURCE_SCHEMAS[name].element, source);
  const [nearest] = [...stored.slice(at), ...stored.slice(0, at)]
    .filter(({ kind }) => kind === link.kind)
    .map(source => ({ source, changed: changedKeys(plain(source), plain(link)) }))
    .sort((one, other) => one.changed.length - other.changed.length);
  const kept = Object.entries(nearest?.source ?? {}).filter(
    ([key]) => Object.hasOwn(link, key) && !nearest!.changed.includes(key),
  );
  return { ...link, ...Object.fromEntries(kept) };
}

function requireNotInFile(states: States, name: ChainName): void {
  const nodes = nodesWith(states, ({ configured }) => configured[name].length > 0);
  if (nodes !== '')
    throw new RecordsError(
      'conflict',
      `the configuration of ${nodes} defines this chain; change its section auth, and reload`,
    );
}

/** Opens a chain on all nodes beside the one in force, and probes its servers. One node tries the client. */
async function tryOn(
  { requests }: Definitions,
  states: States,
  name: ChainName,
  chain: Chain,
  { client, countsSubscriptions }: Omit<ChainTrial, 'chains'> = {},
): Promise<Tried & { readonly hasBrokenSource: boolean }> {
  requireNotInFile(requireEnabled(states), name);
  const chains: StoredChains = { [name]: checkChain(name, chain) };
  const ofNodes = servingNodes(states).map(async (node, at) => {
    const result = await requests.tryChains.request(node.id, {
      chains,
      client: at === 0 ? client : undefined,
      checksServers: true,
      countsSubscriptions,
    });
    if (result.kind === 'ok') return result.value.map(value => ({ name: node.name, value }));
    throw new RecordsError('unavailable', `${node.name} did not finish trying the chain; try again`);
  });
  const reports = (await Promise.all(ofNodes)).flat();
  const results = reports.map(({ value }) => value);
  const problem = results.find(result => result.problem !== undefined)?.problem;
  if (problem !== undefined) throw new RecordsError('invalid', problem);
  const sum = (key: keyof ClientCounts) => results.reduce((total, result) => total + result[key], 0);
  const failures = failuresOf(name, reports);
  return {
    connected: sum('connected'),
    disconnected: sum('disconnected'),
    // While a source fails, any client that must log in again may be refused, so all of them count.
    refused: sum(failures.length > 0 ? 'disconnected' : 'refused'),
    subscriptions: subscriptionsOf(results),
    failures,
    hasBrokenSource: results.some(result => result.failures?.some(one => one.isNew && !one.mayStartLater)),
    verdicts: results.flatMap(({ verdicts }) => verdicts),
    missing: states.missing,
  };
}

/** Returns undefined unless all nodes have counted. */
function subscriptionsOf(results: readonly TrialResult[]): SubscriptionCounts | undefined {
  const all = results.flatMap(({ subscriptions }) => subscriptions ?? []);
  if (all.length < results.length) return undefined;
  const sum = (key: keyof SubscriptionCounts) => all.reduce((total, counts) => total + counts[key], 0);
  return {
    checked: sum('checked'),
    denied: sum('denied'),
    queuedMessages: sum('queuedMessages'),
    unchecked: sum('unchecked'),
  };
}

export async function tryChain(
  definitions: Definitions,
  name: ChainName,
  edit: Chain,
  client: TrialClient | undefined,
): Promise<Tried & Pick<Saved, 'warnings'>> {
  const present = definitions.records.get(CHAIN, name);
  const chain = resolve(name, edit, present);
  const states = await definitions.requests.state.requestAll({});
  const trial = { client, countsSubscriptions: name === 'rights' };
  const { hasBrokenSource: _, ...tried } = await tryOn(definitions, states, name, chain, trial);
  return { ...tried, warnings: droppedSourceSecrets(edit.links, chain.links, present?.links) };
}

type Edit = Chain & { readonly force?: boolean | undefined };

/**
 * An edit needs `force` if it brings a broken source into the chain of connected clients. Any other failing server gets a
 * warning, because a script may store a chain before it starts the server.
 */
async function tryEdit(
  definitions: Definitions,
  states: States,
  name: ChainName,
  edit: Edit,
  present: Chain | undefined,
) {
  const chain = resolve(name, edit, present);
  const tried = await tryOn(definitions, states, name, chain);
  const { connected, failures, hasBrokenSource } = tried;
  const warnings = [
    ...failures.map(failure => clean(failureText(failure))),
    ...droppedSourceSecrets(edit.links, chain.links, present?.links),
  ];
  const onlyAppends = (present?.links ?? []).every((source, at) =>
    isDeepStrictEqual(source, chain.links[at]),
  );
  if (hasBrokenSource && connected > 0 && !onlyAppends && !edit.force)
    throw new RecordsError(
      'conflict',
      `the chain would lock clients out. ${warnings.join(' ')} Correct the source, or store it anyway with --force ("force": true)`,
    );
  return { chain, tried, warnings };
}

/** Says whether an edit means something else than the stored chain. It refuses what `setChain` would refuse. */
export async function compareChain(
  definitions: Definitions,
  name: ChainName,
  edit: Edit,
): Promise<{ isChanged: boolean; warnings?: string[] }> {
  const { records, requests } = definitions;
  const present = await records.getLatest(CHAIN, name);
  const [before, after] = [present, resolve(name, edit, present)].map(chain => checkChain(name, chain));
  // A configuration that requires logins overrides a stored `anonymous`, and the report shows that.
  const shown = describeChain(records, await requests.state.requestAll({}), name);
  if (
    isDeepStrictEqual(before!.links, after!.links) &&
    [before!.anonymous, shown.anonymous].includes(after!.anonymous)
  )
    return { isChanged: false };
  const states = await requireSupport(definitions, [prefixOf(CHAIN) + name]);
  const { tried, warnings } = await tryEdit(definitions, states, name, edit, present);
  return { isChanged: true, warnings: tried.disconnected > 0 ? [...warnings, effectText(tried)] : warnings };
}

export async function setChain(
  definitions: Definitions,
  name: ChainName,
  edit: Edit,
  ifMatch?: string,
): Promise<Saved> {
  const { records, context } = definitions;
  const states = await requireSupport(definitions, [prefixOf(CHAIN) + name]);
  const present = await records.getLatest(CHAIN, name);
  requireVersion(CHAIN, present, ifMatch);
  const { chain, warnings } = await tryEdit(definitions, states, name, edit, present);
  await records.update(
    CHAIN,
    name,
    latest => {
      if (!isDeepStrictEqual(latest, present))
        throw new RecordsError(
          'conflict',
          'another request has just changed this chain; look at it, and try again',
        );
      const previous = latest && chainOf(latest);
      // A repeated request must not take the place of the chain to which an undo returns.
      return isDeepStrictEqual(previous, chain)
        ? latest
        : { ...chain, previous, changedAtMs: nextChangeMs(context.env.clock.wallMs(), latest) };
    },
    ifMatch,
  );
  return settled(definitions, name, warnings);
}

/**
 * Deletes a chain, or with `undo` exchanges it for its predecessor if it has one. Neither waits for absent nodes, because this
 * is the way out of a mistake.
 */
export async function removeChain(
  definitions: Definitions,
  name: ChainName,
  mode: 'undo' | 'delete',
  ifMatch?: string,
): Promise<Saved> {
  const { records, context } = definitions;
  await records.updateText(prefixOf(CHAIN) + name, text => {
    const present = readRecord(CHAIN, text);
    requireVersion(CHAIN, present, ifMatch);
    if (text === undefined)
      throw new RecordsError('not-found', `no chain ${name} is stored; "shoalmq chains" shows the chains`);
    if (mode === 'delete') return undefined;
    if (present === undefined)
      throw new RecordsError(
        'conflict',
        'the record of this chain is unreadable; set the chain again, or delete it',
      );
    const changedAtMs = nextChangeMs(context.env.clock.wallMs(), present);
    return (
      present.previous && JSON.stringify({ ...present.previous, previous: chainOf(present), changedAtMs })
    );
  });
  return settled(definitions, name);
}

function chainOf({ links, anonymous }: Chain): Chain {
  return { links, anonymous };
}

async function settled(
  definitions: Definitions,
  name: ChainName,
  earlier: readonly string[] = [],
): Promise<Saved> {
  const { states, warnings } = await settle(definitions);
  const ofNodes = name === 'login' ? states.responses.flatMap(({ value }) => value.warnings ?? []) : [];
  const texts = new Set(ofNodes.map(({ what, remedy }) => clean(`${what} ${remedy}`)));
  return {
    ...describeChain(definitions.records, states, name),
    warnings: [...warnings, ...earlier, ...texts],
  };
}
