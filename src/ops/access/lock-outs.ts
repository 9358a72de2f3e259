/** Says whom a tenant's first `allow` would lock out, because the tenant then denies the topics that no rule allows. */
import { z } from 'zod';
import type { Clients } from '../../clients/clients.js';
import { counted } from '../../clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../contract/bridges.js';
import type { FeatureContext } from '../../control/control.js';
import { clean, list } from '../../control/finding.js';
import { nodeRequest, objectOf } from '../../control/nodes.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { deniesUnmatched, RULE_LIST, type RuleList } from '../../records/access.js';
import { prefixOf, type Records } from '../../records/records.js';
import { clientsFeature } from '../clients/feature.js';
import { devicesFeature } from '../devices/feature.js';
import { findSleeper } from './sleepers.js';
import { FIND_LOCK_OUTS, type LockOuts, nameIn } from './thread.js';

const DEADLINE_MS = 10_000;
const SESSIONS_PER_PAGE = 100;

export interface LockOutForecast {
  /** False if every listener has a source of rights, so that nothing would change. */
  readonly isAffected: boolean;
  /** Describes the clients that would or might be locked out. It is undefined if there are none. */
  readonly lockOut?: string | undefined;
}

/** Answers the other nodes from now on, and returns the function that asks all nodes about a tenant with new lists. */
export function serveLockOuts(
  { nodes, threads, use }: FeatureContext,
  records: Records,
): (scope: string, lists: readonly RuleList[]) => Promise<LockOutForecast> {
  const { lockOuts } = nodes.serve('access', {
    lockOuts: nodeRequest({
      request: objectOf<{ scope: string; lists: readonly RuleList[] }>(),
      response: z.array(objectOf<LockOuts>()),
      deadlineMs: DEADLINE_MS,
      handle({ scope, lists }) {
        const trial = { tenant: scope, lists: listsWith(records, scope, lists) };
        return Promise.all(
          threads.mqtt.map(thread => threads.request(thread, FIND_LOCK_OUTS, trial, DEADLINE_MS)),
        );
      },
    }),
  });
  return async (scope, lists) => {
    const { responses, missing } = await lockOuts.requestAll({ scope, lists });
    const ofThreads = responses.flatMap(({ value }) => value);
    if (ofThreads.length > 0 && !ofThreads.some(({ isAffected }) => isAffected)) return { isAffected: false };
    const count = ofThreads.reduce((sum, thread) => sum + thread.count, 0);
    const examples = list(ofThreads.find(thread => thread.count > 0)?.clientIds ?? []);
    const absent = await absentClient(use(clientsFeature).clients, records, scope);
    const added = Map.groupBy(lists, ({ tenant }) => tenant);
    const sleeper = await findSleeper(await use(devicesFeature).survey(), {
      scope,
      listsOf: tenant => [...records.list(RULE_LIST, `${tenant}/`), ...(added.get(tenant) ?? [])],
      isConcerned: tenant => !deniesUnmatched(records, tenant),
    });
    const sentences = [
      count > 0 && `That would lock out ${counted(count, 'connected client')}, such as ${examples}.`,
      absent !== undefined &&
        `Absent clients such as ${absent} cannot be checked, and lose the queued messages that no rule allows them.`,
      sleeper !== undefined &&
        `Absent publishers such as ${nameIn(scope, sleeper)} have no rule of their own, and would lose the messages that no rule allows.`,
      missing.length > 0 && `The clients of ${list(missing)} could not be checked.`,
    ].filter(Boolean);
    const intro =
      scope === ALL_TENANTS
        ? 'Each tenant would begin to deny every topic that no rule allows.'
        : `The tenant ${scope} would begin to deny every topic that no rule allows.`;
    return {
      isAffected: true,
      lockOut: sentences.length === 0 ? undefined : clean([intro, ...sentences].join(' ')),
    };
  };
}

function listsWith(records: Records, scope: string, added: readonly RuleList[]): string[] {
  const prefixes = scope === ALL_TENANTS ? [''] : [`${ALL_TENANTS}/`, `${scope}/`];
  const keys = prefixes.flatMap(prefix => [...records.keys(prefixOf(RULE_LIST) + prefix)]);
  return [...keys.map(key => records.stored.get(key)!.text), ...added.map(one => JSON.stringify(one))];
}

/** Names a client that is away, and has subscriptions. No rules apply to the broker's own sessions. */
async function absentClient(clients: Clients, records: Records, scope: string): Promise<string | undefined> {
  const tenant = scope === ALL_TENANTS ? undefined : scope;
  let cursor: string | undefined;
  do {
    const page = await clients.list({ tenant, connected: false, limit: SESSIONS_PER_PAGE, cursor });
    const found = page.items.find(
      one =>
        one.subscriptionCount > 0 &&
        !one.clientId.startsWith(BRIDGE_ID_PREFIX) &&
        !deniesUnmatched(records, one.tenant),
    );
    if (found !== undefined) return nameIn(scope, found);
    cursor = page.cursor;
  } while (cursor !== undefined);
  return undefined;
}
