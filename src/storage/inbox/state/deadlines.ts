import { latin1 } from '../../kv/keys.js';
import { dueMsOf } from '../format/keys.js';

/**
 * An in-memory index of deadline entries, bucketed by second. The entries are stored under their clients, so a scan
 * cannot find them in time order.
 */
export class Deadlines {
  /** The keys that are due in the current second or are overdue. */
  private readonly current = new Set<string>();
  private readonly later = new Map<number, Set<string>>();
  private second = 0;

  get isEmpty(): boolean {
    return this.current.size + this.later.size === 0;
  }

  add(key: Uint8Array): void {
    const second = secondOf(dueMsOf(key));
    const keys = second <= this.second ? this.current : this.later.get(second);
    if (keys === undefined) this.later.set(second, new Set([latin1(key)]));
    else keys.add(latin1(key));
  }

  remove(key: Uint8Array): void {
    const second = secondOf(dueMsOf(key));
    const keys = this.later.get(second) ?? this.current;
    keys.delete(latin1(key));
    if (keys.size === 0) this.later.delete(second);
  }

  /** Returns true if a key is due in the current second, or is overdue. */
  hasCurrent(nowMs: number): boolean {
    this.advanceTo(secondOf(nowMs));
    return this.current.size > 0;
  }

  /** Yields those keys. The index may change meanwhile, and the walk ends after as many keys as it had at first. */
  *walk(nowMs: number): Generator<Uint8Array> {
    this.advanceTo(secondOf(nowMs));
    let left = this.current.size;
    for (const name of this.current) {
      if (left-- === 0) return;
      yield Buffer.from(name, 'latin1');
    }
  }

  private advanceTo(now: number): void {
    const { later, second: last } = this;
    if (now <= last) return;
    const passed =
      now - last < later.size
        ? Array.from({ length: now - last }, (_, at) => last + 1 + at)
        : [...later.keys()].filter(second => second <= now).sort((one, other) => one - other);
    for (const second of passed) {
      for (const name of later.get(second) ?? []) this.current.add(name);
      later.delete(second);
    }
    this.second = now;
  }
}

function secondOf(ms: number): number {
  return Math.floor(ms / 1000);
}
