import type { Env } from '../../base/env.js';
import { SESSIONS, total } from '../../base/metrics.js';
import type { Closable } from '../../base/scope.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import { type Departure, departure, sumDepartures, withDraining } from '../../kv/balance/departure.js';
import { type DrainMode, decodeAnswer, encodeOrder } from '../../kv/balance/order-codec.js';
import type { Thread } from '../../node/threads/threads.js';
import { type RpcResult, rpcFailure } from '../../rpc/failure.js';
import type { Reply } from '../../rpc/handler.js';
import type { KvRelay } from '../../store/relay/relay.js';
import type { HostId } from '../../underlay/message.js';
import { serverIdOf } from '../members/node-service.js';
import { TIMERS } from '../storage/timers.js';
import type { MaintenanceSource } from './commands.js';
import { DrainDecider, type NodeName } from './drain-decision.js';
import { type Drain, distribute, Maintenance, type MaintenanceOrder } from './plan.js';
import { type DrainVerdict, type MaintenanceReport, maintenanceService } from './service.js';
import { StoreReadiness } from './store-readiness.js';

const ORDER_DESCRIPTIONS = {
  drain: 'moving clients and ranges to other nodes, so that this node can be stopped',
  undrain: 'this node serves again',
  shed: 'moving surplus clients to other nodes',
} as const;

const NO_CLUSTER = rpcFailure('server-not-found', 'this node is in no cluster');

/** The number of kinds of connected sessions: transient and persistent. */
const SESSION_KINDS = 2;
const TICK_MS = 100;
/** The drain order is repeated this often, because a store may have restarted or been made a leader again. */
const STORES_EACH_MS = 1_000;

/** Drains this node on an operator's order (ops/maintenance/plan.ts), and forwards such orders to other nodes. */
export class NodeMaintenance implements ClusterPart, MaintenanceSource, Closable {
  readonly decider: DrainDecider;
  private readonly readiness: StoreReadiness;
  private readonly machine = new Maintenance();
  private readonly env: Env;
  /** One relay for each store group. */
  private readonly relays: readonly KvRelay[];
  /** Returns the mqtt threads. */
  private readonly threads: () => readonly Thread[];
  private context: ClusterContext | undefined;
  private timer: NodeJS.Timeout | undefined;
  /** The last drain state that all local stores have confirmed. */
  private confirmed: DrainMode = 'no';
  private sentMs = 0;
  private isSending = false;
  private isClosed = false;

  constructor(env: Env, relays: readonly KvRelay[], threads: () => readonly Thread[]) {
    this.env = env;
    this.relays = relays;
    this.threads = threads;
    this.decider = new DrainDecider(this, env.clock, TIMERS.sleep);
    this.readiness = new StoreReadiness(env, relays);
  }

  join(context: ClusterContext): void {
    this.context = context;
    const { rpc, self, own } = context;
    const order = (request: { readonly order: MaintenanceOrder }, reply: Reply<MaintenanceReport>) =>
      reply.done(this.execute(request.order));
    const drain = async (request: { readonly order: Drain }, reply: Reply<DrainVerdict>) => {
      const answer = await this.decider.request(self.id, request.order);
      reply.done(answer.kind === 'ok' ? answer.value : { refusal: answer.detail });
    };
    own(rpc.serve(maintenanceService, { order, drain }, { id: serverIdOf(self.id) }));
    this.readiness.start(self.id);
  }

  onAgentOutput(): void {}

  /** Cancels a drain, because no other node can take the clients of a node that has left its cluster. */
  leftCluster(): void {
    this.context = undefined;
    this.readiness.close();
    if (this.machine.isBusy && !this.isClosed) this.execute({ kind: 'undrain' });
  }

  /** The reason why this node is not ready for clients, or undefined while it is serving. */
  get reason(): string | undefined {
    return this.machine.phase === 'serving'
      ? this.readiness.reason
      : 'the node is drained by an operator, until "shoalmq node undrain" or its next start';
  }

  // -- For the operator ----------------------------------------------------------------------------------------

  get self(): HostId | undefined {
    return this.context?.self.id;
  }

  nodes(): readonly NodeName[] {
    return (this.context?.hosts() ?? []).map(({ id, name }) => ({ id, name }));
  }

