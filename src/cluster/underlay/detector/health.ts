/** The paper's S: time-outs and intervals grow to nine times their base at most. */
const SCORE_MAX = 8;

/**
 * The local health multiplier (Lifeguard, Dadgar et al. 2018, section 4.1). Failed probes, missing nacks of relays and
 * suspicions by other hosts indicate that this host is slow or cut off. It then waits longer before it suspects another
 * host.
 */
export class LocalHealth {
  private value = 0;

  /** 0: healthy. */
  get score(): number {
    return this.value;
  }

  /** The multiplier for probe intervals and time-outs. */
  get factor(): number {
    return this.value + 1;
  }

  worse(by: number): void {
    this.value = Math.min(SCORE_MAX, this.value + by);
  }

  better(): void {
    if (this.value > 0) this.value -= 1;
  }
}
