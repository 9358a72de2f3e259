import { type GraceSettings, graceEndMs } from '../../base/reconnect-grace.js';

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

  /** Notes that the client of a will with this deadline has connected again. */
  onReturned(dueMs: number, nowMs: number): void {
    if (this.lostMsByDueMs.has(dueMs)) this.extend(nowMs);
  }

  /** Starts the grace again, within its bound. */
  extend(nowMs: number): void {
    this.lastReturnMs = nowMs;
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
