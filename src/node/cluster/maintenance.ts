import { dividedAmong, Maintenance, type MaintenanceOrder } from '../../admin/maintenance.js';
import type { MaintenanceSource, NodeName } from '../../admin/maintenance-routes.js';
import { type MaintenanceReport, maintenanceService } from '../../admin/maintenance-service.js';
import { serverIdOf } from '../../admin/node-service.js';
import type { Env } from '../../base/env.js';
import { SESSIONS, total } from '../../base/metrics.js';
import type { Closable } from '../../base/scope.js';
import { type Departure, departure, sumDepartures } from '../../kv/balance/departure.js';
import { decodeAnswer, type DrainMode, encodeOrder } from '../../kv/balance/order-codec.js';
import { type RpcResult, rpcFailure } from '../../rpc/failure.js';
import type { Reply } from '../../rpc/handler.js';
import type { HostId } from '../../underlay/message.js';
import type { KvRelay } from '../relay/relay.js';
import type { Thread } from '../threads/threads.js';
import type { ClusterContext, ClusterPart } from './part.js';

const WORDS = {
  drain: 'clients and ranges go to other nodes, and this one may be stopped then',
  undrain: 'this node serves again',
  shed: 'clients that are more than its share go to other nodes',
} as const;

/** Transient and persistent ones. */
const SESSION_KINDS = 2;
const TICK_MS = 100;
/** A store that was started anew has not heard it, and one that others made a leader has to be told again. */
const STORES_EACH_MS = 1_000;

/** Where this node is emptied (admin/maintenance.ts), and where operators reach those of other nodes. */
export class NodeMaintenance implements ClusterPart, MaintenanceSource, Closable {
  private readonly machine = new Maintenance();
  private readonly env: Env;
  /** Of each group of stores. */
  private readonly relays: readonly KvRelay[];
  /** Those that have clients. */
  private readonly threads: () => readonly Thread[];
  private ground: ClusterGround | undefined;
  private timer: NodeJS.Timeout | undefined;
  /** What all own stores have heard last, and when. */
  private told: Emptiness = 'no';
  private toldMs = 0;
  private isTelling = false;
  private isClosed = false;

  constructor(env: Env, relays: readonly KvRelay[], threads: () => readonly Thread[]) {
    this.env = env;
    this.relays = relays;
    this.threads = threads;
  }

  join(ground: ClusterGround): void {
    this.ground = ground;
    const { rpc, self, own } = ground;
    const order = (request: { readonly order: MaintenanceOrder }, reply: Reply<MaintenanceReport>) =>
      reply.done(this.obey(request.order));
    own(rpc.serve(maintenanceService, { order }, { id: serverIdOf(self.id) }));
  }

  onAgentOutput(): void {}

  /** A node that goes on alone has nobody to take its clients. */
  leftCluster(): void {
    this.ground = undefined;
    if (this.machine.isBusy && !this.isClosed) this.obey({ kind: 'undrain' });
  }

  /** Why load balancers are to send nobody here; undefined while they may. */
  get reason(): string | undefined {
    return this.machine.phase === 'serving'
      ? undefined
      : 'the node is drained by an operator, until "shoalmq node undrain" or its next start';
  }

  // -- For the operator ----------------------------------------------------------------------------------------

  get self(): HostId | undefined {
    return this.ground?.self.id;
  }

  nodes(): readonly NodeName[] {
    return (this.ground?.hosts() ?? []).map(({ id, name }) => ({ id, name }));
  }

  departure(stores: readonly number[], isForGood: boolean): Departure {
    const all = this.relays.map(({ accounts }) =>
      departure(accounts.picture(), accounts.steering.stopped, stores, isForGood),
    );
    return sumDepartures(all);
  }

  async ask(host: HostId, order: MaintenanceOrder): Promise<RpcResult<MaintenanceReport>> {
    const { ground } = this;
    if (ground === undefined) return rpcFailure('server-not-found', 'this node is in no cluster');
    if (host === ground.self.id) return { kind: 'ok', value: this.obey(order) };
    return ground.rpc.client(maintenanceService).order.ask({ host, order });
  }

  // -- This node -----------------------------------------------------------------------------------------------

  private obey(order: MaintenanceOrder): MaintenanceReport {
    const { machine, env } = this;
    if (order.kind !== 'look') {
      machine.obey(order, env.clock.monotonicMs());
      env.log.info({ ...order }, `an operator's order: ${WORDS[order.kind]}`);
      this.timer ??= setInterval(() => this.tick(), TICK_MS);
    }
    const { phase, isForGood, isShedding } = machine;
    const { clients } = this;
    const figures = { takesClients: clients.length > 0, clients: sum(clients), stores: this.ownStores };
    return { phase, isForGood, isShedding, ...figures };
  }

  private tick(): void {
    const { machine, env, clients } = this;
    const nowMs = env.clock.monotonicMs();
    const { phase: before, isForGood } = machine;
    const isEmpty = this.told !== 'no' && this.isEmpty;
    const steps = machine.tick({ nowMs, clients: sum(clients), isEmpty });
    if (machine.phase === 'drained' && before !== 'drained') env.log.info({}, 'this node is drained');
    // Each time: a thread that was started anew has not heard it.
    const counts = dividedAmong(steps.clients, clients);
    for (const [at, thread] of this.threads().entries())
      thread.send({ kind: 'move', count: counts[at]!, isClosed: steps.refusesNewcomers, isForGood });
    if (steps.stores !== this.told || (steps.stores !== 'no' && nowMs - this.toldMs >= STORES_EACH_MS))
      this.tellStores(steps.stores, nowMs);
    if (machine.isBusy || this.told !== 'no') return;
    clearInterval(this.timer);
    this.timer = undefined;
  }

  /** How many each thread has. */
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

  private async tellStores(wanted: Emptiness, nowMs: number): Promise<void> {
    if (this.isTelling) return;
    this.isTelling = true;
    this.toldMs = nowMs;
    const order = encodeOrder({ kind: 'empty', wanted });
    const answers = await Promise.all(
      this.relays.flatMap(relay => relay.ownStores.map(store => relay.steer(store, order))),
    );
    this.isTelling = false;
    const isHeard = answers.every(answer => {
      const said = answer.kind === 'ok' ? decodeAnswer(answer.value) : undefined;
      return said?.kind === 'done' || said?.kind === 'begun';
    });
    if (isHeard) this.told = wanted;
  }

  /** This node stops: it is out of an operator's hands. */
  close(): void {
    this.isClosed = true;
    clearInterval(this.timer);
  }
}

function sum(counts: readonly number[]): number {
  return counts.reduce((all, count) => all + count, 0);
}
