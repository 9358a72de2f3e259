import { FULLY_REPLICATED } from '../keys.js';
import { type Balancer, NO_ACTION, type Decision, type BalancerInput, sooner } from './balancer.js';
import {
  statusOf,
  costs,
  eligible,
  leavesForGood,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  storesOf,
} from './cluster-view.js';

/**
 * Keeps the voters of a range at the number that the rules want, and learners likewise. Members on stores that drain,
 * or that were lost for `replaceAfterMs`, are replaced. A voter is never taken out for want of a store that could take
 * its place, however long its own is gone: that would only bring the majority closer to the minority. The exception is a
 * store that leaves for good, as an operator has said: the others go on with as many voters as they can have by themselves.
 *
 * Of services that every store has, one that drains keeps a replica that learns: it may be back in a moment.
 *
 * A range that is changing is left to that, unless a store is lost on the way: a newcomer that never comes would be waited
 * for without end.
 */
export const replicaCount: Balancer = {
  name: 'replica-count',
  decide(sight): Decision {
    const { self, picture, rules, nowMs } = sight;
    const byService = new Map<number, readonly number[]>();
    let decision: Decision = NO_ACTION;
    for (const replica of statusOf(picture, self)?.replicas ?? []) {
      if (!replica.leads || (replica.changing && !isStranded(sight, replica))) continue;
      const service = serviceOf(replica);
      const candidates = byService.get(service) ?? byCost(sight, service);
      byService.set(service, candidates);
      const voters = votersWanted(sight, replica, candidates);
      const learners = learnersWanted(sight, replica, voters, candidates);
      const { range, members, membersAt } = replica;
      if (
        differ(voters, storesOf(members, MEMBER.VOTER)) ||
        differ(learners, storesOf(members, MEMBER.LEARNER))
      )
        return { kind: 'change', range, membersAt, voters, learners };
      for (const { store } of members) {
        const account = statusOf(picture, store);
        if (account === undefined || account.alive) continue;
        const atMs = account.sinceMs + rules.replaceAfterMs;
        if (atMs > nowMs) decision = sooner(decision, { kind: 'later', atMs });
      }
    }
    return decision;
  },
};

/** A member's store is lost for so long that it is to be replaced, or forgotten. */
function isStranded({ picture, rules, nowMs }: BalancerInput, { members }: ReplicaStatus): boolean {
  return members.some(({ store }) => {
    const account = statusOf(picture, store);
    return account === undefined || (!account.alive && nowMs - account.sinceMs >= rules.replaceAfterMs);
  });
}

/** Stores that may take a replica, the least burdened first. */
function byCost({ picture }: BalancerInput, service: number): readonly number[] {
  const burden = costs(picture);
  return eligible(picture, service)
    .map(({ store }) => store)
    .sort((a, b) => (burden.get(a) ?? 0) - (burden.get(b) ?? 0) || a - b);
}

function votersWanted(
  sight: BalancerInput,
  replica: ReplicaStatus,
  candidates: readonly number[],
): readonly number[] {
  const { self, rules } = sight;
  const now = storesOf(replica.members, MEMBER.VOTER);
  const possible = oddUpTo(candidates.length);
  const staying = now.filter(store => !leavesForGood(statusOf(sight.picture, store))).length;
  const kept = staying === now.length ? staying : oddUpTo(staying);
  const wanted = Math.max(Math.min(rules.voters, possible), Math.min(kept, rules.voters), 1);
  // Learners hold the data already.
  const learners = storesOf(replica.members, MEMBER.LEARNER);
  const fresh = candidates
    .filter(store => !now.includes(store))
    .sort((a, b) => Number(learners.includes(b)) - Number(learners.includes(a)));
  const service = serviceOf(replica);
  const worth = (store: number) =>
    store === self && !isDraining(sight, self) ? 3 : fitness(sight, store, service);
  // The best first; of equals the least burdened stays.
  const ranked = [...now].sort(
    (a, b) => worth(b) - worth(a) || rank(candidates, a) - rank(candidates, b) || a - b,
  );
  const voters = ranked.slice(0, wanted);
  for (let i = voters.length - 1; i >= 0; i--) {
    if (worth(voters[i]!) > 0) continue;
    const successor = fresh.shift();
    if (successor === undefined) break;
    voters[i] = successor;
  }
  while (voters.length < wanted && fresh.length > 0) voters.push(fresh.shift()!);
  return voters.sort((a, b) => a - b);
}

function learnersWanted(
  sight: BalancerInput,
  { members, boundary }: ReplicaStatus,
  voters: readonly number[],
  candidates: readonly number[],
): readonly number[] {
  const { rules } = sight;
  const service = serviceOf({ boundary });
  const isEverywhere = FULLY_REPLICATED.has(service);
  const kept = members
    .filter(({ store }) => !voters.includes(store))
    .filter(({ store, role }) =>
      isEverywhere
        ? presence(sight, store, service) > 0
        : role === MEMBER.LEARNER && fitness(sight, store, service) > 0,
    )
    .map(({ store }) => store);
  const fresh = candidates.filter(store => !voters.includes(store) && !kept.includes(store));
  const wanted = rules.learners === -1 || isEverywhere ? kept.length + fresh.length : rules.learners;
  return [...kept, ...fresh].slice(0, wanted).sort((a, b) => a - b);
}

/** 2: fine; 1: lost, but not for long; 0: to be replaced. */
function fitness(sight: BalancerInput, store: number, service: number): number {
  return isDraining(sight, store) ? 0 : presence(sight, store, service);
}

/** The same, whether it drains or not. */
function presence({ picture, rules, nowMs }: BalancerInput, store: number, service: number): number {
  const account: StoreStatus | undefined = statusOf(picture, store);
  if (account === undefined) return 0;
  // Its node keeps other things only. One that takes nothing at all is about to go, and may come back.
  if (account.services.length > 0 && !account.services.includes(service)) return 0;
  if (account.alive) return 2;
  return nowMs - account.sinceMs < rules.replaceAfterMs ? 1 : 0;
}

function isDraining({ picture }: BalancerInput, store: number): boolean {
  return statusOf(picture, store)?.draining === true;
}

function oddUpTo(count: number): number {
  return count % 2 === 1 ? count : count - 1;
}

function rank(candidates: readonly number[], store: number): number {
  const at = candidates.indexOf(store);
  return at < 0 ? candidates.length : at;
}

function differ(one: readonly number[], other: readonly number[]): boolean {
  return one.length !== other.length || one.some((store, at) => store !== other[at]);
}
