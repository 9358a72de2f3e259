/** Keys of this total length are kept. Clients choose them, and nobody may ever read the counts. */
const KEYS_LENGTH_MAX = 4 * 2 ** 20; // @tiny 256 4096
const ENTRY_LENGTH = 128;
/** A reading forgets a count that has not changed for this long. */
const IDLE_MS = 120_000;

export interface Arrivals {
  readonly tenant: string;
  readonly key: string;
  count: number;
  /** True once the object is no longer read, so that a topic that has cached it must get a new one. */
  isForgotten: boolean;
  /** The count that a reading has found, and the time of the first such reading. */
  readCount: number;
  readAtMs: number;
}

/** Counts the messages that one thread's publishers send to each shared group, from which operators get its rate. */
export class GroupArrivals {
  private readonly all = new Map<string, Arrivals>();
  private length = 0;

  /** A topic caches the object of each of its groups, so that a message costs no look-up. */
  add(tenant: string, group: { readonly key: string; arrivals: Arrivals | null }, count: number): void {
    if (group.arrivals === null || group.arrivals.isForgotten) group.arrivals = this.of(tenant, group.key);
    group.arrivals.count += count;
  }

  *read(nowMs: number): Generator<Arrivals> {
    for (const [name, one] of this.all) {
      if (one.count !== one.readCount) Object.assign(one, { readCount: one.count, readAtMs: nowMs });
      if (nowMs - one.readAtMs < IDLE_MS) yield one;
      else this.forget(name, one);
    }
  }

  private of(tenant: string, key: string): Arrivals {
    return this.all.getOrInsertComputed(`${tenant}\0${key}`, name => {
      this.length += name.length + ENTRY_LENGTH;
      for (const [oldest, one] of this.all) {
        if (this.length <= KEYS_LENGTH_MAX) break;
        this.forget(oldest, one);
      }
      return { tenant, key, count: 0, isForgotten: false, readCount: 0, readAtMs: 0 };
    });
  }

  private forget(name: string, one: Arrivals): void {
    one.isForgotten = true;
    this.all.delete(name);
    this.length -= name.length + ENTRY_LENGTH;
  }
}
