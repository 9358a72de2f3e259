import { TICKET_SECONDS } from '../../../broker/transport/io/tls/tls-tickets.js';

/** A secret from which listeners derive the keys of their TLS session tickets. */
export interface TicketSecret {
  /** The number of the day, since 1970, on which the secret seals tickets. */
  readonly day: number;
  readonly createdMs: number;
  readonly hex: string;
}

export const DAY_MS = 86_400_000;
export const SECRET_BYTES = 32;
const DAYS_KEPT = Math.ceil((TICKET_SECONDS * 1000) / DAY_MS);
/** The further secrets of a day open the tickets that nodes have issued before they met. */
const SECRETS_PER_DAY_MAX = 4;

/**
 * The secrets that a node knows. Each node makes one for today and one for tomorrow if it knows none, and the oldest
 * secret of a day seals that day's tickets. Merging is a union, so nodes agree without a leader or a majority, and a
 * node that starts adopts the secrets in use. A secret is forgotten when its last ticket has expired.
 */
export class TicketSecretSet {
  private readonly newHex: () => string;
  private today = 0;
  /** The secrets, sorted by day and age. */
  known: readonly TicketSecret[] = [];

  constructor(newHex: () => string) {
    this.newHex = newHex;
  }

  /** The secrets for the listeners, the sealing one first. */
  get inOrderOfUse(): string[] {
    const sealing = this.known.find(({ day }) => day === this.today)!;
    return [sealing, ...this.known.filter(secret => secret !== sealing)].map(({ hex }) => hex);
  }

  /** Adds another node's secrets, and rotates. Returns whether `inOrderOfUse` has changed. */
  update(nowMs: number, others: readonly TicketSecret[] = []): boolean {
    const before = this.known.length === 0 ? '' : this.inOrderOfUse.join();
    const today = Math.floor(nowMs / DAY_MS);
    const all = [...new Map([...others, ...this.known].map(secret => [secret.hex, secret])).values()];
    all.sort((a, b) => a.createdMs - b.createdMs || (a.hex < b.hex ? -1 : 1));
    const known: TicketSecret[] = [];
    for (let day = today - DAYS_KEPT; day <= today + 1; day++) {
      const ofDay = all.filter(secret => secret.day === day).slice(0, SECRETS_PER_DAY_MAX);
      if (ofDay.length === 0 && day >= today) ofDay.push({ day, createdMs: nowMs, hex: this.newHex() });
      known.push(...ofDay);
    }
    this.today = today;
    this.known = known;
    return this.inOrderOfUse.join() !== before;
  }
}
