import { OP } from '../../../common/contract/contract.js';
import type { Waiter } from '../message/topic.js';
import { type Call, type Caller, callback } from '../peers/caller.js';

/** A longer gap between two checks means that this thread has stalled. */
const STALL_MS = 500;
const LEASE_MS = 500;
const RENEW_MS = 250;
const PENDING_RENEWALS_MAX = 8; // @tiny 1 2

/**
 * A lease on this shard's `RouteCache`. Other nodes stop waiting for a node that has been silent for 1.5 s. A
 * subscription there can therefore be in effect before its change has arrived here, if the match thread or this
 * thread has stalled.
 *
 * The shard asks the match thread for a renewal four times a second, and the cache is valid for half a second after
 * each reply, because earlier changes arrive before the reply. A match thread that has stalled replies only when
 * it has heard from all other nodes (routes/interest.ts). A reply to a request from before a stall of this thread is
 * ignored, because it may be as old as the stall.
 *
 * Outside a cluster the lease is always valid.
 */
export class CacheLease {
  /** True if the lease was valid at the last `check`. */
  isCurrent = true;
  private readonly caller: Caller;
  private readonly routesPeer: number;
  /** The monotonic clock, or null outside a cluster. */
  private nowMs: (() => number) | null = null;
  private hasStarted = false;
  private checkedMs = 0;
  private resumedMs = Number.NEGATIVE_INFINITY;
  private validUntilMs = Number.NEGATIVE_INFINITY;
  private requestedMs = Number.NEGATIVE_INFINITY;
  private pendingRenewals = 0;
  private waiters: Waiter[] = [];

  constructor(caller: Caller, routesPeer: number) {
    this.caller = caller;
    this.routesPeer = routesPeer;
  }

  /** Makes the lease necessary, because the node is in a cluster. `nowMs` is a monotonic clock. */
  watch(nowMs: () => number): void {
    this.nowMs = nowMs;
    this.checkedMs = nowMs();
    this.isCurrent = false;
  }

  /**
   * Updates `isCurrent` and renews the lease if that is due. It is called in each tick and before any input, and
   * returns `nowMs`.
   */
  check(nowMs: number): number {
    if (this.nowMs === null) return nowMs;
    if (!this.hasStarted) this.begin();
    const wasStalled = nowMs - this.checkedMs > STALL_MS;
    this.checkedMs = nowMs;
    if (wasStalled) this.resumedMs = nowMs;
    this.isCurrent = nowMs < this.validUntilMs;
    if (wasStalled || (nowMs - this.requestedMs >= RENEW_MS && this.pendingRenewals < PENDING_RENEWALS_MAX))
      this.requestRenewal(nowMs);
    return nowMs;
  }

  /** Calls the waiter's `advance` when the lease is valid again. */
  hold(waiter: Waiter): void {
    if (!this.waiters.includes(waiter)) this.waiters.push(waiter);
  }

  /**
   * Tells a new match thread that it has all routes of this shard and may announce them. A lease from its predecessor
   * is void.
   */
  begin(): void {
    if (this.nowMs === null) return;
    this.hasStarted = true;
    this.validUntilMs = Number.NEGATIVE_INFINITY;
    this.isCurrent = false;
    this.caller.begin(OP.ROUTES_SYNCED, null);
    this.caller.send(this.routesPeer);
  }

  private requestRenewal(nowMs: number): void {
    this.requestedMs = nowMs;
    this.pendingRenewals++;
    this.caller.begin(OP.ROUTES_CONFIRM, this.renewalCall(nowMs));
    this.caller.send(this.routesPeer);
  }

  private renewalCall(requestedMs: number): Call {
    return callback(
      () => {
        this.pendingRenewals--;
        const nowMs = this.nowMs!();
        this.check(nowMs);
        if (requestedMs < this.resumedMs) return;
        this.validUntilMs = nowMs + LEASE_MS;
        this.isCurrent = true;
        for (const waiter of this.waiters.splice(0)) waiter.advance();
      },
      () => {
        this.pendingRenewals--;
      },
    );
  }
}
