import { NOBODY } from '../raft/configuration.js';
import type { Replica, ReplicaHost } from './replica.js';

/**
 * A replica that is behind applies the `log`, is `waiting` for a snapshot, receives that `copy`, must `install` it,
 * or has `no-room` for it. The positions are part of the published status.
 */
export const LAG_STEPS = ['log', 'waiting', 'copy', 'install', 'no-room'] as const;
export type LagStep = (typeof LAG_STEPS)[number];

/** The progress of a replica that is behind, within its present step. */
export interface Lag {
  readonly range: number;
  readonly step: LagStep;
  readonly doneBytes: number;
  /** With `no-room`, this is the disk space that is missing. */
  readonly leftBytes: number;
  /** The average rate at which `leftBytes` has fallen. */
  readonly bytesPerSecond: number;
  /** The number of times that the copy has started over. */
  readonly restarts: number;
}

type Reading = Pick<Lag, 'step' | 'doneBytes' | 'leftBytes'>;

/** A large lag is reported once it has lasted this long, and all figures are renewed at this interval. */
const REPORT_MS = 1000;
/** Every new replica needs a copy, so a small one is reported only if it takes this long. */
const SMALL_REPORT_MS = 5000;
/** A refusal is reported for this long, which covers the sender's pause before its next attempt. */
const REFUSAL_MS = 45_000;

/** Measures how far a replica is behind. The replica itself does that, so the figures outlast a change of leader. */
export class LagMeter {
  /** The lag for the store's status. The object stays the same between two renewals. */
  report: Lag | undefined;
  /** True if the replica will need so long that its store's clients are better served by the leader. */
  isFar = false;
  private readonly replica: Replica;
  private readonly host: ReplicaHost;
  /** The number of copies that have begun since the replica was last current. */
  private copies = 0;
  private refusal: { readonly missingBytes: number; readonly untilMs: number } | undefined;
  /** The reading from which the progress of the present step is counted. */
  private first: (Reading & { readonly atMs: number }) | undefined;
  private reportAtMs: number | undefined;

  constructor(replica: Replica, host: ReplicaHost) {
    this.replica = replica;
    this.host = host;
  }

  get isBehind(): boolean {
    return this.reportAtMs !== undefined;
  }

  /** Counts a copy. `reason` says why the previous one, if there was one, did not suffice. */
  copyBegins(reason: string): void {
    const fields = { range: this.replica.rangeId.toString(36), restarts: this.copies, reason };
    if (this.copies++ > 0) this.host.env.log.warn(fields, 'the copy of a range to this store starts over');
    this.first = this.refusal = undefined;
  }

  copyRefused(missingBytes: number): void {
    const { log, clock } = this.host.env;
    if (this.refusal === undefined)
      log.warn(
        { range: this.replica.rangeId.toString(36), missingBytes },
        'the disk has no room for the copy of a range; enlarge the disk or free space on it',
      );
    this.refusal = { missingBytes, untilMs: clock.monotonicMs() + REFUSAL_MS };
  }

  tick(nowMs: number): void {
    if (this.refusal !== undefined && nowMs >= this.refusal.untilMs) this.refusal = undefined;
    const reading = this.read();
    if (reading === undefined) {
      this.report = this.first = this.reportAtMs = undefined;
      this.isFar = false;
      if (!this.replica.isCatchingUp) this.copies = 0;
      return;
    }
    const { step, leftBytes } = reading;
    this.isFar ||= step === 'no-room' || leftBytes > this.host.limits.lagBytesMin;
    if (this.first?.step !== step || (step === 'log' && leftBytes > this.first.leftBytes))
      this.first = { ...reading, atMs: nowMs };
    const dueMs = nowMs + (this.isFar ? REPORT_MS : SMALL_REPORT_MS);
    this.reportAtMs = Math.min(this.reportAtMs ?? dueMs, dueMs);
    if (nowMs < this.reportAtMs) return;
    this.reportAtMs = nowMs + REPORT_MS;
    const { first, replica, copies } = this;
    const doneBytes = step === 'log' ? first.leftBytes - leftBytes : reading.doneBytes;
    const bytesPerSecond = Math.round(
      (1000 * (doneBytes - first.doneBytes)) / Math.max(1, nowMs - first.atMs),
    );
    const restarts = Math.max(0, copies - 1);
    this.report = { range: replica.rangeId, step, doneBytes, leftBytes, bytesPerSecond, restarts };
  }

  private read(): Reading | undefined {
    const { refusal, host } = this;
    const { install, retention, raft, log, rangeId, state } = this.replica;
    if (refusal !== undefined) return { step: 'no-room', doneBytes: 0, leftBytes: refusal.missingBytes };
    if (install?.isCommitted || install?.isActive) {
      const { receivedBytes, placedBytes, total, expectedBytes } = install;
      return total > 0
        ? { step: 'install', doneBytes: placedBytes, leftBytes: receivedBytes - placedBytes }
        : { step: 'copy', doneBytes: receivedBytes, leftBytes: Math.max(0, expectedBytes - receivedBytes) };
    }
    const lacksState = raft.needsSnapshot || (state === undefined && raft.leader === NOBODY);
    if (lacksState || raft.lastIndex < (retention.notice?.startsAfter ?? 0))
      return { step: 'waiting', doneBytes: 0, leftBytes: host.sizesOf(rangeId).bytes };
    const unappliedBytes = log.bytesAfter(log.applied) - log.bytesAfter(raft.commitIndex);
    const leftBytes = (retention.notice?.missedBytes ?? 0) + unappliedBytes;
    // A busy leader may commit faster than it applies, and is not behind any other replica then.
    if (leftBytes <= host.limits.lagBytesMin || (raft.isLeader && !this.isBehind)) return undefined;
    return { step: 'log', doneBytes: 0, leftBytes };
  }
}
