import { type AdmissionTables, HELD_AMOUNTS, TenantAdmissions } from '../../tenants/admissions.js';
import { bytesShortageOf, countedAmountOf, hasRoomForQos0, noCapacityOf } from '../../tenants/queue-quota.js';
import { NO_SETTINGS, type Settings } from '../../tenants/settings.js';
import { type Demand, SharedRate } from '../../tenants/shared-rate.js';
import {
  AMOUNT,
  AMOUNTS,
  areSameStatistics,
  holdsAnything,
  NO_STATISTICS,
  type QuotaShortage,
  RATE,
  RATES,
  STATISTIC,
  STATISTICS_LENGTH,
  type Statistics,
  trimStatistics,
} from '../../tenants/tenants.js';
import type { Policy } from './policy.js';
import type { Throttle } from './throttle.js';

const AMOUNT_QUOTAS = AMOUNTS.map(amount => `${amount}Max` as const);
const NO_RATES = RATES.map(() => null);

/** The shard as an account sees it. */
export interface AccountOwner {
  /** The accounts that need ticks, because their statistics change or their clients wait. */
  readonly active: Set<TenantAccount>;
  readonly tables: AdmissionTables;
  nowMs(): number;
}

/** One tenant's usage on one shard, and the decisions that its quotas require. */
export class TenantAccount {
  readonly name: string;
  policy!: Policy;
  /** The latest valid settings from the plugin. */
  provided: Settings = NO_SETTINGS;
  /** True if the plugin failed to give the tenant's settings. New clients are refused until it does. */
  isUnsettled = false;
  /** A bucket for each of RATES that has a quota. */
  rates: readonly (SharedRate | null)[] = NO_RATES;
  /** The clients that wait to be read, and those that wait to be written to, longest first. */
  waiting: { readonly readers: Set<Throttle>; readonly writers: Set<Throttle> } | null = null;
  /** The sum of the statistics of all other threads, stores and nodes, without the amounts that `admissions` has. */
  others = NO_STATISTICS;
  /** The statistics of this shard's last report. */
  reported = NO_STATISTICS;
  private readonly owner: AccountOwner;
  private readonly own: number[] = new Array(STATISTICS_LENGTH).fill(0);
  /** The usage of each rate in the present period. */
  private readonly used = RATES.map(() => 0);
  /** True if other threads should learn of a change before the period ends. */
  private isUrgent = false;
  /** The connections of bridges, sinks and queues, which are in no statistics. */
  private internalConnections = 0;
  /** Null until the tenant has a quota of an amount. */
  private admissions: TenantAdmissions | null = null;
  /** The refusals by quotas in the present period, and the lowest total at any of them, by AMOUNT. */
  private refused: Map<number, { count: number; lowestTotal: number }> | null = null;

  constructor(name: string, owner: AccountOwner) {
    this.name = name;
    this.owner = owner;
  }

  setPolicy(policy: Policy): void {
    this.policy = policy;
    const rates = RATES.map((resource, rate) => {
      const quota = policy.quotas[`${resource}Max`];
      if (quota === this.rates[rate]?.quota) return this.rates[rate] ?? null;
      return quota === undefined ? null : new SharedRate(quota, this.demandFor(rate), this.owner.nowMs());
    });
    this.rates = rates.some(rate => rate !== null) ? rates : NO_RATES;
    if (this.admissions !== null || AMOUNT_QUOTAS.every(key => policy.quotas[key] === undefined)) return;
    this.admissions = new TenantAdmissions(this.owner.tables, this.name);
    for (const amount of HELD_AMOUNTS) this.admissions.setHeld(amount, this.own[amount]!);
  }

  /** Must be called when the shard forgets the tenant. */
  release(): void {
    this.admissions?.release();
    this.admissions = null;
  }

  /** Takes the sum of the statistics of all other threads, stores and nodes. */
  setOthers(others: Statistics): void {
    this.others = others;
    for (const [rate, bucket] of this.rates.entries())
      bucket?.share(this.demandFor(rate), this.owner.nowMs());
  }

  private demandFor(rate: number): Demand {
    const { others } = this;
    return {
      active: others[STATISTIC.ACTIVE + rate] ?? 0,
      throttled: others[STATISTIC.THROTTLED + rate] ?? 0,
      unthrottledUsage: others[STATISTIC.UNTHROTTLED_USAGE + rate] ?? 0,
    };
  }

  // -- Amounts -----------------------------------------------------------------------------------------------

