import type { ClusterClock } from '../../common/base/env.js';
import { type GraceSettings, graceEndMs } from '../../common/base/reconnect-grace.js';
import { TIMINGS } from '../../common/base/timings.js';
import type { LeftWill } from '../../common/contract/stop.js';
import { dueSince, isRetained, waitAtStopMs } from './deferred-wills.js';
import { InboundLink } from './links.js';
import type { WillMessage } from './messages.js';
import type { WillQuota } from './will-quota.js';

/** Limits how many dead hosts are remembered in case they turn out to be alive. */
const DEAD_HOSTS_MAX = 1_024;
/** The wills of a stopped host wait at least this long, until no registrar takes its clients for connected. */
const SETTLE_MS = TIMINGS.claimWaitMs;
/** A running host answers a batch within this time. */
const ANSWER_MS = 250;

interface WillCopy {
  readonly inbound: InboundLink;
  message: string;
  /** The time at which the will's client connected. */
  readonly sinceMs: number;
}

/** The state of a host that has announced its stop or has left the view. The record goes when all fields are unset. */
interface Host {
  /** After the announcement, the time for which its unretained wills wait. */
  stopWaitMs?: number | undefined;
  /** Its last inbound link, while it is out of the view and its fate is unknown. */
  absentLink?: InboundLink | undefined;
  /** True if it has failed instead of leaving gracefully, until it is declared dead or returns. */
  isLost?: true | undefined;
  /** Its last epoch in which it was declared dead. */
  deadEpoch?: number | undefined;
}

/** The wills of a dead host are due at once, and those of a stopped one are deferred for this time. */
type Fate = 'dead' | { readonly waitMs: number };

/** Takes over the will of a host that has stopped. It is due after `waitMs`. */
type Defer = (key: string, message: string, sinceMs: number, waitMs: number) => void;

/**
 * Stores copies of other hosts' wills, and publishes them when such a host dies. It first waits a grace period in which
 * clients can reconnect. It also requires at least half of the hosts to answer, because otherwise this host may be the
 * one that is cut off.
 *
 * A host that has announced its stop needs no such decision. When it is gone, its remaining copies become deferred wills.
 */
export class WillBackup {
  private readonly wills = new Map<string, WillCopy>();
  /** The number of retained wills. Their date is the last sign of life of their host. */
  retainedCount = 0;
  private readonly quota: WillQuota;
  private readonly clock: ClusterClock;
  private readonly grace: GraceSettings;
  private readonly defer: Defer;
  private readonly known = new Map<number, Host>();
  /** The closed links whose wills the next sweep takes over. Such a link's host may have returned with another one. */
  private readonly fates = new Map<InboundLink, Fate>();
  /** The times at which a host was last lost, and at which a client of a lost host last returned. */
  private lostMs = Number.NEGATIVE_INFINITY;
  private lastReturnMs = Number.NEGATIVE_INFINITY;
  /** A pseudo link for wills that could not be stored. They are retried once, after the next view change. */
  private readonly unstored = new InboundLink(0, 0);
  private hasUnstored = false;
  /** The end of the grace period, or undefined if no decision is pending. */
  private dueMs: number | undefined;
  /** True if too few hosts answered at the end of the grace period. */
  private wasCutOff = false;
  private cursor: Iterator<[string, WillCopy]> | undefined;
  /** True if some wills may be void or due for publication. */
  private needsSweep = false;
  /** The sweep waits while a host that has returned closes its old connections, which would refuse the claims of their wills. */
  private pausedUntilMs = Number.NEGATIVE_INFINITY;

  constructor(quota: WillQuota, clock: ClusterClock, grace: GraceSettings, defer: Defer) {
    this.clock = clock;
    this.grace = grace;
    this.defer = defer;
    this.quota = quota;
    this.unstored.isClosed = true;
    this.update(this.unstored.host, { absentLink: this.unstored });
  }

  get size(): number {
    return this.wills.size;
  }

  private update(id: number, changes: Host): void {
    const host = { ...this.known.get(id), ...changes };
    if (Object.values(host).every(value => value === undefined)) this.known.delete(id);
    else this.known.set(id, host);
  }

  private idsWith(field: keyof Host): number[] {
    return [...this.known].flatMap(([id, host]) => (host[field] === undefined ? [] : id));
  }

