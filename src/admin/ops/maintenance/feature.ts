import type { RpcResult } from '../../../cluster/rpc/failure.js';
import type { HostId } from '../../../cluster/underlay/message.js';
import { LEAVING_SESSIONS, MOVING_MESSAGES, SESSIONS, total } from '../../../common/base/metrics.js';
import { replicaAt, statusOf } from '../../../storage/kv/balance/cluster-view.js';
import {
  type Departure,
  departure,
  sumDepartures,
  withDraining,
} from '../../../storage/kv/balance/departure.js';
import { type DrainMode, decodeResponse, encodeOrder } from '../../../storage/kv/balance/order-codec.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { type NodeName, nodeRequest } from '../../control/nodes.js';
import { type LagRow, lagsIn } from '../storage/lags.js';
import { TIMERS } from '../storage/timers.js';
import type { MaintenanceSource } from './commands.js';
import { DrainDecider } from './drain-decision.js';
import { type Drain, distribute, Maintenance, type MaintenanceOrder } from './plan.js';
import { DRAIN, type DrainVerdict, type MaintenanceReport, ORDER } from './service.js';
import { StoreReadiness } from './store-readiness.js';
import { MOVE_CLIENTS, REDIRECT } from './thread.js';

const ORDER_DESCRIPTIONS = {
  drain: 'moving clients and ranges to other nodes, so that this node can be stopped',
  undrain: 'this node serves again',
  shed: 'moving surplus clients to other nodes',
} as const;

/** The number of kinds of connected sessions: transient and persistent. */
const SESSION_KINDS = 2;
const TICK_MS = 100;
/** The drain order is repeated this often, because a store may have restarted or been made a leader again. */
const STORES_EACH_MS = 1_000;

export const maintenanceFeature = feature({
  name: 'maintenance',
  start: context => new NodeMaintenance(context),
  routes: async maintenance => (await import('./routes.js')).maintenanceRoutes(maintenance),
});

/** Drains this node on an operator's order (plan.ts), and forwards such orders to other nodes. */
export class NodeMaintenance implements MaintenanceSource, Hooks {
  readonly decider: DrainDecider;
  private readonly readiness: StoreReadiness;
  private readonly machine = new Maintenance();
  private readonly context: FeatureContext;
  private readonly requests;
  private timer: NodeJS.Timeout | undefined;
  /** The last drain state that all local stores have confirmed. */
  private confirmed: DrainMode = 'no';
  private sentMs = 0;
  private isSending = false;
  private isClosed = false;

  constructor(context: FeatureContext) {
    const { env, nodes, groups } = context;
    this.context = context;
    this.decider = new DrainDecider(this, env.clock, TIMERS.sleep);
    this.readiness = new StoreReadiness(env, groups.all);
    this.requests = nodes.serve('maintenance', {
      order: nodeRequest({ ...ORDER, handle: ({ order }) => this.execute(order) }),
      drain: nodeRequest({ ...DRAIN, handle: ({ order }) => this.decide(order) }),
    });
    nodes.follow({
      join: ({ self }) => this.readiness.start(self.id),
      leftCluster: () => this.leftCluster(),
    });
  }

  private async decide(order: Drain): Promise<DrainVerdict> {
    const response = await this.decider.request(this.context.nodes.self.id, order);
    return response.kind === 'ok' ? response.value : { refusal: response.detail };
  }

  /** Cancels a drain, because no other node can take the clients of a node that has left its cluster. */
  private leftCluster(): void {
    this.readiness.close();
    if (this.machine.isBusy && !this.isClosed) this.execute({ kind: 'undrain' });
  }

  /** The reason why this node is not ready for clients, or undefined while it is serving. */
  get unready(): string | undefined {
    return this.machine.phase === 'serving'
      ? this.readiness.reason
      : 'the node is drained by an operator, until its next start, or until it is undrained in the dashboard or with "shoalmq node undrain"';
  }

  // -- For the operator ----------------------------------------------------------------------------------------

  get self(): HostId | undefined {
    return this.context.nodes.context?.self.id;
  }

  nodes(): readonly NodeName[] {
    return this.context.nodes.members();
  }

  departure(stores: readonly number[], isForGood: boolean, absent: readonly HostId[] = []): Departure {
    const all = this.context.groups.all.map(({ statuses }) => {
      const view = withDraining(statuses.view(), store => absent.includes(statuses.hostOf(store)));
      return departure(view, statuses.overrides.stopped, stores, isForGood);
    });
    return sumDepartures(all);
  }