  /** Returns the amount that the stores and the other nodes have reported, as far as it counts against its quota. */
  ofOthers(amount: number): number {
    return countedAmountOf(this.others, amount);
  }

  /** Returns the queues for whose growth `quotas.queuedBytesMax` has no room, as flags of NO_CAPACITY. */
  get noCapacity(): number {
    return noCapacityOf(this.others, this.policy.quotas.queuedBytesMax);
  }

  get hasCapacityForQos0(): boolean {
    return hasRoomForQos0(this.others, this.policy.quotas.queuedBytesMax);
  }

  /** Returns whether the tenant may have one more of an amount. */
  hasCapacityFor(amount: number, given?: number): boolean {
    const quota = this.policy.quotas[AMOUNT_QUOTAS[amount]!];
    if (quota === undefined) return true;
    return this.totalOf(amount, given ?? this.ofOthers(amount)) < quota;
  }

  private totalOf(amount: number, reported: number): number {
    return this.admissions?.total(amount, reported, this.owner.nowMs()) ?? reported;
  }

  /** Like `hasCapacityFor`, and counts a refusal. */
  admits(amount: number, reported?: number): boolean {
    if (this.hasCapacityFor(amount, reported)) return true;
    this.countRefusal();
    const total = this.totalOf(amount, reported ?? this.ofOthers(amount));
    this.refused ??= new Map();
    const refusals = this.refused.getOrInsert(amount, { count: 0, lowestTotal: total });
    refusals.count++;
    refusals.lowestTotal = Math.min(refusals.lowestTotal, total);
    return false;
  }

  /** Returns the quotas that are full, and that abandoned sessions could relieve. Call it once in each period. */
  takeShortages(): QuotaShortage[] {
    const { name: tenant, refused } = this;
    const { quotas } = this.policy;
    const shortages: QuotaShortage[] = [];
    this.refused = null;
    for (const kind of ['persistentSessions', 'subscriptions'] as const) {
      const amount = AMOUNTS.indexOf(kind);
      const refusals = refused?.get(amount);
      if (refusals === undefined) continue;
      // A store counts a refused session until it is deleted, so the lowest total is closest to the truth.
      const total = Math.min(refusals.lowestTotal, this.totalOf(amount, this.ofOthers(amount)));
      const excess = total - (quotas[`${kind}Max`] ?? Number.POSITIVE_INFINITY);
      if (excess >= 0)
        shortages.push({ kind, tenant, amount: excess + refusals.count, amountMin: excess + 1 });
    }
    const bytes = bytesShortageOf(this.others, quotas.queuedBytesMax);
    if (bytes !== undefined) shortages.push({ ...bytes, tenant });
    return shortages;
  }

  /** Changes one of HELD_AMOUNTS. */
  add(amount: number, change: number): void {
    this.own[amount]! += change;
    this.admissions?.setHeld(amount, this.own[amount]!);
    this.isUrgent ||= this.policy.quotas[AMOUNT_QUOTAS[amount]!] !== undefined;
    this.owner.active.add(this);
  }

  addConnection(isClient: boolean, change: number): void {
    if (isClient) this.add(AMOUNT.CONNECTIONS, change);
    else this.internalConnections += change;
  }

  /** Like `admits`, for an amount that a store will report. An admission counts at once. */
  admitStored(amount: number, reported = this.ofOthers(amount)): boolean {
    if (this.policy.quotas[AMOUNT_QUOTAS[amount]!] === undefined) return true;
    if (!this.admits(amount, reported)) return false;
    this.admissions?.addStored(amount, reported, this.owner.nowMs());
    return true;
  }

  countRefusal(): void {
    this.own[STATISTIC.REFUSALS]! += 1;
    this.owner.active.add(this);
  }

  // -- Rates -------------------------------------------------------------------------------------------------

  /** Counts a CONNECT, unless the tenant has used up its rate of them. */
  takeConnect(): boolean {
    const isTaken = this.rates[RATE.CONNECTS]?.take(1, this.owner.nowMs()) ?? true;
    if (isTaken) this.count(RATE.CONNECTS, 1);
    else this.countRefusal();
    return isTaken;
  }

  /** Counts and pays for a message of the API, unless the tenant is over an inbound rate. */
  takeMessage(bytes: number): boolean {
    const nowMs = this.owner.nowMs();
    const buckets = [this.rates[RATE.MESSAGES_IN], this.rates[RATE.BYTES_IN]];
    for (const bucket of buckets) bucket?.refill(nowMs);
    if (buckets.some(bucket => bucket?.isOverdrawn)) {
      this.countRefusal();
      return false;
    }
    buckets[0]?.spend(1, nowMs);
    buckets[1]?.spend(bytes, nowMs);
    this.count(RATE.MESSAGES_IN, 1);
    this.count(RATE.BYTES_IN, bytes);
    return true;
  }

