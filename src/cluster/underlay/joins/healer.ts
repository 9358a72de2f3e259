import type { Random } from '../../../common/base/env.js';
import { below, jittered } from '../chance.js';
import type { UnderlayTiming } from '../machine.js';
import type { HostId, HostRecord } from '../message.js';
import { isLater } from '../view/host-record.js';

/** Lost hosts that are looked for; above that, the one that was lost first is given up. There is no time limit. */
export const LOST_MAX = 4_096;

/** Directed joins that a cluster of any size sends in each interval, all hosts together. */
const CLUSTER_PROBES = 3;

export interface Lost {
  readonly record: HostRecord;
  readonly sinceMs: number;
  /** The id of the host's store, or 0 if it is unknown. */
  readonly store: number;
  /** True if the status of some store named the host when it failed. */
  readonly hadStatus: boolean;
  /** False if this host knew of it only through others. */
  readonly wasHeard: boolean;
}

/**
 * Tracks the hosts that this host considers failed. They may be behind a partition, so it keeps sending them directed
 * joins without a time limit. Reaching one is enough, because the host maps of both sides then merge. So the whole
 * cluster needs only a few probes, and each host sends its share at random.
 */
export class Healer {
  private readonly random: Random;
  private readonly timing: UnderlayTiming;
  private readonly lost = new Map<HostId, Lost>();
  /** The gone host that started last, for each name. */
  private readonly lastGone = new Map<string, HostRecord>();
  /** The hosts that this round has yet to look for. The next one is last. */
  private round: HostId[] = [];
  nextMs = Number.POSITIVE_INFINITY;

  constructor(random: Random, timing: UnderlayTiming) {
    this.random = random;
    this.timing = timing;
  }

  get size(): number {
    return this.lost.size;
  }

  all(): Lost[] {
    return [...this.lost.values()];
  }

  get(id: HostId): Lost | undefined {
    return this.lost.get(id);
  }

  add(lost: Lost, nowMs: number): void {
    this.lost.delete(lost.record.id);
    this.lost.set(lost.record.id, lost);
    if (this.lost.size > LOST_MAX) this.lost.delete(this.lost.keys().next().value!);
    if (this.nextMs === Number.POSITIVE_INFINITY) this.plan(nowMs);
  }

  /** Remembers that a host has run, however it went, so that its predecessors are not reported again. */
  onGone(record: HostRecord): void {
    const { lastGone } = this;
    keepLatest(lastGone, record);
    if (lastGone.size > LOST_MAX) lastGone.delete(lastGone.keys().next().value!);
  }

  /**
   * Returns the lost hosts, except those whose name a later host has taken, at whatever address. These are still looked
   * for, because names need not be unique. `alive` lists the hosts of the view.
   */
  withoutSuccessor(alive: readonly HostRecord[]): Lost[] {
    if (this.lost.size === 0) return [];
    const latest = new Map(this.lastGone);
    for (const record of alive) keepLatest(latest, record);
    return this.all().filter(({ record }) => !isLater(latest.get(record.name) ?? record, record));
  }

  /** Stops looking for a host. Returns whether it was lost. */
  delete(id: HostId): boolean {
    if (!this.lost.delete(id)) return false;
    if (this.lost.size === 0) {
      this.nextMs = Number.POSITIVE_INFINITY;
      this.round = [];
    }
    return true;
  }

  /**
   * Returns the host to which a directed join is due now, if any. `hosts` is the size of the view, including this host.
   */
  due(nowMs: number, hosts: number): HostRecord | undefined {
    if (nowMs < this.nextMs) return undefined;
    this.plan(nowMs);
    if (hosts > CLUSTER_PROBES && below(this.random, hosts) >= CLUSTER_PROBES) return undefined;
    for (;;) {
      if (this.round.length === 0) this.newRound();
      const id = this.round.pop();
      if (id === undefined) return undefined;
      const lost = this.lost.get(id);
      if (lost !== undefined) return lost.record;
    }
  }

  private plan(nowMs: number): void {
    this.nextMs = nowMs + jittered(this.random, this.timing.healIntervalMs);
  }

  private newRound(): void {
    this.round = [...this.lost.keys()];
    for (let at = this.round.length - 1; at > 0; at--) {
      const other = below(this.random, at + 1);
      const id = this.round[at]!;
      this.round[at] = this.round[other]!;
      this.round[other] = id;
    }
  }
}

function keepLatest(byName: Map<string, HostRecord>, record: HostRecord): void {
  const known = byName.get(record.name);
  if (known === undefined || isLater(record, known)) byName.set(record.name, record);
}