  private isDead(inbound: InboundLink): boolean {
    return this.fates.get(inbound) === 'dead';
  }

  /** Handles a WILL message. */
  onWill(inbound: InboundLink, { key, will, sinceMs }: WillMessage): void {
    const copy = this.wills.get(key);
    // A host that has returned sends its old wills again. It is about to drop them, so their due copies must stay.
    if (copy !== undefined && this.isDueFrom(inbound.host, copy) && sinceMs < copy.inbound.endedMs) return;
    if (copy?.inbound !== inbound) {
      if (will !== '') this.store(key, { inbound, message: will, sinceMs });
    } else if (will === '') this.drop(key, copy);
    else {
      // A host deletes a will before it sends another for the same client id, so this is the same will with its date.
      this.quota.replace(copy.message, will);
      copy.message = will;
    }
  }

  private isDueFrom(host: number, { inbound }: WillCopy): boolean {
    return inbound.host === host && this.isDead(inbound);
  }

  /** Stores a will. If two hosts sent one for the same client id, the younger connection's will wins. */
  private store(key: string, will: WillCopy): void {
    const other = this.wills.get(key);
    if (other !== undefined && other.inbound !== will.inbound && other.sinceMs > will.sinceMs) return;
    if (other !== undefined) this.drop(key, other);
    if (!this.quota.reserve(key, will.message)) return;
    this.wills.set(key, will);
    if (isRetained(will.message)) this.retainedCount++;
  }

  private drop(key: string, { message }: WillCopy): void {
    this.wills.delete(key);
    this.quota.release(key, message);
    if (isRetained(message)) this.retainedCount--;
  }

  /** Drops the will that a client left on another host before it connected to `host`. */
  onConnected(host: number, key: string, sinceMs: number): void {
    const copy = this.wills.get(key);
    if (copy === undefined || copy.inbound.host === host || copy.sinceMs >= sinceMs) return;
    this.drop(key, copy);
    if (this.known.get(copy.inbound.host)?.isLost) this.lastReturnMs = this.clock.monotonicMs();
  }

  // -- stops -------------------------------------------------------------------------------------------------

  /** Handles STOPPING. */
  onStopping(host: number, waitMs: number): void {
    this.update(host, { stopWaitMs: waitMs });
  }

  isStopping(host: number): boolean {
    return this.known.get(host)?.stopWaitMs !== undefined;
  }

  /** Yields the copies that their hosts leave to this one. */
  *owed(): Generator<LeftWill> {
    for (const [key, { inbound, message }] of this.wills) {
      if (inbound.isClosed ? this.fates.has(inbound) : this.isStopping(inbound.host)) yield { key, message };
    }
  }

  // -- failure decisions -------------------------------------------------------------------------------------

  /** Sets the hosts of the view, and restarts the grace period. */
  hosts(ids: readonly number[], nowMs: number): void {
    for (const id of ids) {
      this.update(id, { isLost: undefined });
      this.forget(id);
    }
    this.wasCutOff = false;
    this.dueMs = nowMs + TIMINGS.reconnectGraceMs;
    if (this.fates.keys().some(link => this.isDead(link) && ids.includes(link.host)))
      this.pausedUntilMs = this.dueMs;
  }

  /** Voids the wills of a closed link. If the host `isAbsent` from the view, they are kept until its fate is known. */
  onInboundClosed(inbound: InboundLink, isAbsent: boolean): void {
    if (!isAbsent) return this.requestSweep();
    inbound.endedMs = Math.min(inbound.endedMs, this.clock.monotonicMs());
    const waitMs = this.known.get(inbound.host)?.stopWaitMs;
    if (waitMs === undefined) return this.update(inbound.host, { absentLink: inbound });
    this.update(inbound.host, { stopWaitMs: undefined });
    this.fates.set(inbound, { waitMs });
    this.requestSweep();
  }

  /** Records that a host has left the cluster: by failure if `isDead`, and otherwise gracefully. */
  gone(host: number, isDead: boolean, nowMs: number): void {
    if (isDead) {
      this.update(host, { isLost: true });
      this.lostMs = nowMs;
    } else this.forget(host);
    this.dueMs = nowMs + TIMINGS.reconnectGraceMs;
  }