  /** Counts usage for the statistics. It spends no tokens. */
  count(rate: number, amount: number): void {
    this.used[rate]! += amount;
    this.owner.active.add(this);
  }

  /** Makes a client wait until a tick finds tokens for it. */
  enqueue(queue: 'readers' | 'writers', throttle: Throttle): void {
    (this.waiting ??= { readers: new Set(), writers: new Set() })[queue].add(throttle);
    this.owner.active.add(this);
  }

  /** Lets the waiting clients continue in turn, as far as the tokens go. Each gets an equal part of them. */
  serveWaiting(): void {
    const { waiting, rates } = this;
    if (waiting === null) return;
    this.serve(waiting.readers, [rates[RATE.MESSAGES_IN], rates[RATE.BYTES_IN]], one => one.resumeReading());
    this.serve(waiting.writers, [rates[RATE.MESSAGES_OUT], rates[RATE.BYTES_OUT]], one =>
      one.resumeWriting(),
    );
    if (waiting.readers.size + waiting.writers.size === 0) this.waiting = null;
  }

  private serve(
    queue: Set<Throttle>,
    rates: readonly (SharedRate | null | undefined)[],
    resume: (throttle: Throttle) => void,
  ): void {
    const buckets = rates.filter(bucket => bucket instanceof SharedRate);
    for (const bucket of buckets) bucket.refill(this.owner.nowMs());
    let left = queue.size;
    // A client that must wait again joins the end of the set, where this loop does not reach it.
    for (const throttle of queue) {
      if (left === 0 || buckets.some(({ isOverdrawn }) => isOverdrawn)) break;
      for (const bucket of buckets) bucket.reserve = bucket.tokens * (1 - 1 / left);
      left--;
      queue.delete(throttle);
      resume(throttle);
      for (const bucket of buckets) bucket.reserve = 0;
    }
  }

  // -- Reports -----------------------------------------------------------------------------------------------

  endPeriod(periodMs: number): void {
    const { own, used } = this;
    for (let rate = 0; rate < RATES.length; rate++) {
      own[STATISTIC.PER_SECOND + rate] = Math.round((used[rate]! * 1000) / periodMs);
      own[STATISTIC.TOTAL + rate]! += used[rate]!;
      used[rate] = 0;
      this.rates[rate]?.endPeriod(periodMs, this.owner.nowMs());
    }
    this.isUrgent = true;
  }

  /** Returns the statistics if they are due and have changed. */
  takeReport(): Statistics | undefined {
    const { own, rates } = this;
    const isNewlyThrottled = rates.some(
      (one, rate) => one?.throttled === 1 && own[STATISTIC.THROTTLED + rate] === 0,
    );
    if (!this.isUrgent && !isNewlyThrottled) return undefined;
    this.isUrgent = false;
    for (const [rate, bucket] of rates.entries()) {
      own[STATISTIC.ACTIVE + rate] = bucket?.active ?? 0;
      own[STATISTIC.THROTTLED + rate] = bucket?.throttled ?? 0;
      own[STATISTIC.UNTHROTTLED_USAGE + rate] = bucket?.unthrottledUsage ?? 0;
    }
    const statistics = trimStatistics(own);
    return areSameStatistics(statistics, this.reported) ? undefined : (this.reported = statistics);
  }

  /** True at the end of a period if further periods would change nothing. */
  get isIdle(): boolean {
    const { own } = this;
    const isUnused = (_: unknown, rate: number) =>
      own[STATISTIC.PER_SECOND + rate]! + own[STATISTIC.ACTIVE + rate]! === 0;
    return this.waiting === null && RATES.every(isUnused);
  }

  get isConnected(): boolean {
    return this.own[AMOUNT.CONNECTIONS]! + this.internalConnections > 0;
  }

  /** True if the tenant has a connection or stored data anywhere in the cluster. */
  get holdsAnything(): boolean {
    return this.isConnected || holdsAnything(this.own) || holdsAnything(this.others);
  }

  /** Forgets the totals, because the tenant was deleted. */
  resetTotals(): void {
    this.own.fill(0, STATISTIC.TOTAL, STATISTIC.REFUSALS + 1);
    this.owner.active.add(this);
  }
}
