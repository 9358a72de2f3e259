import type { HostId, Message } from '../message.js';
import { messageBytes } from '../wire/message-size.js';
import { IdTable } from './id-table.js';

/** The limit on concurrent rumours. Above it, the most often sent one is dropped. */
export const RUMOURS_MAX = 16_384;

/** A rumour is sent this many times the logarithm of the cluster size (SWIM, section 4.1). */
const RETRANSMIT_MULTIPLIER = 4;

/** The most rumours that are examined to fill one datagram, so that some small ones behind a large one can still fit. */
const SCAN_MAX = 64;

/** A rumour above this does not fit into a datagram and goes by stream. */
const LARGE_BYTES = 1_000;

/** A host is busy above this many rumours, as in a storm of joins. It then drops one after DUPLICATES_MAX duplicates. */
const BUSY_RUMOURS = 32;
const DUPLICATES_MAX = 3;
const BUSY_TRANSMITS = 3;

/** No rumour is smaller. */
const RUMOUR_BYTES_MIN = 32;

type RumourMessage = Extract<Message, { kind: 'alive' | 'suspect' | 'gone' }>;

interface Rumour {
  readonly id: HostId;
  readonly message: RumourMessage;
  readonly bytes: number;
  transmits: number;
  /** The neighbours in the circular list of rumours with the same send count. The list's head is a sentinel. */
  before: Rumour;
  after: Rumour;
}

/** Returns how often each host sends a rumour in a cluster of `hosts`. */
export function retransmitLimit(hosts: number): number {
  return RETRANSMIT_MULTIPLIER * Math.ceil(Math.log10(hosts + 1));
}

/**
 * The queue of rumours to spread: the newest one for each host. The least often sent come first, so that news overtakes
 * rumours that are nearly done (SWIM, section 4.1). A rumour is dropped after enough transmissions, and the host map
 * repairs any gaps.
 */
export class Rumours {
  private readonly byHost = new IdTable<Rumour>();
  /** The rumours by their number of transmissions, each list in order of arrival. */
  private readonly levels: (Rumour | undefined)[] = [];
  private readonly chosen: Rumour[] = [];
  private large = 0;

  /** Whether something waits that no datagram can carry. */
  get hasLarge(): boolean {
    return this.large > 0;
  }

  get size(): number {
    return this.byHost.size;
  }

  has(id: HostId): boolean {
    return this.byHost.get(id) !== undefined;
  }

  /**
   * Replaces the rumour about a host. A busy host sends an `isMinor` rumour only a few times, because the host map
   * carries it too.
   */
  add(id: HostId, message: RumourMessage, hosts: number, isMinor: boolean): void {
    this.drop(id);
    if (this.byHost.size >= RUMOURS_MAX) this.dropMostSent();
    const isBusy = isMinor && this.byHost.size >= BUSY_RUMOURS;
    const transmits = isBusy ? Math.max(0, retransmitLimit(hosts) - BUSY_TRANSMITS) : 0;
    const rumour = newRumour(id, message, messageBytes(message));
    this.byHost.set(id, rumour);
    if (rumour.bytes > LARGE_BYTES) this.large += 1;
    this.append(rumour, transmits);
  }

  /** Drops all rumours when no member is left, so that hosts that join later do not receive stale ones. */
  clear(): void {
    this.byHost.clear();
    this.levels.length = 0;
    this.large = 0;
  }

  drop(id: HostId): void {
    const rumour = this.byHost.get(id);
    if (rumour !== undefined) this.forget(rumour);
  }

  /**
   * Notes that a rumour was received again. A busy host drops it after the third time (Demers et al. 1987, section
   * 1.4), and the host map reaches the few hosts that were missed.
   */
  heardAgain(id: HostId, hosts: number): void {
    if (this.byHost.size < BUSY_RUMOURS) return;
    const rumour = this.byHost.get(id);
    if (rumour === undefined) return;
    const limit = retransmitLimit(hosts);
    this.raise(rumour, rumour.transmits + Math.ceil(limit / DUPLICATES_MAX), limit);
  }

  /**
   * Appends to `out` what fits into `budgetBytes` for `to`, and counts it as sent. Returns the bytes that it takes.
   * A host is not sent its own `alive`. A rumour larger than `budgetBytes` is left for a larger one.
   */
  take(to: HostId, budgetBytes: number, hosts: number, out: Message[]): number {
    const { chosen, levels } = this;
    let left = budgetBytes;
    let scanned = 0;
    for (
      let transmits = 0;
      transmits < levels.length && left >= RUMOUR_BYTES_MIN && scanned < SCAN_MAX;
      transmits++
    ) {
      const head = levels[transmits];
      if (head === undefined) continue;
      for (let rumour = head.after; rumour !== head; rumour = rumour.after) {
        if (left < RUMOUR_BYTES_MIN || ++scanned > SCAN_MAX) break;
        if (rumour.bytes > left || (rumour.id === to && rumour.message.kind === 'alive')) continue;
        left -= rumour.bytes;
        chosen.push(rumour);
      }
    }
    const limit = retransmitLimit(hosts);
    for (const rumour of chosen) {
      out.push(rumour.message);
      this.raise(rumour, rumour.transmits + 1, limit);
    }
    chosen.length = 0;
    return budgetBytes - left;
  }

  private raise(rumour: Rumour, transmits: number, limit: number): void {
    if (transmits >= limit) {
      this.forget(rumour);
      return;
    }
    unlink(rumour);
    this.append(rumour, transmits);
  }

  private append(rumour: Rumour, transmits: number): void {
    rumour.transmits = transmits;
    const head = (this.levels[transmits] ??= newRumour(0, NOTHING, 0));
    rumour.before = head.before;
    rumour.after = head;
    head.before.after = rumour;
    head.before = rumour;
  }

  private forget(rumour: Rumour): void {
    unlink(rumour);
    this.byHost.delete(rumour.id);
    if (rumour.bytes > LARGE_BYTES) this.large -= 1;
  }

  private dropMostSent(): void {
    for (let transmits = this.levels.length - 1; transmits >= 0; transmits--) {
      const head = this.levels[transmits];
      if (head === undefined || head.after === head) continue;
      this.forget(head.after);
      return;
    }
  }
}

/** The placeholder message of a list's sentinel. It is never sent. */
const NOTHING: RumourMessage = { kind: 'suspect', id: 0, incarnation: 0, by: 0 };

function newRumour(id: HostId, message: RumourMessage, bytes: number): Rumour {
  const rumour = { id, message, bytes, transmits: 0 } as Rumour;
  rumour.before = rumour;
  rumour.after = rumour;
  return rumour;
}

function unlink(rumour: Rumour): void {
  rumour.before.after = rumour.after;
  rumour.after.before = rumour.before;
}
