import { Fifo } from '../../common/base/fifo.js';
import { TIMINGS } from '../../common/base/timings.js';

/** The question whether a client has a newer connection than one that has left a will, or that has waited through a pause. */
export interface WillCheck {
  readonly key: string;
  readonly connectedMs: number;
  /** True if a newer connection counts even if it has ended (recent-claims.ts). */
  readonly includesEnded?: boolean;
  done(isSuperseded: boolean): void;
}

export interface WillChecksContext {
  readonly self: number;
  nowMs(): number;
  isSilent(host: number): boolean;
  /** Asks a host, which may be this one. Its response goes to `onResponse` with the same id. */
  request(host: number, id: number, check: WillCheck): void;
}

interface Pending {
  readonly check: WillCheck;
  /** The value of `runningMs` at which the check stops waiting for a majority. */
  readonly dueMs: number;
}

interface Round {
  readonly firstId: number;
  readonly beganMs: number;
  /** The checks for which no host has reported a newer connection, by id. */
  readonly open: Map<number, Pending>;
  /** The number of outstanding responses for each host that has any. */
  readonly outstanding: Map<number, number>;
  readonly responded: Set<number>;
}

/** This is added to the id of a check that includes ended connections. */
export const INCLUDES_ENDED = 2 ** 48;

const ROUND_CHECKS_MAX = 1_000; // @tiny 1 2
/** Two rounds fit into the wait of a claim, so a third node that is slow does not cost a takeover its will. */
const ROUND_MS = TIMINGS.claimWaitMs / 3;
const LOST_HOSTS_MAX = 1_024;

/**
 * Asks all hosts whether a will's client has been accepted again (contract/fence.ts). The registrar cannot tell: it may
 * be the host that the newer connection did not wait for. One round runs at a time, for all wills that have gathered.
 *
 * | hosts that answer a round | its wills, unless a host has a newer connection |
 * | --- | --- |
 * | all | are published |
 * | at least half | are published, because the others are at fault |
 * | fewer | wait for up to `TIMINGS.refuseAfterMs`, because this host is probably cut off |
 *
 * After a cut or a stall, links and hosts return one by one. The missing ones then get `TIMINGS.reconnectGraceMs`.
 * A check belongs to a closed connection or to a call of a store, which bound their number.
 */
export class WillChecks {
  private readonly context: WillChecksContext;
  private hostIds: readonly number[];
  /** The hosts that have left the view, and may return. */
  private readonly lost = new Set<number>();
  private readonly gathered = new Fifo<Pending>();
  /** The checks that join another round after the next tick. */
  private readonly postponed: Pending[] = [];
  private round: Round | undefined;
  private lastId = 0;
  private observedMs: number;
  /** The time for which this process has run, without its stalls. */
  private runningMs = 0;
  private awaitsSilentUntilMs = 0;
  private awaitsLostUntilMs = 0;

  constructor(context: WillChecksContext) {
    this.context = context;
    this.hostIds = [context.self];
    this.observedMs = context.nowMs();
  }

  get size(): number {
    return this.gathered.length + this.postponed.length + (this.round?.open.size ?? 0);
  }

  /** Sets the other hosts of the view that answer checks. */
  hosts(others: readonly number[]): void {
    const { lost } = this;
    const ids = new Set([this.context.self, ...others]);
    for (const id of others)
      if (lost.delete(id))
        this.awaitsSilentUntilMs = this.awaitsLostUntilMs = this.runningMs + TIMINGS.reconnectGraceMs;
    for (const id of this.hostIds) if (!ids.has(id)) lost.add(id);
    for (const id of lost) if (lost.size > LOST_HOSTS_MAX) lost.delete(id);
    this.hostIds = [...ids];
  }

  add(check: WillCheck): void {
    this.gathered.push({ check, dueMs: this.runningMs + TIMINGS.refuseAfterMs });
  }

  onResponse(host: number, checkId: number, isSuperseded: boolean): void {
    const id = checkId % INCLUDES_ENDED;
    const { round } = this;
    const outstanding = round?.outstanding.get(host);
    if (round === undefined || outstanding === undefined || id < round.firstId) return;
    if (isSuperseded) {
      round.open.get(id)?.check.done(true);
      round.open.delete(id);
    }
    round.outstanding.set(host, outstanding - 1);
    if (outstanding > 1) return;
    round.outstanding.delete(host);
    round.responded.add(host);
  }

  /** Ends a round that is answered or overdue, and begins the next one. */
  turn(): void {
    if (this.round === undefined && this.gathered.length === 0) return;
    this.observeTime();
    const { round } = this;
    if (round !== undefined) {
      const waitMs = this.isHalf(round.responded.size) ? ROUND_MS : TIMINGS.claimWaitMs;
      if (round.outstanding.size > 0 && this.runningMs - round.beganMs < waitMs) return;
      this.end(round);
    }
    if (this.gathered.length > 0) this.begin();
  }

  tick(): void {
    this.observeTime();
    for (const pending of this.postponed.splice(0)) this.gathered.push(pending);
  }

  /** Lets all wills pass, because this host has left the cluster. */
  close(): void {
    const all = [...(this.round?.open.values() ?? []), ...this.postponed, ...this.gathered.takeAll()];
    for (const { check } of all) check.done(false);
  }

  /** Advances `runningMs`. A stall outdates the responses that have come so far. */
  private observeTime(): void {
    const elapsedMs = this.context.nowMs() - this.observedMs;
    this.observedMs += elapsedMs;
    if (elapsedMs < TIMINGS.claimWaitMs) {
      this.runningMs += elapsedMs;
      return;
    }
    this.awaitsSilentUntilMs = this.runningMs + TIMINGS.reconnectGraceMs;
    this.postponed.push(...(this.round?.open.values() ?? []));
    this.round = undefined;
  }

  private isHalf(hosts: number): boolean {
    return 2 * hosts >= this.hostIds.length;
  }

  private begin(): void {
    const { context, gathered } = this;
    const firstId = this.lastId + 1;
    const open = new Map<number, Pending>();
    while (gathered.length > 0 && open.size < ROUND_CHECKS_MAX) open.set(++this.lastId, gathered.shift()!);
    const requested = this.hostIds.filter(host => !context.isSilent(host));
    const outstanding = new Map(requested.map(host => [host, open.size]));
    this.round = { firstId, beganMs: this.runningMs, open, outstanding, responded: new Set() };
    for (const host of requested)
      for (const [id, { check }] of open)
        context.request(host, check.includesEnded ? id + INCLUDES_ENDED : id, check);
  }

  private end({ open, responded }: Round): void {
    const { runningMs, hostIds } = this;
    this.round = undefined;
    const isCutOff = !this.isHalf(responded.size);
    if (isCutOff) this.awaitsSilentUntilMs = runningMs + TIMINGS.reconnectGraceMs;
    const mustWait =
      (runningMs < this.awaitsSilentUntilMs && hostIds.some(host => !responded.has(host))) ||
      (runningMs < this.awaitsLostUntilMs && this.lost.size > 0);
    const graceMs = isCutOff ? 0 : TIMINGS.reconnectGraceMs;
    for (const pending of open.values())
      if (mustWait && runningMs < pending.dueMs + graceMs) this.postponed.push(pending);
      else pending.check.done(false);
  }
}
