import {
  statusOf,
  type ClusterView,
  eligible,
  leadersOf,
  MEMBER,
  type ReplicaStatus,
  serviceOf,
  storesOf,
} from './cluster-view.js';
import { replicaCount } from './replica-count.js';

/** What becomes of ranges when some stores are emptied and stop: of one node, as a rule. */
export interface Departure {
  /** Ranges that they lead, and others could. */
  readonly leads: number;
  /** Votes that others take over. */
  readonly votes: number;
  /** Votes that others could take over, but an operator has stopped the balancer {@link MOVES_VOTES}. */
  readonly held: number;
  /** Votes that nobody else can take: they wait there for the stores to come back. */
  readonly kept: number;
  /** Services of ranges that can be neither read nor written while the stores are away. */
  readonly stranded: ReadonlySet<number>;
}

/** Without it votes stay where they are. Leadership needs no balancer: a store that drains hands it over itself. */
export const MOVES_VOTES = replicaCount.name;

/**
 * Stores of other nodes that drain count as gone, since they may go at any moment. `isForGood`: the others vote without
 * these stores from then on (replica-count.ts). `stopped`: balancers that do not run.
 */
export function departure(
  picture: ClusterView,
  stopped: readonly string[],
  leaving: readonly number[],
  isForGood: boolean,
): Departure {
  const sum = { leads: 0, votes: 0, held: 0, kept: 0 };
  const areMoved = !stopped.includes(MOVES_VOTES);
  const stranded = new Set<number>();
  for (const replica of rangesOf(picture, leaving)) {
    const service = serviceOf(replica);
    const voters = storesOf(replica.members, MEMBER.VOTER);
    const staying = voters.filter(store => !leaving.includes(store));
    const votes = voters.length - staying.length;
    const candidates = eligible(picture, service).filter(({ store }) => !leaving.includes(store));
    const free = candidates.filter(({ store }) => !voters.includes(store)).length;
    const movable = isForGood && candidates.length > 0 ? votes : Math.min(votes, free);
    const moving = areMoved ? movable : 0;
    const living = staying.filter(store => {
      const account = statusOf(picture, store);
      return account?.alive === true && !account.draining;
    }).length;
    const isServed = isForGood && areMoved ? candidates.length > 0 : (living + moving) * 2 > voters.length;
    const leader = leadersOf(picture).of(replica.range)?.account.store;
    if (votes > 0 && (leader === undefined || !isServed)) stranded.add(service);
    if (leader === undefined) continue;
    if (leaving.includes(leader) && living + moving > 0) sum.leads++;
    sum.votes += moving;
    sum.held += movable - moving;
    sum.kept += votes - movable;
  }
  return { ...sum, stranded };
}

/** What becomes of all together. */
export function sumDepartures(all: readonly Departure[]): Departure {
  const sum = (figure: (one: Departure) => number) => all.reduce((total, one) => total + figure(one), 0);
  return {
    leads: sum(({ leads }) => leads),
    votes: sum(({ votes }) => votes),
    held: sum(({ held }) => held),
    kept: sum(({ kept }) => kept),
    stranded: new Set(all.flatMap(({ stranded }) => [...stranded])),
  };
}

/** Of each range that one of `stores` has, the leader's account, or its own where there is no leader. */
function rangesOf(picture: ClusterView, stores: readonly number[]): Iterable<ReplicaStatus> {
  const found = new Map<number, ReplicaStatus>();
  for (const store of stores)
    for (const replica of statusOf(picture, store)?.replicas ?? [])
      found.set(replica.range, leadersOf(picture).of(replica.range)?.replica ?? replica);
  return found.values();
}
