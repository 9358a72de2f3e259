import { OP } from '../../contract/contract.js';
import { type Call, type Caller, callback } from '../peers/caller.js';

/** Somebody with messages whose topics are known, but perhaps not as they are now. */
export interface Held {
  advance(): void;
}

/**
 * Whether what this shard remembers of topics may be trusted. Other nodes do not wait for a node from which nothing has come
 * for 1.5 s, so a subscription there can be in effect while the invalidation that tells of it has not reached us: because
 * the match thread stood still, or this one did. So the match thread is asked four times a second, and what is remembered
 * counts for half a second from each answer: the invalidations that were sent before an answer come before it. A match thread
 * that stood still answers when it has heard from all others (routes/interest.ts). An answer to what was asked before this
 * thread stood still may have lain about for as long, and does not count.
 *
 * A node without others trusts itself always.
 */
export class CacheLease {
  /** As of the last `look`. */
  isCurrent = true;
  private readonly caller: Caller;
  private readonly routesPeer: number;
  /** Null where there are no other nodes. */
  private nowMs: (() => number) | null = null;
  private hasBegun = false;
  private lookedMs = 0;
  private resumedMs = Number.NEGATIVE_INFINITY;
  private trustedUntilMs = Number.NEGATIVE_INFINITY;
  private askedMs = Number.NEGATIVE_INFINITY;
  private asked = 0;
  private held: Held[] = [];

  constructor(caller: Caller, routesPeer: number) {
    this.caller = caller;
    this.routesPeer = routesPeer;
  }

  /** There are other nodes. `nowMs` is a monotonic clock. */
  watch(nowMs: () => number): void {
    this.nowMs = nowMs;
    this.lookedMs = nowMs();
    this.isCurrent = false;
  }

  /** To be called with the time (monotonic milliseconds) when work from outside begins, and in each tick; gives it back. */
  check(nowMs: number): number {
    if (this.nowMs === null) return nowMs;
    if (!this.hasBegun) this.begin();
    const stoodStill = nowMs - this.lookedMs > STANDSTILL_MS;
    this.lookedMs = nowMs;
    if (stoodStill) this.resumedMs = nowMs;
    this.isCurrent = nowMs < this.trustedUntilMs;
    if (stoodStill || (nowMs - this.askedMs >= ASK_MS && this.asked < ASKED_MAX)) this.ask(nowMs);
    return nowMs;
  }

  /** Calls `advance` when topics can be trusted again. */
  hold(held: Held): void {
    if (!this.held.includes(held)) this.held.push(held);
  }

  /**
   * A match thread begins, and has been told all routes of this shard: it speaks for the node from now on. What a former one
   * confirmed is worth nothing.
   */
  begin(): void {
    if (this.nowMs === null) return;
    this.hasBegun = true;
    this.trustedUntilMs = Number.NEGATIVE_INFINITY;
    this.isCurrent = false;
    this.caller.begin(OP.ROUTES_SYNCED, null);
    this.caller.send(this.routesPeer);
  }

  private ask(nowMs: number): void {
    this.askedMs = nowMs;
    this.asked++;
    this.caller.begin(OP.ROUTES_CONFIRM, this.answerTo(nowMs));
    this.caller.send(this.routesPeer);
  }

  private answerTo(askedMs: number): Call {
    return callback(
      () => {
        this.asked--;
        const nowMs = this.nowMs!();
        this.check(nowMs);
        if (askedMs < this.resumedMs) return;
        this.trustedUntilMs = nowMs + TRUST_MS;
        this.isCurrent = true;
        for (const held of this.held.splice(0)) held.advance();
      },
      () => {
        this.asked--;
      },
    );
  }
}

/** Milliseconds. */
const STANDSTILL_MS = 500;
const TRUST_MS = 500;
const ASK_MS = 250;
const ASKED_MAX = 8;
