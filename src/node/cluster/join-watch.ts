import type { Closable } from '../../base/scope.js';
import { clean, type Finding, list, wrong } from '../../control/finding.js';
import type { SeedResolution } from '../../underlay/io/resolve.js';
import type { Address } from '../../underlay/message.js';

const CHECK_MS = 250;

/** A starting node's knowledge of its cluster. */
export interface JoinState {
  /** True if this node has a range on its disk, or has ever seen one on another node. */
  readonly knowsRanges: boolean;
  /** True if this node stores sessions or retained messages, so that it can found a cluster. */
  readonly canFound: boolean;
  /** The number of nodes in the view that can found a cluster, including this one. */
  readonly founders: number;
  readonly hasOtherHosts: boolean;
  /** True once the node has stopped waiting for its seeds (bootstrap-gate.ts). */
  readonly isSettled: boolean;
  readonly seeds: readonly SeedResolution[];
  /** The addresses of the seeds, other than this node, that have never answered. */
  readonly silentSeeds: readonly Address[];
}

export interface JoinWatchOptions {
  /** The value of `cluster.bootstrapExpect`. */
  readonly expected: number;
  readonly state: () => JoinState;
  /** Refuses all clients, or accepts them again. */
  readonly setRefusing: (isRefusing: boolean) => void;
}

/**
 * Keeps a node without data out of service until it has joined or founded a cluster. Such a node cannot tell a first
 * start from the loss of its disk during a network fault, so it is not ready. It acknowledges no message either, because
 * it knows no range of sessions. By default it founds a cluster within a minute, and serves QoS 0 meanwhile. With
 * `cluster.bootstrapExpect` the wait has no limit, so it also refuses clients, which then try another node.
 *
 * The wait ends for good when the node knows a range. A node that stores nothing cannot create one, and may belong to a
 * cluster without any storage, so its wait also ends when it is settled.
 */
export class JoinWatch implements Closable {
  private readonly options: JoinWatchOptions;
  private hasJoined = false;
  private wasRefusing = false;
  private timer: NodeJS.Timeout | undefined;

  constructor(options: JoinWatchOptions) {
    this.options = options;
  }

  /** Call it when the stores have opened, and before the mqtt threads start. */
  start(): void {
    this.timer = setInterval(() => this.check(), CHECK_MS);
    this.check();
  }

  private get isWaiting(): boolean {
    if (this.hasJoined) return false;
    const { knowsRanges, canFound, isSettled } = this.options.state();
    this.hasJoined = knowsRanges || (isSettled && !canFound);
    return !this.hasJoined;
  }

  get isRefusing(): boolean {
    return this.options.expected > 1 && this.isWaiting;
  }

  /** True while the node must not found a cluster, because too few nodes are present. */
  get lacksFounders(): boolean {
    return this.isWaiting && lacksFounders(this.options.state(), this.options.expected);
  }

  /** Says why the node is waiting and what helps, or is undefined after the wait. */
  get finding(): Finding | undefined {
    return this.isWaiting ? waitingFinding(this.options.state(), this.options.expected) : undefined;
  }

  /** Tells the mqtt threads at once whether they must refuse clients. */
  check(): void {
    const { isRefusing } = this;
    if (isRefusing !== this.wasRefusing) this.options.setRefusing(isRefusing);
    this.wasRefusing = isRefusing;
    if (!isRefusing) this.close();
  }

  close(): void {
    clearInterval(this.timer);
  }
}

/** The default of 1 holds back no node, not even one that stores nothing. */
function lacksFounders({ founders }: JoinState, expected: number): boolean {
  return expected > 1 && founders < expected;
}

function waitingFinding(state: JoinState, expected: number): Finding {
  const causes = state.hasOtherHosts ? [] : seedFaults(state);
  const remedies = causes.length === 0 ? [] : ['Check cluster.seeds, their DNS records and the network.'];
  if (lacksFounders(state, expected)) {
    causes.push(
      `a new cluster needs ${expected} nodes that store data (cluster.bootstrapExpect), and this node sees ${state.founders}`,
    );
    remedies.push('If this is a new cluster, start more of its nodes, or lower cluster.bootstrapExpect.');
  } else if (state.hasOtherHosts) {
    causes.push('none of the nodes that it sees has a range yet');
    remedies.push(
      'A new cluster creates its ranges within seconds. Otherwise start the nodes with the data.',
    );
  } else {
    remedies.push(
      'Unless it finds another node, it founds a new cluster within a minute. If its cluster exists already, stop it, and set cluster.bootstrapExpect to a majority of the nodes.',
    );
  }
  const reason = causes.length === 0 ? '' : `: ${causes.join('; ')}`;
  return wrong(
    `This node has no data, and has neither joined nor founded a cluster${reason}.`,
    remedies.join(' '),
  );
}

function seedFaults({ seeds, silentSeeds }: JoinState): string[] {
  const unresolved = seeds
    .filter(({ addresses }) => addresses.length === 0)
    .map(({ seed, error }) => `${clean(seed)} (${error === '' ? 'no answer from DNS yet' : error})`);
  return [
    ...(unresolved.length === 0 ? [] : [`the seed ${list(unresolved)} does not resolve`]),
    ...(silentSeeds.length === 0 ? [] : [`no seed answers at ${list(silentSeeds)}`]),
  ];
}
