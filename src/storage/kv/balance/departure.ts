import {
  type ClusterView,
  canVote,
  electorsOf,
  eligible,
  isChangeUnderWay,
  lagAt,
  leadersOf,
  MEMBER,
  type ReplicaStatus,
  type StoreStatus,
  serviceOf,
  statusOf,
  storesOf,
} from './cluster-view.js';
import { domainsOf } from './failure-domains.js';
import { replicaCount } from './replica-count.js';

/** The effect on ranges of draining and stopping some stores, usually those of one node. */
export interface Departure {
  /** The number of ranges that the leaving stores lead and that another store could lead. */
  readonly leads: number;
  /** The number of voters that will move to other stores. */
  readonly votes: number;
  /**
   * The number of voters that could move, but stay because an operator has stopped the balancer {@link MOVES_VOTES}.
   */
  readonly held: number;
  /** The number of voters that no other store can take. They stay until their stores return. */
  readonly kept: number;
  /** The number of ranges that have a majority and no known leader, as in a transfer. The counts above omit them. */
  readonly electing: number;
  /** The services with ranges that can be neither read nor written while the stores are down. */
  readonly stranded: ReadonlySet<number>;
}

/** The name of the balancer that moves voters. Leadership needs none, because a draining store transfers it itself. */
export const MOVES_VOTES = replicaCount.name;

/**
 * Predicts the effect of stopping the `leaving` stores. Draining stores of other nodes count as gone, because they may
 * stop at any moment. With `isForGood`, the leaving stores give up their votes permanently (replica-count.ts).
 * `stopped` names the balancers that do not run.
 */
export function departure(
  view: ClusterView,
  stopped: readonly string[],
  leaving: readonly number[],
  isForGood: boolean,
): Departure {
  const sum = { leads: 0, votes: 0, held: 0, kept: 0, electing: 0 };
  const areMoved = !stopped.includes(MOVES_VOTES);
  const stranded = new Set<number>();
  for (const replica of rangesOf(view, leaving)) {
    const service = serviceOf(replica);
    const voters = storesOf(replica.members, MEMBER.VOTER);
    const staying = voters.filter(store => !leaving.includes(store));
    const votes = voters.length - staying.length;
    const candidates = eligible(view, service).filter(({ store }) => !leaving.includes(store));
    const free = freeNodes(view, candidates, staying);
    const movable = isForGood && candidates.length > 0 ? votes : Math.min(votes, free);
    const moving = areMoved ? movable : 0;
    const living = staying.filter(store => staysToVote(view, store, replica.range)).length;
    const isServed = isForGood && areMoved ? candidates.length > 0 : (living + moving) * 2 > voters.length;
    const leader = leadersOf(view).of(replica.range)?.status.store;
    if (votes > 0 && (leader === undefined || !isServed)) stranded.add(service);
    if (leader === undefined) {
      if (votes > 0 && electorsOf(view, replica.range, replica.members).length * 2 > voters.length)
        sum.electing++;
      continue;
    }
    if (leaving.includes(leader) && living + moving > 0) sum.leads++;
    // The members show a change from its start, but the old voters are needed until its end. A store that will
    // not return waits even while a new voter is down, because that one may lack its copy.
    const isChanging = isForGood ? replica.changing : isChangeUnderWay(view, replica);
    sum.votes += votes === 0 && isChanging ? 1 : moving;
    sum.held += movable - moving;
    sum.kept += votes - movable;
  }
  for (const { replica } of leadersOf(view).all)
    if (areMoved && isAwaited(view, replica, leaving)) stranded.add(serviceOf(replica));
  return { ...sum, stranded };
}

function staysToVote(view: ClusterView, store: number, range: number): boolean {
  const status = statusOf(view, store);
  return canVote(status, range) && status?.draining === false && !lagAt(status, range);
}

/** Returns whether a range keeps its majority only if the `leaving` stores take the votes of draining ones. */
function isAwaited(view: ClusterView, replica: ReplicaStatus, leaving: readonly number[]): boolean {
  const voters = storesOf(replica.members, MEMBER.VOTER);
  const living = voters.filter(store => staysToVote(view, store, replica.range)).length;
  const draining = voters
    .map(store => statusOf(view, store))
    .filter(one => one?.alive && one.draining).length;
  const open = eligible(view, serviceOf(replica));
  const isServed = (takers: readonly StoreStatus[]) =>
    (living + Math.min(draining, freeNodes(view, takers, voters))) * 2 > voters.length;
  return isServed(open) && !isServed(open.filter(({ store }) => !leaving.includes(store)));
}

/** Returns the number of nodes among `candidates` that can take a vote, because they have none of the `voters`. */
function freeNodes(view: ClusterView, candidates: readonly StoreStatus[], voters: readonly number[]): number {
  const domains = domainsOf(view);
  return domains.countNodes(
    candidates.map(({ store }) => store).filter(store => !domains.sharesNode(store, voters)),
  );
}

/** Returns the view as it would be if the given stores were draining. */
export function withDraining({ stores }: ClusterView, isDraining: (store: number) => boolean): ClusterView {
  return {
    stores: stores.map(status => (isDraining(status.store) ? { ...status, draining: true } : status)),
  };
}

/** Adds up several departures. */
export function sumDepartures(all: readonly Departure[]): Departure {
  const sum = (figure: (one: Departure) => number) => all.reduce((total, one) => total + figure(one), 0);
  return {
    leads: sum(({ leads }) => leads),
    votes: sum(({ votes }) => votes),
    held: sum(({ held }) => held),
    kept: sum(({ kept }) => kept),
    electing: sum(({ electing }) => electing),
    stranded: new Set(all.flatMap(({ stranded }) => [...stranded])),
  };
}

/** Returns one status for each range on `stores`: the leader's, or the store's own if the range has no leader. */
function rangesOf(view: ClusterView, stores: readonly number[]): Iterable<ReplicaStatus> {
  const found = new Map<number, ReplicaStatus>();
  for (const store of stores)
    for (const replica of statusOf(view, store)?.replicas ?? [])
      found.set(replica.range, leadersOf(view).of(replica.range)?.replica ?? replica);
  return found.values();
}