  lags(stores?: readonly number[]): LagRow[] {
    return this.context.groups.all.flatMap(({ statuses }) => {
      const view = statuses.view();
      const isHeld = (range: number) =>
        stores?.some(store => replicaAt(statusOf(view, store), range)) ?? true;
      return lagsIn(view).filter(({ range }) => isHeld(Number.parseInt(range, 36)));
    });
  }

  request(host: HostId, order: MaintenanceOrder): Promise<RpcResult<MaintenanceReport>> {
    return this.requests.order.request(host, { order });
  }

  forward(host: HostId, order: Drain): Promise<RpcResult<DrainVerdict>> {
    return this.requests.drain.request(host, { order });
  }

  // -- This node -----------------------------------------------------------------------------------------------

  private execute(order: MaintenanceOrder): MaintenanceReport {
    const { machine } = this;
    const { env } = this.context;
    if (order.kind !== 'look') {
      machine.apply(order, env.clock.monotonicMs());
      env.log.info({ ...order }, `an operator's order: ${ORDER_DESCRIPTIONS[order.kind]}`);
      this.timer ??= setInterval(() => this.tick(), TICK_MS);
    }
    const { phase, isForGood, isShedding } = machine;
    const { clients } = this;
    const statistics = { takesClients: clients.length > 0, clients: sum(clients), stores: this.ownStores };
    const isUnready = this.isClosed || this.readiness.reason !== undefined;
    return { phase, isForGood, isShedding, isDeciding: this.decider.isDeciding, isUnready, ...statistics };
  }

  private tick(): void {
    const { machine, clients } = this;
    const { env, threads } = this.context;
    const nowMs = env.clock.monotonicMs();
    const { phase: before, isForGood } = machine;
    const isEmpty = this.confirmed !== 'no' && this.isEmpty;
    const blocks = threads.mqtt.map(({ block }) => block);
    const isMoving = total(blocks, MOVING_MESSAGES) + total(blocks, LEAVING_SESSIONS) > 0;
    const steps = machine.tick({ nowMs, clients: sum(clients), isEmpty, isMoving });
    if (machine.phase === 'drained' && before !== 'drained') env.log.info({}, 'this node is drained');
    threads.publish(REDIRECT, { isClosed: steps.refusesNewcomers, isForGood });
    for (const [at, count] of distribute(steps.clients, clients).entries())
      if (count > 0) threads.send(threads.mqtt[at]!, MOVE_CLIENTS, count);
    if (steps.stores !== this.confirmed || (steps.stores !== 'no' && nowMs - this.sentMs >= STORES_EACH_MS))
      this.sendToStores(steps.stores, nowMs);
    if (machine.isBusy || this.confirmed !== 'no') return;
    clearInterval(this.timer);
    this.timer = undefined;
  }

  /** The number of clients on each mqtt thread. */
  private get clients(): readonly number[] {
    return this.context.threads.mqtt.map(({ block }) => total([block], SESSIONS, SESSION_KINDS));
  }

  private get ownStores(): readonly number[] {
    return this.context.groups.all.flatMap(({ ownStores }) => ownStores);
  }

  private get isEmpty(): boolean {
    const { isForGood } = this.machine;
    const { leads, votes, held, electing } = this.departure(this.ownStores, isForGood);
    return leads + votes + electing + (isForGood ? held : 0) === 0;
  }

  private async sendToStores(wanted: DrainMode, nowMs: number): Promise<void> {
    if (this.isSending) return;
    this.isSending = true;
    this.sentMs = nowMs;
    const order = encodeOrder({ kind: 'drain', wanted });
    const responses = await Promise.all(
      this.context.groups.all.flatMap(relay => relay.ownStores.map(store => relay.steer(store, order))),
    );
    this.isSending = false;
    const isConfirmed = responses.every(response => {
      const decoded = response.kind === 'ok' ? decodeResponse(response.value) : undefined;
      return decoded?.kind === 'done' || decoded?.kind === 'begun';
    });
    if (isConfirmed) this.confirmed = wanted;
  }

  stop(): void {
    this.close();
  }

  close(): void {
    this.isClosed = true;
    this.readiness.close();
    clearInterval(this.timer);
  }
}

function sum(counts: readonly number[]): number {
  return counts.reduce((all, count) => all + count, 0);
}
