interface Refusal {
  readonly peer: number;
  readonly callId: number;
  readonly dueMs: number;
}

/** Requests are refused at once while this many refusals are pending. */
const REFUSALS_MAX = 100_000;

/** Delays refusals, because the caller may soon learn which store group now serves the tenant (placements.ts). */
export class DelayedRefusals {
  private readonly refuse: (peer: number, callId: number) => void;
  private refusals: Refusal[] = [];

  constructor(refuse: (peer: number, callId: number) => void) {
    this.refuse = refuse;
  }

  add(peer: number, callId: number, dueMs: number): void {
    if (this.refusals.length < REFUSALS_MAX) this.refusals.push({ peer, callId, dueMs });
    else this.refuse(peer, callId);
  }

  tick(nowMs: number): void {
    const { refusals } = this;
    this.refusals = refusals.filter(({ dueMs }) => dueMs > nowMs);
    for (const { peer, callId, dueMs } of refusals) if (dueMs <= nowMs) this.refuse(peer, callId);
  }

  /** Drops the pending refusals for a peer that is gone. */
  forget(peer: number): void {
    this.refusals = this.refusals.filter(one => one.peer !== peer);
  }
}
