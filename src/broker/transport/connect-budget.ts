/**
 * Bounds the input that one thread holds for all newcomers, which are the clients whose CONNECT has not been accepted:
 * their TLS hellos, HTTP requests and MQTT packets. Anybody can send those, and can leave them unfinished.
 *
 * The first bytes of each newcomer are free, so a whole fleet of ordinary clients can wait for its logins. They belong to
 * the fixed cost of a connection, which the node's memory limit and `limits.connectionsMax` bound. Beyond the budget, the
 * oldest unfinished input goes first, because a healthy client finishes soon.
 */

export const FREE_BYTES = 4096;
/** All threads together have this share of the node's memory. */
const MEMORY_SHARE = 1 / 32;
/** A thread always has room for this many newcomers of the largest size. */
const NEWCOMERS_MIN = 4;
/** A newcomer may hold this much beyond `limits.connectBytesMax`, for the packets that it sends without waiting. */
export const MARGIN_BYTES = 256 * 1024;

export const OVER_BUDGET = 'clients that have not logged in hold too much memory';

export interface Newcomer {
  /** Closes the connection, and logs the reason. */
  evict(reason: string): void;
}

export class ConnectBudget {
  /** The bytes that are held beyond the free ones. */
  bytes = 0;
  /** The most input that the transports can hold for newcomers without telling. */
  hiddenBytesMax = 0;
  private readonly shareBytes: number;
  private readonly limits: { readonly connectBytesMax: number };
  private readonly held = new Map<Newcomer, number>();
  /** The newcomers in `held` from which the broker awaits more input, oldest first. */
  private readonly unfinished = new Set<Newcomer>();
  private readonly hidden = new Map<Newcomer, number>();

  /** `memoryBytes` is the thread's share of the node's memory. A reload may change `limits`. */
  constructor(memoryBytes: number, limits: { readonly connectBytesMax: number }) {
    this.shareBytes = memoryBytes * MEMORY_SHARE;
    this.limits = limits;
  }

  get bytesMax(): number {
    return Math.max(this.shareBytes, NEWCOMERS_MIN * (this.limits.connectBytesMax + MARGIN_BYTES));
  }

  /** Sets the bytes that a newcomer holds. This may evict others, or the newcomer itself. */
  hold(newcomer: Newcomer, bytes: number, isFinished = false): void {
    const { held, unfinished } = this;
    if (bytes <= FREE_BYTES) return this.forget(newcomer);
    this.bytes += bytes - FREE_BYTES - (held.get(newcomer) ?? 0);
    held.set(newcomer, bytes - FREE_BYTES);
    if (isFinished) unfinished.delete(newcomer);
    else unfinished.add(newcomer);
    while (this.bytes > this.bytesMax && held.has(newcomer))
      this.evict(unfinished.values().next().value ?? newcomer);
  }

  /** Notes a newcomer whose transport can hold up to `bytesMax` without telling. Only the memory limit bounds those. */
  holdHidden(newcomer: Newcomer, bytesMax: number): void {
    this.hidden.set(newcomer, bytesMax);
    this.hiddenBytesMax += bytesMax;
  }

  /** Evicts all newcomers with hidden input, because nobody can tell which of them have filled the memory. */
  evictHidden(): void {
    for (const newcomer of this.hidden.keys()) this.evict(newcomer);
  }

  /** Must be called when a newcomer is accepted or closed, or passes its input on to another. */
  release(newcomer: Newcomer): void {
    this.forget(newcomer);
    if (this.hidden.size === 0) return;
    this.hiddenBytesMax -= this.hidden.get(newcomer) ?? 0;
    this.hidden.delete(newcomer);
  }

  private forget(newcomer: Newcomer): void {
    if (this.bytes === 0) return;
    this.bytes -= this.held.get(newcomer) ?? 0;
    this.held.delete(newcomer);
    this.unfinished.delete(newcomer);
  }

  private evict(newcomer: Newcomer): void {
    this.release(newcomer);
    newcomer.evict(OVER_BUDGET);
  }
}
