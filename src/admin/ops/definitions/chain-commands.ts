/** Defines the stored chains, and tries them. A change answers when it is in force. */

import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { SOURCES_MAX } from '../../../broker/config/auth-sources.js';
import { changedKeys, withoutDefaults } from '../../../broker/config/defaults.js';
import { withReadFields } from '../../../broker/config/readings.js';
import { CHAIN_NAMES, type ChainName, type StoredChains } from '../../../broker/config/stored-chains.js';
import { CHAIN, type Chain, type ChainRecord, type Settings } from '../../../broker/records/definitions.js';
import { prefixOf, type Records, RecordsError } from '../../../broker/records/records.js';
import { nextChangeMs } from '../../../broker/records/versions.js';
import { recordOf } from '../../../common/base/data.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { Effect } from '../../control/consequences.js';
import { clean, list } from '../../control/finding.js';
import { type Change, type Draft, eachAlone, type Key, type Setting } from '../../control/setting.js';
import { listsWith } from '../access/rule-differences.js';
import { failureText } from '../servers/words.js';
import type { Definitions } from './definitions.js';
import {
  nodesWith,
  requireEnabled,
  requireSupport,
  type States,
  servingNodes,
  settle,
} from './preconditions.js';
import { failuresOf } from './report.js';
import {
  droppedSourceSecrets,
  hiddenKeyError,
  SECRETS,
  withKeptSourceSecrets,
  withoutSecrets,
} from './secrets.js';
import { checkChain, SOURCE_SCHEMAS } from './stored.js';
import type { ChainTrial, TrialResult } from './thread-messages.js';
import type { ClientCounts, SubscriptionCounts, TrialClient } from './trial-schemas.js';
import { effectText, rightsEffectText, WITHOUT_CHAIN } from './words.js';

const KEYS_MAX = 64;
const STORED_RULES = 'the stored rules';

type Trial = Tried & { readonly hasBrokenSource: boolean };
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

function inFile(states: States, name: string): string | undefined {
  const nodes = nodesWith(states, ({ configured }) => configured[name as ChainName]?.length > 0);
  return nodes
    ? `the configuration of ${nodes} defines this chain; change its section auth, and reload`
    : undefined;
}

/** Opens a chain on all nodes beside the one in force, and probes its servers. One node tries the client. */
async function tryOn(
  { requests }: Definitions,
  states: States,
  name: ChainName,
  chain: Chain,
  { client, countsSubscriptions }: Omit<ChainTrial, 'chains'> = {},
): Promise<Trial> {
  const conflict = inFile(requireEnabled(states), name);
  if (conflict !== undefined) throw new RecordsError('conflict', conflict);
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
  const sum = (key: keyof SubscriptionCounts) => all.reduce((total, counts) => total + (counts[key] ?? 0), 0);
  return {
    checked: sum('checked'),
    denied: sum('denied'),
    queuedMessages: sum('queuedMessages'),
    unchecked: sum('unchecked'),
    publishers: sum('publishers'),
  };
}

export async function tryChain(
  definitions: Definitions,
  name: ChainName,
  edit: Chain,
  client: TrialClient | undefined,
): Promise<Tried & { readonly warnings: readonly string[] }> {
  const present = definitions.records.get(CHAIN, name);
  const chain = resolve(name, edit, present);
  const states = await definitions.requests.state.requestAll({});
  const trial = { client, countsSubscriptions: name === 'rights' };
  const { hasBrokenSource: _, ...tried } = await tryOn(definitions, states, name, chain, trial);
  return { ...tried, warnings: droppedSourceSecrets(edit.links, chain.links, present?.links) };
}

export const chainValue = z
  .strictObject({
    links: z
      .array(recordOf(z.unknown(), KEYS_MAX))
      .max(SOURCES_MAX)
      .describe(`The sources, as in auth.login or auth.rights. ${SECRETS}`),
    anonymous: z.boolean().optional().describe('Also admit clients that send no user name.'),
  })
  .meta({
    examples: [
      { links: [{ kind: 'users' }] },
      { links: [{ kind: 'users' }], anonymous: true },
      { links: [{ kind: 'rules' }] },
    ],
  });

/** The trial on which a change was based. */
const trials = new WeakMap<object, Trial>();

/** Neither the value `undo` nor a deletion waits for absent nodes, because they are the way out of a mistake. */
export function chainSetting(definitions: Definitions): Setting<ChainRecord, Chain | 'undo'> {
  const { records, requests } = definitions;
  return {
    records,
    record: CHAIN,
    noun: 'chains',
    schema: chainValue,
    takesAllTenants: true,
    idOf: ({ name }) => name,
    keyOf: (_, name) => ({ tenant: ALL_TENANTS, name }),
    titleOf: ({ name }) => `chain ${name}`,
    exported: ({ links, anonymous }, { name }) => ({
      links: links.map(link => withoutDefaults(SOURCE_SCHEMAS[name as ChainName].element, link)),
      anonymous: anonymous || undefined,
    }),
    withoutSecrets: chain => ({ ...chain, links: (chain.links as Settings[]).map(withoutSecrets) }),
    problemOf: (stored, name) => checkChain(name as ChainName, stored).problem,
    configured: () =>
      requests.state.requestAll({}).then(
        states =>
          ({ name }: Key) =>
            inFile(states, name),
      ),
    resolve: (edit, draft) => resolveEdit(definitions, edit, draft),
    forecast: eachAlone(async (change, isThorough) => {
      if (change.after === change.before && !change.isDeletion) return [];
      const broken = brokenSource(change, trials.get(change));
      return isThorough
        ? [
            ...broken,
            ...(await lockOuts(definitions, change, trials.get(change))),
            ...liftedBy(records, change),
          ]
        : broken;
    }),
    async finish({ name, warnings }) {
      const { states, warnings: late } = await settle(definitions);
      const ofNodes = name === 'login' ? states.responses.flatMap(({ value }) => value.warnings ?? []) : [];
      warnings.push(...late, ...ofNodes.map(({ what, remedy }) => clean(`${what} ${remedy}`)));
      return { warnings };
    },
  };
}

