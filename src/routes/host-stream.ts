import { FRAME_VERSION, type RemoteHost } from '../contract/hosts.js';
import type { Want } from '../contract/interest.js';
import type { HostRoute } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { HostFilters } from './host-filters.js';
import type { Announced } from './origin.js';

/** A frame of another node whose changes are in the index, and perhaps not yet in all caches. */
interface Arrival {
  /** Up to where that node's changes are in effect with this one; 0 while its set is not whole. */
  readonly seq: number;
  readonly part: number;
  isClean: boolean;
}

/** A second. */
const LACKING_TICKS = 4;

/** A host that lacks announcements of this one. */
export interface Laggard {
  /** Its name. */
  readonly host: string;
  /** Since it confirmed something last. */
  readonly forMs: number;
  /** SUBACKs of this node wait for it. */
  readonly isWaitedFor: boolean;
}

/** What is known of one other node, and what it knows of this one. */
export class HostStream {
  readonly peer: number;
  host: RemoteHost;
  private readonly keys: HashKeys;

  /** Its set; while it says it anew, both that and the new one count. */
  filters: HostFilters;
  private next: HostFilters | null = null;
  /** All of its set is here. */
  isWhole = false;
  private arrivals: Arrival[] = [];

  /** What is still to be said of our set; null before the first time, and when it is done. */
  entries: Iterator<Announced> | null = null;
  /** It gets our changes. */
  isTold = false;
  /** It was sent the last part of our set. */
  isSaid = false;
  /** It lacks changes, since its link was full: it is told the whole set once there is room. */
  isBehind = false;
  parts = 0;
  partsTaken = 0;
  /** Our last announcement that is in effect there; -1 before any. */
  seen = -1;
  /** Since when it has not confirmed something new that it was told; -1 when it has confirmed all. Milliseconds. */
  behindSinceMs = -1;

  /**
   * Something has come from it since its thread was replaced. A greeting need not follow: of a replacement one hears twice,
   * by the link of each side, and the greeting may come between.
   */
  hasSpoken = false;
  /** It has greeted in its present life, and which hosts it knew then. */
  isGreeted = false;
  ids: readonly number[] = [];
  /** It hands on nobody's messages until it has our set, as it said. */
  isHolding = false;
  /** Ticks since something came from it. */
  quietTicks = 0;
  /** Ticks for which it has spoken, and not said its set. */
  private lackingTicks = 0;
  /** Its clock in a question that is not answered yet; -1 for none. */
  askedMs = -1;
  /** Our clock when we asked a question that it has answered. */
  confirmedMs = Number.NEGATIVE_INFINITY;

  constructor(peer: number, host: RemoteHost, keys: HashKeys) {
    this.peer = peer;
    this.host = host;
    this.keys = keys;
    this.filters = new HostFilters(keys);
  }

  /** The thread there was replaced. What the former one had announced counts until the new one has said all. */
  reset(): void {
    this.next = null;
    this.isWhole = false;
    this.arrivals = [];
    this.hasSpoken = this.isGreeted = false;
    this.isHolding = false;
    this.seen = -1;
    this.askedMs = -1;
    this.confirmedMs = Number.NEGATIVE_INFINITY;
  }

  /** All that there is to say has been sent to it. */
  get hasAll(): boolean {
    return this.isSaid && !this.isBehind;
  }

  /** A set begins. */
  begin(): void {
    this.next = new HostFilters(this.keys);
  }

  /** The set that began has ended. */
  complete(): void {
    if (this.next !== null) this.filters = this.next;
    this.next = null;
    this.isWhole = true;
  }

  get isBeginning(): boolean {
    return this.next !== null;
  }

  /**
   * Once each tick: it speaks, and says nothing of its set. A host that was held for dead meets the others anew, each side hears
   * that at its own time, and what had come by then was thrown away as that of a former life.
   */
  hasLostSet(): boolean {
    if (this.isWhole || this.isBeginning || !this.hasSpoken) this.lackingTicks = 0;
    else this.lackingTicks++;
    return this.lackingTicks > 0 && this.lackingTicks % LACKING_TICKS === 0;
  }

  /** Takes in one want; true if topics that it matches may have other receivers now. */
  put(tenant: string, want: Want): boolean {
    const { next, filters } = this;
    if (next === null) return filters.put(tenant, want);
    return next.put(tenant, want) && !filters.has(tenant, want);
  }

  match(tenant: string, topic: string, out: HostRoute[]): void {
    this.filters.match(tenant, topic, this.host, out);
    this.next?.match(tenant, topic, this.host, out);
  }

  arrived(seq: number, part: number): Arrival {
    const arrival = { seq, part, isClean: false };
    this.arrivals.push(arrival);
    return arrival;
  }

  /** The last arrival up to which all caches are clean, if there are new ones; they are forgotten. */
  takeClean(): Arrival | undefined {
    let last: Arrival | undefined;
    let count = 0;
    for (const arrival of this.arrivals) {
      if (!arrival.isClean) break;
      last = arrival;
      count++;
    }
    if (count > 0) this.arrivals.splice(0, count);
    return last;
  }
}

/** The version of frames that all hosts understand. */
export function commonLevel(streams: ReadonlyMap<number, HostStream>): number {
  let level = FRAME_VERSION;
  for (const { host } of streams.values()) if (host.frameVersion < level) level = host.frameVersion;
  return level;
}
