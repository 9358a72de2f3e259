import { type GraceSettings, graceEndMs } from '../../../common/base/reconnect-grace.js';

/** A CONNECT that has waited this long shows a line of others. A longer wait counts up to the maximum. */
const LINE_MS_MIN = 1000;
const LINE_MS_MAX = 15_000;

/**
 * Holds back the due wills of sessions that have lost their node, while such sessions are still being resumed
 * (base/reconnect-grace.ts). A will is recognised by its deadline, so a fleet needs no entry for each session.
 *
 * No command depends on this state. Every replica keeps it, so that a new leader continues the grace. A store that has
 * not applied the detaching itself publishes the wills at their stored deadlines.
 */
export class HeldWills {
  private readonly settings: GraceSettings;
  /** The time at which the sessions were detached, by the deadline of their wills. */
  private readonly lostMsByDueMs = new Map<number, number>();
  private lastReturnMs = 0;
  private heldUntilMs = 0;

  constructor(settings: GraceSettings) {
    this.settings = settings;
  }

  add(dueMs: number, nowMs: number): void {
    this.lostMsByDueMs.set(dueMs, nowMs);
  }

  /**
   * Notes that a client has connected again. A long line moves in waves, so a CONNECT that has waited extends the grace by
   * its wait. That also holds if its own will has fired, or one pause would end the grace of the whole fleet.
   */
  onReturned(dueMs: number, connectedMs: number, nowMs: number): void {
    const waitedMs = nowMs - connectedMs;
    if (waitedMs >= LINE_MS_MIN) this.extend(nowMs + Math.min(waitedMs, LINE_MS_MAX));
    else if (this.lostMsByDueMs.has(dueMs)) this.extend(nowMs);
  }

  /** Starts the grace again, within its bound. */
  extend(fromMs: number): void {
    this.lastReturnMs = Math.max(this.lastReturnMs, fromMs);
  }

  /** Holds the wills until a time, whatever the bound is. */
  holdUntil(untilMs: number): void {
    this.heldUntilMs = untilMs;
  }

  isHeld(dueMs: number, nowMs: number): boolean {
    const lostMs = this.lostMsByDueMs.get(dueMs);
    return lostMs !== undefined && nowMs < this.endMs(lostMs, this.lastReturnMs);
  }

  /** Forgets the deadlines that no return could hold back any longer. */
  prune(nowMs: number): void {
    for (const [dueMs, lostMs] of this.lostMsByDueMs) {
      if (nowMs < this.endMs(lostMs, nowMs)) return;
      this.lostMsByDueMs.delete(dueMs);
    }
  }

  private endMs(lostMs: number, lastReturnMs: number): number {
    return Math.max(this.heldUntilMs, graceEndMs(this.settings, lostMs, lastReturnMs));
  }
}
