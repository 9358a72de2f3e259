import type { JoinStep } from '../../../admin/control/cluster.js';
import { clean, type Finding, list, wrong } from '../../../admin/control/finding.js';
import { foundersNeeded } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import type { SeedResolution } from '../../../cluster/underlay/io/resolve.js';
import type { Address } from '../../../cluster/underlay/message.js';
import { within } from '../../../common/base/io/timeout.js';
import type { Closable } from '../../../common/base/scope.js';

const CHECK_MS = 50;
/** A starting node that has found its cluster delays its listeners at most this long, so that they need refuse nobody. */
const STEPS_MS_MAX = 5_000;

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
  readonly config: Pick<Config['cluster'], 'seeds' | 'bootstrapExpect'>;
  readonly state: () => JoinState;
  /** Refuses new clients, or accepts them again. The broker's own sessions are exempt. */
  readonly setJoining: (isJoining: boolean) => void;
}

/** The reason why a node founds no cluster, and what to do if the cluster is new. */
interface Obstacle {
  readonly cause: string;
  readonly remedy: string;
}

/**
 * Keeps a node without data out of service until it has joined or founded a cluster. Such a node cannot tell a first
 * start from the loss of its disk during a network fault, and it does not know whom its cluster admits. It is therefore
 * not ready, and refuses clients, which then try another node. The wait has no time limit.
 *
 * The search ends for good when the node knows a range. The node then takes the steps that its features have registered,
 * such as reading the cluster's users. A node that stores nothing cannot create a range. If `cluster.bootstrapExpect` is
 * set to 1, its cluster may have no storage at all, so it also serves clients when it is settled.
 */
export class JoinWatch implements Closable {
  private readonly options: JoinWatchOptions;
  private phase: 'searching' | 'preparing' | 'joined' = 'searching';
  private readonly steps: JoinStep[] = [];
  private prepared: Promise<void> | undefined;
  private timer: NodeJS.Timeout | undefined;

  constructor(options: JoinWatchOptions) {
    this.options = options;
  }

  /** Call it when the stores have opened, and before the mqtt threads start. */
  start(): void {
    if (this.options.state().knowsRanges) {
      this.phase = 'joined';
      return;
    }
    this.options.setJoining(true);
    this.timer = setInterval(() => this.check(), CHECK_MS);
  }

  /** Adds a step behind the others. It has no effect on a node that has data or has joined. */
  addStep(step: JoinStep): void {
    if (this.phase !== 'joined') this.steps.push(step);
  }

  /** Resolves at once while the node has found no cluster, and otherwise when it has joined or that takes too long. */
  async awaitSteps(): Promise<void> {
    this.check();
    if (this.phase === 'preparing') await within(STEPS_MS_MAX, this.prepared);
  }

  /** True while the node must not found a cluster. */
  get lacksFounders(): boolean {
    if (this.phase !== 'searching') return false;
    const state = this.options.state();
    return !state.knowsRanges && obstacleOf(state, this.options.config) !== undefined;
  }

  /** Says why the node is waiting and what helps, or is undefined after the wait. */
  get finding(): Finding | undefined {
    if (this.phase === 'searching') return searchFinding(this.options.state(), this.options.config);
    const step = this.phase === 'preparing' ? this.steps[0] : undefined;
    return (
      step && wrong(`This node is new to its cluster, and refuses clients until ${step.until}.`, step.remedy)
    );
  }

  private check(): void {
    if (this.phase !== 'searching') return;
    const { knowsRanges, canFound, isSettled } = this.options.state();
    if (!knowsRanges && !(isSettled && !canFound && this.options.config.bootstrapExpect === 1)) return;
    this.close();
    this.phase = 'preparing';
    // Without storage there are no records to read, and no sessions to start.
    if (!knowsRanges) this.steps.length = 0;
    this.prepared = this.takeSteps();
  }

  private async takeSteps(): Promise<void> {
    for (; this.steps.length > 0; this.steps.shift()) await this.steps[0]!.run();
    this.phase = 'joined';
    this.options.setJoining(false);
  }

  close(): void {
    clearInterval(this.timer);
  }
}

function obstacleOf(state: JoinState, config: JoinWatchOptions['config']): Obstacle | undefined {
  const needed = foundersNeeded(config);
  const isDefault = config.bootstrapExpect === 'auto';
  if (needed === undefined)
    return {
      cause: 'its only seed is a DNS name, which does not tell how many nodes a new cluster needs',
      remedy: 'set cluster.bootstrapExpect to a majority of the nodes that store data',
    };
  if (needed > 1 && state.founders < needed)
    return {
      cause: `a new cluster needs ${needed} nodes that store data (${isDefault ? 'a majority of cluster.seeds' : 'cluster.bootstrapExpect'}), and this node sees ${state.founders}`,
      remedy: 'start more of its nodes, or set cluster.bootstrapExpect to a lower number',
    };
  if (isDefault && state.canFound && state.founders < 2)
    return {
      cause: 'it founds no cluster alone, because a first start looks like the loss of its disk',
      remedy:
        'start a second node that stores data, or start the first one once with --set cluster.bootstrapExpect=1',
    };
  return undefined;
}

function searchFinding(state: JoinState, config: JoinWatchOptions['config']): Finding {
  const causes = state.hasOtherHosts ? [] : seedFaults(state);
  const remedies = causes.length === 0 ? [] : ['Check cluster.seeds, their DNS records and the network.'];
  const obstacle = obstacleOf(state, config);
  if (obstacle !== undefined) {
    causes.push(obstacle.cause);
    remedies.push(`If the cluster exists, start its nodes. If it is new, ${obstacle.remedy}.`);
  } else if (state.founders === 0 && !state.canFound) {
    causes.push('it sees no node that stores data');
    remedies.push('Start such a node. For a cluster without any storage, set cluster.bootstrapExpect to 1.');
  } else {
    if (state.hasOtherHosts) causes.push('none of the nodes that it sees has a range yet');
    remedies.push(
      'A new cluster creates its ranges within seconds. Otherwise start the nodes with the data.',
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
