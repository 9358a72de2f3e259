import { TIMINGS } from '../../../common/base/timings.js';
import type { DrainMode } from '../../../storage/kv/balance/order-codec.js';

/**
 * The phases of draining a node, so that it can be stopped without disruption. `Maintenance` also sheds clients for a
 * rebalance. It is a pure state machine: `tick` returns the actions that are due.
 *
 * | phase | readiness probe | clients | ranges |
 * | --- | --- | --- | --- |
 * | serving | succeeds | are accepted | |
 * | announced | fails, so load balancers send no new clients | are still accepted | |
 * | clients | fails | are redirected at a set rate; new ones are refused | |
 * | ranges | fails | are refused | leaders and voters move to other nodes |
 * | drained | fails | are refused | any that come back are moved again |
 *
 * The phase is not stored, so a restarted node serves again.
 */
export const PHASES = ['serving', 'announced', 'clients', 'ranges', 'drained'] as const;
export type Phase = (typeof PHASES)[number];

export interface Drain {
  readonly kind: 'drain';
  /** The time between the first failing readiness probe and the first redirected client. */
  readonly noticeMs: number;
  readonly clientsPerSecond: number;
  /** True if the node is being removed permanently. */
  readonly isForGood: boolean;
}

/**
 * An order to disconnect clients until `downTo` remain. It ends after `countMax` disconnects, because some clients
 * reconnect to the same node.
 */
export interface Shed {
  readonly kind: 'shed';
  readonly downTo: number;
  readonly countMax: number;
  readonly clientsPerSecond: number;
}

export type MaintenanceOrder = Drain | Shed | { readonly kind: 'undrain' } | { readonly kind: 'look' };

export interface NodeState {
  readonly nowMs: number;
  /** The number of connected clients. */
  readonly clients: number;
  /** True if the node's stores have no leader or voter left that another node can take over. */
  readonly isEmpty: boolean;
  /** True while messages of a former client are on their way to its stored queue or its shared group. */
  readonly isMoving?: boolean;
}

/** The actions that the node must take after a tick. */
export interface Steps {
  /** The number of clients to redirect now. */
  readonly clients: number;
  readonly refusesNewcomers: boolean;
  readonly stores: DrainMode;
}

/** A late tick catches up on at most this much time. */
const LATE_MS_MAX = 1_000;

export class Maintenance {
  phase: Phase = 'serving';
  private drain: Drain | undefined;
  private shed: Shed | undefined;
  private announcedMs = 0;
  private calmMs = 0;
  /** The number of clients that the rate allows to redirect, including the fraction left from the last tick. */
  private credit = 0;
  private lastMs = 0;

  /** True while a drain or a rebalance needs calls of `tick`. */
  get isBusy(): boolean {
    return this.drain !== undefined || this.shed !== undefined;
  }

  /** True if the node is being drained for permanent removal. */
  get isForGood(): boolean {
    return this.drain?.isForGood === true;
  }

  /** True while the node is disconnecting clients for a rebalance. */
  get isShedding(): boolean {
    return this.shed !== undefined;
  }

  apply(order: MaintenanceOrder, nowMs: number): void {
    if (order.kind === 'look') return;
    this.credit = 0;
    this.lastMs = this.calmMs = nowMs;
    this.shed = undefined;
    if (order.kind === 'shed') {
      if (this.phase === 'serving') this.shed = order;
      return;
    }
    if (order.kind === 'undrain') {
      this.drain = undefined;
      this.phase = 'serving';
      return;
    }
    this.drain = order;
    // A repeated drain order continues where it was, possibly at a new rate. A drained node checks its ranges again,
    // because a permanent removal moves more voters.
    if (this.phase === 'drained') this.phase = 'ranges';
    if (this.phase !== 'serving') return;
    this.phase = 'announced';
    this.announcedMs = nowMs;
  }

  tick(state: NodeState): Steps {
    const { drain, shed } = this;
    if (drain === undefined) {
      const clients = shed === undefined ? 0 : this.shedNow(shed, state);
      return { clients, refusesNewcomers: false, stores: 'no' };
    }
    const { nowMs, clients: left, isEmpty, isMoving } = state;
    if (this.phase === 'announced') {
      this.lastMs = nowMs;
      if (nowMs - this.announcedMs >= drain.noticeMs) this.phase = 'clients';
    }
    const clients = this.phase === 'announced' ? 0 : this.paced(drain.clientsPerSecond, left, nowMs);
    if (this.phase === 'clients' && left === 0) this.phase = 'ranges';
    else if (this.phase === 'ranges' && isEmpty && !isMoving) this.phase = 'drained';
    const isLeft = this.phase === 'ranges' || this.phase === 'drained';
    const emptiness = drain.isForGood ? 'for-good' : 'yes';
    return { clients, refusesNewcomers: this.phase !== 'announced', stores: isLeft ? emptiness : 'no' };
  }

  private shedNow(shed: Shed, { nowMs, clients }: NodeState): number {
    const excess = Math.min(clients - shed.downTo, shed.countMax);
    if (excess > 0) this.calmMs = nowMs;
    if (shed.countMax === 0 || nowMs - this.calmMs >= TIMINGS.drainSettleMs) this.shed = undefined;
    const going = this.paced(shed.clientsPerSecond, Math.max(0, excess), nowMs);
    if (this.shed !== undefined) this.shed = { ...shed, countMax: shed.countMax - going };
    return going;
  }

  private paced(perSecond: number, wanted: number, nowMs: number): number {
    this.credit += (Math.min(nowMs - this.lastMs, LATE_MS_MAX) * perSecond) / 1_000;
    this.lastMs = nowMs;
    const going = Math.min(Math.floor(this.credit), wanted);
    this.credit = going === wanted ? 0 : this.credit - going;
    return going;
  }
}

/** Distributes `count` disconnects over the threads in proportion to their numbers of clients. */
export function distribute(count: number, clients: readonly number[]): readonly number[] {
  const total = clients.reduce((sum, has) => sum + has, 0);
  let before = 0;
  let shedNow = 0;
  return clients.map(has => {
    before += has;
    const part = total === 0 ? 0 : Math.round((count * before) / total) - shedNow;
    shedNow += part;
    return part;
  });
}

// -- Rebalancing ---------------------------------------------------------------------------------------------

/** A node sheds clients only if it exceeds the mean by more than this fraction. */
const SLACK = 0.05;

export interface Excess<T> {
  readonly of: T;
  readonly downTo: number;
  readonly away: number;
}

/** Returns the nodes that have too many clients, each with its excess over the mean. */
export function excesses<T extends { readonly clients: number }>(nodes: readonly T[]): readonly Excess<T>[] {
  const part = Math.ceil(nodes.reduce((sum, { clients }) => sum + clients, 0) / nodes.length);
  return nodes
    .filter(({ clients }) => clients > part * (1 + SLACK))
    .map(of => ({ of, downTo: part, away: of.clients - part }));
}