  private forget(host: number): void {
    if (this.known.get(host)?.absentLink === undefined) return;
    this.update(host, { absentLink: undefined });
    this.requestSweep();
  }

  private requestSweep(): void {
    this.needsSweep = true;
    this.cursor = undefined;
  }

  /** Returns whether the grace period has ended and the lost hosts can be declared dead. */
  isDue(nowMs: number): boolean {
    return (
      this.dueMs !== undefined &&
      nowMs >= Math.max(this.dueMs, graceEndMs(this.grace, this.lostMs, this.lastReturnMs))
    );
  }

  /** Declares the lost hosts dead, provided that this host and the `responsive` ones are at least half of all. */
  decide(responsive: number, silent: number, nowMs: number): void {
    const { wasCutOff } = this;
    const lost = this.idsWith('isLost');
    this.wasCutOff = 1 + responsive < silent + lost.length;
    if (this.wasCutOff) return;
    if (wasCutOff) {
      // The cut has just healed, and the lost hosts need a moment to rejoin.
      this.dueMs = nowMs + TIMINGS.reconnectGraceMs;
      return;
    }
    this.dueMs = undefined;
    for (const host of lost) this.declareDead(host);
    for (const host of this.idsWith('deadEpoch').slice(0, -DEAD_HOSTS_MAX))
      this.update(host, { deadEpoch: undefined });
    if (this.hasUnstored) this.fates.set(this.unstored, 'dead');
    this.hasUnstored = false;
    if (this.fates.values().some(fate => fate === 'dead')) this.requestSweep();
  }

  private declareDead(host: number): void {
    const inbound = this.known.get(host)!.absentLink;
    this.update(host, {
      isLost: undefined,
      absentLink: undefined,
      ...(inbound && { deadEpoch: inbound.epoch }),
    });
    if (inbound !== undefined) this.fates.set(inbound, 'dead');
  }

  /** Returns the epoch whose wills were published, if the host was declared dead. */
  publishedEpochOf(host: number): number | undefined {
    return this.known.get(host)?.deadEpoch;
  }

  // -- publication -------------------------------------------------------------------------------------------

  /**
   * Checks up to `count` wills, drops the void ones and passes the due ones to `publish`. Returns false when no will is
   * left to check. `isRetry` is true if an earlier publication failed.
   */
  sweep(count: number, publish: (key: string, message: string, isRetry: boolean) => void): boolean {
    if (!this.needsSweep || this.clock.monotonicMs() < this.pausedUntilMs) return false;
    this.cursor ??= this.wills.entries();
    for (let left = count; left > 0; left--) {
      const { done, value } = this.cursor.next();
      if (done === true) {
        this.cursor = undefined;
        this.needsSweep = false;
        this.fates.clear();
        return false;
      }
      const [key, copy] = value;
      const { inbound, message } = copy;
      const fate = this.fates.get(inbound);
      if (fate !== 'dead' && (!inbound.isClosed || this.known.get(inbound.host)?.absentLink === inbound))
        continue;
      this.drop(key, copy);
      if (fate === 'dead') publish(key, this.dated(copy), inbound === this.unstored);
      else if (fate !== undefined)
        this.defer(
          key,
          this.dated(copy),
          copy.sinceMs,
          Math.max(SETTLE_MS, waitAtStopMs(message, fate.waitMs)),
        );
    }
    return true;
  }

  /**
   * A will must not replace what has been retained since its host went away. The clients notice that before any other host
   * does, so only the host's last sign of life is sure to precede their new statuses. A dead host may have run until it
   * failed to answer, and the will must still follow what other clients have retained until then.
   */
  private dated({ inbound, message }: WillCopy): string {
    const { clock } = this;
    if (inbound === this.unstored) return message;
    const { aliveMs, endedMs } = inbound;
    const agoMs = Math.max(0, clock.monotonicMs() - Math.min(aliveMs, endedMs));
    const uncertaintyMs = this.isDead(inbound) ? Math.abs(endedMs - aliveMs) + ANSWER_MS : 0;
    return dueSince(message, clock.clusterMs() - agoMs, uncertaintyMs);
  }

  /** Keeps a will whose publication failed for one more attempt. */
  retryLater(key: string, message: string): void {
    this.store(key, { inbound: this.unstored, message, sinceMs: Number.NEGATIVE_INFINITY });
    this.hasUnstored = true;
  }
}