async function resolveEdit(definitions: Definitions, edit: Chain | 'undo', draft: Draft<ChainRecord>) {
  const { before, warnings } = draft;
  const name = CHAIN_NAMES.find(one => one === draft.name);
  if (name === undefined) throw new RecordsError('invalid', `the chains are ${CHAIN_NAMES.join(' and ')}`);
  const following = {
    previous: before && chainOf(before),
    changedAtMs: nextChangeMs(definitions.context.env.clock.wallMs(), before),
  };
  if (edit === 'undo') {
    if (before !== undefined || draft.text === undefined)
      return before?.previous && { ...before.previous, ...following };
    throw new RecordsError(
      'conflict',
      'the record of this chain is unreadable; set the chain again, or delete it',
    );
  }
  const chain = resolve(name, edit, before);
  // A repeated request must not take the place of the chain to which an undo returns.
  if (isDeepStrictEqual(checkChain(name, before), checkChain(name, chain))) return before;
  const tried = await tryOn(
    definitions,
    await requireSupport(definitions, [prefixOf(CHAIN) + name]),
    name,
    chain,
  );
  trials.set(draft, tried);
  warnings.push(
    ...tried.failures.map(failure => clean(failureText(failure))),
    ...droppedSourceSecrets(edit.links, chain.links, before?.links),
  );
  return { ...chain, ...following };
}

function chainOf({ links, anonymous }: Chain): Chain {
  return { links, anonymous };
}

/**
 * An edit needs force if it brings a broken source into the chain of connected clients. Any other failing server gets a
 * warning, because a script may store a chain before it starts the server.
 */
function brokenSource(
  { title, before, after, warnings }: Change<ChainRecord>,
  tried: Trial | undefined,
): Effect[] {
  const onlyAppends = (before?.links ?? []).every((source, at) =>
    isDeepStrictEqual(source, after?.links[at]),
  );
  if (!tried?.hasBrokenSource || tried.connected === 0 || onlyAppends) return [];
  const text = `The chain would lock clients out. ${warnings.join(' ')}`;
  return [{ kind: 'locks-out', what: 'brokenSources', subject: title, text, needsForce: true }];
}

async function lockOuts(
  definitions: Definitions,
  { title, after, ...change }: Change<ChainRecord>,
  known: Trial | undefined,
): Promise<Effect[]> {
  if (after === undefined) return [];
  const name = change.name as ChainName;
  const effect = { kind: 'locks-out', what: 'connectedClients', subject: title } as const;
  try {
    const states = await definitions.requests.state.requestAll({});
    const tried =
      (name === 'login' && known) ||
      (await tryOn(definitions, states, name, after, { countsSubscriptions: name === 'rights' }));
    const { subscriptions: rights, missing } = tried;
    const isComplete = missing.length === 0 && !rights?.unchecked;
    if (name === 'login')
      return [{ ...effect, count: tried.disconnected, isComplete, text: effectText(tried) }];
    return [
      {
        ...effect,
        what: 'topics',
        count: rights && rights.denied + rights.publishers!,
        isComplete,
        text: rightsEffectText(rights),
      },
    ];
  } catch (error) {
    if (known !== undefined || !(error instanceof RecordsError)) throw error;
    return [{ ...effect, text: `The connected clients could not be checked, because ${error.message}.` }];
  }
}

/** A source's denials are lifted if it goes, or if another source comes to stand before it. */
function liftedBy(records: Records, { name, title, before, after, text }: Change<ChainRecord>): Effect[] {
  const lifts = (what: string, text: string, names: string[] = []): Effect[] => [
    { kind: 'lifts', what, subject: title, names, text },
  ];
  if (text === undefined && after === undefined) return [];
  if (after === undefined)
    return lifts(
      'checks',
      `Without the ${title} or a source in the configuration, ${WITHOUT_CHAIN[name as ChainName]}.`,
    );
  if (name === 'login')
    return before && after.anonymous && !before.anonymous
      ? lifts('logins', 'Clients without a user name are admitted.')
      : [];
  const [old, next] = [before, after].map(chain =>
    (chain?.links ?? [])
      .map(withoutSecrets)
      .map(({ kind, url }) => (kind === 'rules' ? STORED_RULES : `the source ${kind} at ${url}`)),
  ) as [string[], string[]];
  // The stored denials come first in a chain that does not name the stored rules.
  const ahead = (chain: string[], source: string) => chain.slice(0, Math.max(0, chain.indexOf(source)));
  const denying = [
    ...(listsWith(records, 'deny').next().done ? [] : [STORED_RULES]),
    ...old.filter(one => one !== STORED_RULES),
  ];
  const names = denying.filter(
    one =>
      (one !== STORED_RULES && !next.includes(one)) ||
      ahead(next, one).some(other => !ahead(old, one).includes(other)),
  );
  return names.length === 0
    ? []
    : lifts(
        'denials',
        `The denials of ${list(names)} no longer apply to what another source allows first, even those for all tenants.`,
        names,
      );
}
