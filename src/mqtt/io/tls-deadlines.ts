/**
 * Bounds the time since a session's full handshake. TLS 1.3 gives each resumed connection a new ticket with the old
 * verdict on its certificate, so each ticket carries a deadline, which the next ticket inherits.
 *
 * OpenSSL does not say for which connection it opens or seals a ticket, but its key log names the connection. A line
 * follows the opening of a ticket, and the line LAST_LABEL precedes the sealing in TLS 1.3, each within the same call
 * into OpenSSL. TLS 1.2 renews a ticket right after opening it. If a handshake stops between the opening and its line,
 * the next connection takes the deadline over, which can only shorten its session.
 */
import { randomInt } from 'node:crypto';

const LAST_LABEL = 'CLIENT_TRAFFIC_SECRET_0';
const NONE = Number.POSITIVE_INFINITY;

export class SessionDeadlines {
  readonly #lifetimeMsMax: number;
  readonly #byConnection = new WeakMap<object, number>();
  /** The deadline of the connection that OpenSSL is working on, if it has presented a ticket. */
  #inheritedMs = NONE;

  constructor(lifetimeMsMax: number) {
    this.#lifetimeMsMax = lifetimeMsMax;
  }

  /** Takes the deadline of a presented ticket, which is not authenticated yet. Returns false if it has passed. */
  admit(deadlineMs: number): boolean {
    const nowMs = Date.now();
    if (deadlineMs <= nowMs) return false;
    this.#inheritedMs = Math.min(deadlineMs, nowMs + this.#lifetimeMsMax);
    return true;
  }

  /** Takes a line of the key log. It holds a secret, so only its label is read. */
  onKeyLog(connection: object, line: Buffer): void {
    const deadlineMs = Math.min(this.#inheritedMs, this.#byConnection.get(connection) ?? NONE);
    if (deadlineMs === NONE) return;
    this.#byConnection.set(connection, deadlineMs);
    this.#inheritedMs = line.toString('latin1', 0, LAST_LABEL.length) === LAST_LABEL ? deadlineMs : NONE;
  }

  /** Returns the deadline of a new ticket. That of a new session is random, so that a fleet's sessions end apart. */
  next(): number {
    const inheritedMs = this.#inheritedMs;
    this.#inheritedMs = NONE;
    if (inheritedMs !== NONE) return inheritedMs;
    return Date.now() + randomInt(this.#lifetimeMsMax / 2, this.#lifetimeMsMax);
  }
}
