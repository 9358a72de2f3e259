import { SERVICE } from '../keys.js';
import { MEMBERS_MAX } from '../replicated/descriptor.js';
import { type Balancer, type BalancerInput, type Decision, NO_ACTION, sooner } from './balancer.js';
import {
  costs,
  eligible,
  isEverywhere,
  leavesForGood,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  statusOf,
  storesOf,
  successorOf,
} from './cluster-view.js';
import { domainsOf, SAME_NODE } from './failure-domains.js';

/**
 * Keeps a range's voters and learners at the numbers that the rules set. It replaces members on stores that are
 * draining, have been lost for `replaceAfterMs`, or whose node has returned with a new store. A voter is never removed
 * without a replacement, however long its store is gone, because that would not make the majority safer. The exception
 * is a store that an operator has marked as leaving for good: the remaining stores then keep as many voters as they
 * can.
 *
 * No two members share a node, and voters are spread over the zones (failure-domains.ts). Of a range that every node
 * holds, a draining store keeps a learner, because it may be back shortly.
 *
 * A membership change in progress is left alone unless one of its stores is lost. Otherwise the range would wait
 * forever for a new member that never arrives.
 *
 * A member without a status was forgotten by an operator, and is replaced at once. A store that has heard of no other
 * node since its start cannot know that, and waits for `replaceAfterMs`. It may run on an older copy of its data, and
 * learners that it removed would delete the newer data.
 */
export const replicaCount: Balancer = {
  name: 'replica-count',
  decide(input): Decision {
    const { self, view, rules, nowMs } = input;
    const byService = new Map<number, readonly number[]>();
    let decision: Decision = NO_ACTION;
    const own = statusOf(view, self);
    if (own === undefined) return decision;
    const waitsUntilMs = input.isIsolated ? own.sinceMs + rules.replaceAfterMs : nowMs;
    for (const replica of own.replicas) {
      if (!replica.leads || (replica.changing && !isStranded(input, replica))) continue;
      if (nowMs < waitsUntilMs && replica.members.some(({ store }) => statusOf(view, store) === undefined)) {
        decision = sooner(decision, { kind: 'later', atMs: waitsUntilMs });
        continue;
      }
      const service = serviceOf(replica);
      const candidates = byService.getOrInsertComputed(service, () => byCost(input, service));
      const voters = votersWanted(input, replica, candidates);
      const learners = learnersWanted(input, replica, voters, candidates);
      const { range, members, membersAt } = replica;
      if (
        differ(voters, storesOf(members, MEMBER.VOTER)) ||
        differ(learners, storesOf(members, MEMBER.LEARNER))
      )
        return { kind: 'change', range, membersAt, voters, learners };
      for (const { store } of members) {
        const status = statusOf(view, store);
        if (status === undefined || status.alive) continue;
        const atMs = status.sinceMs + rules.replaceAfterMs;
        if (atMs > nowMs) decision = sooner(decision, { kind: 'later', atMs });
      }
    }
    return decision;
  },
};

type Situation = Pick<BalancerInput, 'self' | 'view' | 'rules' | 'nowMs'>;

/** Returns whether a member's store is unknown or given up. */
function isStranded(input: Situation, { members }: ReplicaStatus): boolean {
  return members.some(({ store }) => {
    const status = statusOf(input.view, store);
    return status === undefined || isGivenUp(input, status);
  });
}

/** Returns whether a store is lost and no longer expected back. */
export function isGivenUp({ view, rules, nowMs }: Omit<Situation, 'self'>, status: StoreStatus): boolean {
  if (status.alive) return false;
  if (leavesForGood(status)) return true;
  return nowMs - status.sinceMs >= rules.replaceAfterMs || successorOf(view, status) !== undefined;
}

/** Returns the voters that this balancer wants for a range that the store `situation.self` leads. */
export function plannedVoters(situation: Situation, replica: ReplicaStatus): readonly number[] {
  return votersWanted(situation, replica, byCost(situation, serviceOf(replica)));
}

/** Returns the stores that may take a replica, with the least loaded first. */
function byCost({ view }: Situation, service: number): readonly number[] {
  const burden = costs(view);
  return eligible(view, service)
    .map(({ store }) => store)
    .sort((a, b) => (burden.get(a) ?? 0) - (burden.get(b) ?? 0) || a - b);
}

