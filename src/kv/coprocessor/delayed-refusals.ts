interface Refusal {
  readonly peer: number;
  readonly callId: number;
  readonly dueMs: number;
}

/** How long a tenant may be on its way before those who wait for it are told that nothing can be kept for it. */
export const MOVING_MS_MAX = 10_000;
/** Beyond so many, requests are refused at once. */
const REFUSALS_MAX = 100_000;

/** Requests that are refused, but not at once: whoever waits may soon have a better place to ask (placements.ts). */
export class Withheld {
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

  /** Nobody waits there any more. */
  forget(peer: number): void {
    this.refusals = this.refusals.filter(one => one.peer !== peer);
  }
}
