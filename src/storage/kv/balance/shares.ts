import { compareKeys, SERVICE } from '../keys.js';
import { wholeService } from '../kv.js';
import {
  type ClusterView,
  eligible,
  type Leadership,
  type LoadFigure,
  leadersOf,
  type ReplicaStatus,
} from './cluster-view.js';
import { domainsOf } from './failure-domains.js';
import type { Rules } from './rules.js';

/** A figure counts once all ranges of sessions together reach this much of it. Below that it is mostly noise.
 * The number of sessions counts from the rule `spreadSessions` on. */
const FIGURES: readonly (readonly [LoadFigure, number])[] = [
  ['bytes', 16 * 1024 * 1024],
  ['writesPerSecond', 200],
  ['applyMicros', 250_000],
];

/**
 * Describes how the load of the sessions is divided among the stores. A share is a fraction of what all ranges of
 * sessions have together, with one element for each figure that counts. A store's share is the sum over its replicas.
 */
export class Shares {
  /** The ranges of sessions, in key order. */
  readonly ranges: readonly Leadership[];
  /** True if the ranges cover all keys once, so that the totals are known. */
  readonly isComplete: boolean;
  /** The share that each eligible store would have with the most even placement that nodes and zones allow. */
  readonly fair: ReadonlyMap<number, number>;
  /** The lowest fair share. It is 1 if every store must hold all sessions, so that splitting relieves none. */
  readonly fairMin: number;
  private readonly totals: readonly (readonly [LoadFigure, number])[];
  private readonly byStore = new Map<number, number[]>();

  constructor(view: ClusterView, rules: Rules) {
    this.ranges = leadersOf(view).sessions;
    this.isComplete = coversAll(this.ranges);
    this.fair = fairShares(view, rules);
    this.fairMin = Math.min(1, ...this.fair.values());
    this.totals = [['sessions', rules.spreadSessions] as const, ...FIGURES].flatMap(([figure, min]) => {
      const total = this.ranges.reduce((sum, { replica }) => sum + replica.load[figure], 0);
      return total >= min ? [[figure, total] as const] : [];
    });
    for (const { replica } of this.ranges) {
      const shares = this.ofRange(replica);
      for (const { store } of replica.members) {
        const before = this.ofStore(store);
        this.byStore.set(
          store,
          shares.map((share, at) => share + (before[at] ?? 0)),
        );
      }
    }
  }

  get canSpread(): boolean {
    return this.fairMin < ALL;
  }

  /** The fewest equal ranges that give each store its fair share: two for six stores, but five for five. */
  get evenCount(): number {
    const shares = [...this.fair.values()];
    const isWhole = (replicas: number) => Math.abs(replicas - Math.round(replicas)) < 1 - ALL;
    let count = 1;
    while (count < shares.length && !shares.every(share => isWhole(share * count))) count++;
    return count;
  }

  /** Returns a range's shares. While no figure counts, all ranges weigh the same. */
  ofRange({ load }: ReplicaStatus): readonly number[] {
    if (this.totals.length === 0) return [1 / this.ranges.length];
    return this.totals.map(([figure, total]) => load[figure] / total);
  }

  /** Returns a store's shares, or an empty list if it holds no sessions. */
  ofStore(store: number): readonly number[] {
    return this.byStore.get(store) ?? [];
  }
}

/** A share of everything, less the rounding errors of its computation. */
const ALL = 0.999;

const SHARES = new WeakMap<ClusterView, { readonly rules: Rules; readonly shares: Shares }>();

export function sharesOf({ view, rules }: { readonly view: ClusterView; readonly rules: Rules }): Shares {
  let known = SHARES.get(view);
  if (known?.rules !== rules) SHARES.set(view, (known = { rules, shares: new Shares(view, rules) }));
  return known.shares;
}

function coversAll(ranges: readonly Leadership[]): boolean {
  const all = wholeService(SERVICE.SESSIONS);
  const ends = [all.start, ...ranges.map(({ replica }) => replica.boundary.end)];
  const starts = [...ranges.map(({ replica }) => replica.boundary.start), all.end];
  return starts.every((start, at) => compareKeys(start, ends[at]!) === 0);
}

/**
 * Divides the replicas of a range evenly among the stores. A zone or node with many stores can take only its part of
 * them, so the stores of the smaller ones get more.
 */
function fairShares(view: ClusterView, { voters, learners }: Rules): Map<number, number> {
  const domains = domainsOf(view);
  const stores = eligible(view, SERVICE.SESSIONS).map(({ store }) => store);
  const nodes = domains.countNodes(stores);
  let replicas = learners === -1 ? nodes : Math.min(nodes, voters + learners);
  const groups = new Map<string | number, number[]>();
  for (const store of stores) {
    const domain = learners !== 0 ? domains.nodeOf(store) : domains.zoneOf(store);
    groups.set(domain, [...(groups.get(domain) ?? []), store]);
  }
  const perGroupMax = Math.ceil(replicas / groups.size);
  const fair = new Map<number, number>();
  for (const group of [...groups.values()].sort((one, other) => other.length - one.length)) {
    const even = (replicas * group.length) / (stores.length - fair.size);
    const taken = Math.min(even, perGroupMax, domains.countNodes(group));
    for (const store of group) fair.set(store, taken / group.length);
    replicas -= taken;
  }
  return fair;
}
