/** Tracks the proposals made on this store that have no outcome yet. */
export class Pending {
  private readonly bySession = new Map<number, Map<number, number>>();
  count = 0;

  /** Records a proposal and its time. Repeating a proposal restarts its time-out. */
  add(session: number, sequence: number, nowMs: number): void {
    let sequences = this.bySession.get(session);
    if (sequences === undefined) {
      sequences = new Map();
      this.bySession.set(session, sequences);
    }
    if (!sequences.has(sequence)) this.count++;
    sequences.set(sequence, nowMs);
  }

  /** Removes a proposal, and returns whether it was pending. */
  take(session: number, sequence: number): boolean {
    if (this.count === 0) return false;
    const sequences = this.bySession.get(session);
    if (sequences === undefined || !sequences.delete(sequence)) return false;
    this.count--;
    if (sequences.size === 0) this.bySession.delete(session);
    return true;
  }

  /** Removes all proposals made before `beforeMs`, and calls `taken` for each. */
  takeBefore(beforeMs: number, taken: (session: number, sequence: number) => void): void {
    for (const [session, sequences] of this.bySession) {
      for (const [sequence, madeMs] of sequences) {
        if (madeMs >= beforeMs) continue;
        sequences.delete(sequence);
        this.count--;
        taken(session, sequence);
      }
      if (sequences.size === 0) this.bySession.delete(session);
    }
  }
}
