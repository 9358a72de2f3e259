import type { Env } from '../../common/base/env.js';
import { jittered } from '../underlay/chance.js';
import type { HostId } from '../underlay/message.js';

/** A host's entries are removed after it has been missing for this long, because it may be new or come back soon. */
export const FORGET_MS = 15_000;

/** The delay grows to this limit for a host whose entries keep coming back, because other hosts can still see it. */
const FORGET_MAX_MS = 600_000;

/** If another host is responsible for the removal, the entries are checked again after this delay. */
const AGAIN_MS = 5_000;

/** One sweep removes the entries of at most this many hosts. */
const DUE_MAX = 64;

interface Absentee {
  dueMs: number;
  delayMs: number;
}

/** Tracks the hosts that own entries but are not in the landscape, and when their entries are due for removal. */
export class Absentees {
  /** A lower bound for the time at which the next host is due. */
  nextMs = Number.POSITIVE_INFINITY;
  private readonly env: Env;
  private readonly hosts = new Map<HostId, Absentee>();

  constructor(env: Env) {
    this.env = env;
  }

  get size(): number {
    return this.hosts.size;
  }

  add(host: HostId): void {
    if (this.hosts.has(host)) return;
    const absentee = { dueMs: 0, delayMs: FORGET_MS };
    this.hosts.set(host, absentee);
    this.plan(absentee, this.env.clock.monotonicMs() + jittered(this.env.random, FORGET_MS));
  }

  delete(host: HostId): void {
    this.hosts.delete(host);
  }

  clear(): void {
    this.hosts.clear();
    this.nextMs = Number.POSITIVE_INFINITY;
  }

  /**
   * Returns the due hosts, and forgets hosts that own nothing any more. The caller must call `again` or `done` for
   * each.
   */
  takeDue(nowMs: number, ownsEntries: (host: HostId) => boolean): HostId[] {
    const due: HostId[] = [];
    if (nowMs < this.nextMs) return due;
    this.nextMs = Number.POSITIVE_INFINITY;
    for (const [host, absentee] of this.hosts) {
      if (absentee.dueMs <= nowMs) {
        if (!ownsEntries(host)) {
          this.hosts.delete(host);
          continue;
        }
        if (due.length < DUE_MAX) due.push(host);
      }
      this.plan(absentee, absentee.dueMs);
    }
    return due;
  }

  again(host: HostId, nowMs: number): void {
    this.plan(this.hosts.get(host)!, nowMs + jittered(this.env.random, AGAIN_MS));
  }

  /** Records that a host's entries were removed, and doubles its delay in case they come back. */
  done(host: HostId, nowMs: number): void {
    const absentee = this.hosts.get(host)!;
    absentee.delayMs = Math.min(FORGET_MAX_MS, 2 * absentee.delayMs);
    this.plan(absentee, nowMs + absentee.delayMs);
  }

  private plan(absentee: Absentee, dueMs: number): void {
    absentee.dueMs = dueMs;
    if (dueMs < this.nextMs) this.nextMs = dueMs;
  }
}