function votersWanted(
  input: Situation,
  replica: ReplicaStatus,
  candidates: readonly number[],
): readonly number[] {
  const { self, rules } = input;
  const now = storesOf(replica.members, MEMBER.VOTER);
  const domains = domainsOf(input.view);
  const possible = oddUpTo(domains.countNodes(candidates));
  const staying = now.filter(store => !leavesForGood(statusOf(input.view, store))).length;
  const kept = staying === now.length ? staying : oddUpTo(staying);
  const wanted = Math.max(Math.min(rules.voters, possible), Math.min(kept, rules.voters), 1);
  // Learners are preferred as new voters, because they already have the data.
  const learners = storesOf(replica.members, MEMBER.LEARNER);
  const fresh = candidates
    .filter(store => !now.includes(store))
    .sort((a, b) => Number(learners.includes(b)) - Number(learners.includes(a)));
  const service = serviceOf(replica);
  const worth = (store: number) =>
    store === self && !isDraining(input, self) ? 3 : fitness(input, store, service);
  // Sort the fittest voters first. Among equals, the least loaded one stays.
  const ranked = [...now].sort(
    (a, b) => worth(b) - worth(a) || rank(candidates, a) - rank(candidates, b) || a - b,
  );
  const voters = ranked.slice(0, wanted);
  /** Takes the first of the fresh stores that are least crowded among `others`, if that is less than `limit`. */
  const take = (others: readonly number[], limit: number) => {
    const crowdings = fresh.map(store => domains.crowding(store, others));
    const least = Math.min(...crowdings);
    return least < limit ? fresh.splice(crowdings.indexOf(least), 1)[0] : undefined;
  };
  for (let i = voters.length - 1; i >= 0; i--) {
    const voter = voters[i]!;
    const others = voters.filter(other => other !== voter);
    voters[i] = take(others, worth(voter) > 0 ? domains.crowding(voter, others) : SAME_NODE) ?? voter;
  }
  while (voters.length < wanted) {
    const added = take(voters, SAME_NODE);
    if (added === undefined) break;
    voters.push(added);
  }
  return voters.sort((a, b) => a - b);
}

function learnersWanted(
  input: Situation,
  replica: ReplicaStatus,
  voters: readonly number[],
  candidates: readonly number[],
): readonly number[] {
  const { view, rules } = input;
  const service = serviceOf(replica);
  const isOnAll = isEverywhere(replica);
  const others = replica.members.filter(({ store }) => !voters.includes(store));
  const fit = storesOf(others, MEMBER.LEARNER).filter(store => fitness(input, store, service) > 0);
  const present = others.map(({ store }) => store).filter(store => presence(input, store, service) > 0);
  // Two nodes have one voter. Learners make up for the missing ones, so that no disk holds the only copy of a session.
  const missing = service === SERVICE.SESSIONS ? rules.voters - voters.length : 0;
  const wanted = isOnAll || rules.learners === -1 ? MEMBERS_MAX - voters.length : rules.learners + missing;
  const returning =
    service === SERVICE.SESSIONS ? present.filter(store => !leavesForGood(statusOf(view, store))) : [];
  const preferred = isOnAll ? [...present, ...candidates] : [...fit, ...candidates, ...returning];
  const learners: number[] = [];
  for (const store of preferred)
    if (learners.length < wanted && !domainsOf(view).sharesNode(store, [...voters, ...learners]))
      learners.push(store);
  return learners.sort((a, b) => a - b);
}

/** Rates a member's store: 2 if it is healthy, 1 if it was lost recently, and 0 if it must be replaced. */
function fitness(input: Situation, store: number, service: number): number {
  return isDraining(input, store) ? 0 : presence(input, store, service);
}

/** Rates a store like {@link fitness}, but ignores whether it is draining. */
function presence(input: Situation, store: number, service: number): number {
  const status: StoreStatus | undefined = statusOf(input.view, store);
  if (status === undefined) return 0;
  // The store accepts only other services. A store that accepts none is stopping, and may come back.
  if (status.services.length > 0 && !status.services.includes(service)) return 0;
  if (status.alive) return 2;
  return isGivenUp(input, status) ? 0 : 1;
}

function isDraining({ view }: Situation, store: number): boolean {
  return statusOf(view, store)?.draining === true;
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
