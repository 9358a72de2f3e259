import type { MaintenanceSource } from '../../../../../../src/admin/ops/maintenance/commands.js';
import { DrainDecider } from '../../../../../../src/admin/ops/maintenance/drain-decision.js';
import {
  type Drain,
  Maintenance,
  type MaintenanceOrder,
} from '../../../../../../src/admin/ops/maintenance/plan.js';
import {
  DRAIN,
  type DrainVerdict,
  type MaintenanceReport,
  ORDER,
} from '../../../../../../src/admin/ops/maintenance/service.js';
import { type RpcResult, rpcFailure } from '../../../../../../src/cluster/rpc/failure.js';
import {
  type Departure,
  departure,
  withDraining,
} from '../../../../../../src/storage/kv/balance/departure.js';
import { pictureOf } from '../storage/stores.js';

/**
 * Nodes 1, 2, 3 … called a, b, c …, each with a store of its own. The first three vote in the only range. Orders go
 * through the schemas, and the shared map never shows a drain.
 */
export class Nodes {
  readonly all: readonly Node[];
  readonly clients = [500, 500, 0, 0, 0];
  /** Nodes that are silent, and those that are still catching up. */
  readonly mute = new Set<number>();
  readonly unready = new Set<number>();
  lost = 0;
  /** The store that leads the range, or 0 during an election. */
  leader = 1;
  /** Balancers that an operator has stopped. */
  stopped: string[] = [];
  /** The node that runs only the storage modules. */
  storageOnly = 0;
  /** Delays each message and each sleep. */
  delay: () => Promise<void> = async () => undefined;

  constructor(count: number) {
    this.all = Array.from({ length: count }, (_, at) => new Node(this, at + 1));
  }

  at(id: number): Node {
    return this.all[id - 1]!;
  }

  get machines(): readonly Maintenance[] {
    return this.all.map(({ machine }) => machine);
  }
}

class Node implements MaintenanceSource {
  self: number | undefined;
  machine = new Maintenance();
  readonly decider: DrainDecider;
  private readonly cluster: Nodes;
  private sleptMs = 0;

  constructor(cluster: Nodes, id: number) {
    this.cluster = cluster;
    this.self = id;
    this.decider = new DrainDecider(this, { monotonicMs: () => this.sleptMs }, ms => {
      this.sleptMs += ms;
      return cluster.delay();
    });
  }

  nodes() {
    return this.cluster.all.map((_, at) => ({ id: at + 1, name: 'abcde'[at]! }));
  }

  lags() {
    return [];
  }

  departure(stores: readonly number[], isForGood: boolean, absent: readonly number[] = []): Departure {
    const { all, lost, stopped, leader } = this.cluster;
    const view = pictureOf(all.length, [{ id: 1, stores: [1, 2, 3], leader }], { [lost]: { alive: false } });
    return departure(
      withDraining(view, store => absent.includes(store)),
      stopped,
      stores,
      isForGood,
    );
  }

  async request(host: number, wanted: MaintenanceOrder): Promise<RpcResult<MaintenanceReport>> {
    const { cluster } = this;
    if (cluster.mute.has(host)) return rpcFailure('deadline', 'no answer within 1.5 s');
    await cluster.delay();
    const { machine, decider } = cluster.at(host);
    machine.apply(ORDER.request.parse({ order: wanted }).order, 0);
    const report = ORDER.response.parse({
      phase: machine.phase,
      isForGood: machine.isForGood,
      isShedding: machine.isShedding,
      isDeciding: decider.isDeciding,
      isUnready: cluster.unready.has(host),
      takesClients: host !== cluster.storageOnly,
      clients: cluster.clients[host - 1]!,
      stores: [host],
    });
    await cluster.delay();
    return { kind: 'ok', value: report };
  }

  async forward(host: number, wanted: Drain): Promise<RpcResult<DrainVerdict>> {
    const { order } = DRAIN.request.parse({ order: wanted });
    const answer = await this.cluster.at(host).decider.request(host, order);
    return answer.kind === 'ok' ? { kind: 'ok', value: DRAIN.response.parse(answer.value) } : answer;
  }
}