  departure(stores: readonly number[], isForGood: boolean, absent: readonly HostId[] = []): Departure {
    const all = this.relays.map(({ statuses }) => {
      const view = withDraining(statuses.view(), store => absent.includes(statuses.hostOf(store)));
      return departure(view, statuses.overrides.stopped, stores, isForGood);
    });
    return sumDepartures(all);
  }

  async ask(host: HostId, order: MaintenanceOrder): Promise<RpcResult<MaintenanceReport>> {
    const { context } = this;
    if (context === undefined) return NO_CLUSTER;
    if (host === context.self.id) return { kind: 'ok', value: this.execute(order) };
    return context.rpc.client(maintenanceService).order.ask({ host, order });
  }

  async forward(host: HostId, order: Drain): Promise<RpcResult<DrainVerdict>> {
    const client = this.context?.rpc.client(maintenanceService);
    return client?.drain.ask({ host, order }) ?? NO_CLUSTER;
  }

  // -- This node -----------------------------------------------------------------------------------------------

  private execute(order: MaintenanceOrder): MaintenanceReport {
    const { machine, env } = this;
    if (order.kind !== 'look') {
      machine.apply(order, env.clock.monotonicMs());
      env.log.info({ ...order }, `an operator's order: ${ORDER_DESCRIPTIONS[order.kind]}`);
      this.timer ??= setInterval(() => this.tick(), TICK_MS);
    }
    const { phase, isForGood, isShedding } = machine;
    const { clients } = this;
    const figures = { takesClients: clients.length > 0, clients: sum(clients), stores: this.ownStores };
    const isUnready = this.isClosed || this.readiness.reason !== undefined;
    return { phase, isForGood, isShedding, isDeciding: this.decider.isDeciding, isUnready, ...figures };
  }

  private tick(): void {
    const { machine, env, clients } = this;
    const nowMs = env.clock.monotonicMs();
    const { phase: before, isForGood } = machine;
    const isEmpty = this.confirmed !== 'no' && this.isEmpty;
    const steps = machine.tick({ nowMs, clients: sum(clients), isEmpty });
    if (machine.phase === 'drained' && before !== 'drained') env.log.info({}, 'this node is drained');
    // Sent on every tick, because a restarted thread has missed earlier messages.
    const counts = distribute(steps.clients, clients);
    for (const [at, thread] of this.threads().entries())
      thread.send({ kind: 'move', count: counts[at]!, isClosed: steps.refusesNewcomers, isForGood });
    if (steps.stores !== this.confirmed || (steps.stores !== 'no' && nowMs - this.sentMs >= STORES_EACH_MS))
      this.sendToStores(steps.stores, nowMs);
    if (machine.isBusy || this.confirmed !== 'no') return;
    clearInterval(this.timer);
    this.timer = undefined;
  }

  /** The number of clients on each mqtt thread. */
  private get clients(): readonly number[] {
    return this.threads().map(({ block }) => total([block], SESSIONS, SESSION_KINDS));
  }

  private get ownStores(): readonly number[] {
    return this.relays.flatMap(({ ownStores }) => ownStores);
  }

  private get isEmpty(): boolean {
    const { isForGood } = this.machine;
    const { leads, votes, held } = this.departure(this.ownStores, isForGood);
    return leads + votes + (isForGood ? held : 0) === 0;
  }

  private async sendToStores(wanted: DrainMode, nowMs: number): Promise<void> {
    if (this.isSending) return;
    this.isSending = true;
    this.sentMs = nowMs;
    const order = encodeOrder({ kind: 'empty', wanted });
    const answers = await Promise.all(
      this.relays.flatMap(relay => relay.ownStores.map(store => relay.steer(store, order))),
    );
    this.isSending = false;
    const isConfirmed = answers.every(answer => {
      const decoded = answer.kind === 'ok' ? decodeAnswer(answer.value) : undefined;
      return decoded?.kind === 'done' || decoded?.kind === 'begun';
    });
    if (isConfirmed) this.confirmed = wanted;
  }

  /** Stops draining because the node shuts down. */
  close(): void {
    this.isClosed = true;
    this.readiness.close();
    clearInterval(this.timer);
  }
}

function sum(counts: readonly number[]): number {
  return counts.reduce((all, count) => all + count, 0);
}
