import type { Cluster, Seat } from './world.js';

/** One measurement of a scenario, as text with its unit. */
export interface Figure {
  readonly what: string;
  readonly text: string;
}

/** A sequence of events for a cluster. `play` throws `CheckFailure` if a property is violated. */
export interface Scenario {
  readonly name: string;
  readonly about: string;
  /** The default number of hosts, and below it the minimum. */
  readonly hosts: number;
  readonly hostsMin: number;
  play(cluster: Cluster): readonly Figure[];
}

/** The time that a cluster may take to converge after a cut has healed or many hosts have died. */
export const MERGE_MS = 30_000;

export const MINUTE_MS = 60_000;

export function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}

/**
 * Returns the time that all hosts may take to join through one seed: 10 s for up to 100 hosts, and 30 s for up to
 * 1,000.
 */
export function joinMaxMs(hosts: number): number {
  return hosts <= 100 ? 10_000 : 30_000;
}

/** Starts all hosts and waits until each sees all others. */
export function up(cluster: Cluster): number {
  cluster.startAll();
  return cluster.mustConverge(joinMaxMs(cluster.hostCount), 'the first join');
}

/**
 * Returns the bytes per second that an idle host may send. The limit is constant up to 100 hosts, and grows with log N
 * beyond.
 */
export function quietBytesMax(hosts: number): number {
  return hosts <= 100 ? 2_000 : (2_000 * Math.log2(hosts)) / Math.log2(100);
}

export function indexes(seats: readonly Seat[]): ReadonlySet<number> {
  return new Set(seats.map(({ node }) => node.index));
}

/**
 * Shuffles the seats and splits them by `shares`. Each part gets at least one seat, and the last part gets the rest.
 */
export function randomParts(cluster: Cluster, shares: readonly number[]): Seat[][] {
  const shuffled = cluster.random.sample(cluster.seats, cluster.seats.length);
  const parts: Seat[][] = [];
  let from = 0;
  shares.forEach((share, at) => {
    const partsLeft = shares.length - at - 1;
    const wanted = Math.max(1, Math.round(share * shuffled.length));
    const to = partsLeft === 0 ? shuffled.length : Math.min(from + wanted, shuffled.length - partsLeft);
    parts.push(shuffled.slice(from, to));
    from = to;
  });
  return parts;
}
