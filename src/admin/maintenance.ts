import { TIMINGS } from '../base/timings.js';
import type { DrainMode } from '../kv/balance/order-codec.js';

/**
 * How a node is emptied, so that it can be stopped without anybody missing it, and how it gives clients away that others
 * have too few of. A pure machine: `tick` says what is to be done now.
 *
 * | phase | the probe | clients | ranges |
 * | --- | --- | --- | --- |
 * | serving | answers | come | |
 * | announced | fails, so that load balancers send nobody new | come still | |
 * | clients | fails | are sent to other nodes at a rate; newcomers are refused | |
 * | ranges | fails | are refused | are led by others, votes move |
 * | drained | fails | are refused | as before, should anything come back |
 *
 * Nothing of it is kept: a node that starts again serves.
 */
export const PHASES = ['serving', 'announced', 'clients', 'ranges', 'drained'] as const;
export type Phase = (typeof PHASES)[number];

export interface Drain {
  readonly kind: 'drain';
  /** Between the failing probe and the first client that is sent away. */
  readonly noticeMs: number;
  readonly clientsPerSecond: number;
  /** It will not come back. */
  readonly isForGood: boolean;
}

/** Clients are sent away until this node has `downTo`, or `countMax` have gone: some come back to where they were. */
export interface Shed {
  readonly kind: 'shed';
  readonly downTo: number;
  readonly countMax: number;
  readonly clientsPerSecond: number;
}

export type MaintenanceOrder = Drain | Shed | { readonly kind: 'undrain' } | { readonly kind: 'look' };

export interface Sight {
  readonly nowMs: number;
  /** Clients that are connected. */
  readonly clients: number;
  /** The stores have nothing left that others can take. */
  readonly isEmpty: boolean;
}

/** What is to be so now. */
export interface Steps {
  /** Clients to be sent away now. */
  readonly clients: number;
  readonly refusesNewcomers: boolean;
  readonly stores: DrainMode;
}

/** What a late tick makes good at the most. */
const LATE_MS_MAX = 1_000;

export class Maintenance {
  phase: Phase = 'serving';
  private drain: Drain | undefined;
  private shed: Shed | undefined;
  private announcedMs = 0;
  private calmMs = 0;
  /** How many clients may go, with the fraction that is left of the last time. */
  private credit = 0;
  private lastMs = 0;

  /** Something is under way that wants `tick`. */
  get isBusy(): boolean {
    return this.drain !== undefined || this.shed !== undefined;
  }

  /** It is drained and will not come back. */
  get isForGood(): boolean {
    return this.drain?.isForGood === true;
  }

  /** Clients are given away to even their numbers. */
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
    // Said again, it may be with another rate, it goes on where it was; for good, there is more that others can take.
    if (this.phase === 'drained') this.phase = 'ranges';
    if (this.phase !== 'serving') return;
    this.phase = 'announced';
    this.announcedMs = nowMs;
  }

  tick(sight: Sight): Steps {
    const { drain, shed } = this;
    if (drain === undefined) {
      const clients = shed === undefined ? 0 : this.given(shed, sight);
      return { clients, refusesNewcomers: false, stores: 'no' };
    }
    const { nowMs, clients: left, isEmpty } = sight;
    if (this.phase === 'announced') {
      this.lastMs = nowMs;
      if (nowMs - this.announcedMs >= drain.noticeMs) this.phase = 'clients';
    }
    const clients = this.phase === 'announced' ? 0 : this.paced(drain.clientsPerSecond, left, nowMs);
    if (this.phase === 'clients' && left === 0) this.phase = 'ranges';
    else if (this.phase === 'ranges' && isEmpty) this.phase = 'drained';
    const isLeft = this.phase === 'ranges' || this.phase === 'drained';
    const emptiness = drain.isForGood ? 'for-good' : 'yes';
    return { clients, refusesNewcomers: this.phase !== 'announced', stores: isLeft ? emptiness : 'no' };
  }

  private given(shed: Shed, { nowMs, clients }: Sight): number {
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

/** `count` clients, taken from threads in proportion to what they have. */
export function distribute(count: number, clients: readonly number[]): readonly number[] {
  const total = clients.reduce((sum, has) => sum + has, 0);
  let before = 0;
  let given = 0;
  return clients.map(has => {
    before += has;
    const share = total === 0 ? 0 : Math.round((count * before) / total) - given;
    given += share;
    return share;
  });
}

// -- Clients that are spread unevenly ------------------------------------------------------------------------

/** Below this share above the mean nobody is troubled for it. */
const SLACK = 0.05;

export interface Excess<T> {
  readonly of: T;
  readonly downTo: number;
  readonly away: number;
}

/** Who of `nodes` has more clients than its share, and how many. */
export function excesses<T extends { readonly clients: number }>(nodes: readonly T[]): readonly Excess<T>[] {
  const share = Math.ceil(nodes.reduce((sum, { clients }) => sum + clients, 0) / nodes.length);
  return nodes
    .filter(({ clients }) => clients > share * (1 + SLACK))
    .map(of => ({ of, downTo: share, away: of.clients - share }));
}
