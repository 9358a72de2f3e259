import type { SessionRecord } from './session-record.js';

type Gateway = Pick<SessionRecord, 'store' | 'storeIncarnation'>;

/** Counts the attached sessions of each gateway, so that the search for those of a dead one need not visit all sessions. */
export class GatewayCounts {
  /** The counts by store, and then by incarnation. None is 0. */
  private readonly byStore = new Map<number, Map<number, number>>();

  get stores(): Iterable<number> {
    return this.byStore.keys();
  }

  /** Returns whether a session is attached through another incarnation of the store. */
  hasOtherIncarnation(store: number, incarnation: number): boolean {
    return [...(this.byStore.get(store)?.keys() ?? [])].some(other => other !== incarnation);
  }

  add({ store, storeIncarnation }: Gateway, change: 1 | -1): void {
    let counts = this.byStore.get(store);
    if (counts === undefined) this.byStore.set(store, (counts = new Map()));
    const count = (counts.get(storeIncarnation) ?? 0) + change;
    if (count > 0) counts.set(storeIncarnation, count);
    else counts.delete(storeIncarnation);
    if (counts.size === 0) this.byStore.delete(store);
  }

  clear(): void {
    this.byStore.clear();
  }
}
