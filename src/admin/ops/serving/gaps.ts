import type { HostId } from '../../../cluster/underlay/message.js';

/** A time in which one node did not reach another, on the monotonic clock of the node that holds it. */
export interface Outage {
  readonly startMs: number;
  readonly endMs: number;
  /** True if the other node was declared dead or its link was given up, so that messages for it were dropped. */
  readonly wasGivenUp: boolean;
}

/** An outage is reported and remembered for this long after its end. */
const KEPT_MS = 30_000;
/** The reports of one heal arrive within about this time of each other. */
const SETTLE_MS = 2_000;

/** Tracks the outages of the other nodes, so that each node can be notified of its outage when it returns. The class is pure. */
export class Outages {
  private readonly open = new Map<HostId, Omit<Outage, 'endMs'>>();
  /** The outages that have ended. The caller deletes those that it has reported. */
  readonly ended = new Map<HostId, Outage>();

  /** Records that a host is not reached now. */
  down(host: HostId, isGivenUp: boolean, nowMs: number): void {
    const { startMs = nowMs, wasGivenUp = false } = this.open.get(host) ?? this.ended.get(host) ?? {};
    this.ended.delete(host);
    this.open.set(host, { startMs, wasGivenUp: wasGivenUp || isGivenUp });
  }

  /** Ends the outages of the hosts that are no longer down. */
  second(isDown: (host: HostId) => boolean, nowMs: number): void {
    for (const [host, outage] of this.open) {
      if (isDown(host)) continue;
      this.open.delete(host);
      this.ended.set(host, { ...outage, endMs: nowMs });
    }
    for (const [host, outage] of this.ended) if (isOld(outage, nowMs)) this.ended.delete(host);
  }
}

/**
 * Decides from the reports of other nodes whether this node has returned from being given up. Both sides of a cut give
 * each other up, so that is the case only if at least half of the members did not reach it at the same time. The fault
 * of one node is therefore never taken for a fault of the others, unless there are only two. The class is pure.
 */
export class Gaps {
  /** A node may report several outages, and a short one must not hide a long one. */
  private reports: (Outage & { readonly from: HostId })[] = [];
  /** The reports are judged once after each new one, because a later cut makes the members fewer. */
  private dueMs = Number.POSITIVE_INFINITY;

  report(from: HostId, outage: Outage, nowMs: number): void {
    this.reports.push({ ...outage, from });
    this.dueMs = nowMs + SETTLE_MS;
  }

  /** Returns the time until which subscribers may have missed messages, once for each gap. `members` includes this node. */
  second(members: number, nowMs: number): number | undefined {
    this.reports = this.reports.filter(outage => !isOld(outage, nowMs));
    if (nowMs < this.dueMs) return undefined;
    this.dueMs = Number.POSITIVE_INFINITY;
    const outages = this.reports;
    for (const { startMs: atMs } of outages) {
      const together = outages.filter(({ startMs, endMs }) => startMs <= atMs && atMs <= endMs);
      const nodes = new Set(together.map(({ from }) => from));
      if (nodes.size * 2 < members || !together.some(({ wasGivenUp }) => wasGivenUp)) continue;
      this.reports = [];
      return Math.max(...outages.map(({ endMs }) => endMs));
    }
    return undefined;
  }
}

function isOld({ endMs }: Outage, nowMs: number): boolean {
  return nowMs - endMs > KEPT_MS;
}
