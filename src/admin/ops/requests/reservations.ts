/**
 * Keeps two calls from waiting for the same response. A call reserves its response on its own node, and then asks all
 * other nodes whether they object. Of two calls that ask at the same time, the one with the lower id goes on.
 *
 * No node owns a response topic, so calls need no majority, and the loss of a node ends only its own. A node that is
 * silent cannot object.
 */
import type { Match } from './thread-messages.js';

/** Nodes exchange this as JSON. */
export interface Reservation {
  readonly id: string;
  readonly tenant: string;
  readonly responseTopic: string;
  readonly match: Match;
}

export class Reservations {
  /** The reservations of this node's calls. The value is false while the other nodes are being asked. */
  private readonly own = new Map<Reservation, boolean>();
  private readonly othersObject: (wanted: Reservation, waitMs: number) => Promise<boolean>;

  constructor(othersObject: (wanted: Reservation, waitMs: number) => Promise<boolean>) {
    this.othersObject = othersObject;
  }

  /** Returns whether the call may be sent. It must be released in either case. The other nodes have `waitMs` to object. */
  async reserve(wanted: Reservation, waitMs: number): Promise<boolean> {
    if (this.rivalsOf(wanted).length > 0) return false;
    // No call takes a message with the Correlation Data of another.
    if (wanted.match.by !== 'correlation-data') {
      this.own.set(wanted, false);
      if ((await this.othersObject(wanted, waitMs)) || !this.own.has(wanted)) return false;
    }
    this.own.set(wanted, true);
    return true;
  }

  release(reservation: Reservation): void {
    this.own.delete(reservation);
  }

  /** Answers another node. Unless this one objects, its own rivals of that call give way. */
  objectsTo(foreign: Reservation): boolean {
    const rivals = this.rivalsOf(foreign);
    if (rivals.some(rival => this.own.get(rival) || rival.id < foreign.id)) return true;
    for (const rival of rivals) this.release(rival);
    return false;
  }

  private rivalsOf({ tenant, responseTopic, match }: Reservation): Reservation[] {
    return [...this.own.keys()].filter(
      one => overlap(one.match, match) && one.responseTopic === responseTopic && one.tenant === tenant,
    );
  }
}

function overlap(one: Match, other: Match): boolean {
  if (one.by === 'field' && other.by === 'field') return one.name === other.name && one.value === other.value;
  return one.by === 'topic' || other.by === 'topic';
}
