/** The checks of the cluster before a definition changes, and the wait for its nodes afterwards. Each check throws a RecordsError. */
import { setTimeout as sleep } from 'node:timers/promises';
import { CHAIN } from '../../../broker/records/definitions.js';
import { prefixOf, RecordsError } from '../../../broker/records/records.js';
import { successorOf } from '../../../storage/kv/balance/cluster-view.js';
import { clean, list } from '../../control/finding.js';
import type { Responses } from '../../control/nodes.js';
import type { Definitions } from './definitions.js';
import { digestOf, type NodeState } from './node-state.js';

export type States = Responses<NodeState>;

const SETTLE_MS_MAX = 8_000;
const POLL_MS = 50;

/** Names the nodes whose state meets a condition. The text is empty if there are none. */
export function nodesWith({ responses }: States, holds: (state: NodeState) => boolean): string {
  return list(responses.filter(({ value }) => holds(value)).map(({ name }) => clean(name)));
}

/** Requires that no node could miss the records with these keys. */
export async function requireSupport(
  { context, records, requests }: Definitions,
  keys: readonly string[],
): Promise<States> {
  const states = await requests.state.requestAll({});
  const isFirstChain = keys.some(key => key.startsWith(prefixOf(CHAIN)) && !records.stored.has(key));
  const view = context.cluster && context.groups.all[0]!.statuses.view();
  // A node that was stopped in order is not lost, but its store is still known.
  const stopped = view?.stores.filter(store => !store.alive && successorOf(view, store) === undefined) ?? [];
  const missing = isFirstChain
    ? [...new Set([...states.missing, ...stopped.map(({ name }) => name)])]
    : states.silent.map(({ name }) => name);
  if (missing.length > 0)
    throw new RecordsError(
      'unavailable',
      `${list(missing.map(clean))} did not answer, and might miss the definition; try again when all nodes answer, or remove one that is gone for good with "shoalmq cluster evict" and "shoalmq kv forget"`,
    );
  return states;
}

export function requireEnabled(states: States): States {
  const disabled = nodesWith(states, ({ isEnabled }) => !isEnabled);
  if (disabled === '') return states;
  throw new RecordsError(
    'conflict',
    `admin.definitions is false on ${disabled}; use the configuration file, or set that key to true`,
  );
}

/** Returns the nodes that answer and serve clients, this one first. */
export function servingNodes({ responses }: States): States['responses'] {
  const serving = responses.filter(({ value }) => value.servesClients);
  if (serving.length > 0) return serving.toSorted((one, other) => Number(other.isSelf) - Number(one.isSelf));
  throw new RecordsError(
    'unavailable',
    'no node that serves clients has answered; try again when one is ready',
  );
}

/** Waits until all members have this node's definitions in force and `holds`. Returns warnings if that takes too long. */
export async function settle(
  { context: { env }, records, requests }: Definitions,
  holds: (states: readonly NodeState[]) => boolean = () => true,
): Promise<{ states: States; warnings: string[] }> {
  const dueMs = env.clock.monotonicMs() + SETTLE_MS_MAX;
  for (; ; await sleep(POLL_MS)) {
    const states = await requests.state.requestAll({});
    const values = states.responses.map(({ value }) => value);
    const own = digestOf(records);
    if (states.silent.length === 0 && values.every(({ digest }) => digest === own) && holds(values))
      return { states, warnings: [] };
    if (env.clock.monotonicMs() >= dueMs)
      return {
        states,
        warnings: ['The change is stored, but not yet in force everywhere. "shoalmq status" says why.'],
      };
  }
}
