import type { RpcResult } from '../../../cluster/rpc/failure.js';
import type { HostId } from '../../../cluster/underlay/message.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import { type Departure, MOVES_VOTES } from '../../../storage/kv/balance/departure.js';
import { clean, list } from '../../control/finding.js';
import type { NodeName } from '../../control/nodes.js';
import { serviceWords } from '../storage/ranges.js';
import type { Drain, MaintenanceOrder } from './plan.js';
import type { DrainVerdict, MaintenanceReport } from './service.js';

/** One node's access to the others. ops/maintenance/feature.ts implements it. */
export interface DrainCluster {
  /** The id of this host, or undefined if it is in no cluster. */
  readonly self: HostId | undefined;
  /** Returns all nodes of the membership view, including this one. */
  nodes(): readonly NodeName[];
  /** Predicts what happens to the ranges when these stores are drained. Stores on `absent` hosts count as draining. */
  departure(stores: readonly number[], isForGood: boolean, absent?: readonly HostId[]): Departure;
  request(host: HostId, order: MaintenanceOrder): Promise<RpcResult<MaintenanceReport>>;
  /** Passes a request for a drain to the `DrainDecider` of another node. */
  forward(host: HostId, order: Drain): Promise<RpcResult<DrainVerdict>>;
}

interface Polled extends NodeName {
  readonly answer: RpcResult<MaintenanceReport>;
}

const LOOK = { kind: 'look' } as const;
const POLL_MS = 50;
/** A drain is refused after it has waited this long for other decisions, or for elections. */
const WAIT_MS_MAX = 5_000;

/**
 * Decides whether the cluster can spare a node, for one drain at a time.
 *
 * The node to be drained raises its flag `isDeciding`, and then asks all other nodes. It decides once none of them has
 * its flag raised, and lowers the flag only after its drain has begun. Of two nodes, at least one therefore sees the
 * other's flag or drain. A node gives way to lower host ids, as in the one-bit algorithm of Burns and Lamport.
 *
 * A node that does not answer counts as stopped, so a partition cannot admit two drains either. Flags and drains exist
 * only in the memory of their own nodes, so there is no lock that could outlive its holder.
 */
export class DrainDecider {
  private readonly cluster: DrainCluster;
  private readonly clock: MonotonicClock;
  private readonly sleep: (ms: number) => Promise<void>;
  private isBusy = false;
  isDeciding = false;

  constructor(cluster: DrainCluster, clock: DrainDecider['clock'], sleep: DrainDecider['sleep']) {
    this.cluster = cluster;
    this.clock = clock;
    this.sleep = sleep;
  }

  /** Begins the drain of `host` if the cluster can spare it. */
  async request(host: HostId, order: Drain): Promise<RpcResult<DrainVerdict>> {
    const { cluster, clock } = this;
    const endMs = clock.monotonicMs() + WAIT_MS_MAX;
    // A silent node is noticed here within the short deadline of a look.
    const target = await cluster.request(host, LOOK);
    if (target.kind !== 'ok') return target;
    if (host !== cluster.self) return cluster.forward(host, order);
    while (this.isBusy) {
      if (clock.monotonicMs() >= endMs) return refused(STILL_DECIDING);
      await this.sleep(POLL_MS);
    }
    this.isBusy = true;
    try {
      const reason = await this.decide(host, target.value, order, endMs);
      if (reason !== undefined) return refused(reason);
      const response = await cluster.request(host, order);
      return response.kind === 'ok' ? { kind: 'ok', value: { report: response.value } } : response;
    } finally {
      this.isBusy = this.isDeciding = false;
    }
  }

  /** Returns why the drain is refused, or undefined. A refusal waits for the elections that are under way. */
  private async decide(
    host: HostId,
    report: MaintenanceReport,
    order: Drain,
    endMs: number,
  ): Promise<string | undefined> {
    const { cluster } = this;
    let reason: string | undefined = STILL_DECIDING;
    for (let nodes = await this.acquire(endMs); nodes !== undefined; nodes = await this.acquire(endMs)) {
      reason = reasonAgainst(cluster, nodes, host, report, order);
      if (reason === undefined || cluster.departure(report.stores, order.isForGood).electing === 0) break;
      await this.sleep(POLL_MS);
    }
    return reason;
  }

  /** Waits until only this node is deciding, and returns the answers that show it, or undefined at `endMs`. */
  private async acquire(endMs: number): Promise<readonly Polled[] | undefined> {
    const { cluster, clock } = this;
    const self = cluster.self ?? 0;
    this.isDeciding = true;
    while (clock.monotonicMs() < endMs) {
      const nodes = await Promise.all(
        cluster.nodes().map(async node => ({ ...node, answer: await cluster.request(node.id, LOOK) })),
      );
      const rivals = nodes.filter(
        ({ id, answer }) => id !== self && answer.kind === 'ok' && answer.value.isDeciding,
      );
      if (this.isDeciding && rivals.length === 0) return nodes;
      this.isDeciding = rivals.every(({ id }) => id > self);
      await this.sleep(POLL_MS);
    }
    return undefined;
  }
}

const STILL_DECIDING = 'the cluster is still deciding on another drain: try again';

function refused(refusal: string): RpcResult<DrainVerdict> {
  return { kind: 'ok', value: { refusal } };
}

/** Returns why the cluster cannot spare the node and what to do instead, or undefined if the node can be drained. */
function reasonAgainst(
  cluster: DrainCluster,
  nodes: readonly Polled[],
  host: HostId,
  { takesClients, stores }: MaintenanceReport,
  { isForGood }: Drain,
): string | undefined {
  const name = clean(nodes.find(({ id }) => id === host)?.name ?? String(host));
  const others = nodes.filter(({ id }) => id !== host);
  if (takesClients && !others.some(mayTakeClients))
    return `${name} is the last node that serves, and nobody could take its clients: start another one, or undrain one, first. With --force clients are refused until it serves again`;
  const absent = others.filter(node => absenceOf(node) !== undefined);
  const hosts = absent.map(({ id }) => id);
  const { held, stranded } = cluster.departure(stores, isForGood, hosts);
  if (held > 0 && (isForGood || stranded.size > 0))
    return `${name} has votes that others have to take first, and an operator has stopped the balancer that moves them: start it with "shoalmq kv balancers start ${MOVES_VOTES}", then drain ${name} again. With --force its clients are moved anyway, and the votes stay`;
  if (stranded.size === 0) return undefined;
  const services = [...stranded].map(serviceWords).join(', ');
  const causes =
    absent.length === 0 ? '' : ` (${list(absent.map(node => `${clean(node.name)} ${absenceOf(node)}`))})`;
  return `${name} is needed: without it there is no majority for ranges of ${services}, which could be neither read nor written${causes}. First start the nodes that are down and undrain the drained ones ("shoalmq kv stores" shows them). With --force it is drained anyway`;
}

function mayTakeClients({ answer }: Polled): boolean {
  return answer.kind === 'ok' && answer.value.takesClients && answer.value.phase === 'serving';
}

/** Says why the cluster cannot count on a node's votes, or returns undefined if it can. */
function absenceOf({ answer }: Polled): string | undefined {
  if (answer.kind !== 'ok') return 'does not answer';
  if (answer.value.phase !== 'serving') return 'is being drained';
  return answer.value.isUnready ? 'is not ready' : undefined;
}
