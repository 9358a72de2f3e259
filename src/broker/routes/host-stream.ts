import { MODULE, type RemoteHost } from '../../common/contract/hosts.js';
import type { AnnouncedFilters } from './host-filters.js';
import type { Announced } from './origin.js';

/** The links to the match threads of other nodes. */
export interface InterestWire {
  /** Sends a frame. Returns false if the link did not accept it. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean;
  congested(peer: number): boolean;
}

/** A filter set is sent in parts of about this size, of which PARTS_MAX may be unconfirmed. */
export const PART_BYTES = 32 * 1024; // @tiny 64 256
const PARTS_MAX = 8; // @tiny 1 2

/** A host's missing filter set is requested again after this many ticks, which is one second. */
const LACKING_TICKS = 4;

/** A host that has not confirmed some of this node's announcements. */
export interface Laggard {
  /** The name of the host. */
  readonly host: string;
  /** The milliseconds since the host's last confirmation. */
  readonly forMs: number;
  /** True while SUBACKs of this node are waiting for the host. */
  readonly isWaitedFor: boolean;
}

/** The state of the filter exchange with one other node, in both directions. */
export class HostStream {
  readonly peer: number;
  host: RemoteHost;

  readonly filters: AnnouncedFilters;
  /** True once the host's whole filter set has arrived. */
  hasFullSet = false;
  /** Counts the replacements of the host's match thread. */
  incarnation = 0;

  /** The part of our filter set that is still to be sent. It is null before sending starts and after it ends. */
  entries: Iterator<Announced> | null = null;
  /** True once we have started sending our set, from which point the host is also sent every change. */
  getsChanges = false;
  /** True once the last part of our set has been sent to the host. */
  isSetSent = false;
  /** True if changes were skipped because the link was full. The host is sent the whole set when the link drains. */
  isBehind = false;
  parts = 0;
  partsConfirmed = 0;
  /** Our last announcement that is in effect on the host, or -1 if there is none yet. */
  seen = -1;
  /** The time in milliseconds since which a confirmation of the host is outstanding, or -1 if it has confirmed everything. */
  behindSinceMs = -1;

  /**
   * True if any frame has arrived since the host's thread was replaced. It need not be a HELLO: each side's link
   * reports the replacement, and the HELLO may arrive between the two reports.
   */
  hasSentFrame = false;
  /** True if the host's current incarnation has sent HELLO. `ids` are the hosts that it listed there. */
  isGreeted = false;
  ids: readonly number[] = [];
  /** True if the host has announced that it routes no messages until it has our set. */
  isHolding = false;
  /** The number of ticks since the last frame from the host. */
  quietTicks = 0;
  /** The number of ticks for which the host has been active without sending its set. */
  private lackingTicks = 0;
  /** The timestamp of the host's unanswered BEAT, or -1 if there is none. */
  pendingBeatMs = -1;
  /** The timestamp of our latest BEAT that the host has answered. */
  confirmedMs = Number.NEGATIVE_INFINITY;

  constructor(peer: number, host: RemoteHost, filters: AnnouncedFilters) {
    this.peer = peer;
    this.host = host;
    this.filters = filters;
  }

  /** False for a host without clients. It announces the ranges that it leads, and needs no filters itself. */
  get isReceiver(): boolean {
    return (this.host.modules & MODULE.MQTT) !== 0;
  }

  /**
   * True if the host's mqtt threads may still use caches that a dead match thread has filled. Its successor begins to send
   * its filter set only when they have all dropped those caches.
   */
  get mayHaveStaleCaches(): boolean {
    return this.incarnation > 0 && !this.hasFullSet && !this.filters.isReceivingSet;
  }

  get isWindowFull(): boolean {
    return this.parts - this.partsConfirmed >= PARTS_MAX;
  }

  /**
   * Handles the replacement of the host's match thread. The old filter set stays in use until the new one is complete.
   */
  reset(): void {
    this.filters.abandon();
    this.hasFullSet = false;
    this.incarnation++;
    this.hasSentFrame = this.isGreeted = false;
    this.isHolding = false;
    this.seen = -1;
    this.pendingBeatMs = -1;
    this.confirmedMs = Number.NEGATIVE_INFINITY;
  }

  /** True if the host has been sent our whole set and every later change. */
  get hasAll(): boolean {
    return this.isSetSent && !this.isBehind;
  }

  /**
   * Must be called once per tick. Returns true once a second while the host is active but does not send its set. That
   * happens when a host that was declared dead rejoins: the two sides learn of it at different times, and frames that
   * arrive too early are discarded as those of the previous incarnation.
   */
  hasLostSet(): boolean {
    if (this.hasFullSet || this.filters.isReceivingSet || !this.hasSentFrame) this.lackingTicks = 0;
    else this.lackingTicks++;
    return this.lackingTicks > 0 && this.lackingTicks % LACKING_TICKS === 0;
  }
}
