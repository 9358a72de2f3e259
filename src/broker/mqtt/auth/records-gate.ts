import type { CopyState, CopyStatus } from '../../records/lease.js';

/** Says how current the records are that the main thread has sent to this thread. */
export interface RecordsStatus extends CopyStatus {
  /** The names of the listeners that refuse clients while the copy is stale. */
  readonly strictListeners: readonly string[];
  /** The names of the listeners that then refuse only the clients of tenants with stored rules. */
  readonly ruleListeners?: readonly string[];
}

export const STALE_RECORDS = 'this node cannot read the stored users, rules and bans now';

/** A handshake that needs the records. */
export interface GatedHandshake {
  /** Asks the gate again, and continues if it may. */
  passGate(): void;
}

/**
 * Holds back CONNECT packets while a cluster node reads its records, or a thread opens a stored chain.
 * A status expires by this thread's clock, so a
 * process that was paused admits nobody before its main thread has noticed the pause. `limits.connectionsMax` bounds
 * the number of waiting handshakes, and `limits.connectTimeoutMs` their time.
 */
export class RecordsGate {
  /** Returns whether any stored rule applies in a tenant. */
  hasRules: (tenant: string) => boolean = () => true;
  private readonly nowMs: () => number;
  private status: RecordsStatus = { state: 'reading', untilMs: 0, strictListeners: [] };
  private readonly waiting = new Set<GatedHandshake>();
  private holds = 0;

  /** `nowMs` is the clock of `CopyStatus.untilMs`. */
  constructor(nowMs: () => number) {
    this.nowMs = nowMs;
  }

  /** Returns the gate of a standalone node, whose records are always current. */
  static standalone(): RecordsGate {
    const gate = new RecordsGate(() => 0);
    gate.setStatus({ state: 'current', untilMs: Number.POSITIVE_INFINITY, strictListeners: [] });
    return gate;
  }

  /** Makes all handshakes wait until the matching `release`. */
  hold(): void {
    this.holds++;
  }

  release(): void {
    this.holds--;
    this.setStatus(this.status);
  }

  get state(): CopyState {
    return this.holds === 0 && this.nowMs() < this.status.untilMs ? this.status.state : 'reading';
  }

  /** After `wait`, the gate calls `passGate` later, unless the handshake is forgotten. */
  decide(handshake: GatedHandshake, listener: string): 'admit' | 'wait' | 'refuse' {
    const { state } = this;
    if (state === 'current') return 'admit';
    if (state === 'stale') return this.status.strictListeners.includes(listener) ? 'refuse' : 'admit';
    this.waiting.add(handshake);
    return 'wait';
  }

  /** Returns whether a client that has logged in would be subject to rules that may be outdated. */
  refusesTenant(listener: string, tenant: string): boolean {
    const { state, ruleListeners } = this.status;
    return state === 'stale' && ruleListeners?.includes(listener) === true && this.hasRules(tenant);
  }

  forget(handshake: GatedHandshake): void {
    this.waiting.delete(handshake);
  }

  setStatus(status: RecordsStatus): void {
    this.status = status;
    if (this.state === 'reading') return;
    for (const handshake of [...this.waiting]) if (this.waiting.delete(handshake)) handshake.passGate();
  }
}
