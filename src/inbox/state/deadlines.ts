import { latin1 } from '../../kv/keys.js';
import { dueMsOf } from './keys.js';

/** Keys of entries that say when something is due, by the second: they lie with their clients, so no scan would find them. */
export class Deadlines {
  /** Those of seconds up to `second`. */
  private readonly ripe = new Set<string>();
  private readonly later = new Map<number, Set<string>>();
  private second = 0;

  get isEmpty(): boolean {
    return this.ripe.size + this.later.size === 0;
  }

  add(key: Uint8Array): void {
    const second = secondOf(dueMsOf(key));
    const keys = second <= this.second ? this.ripe : this.later.get(second);
    if (keys === undefined) this.later.set(second, new Set([latin1(key)]));
    else keys.add(latin1(key));
  }

  remove(key: Uint8Array): void {
    const second = secondOf(dueMsOf(key));
    const keys = this.later.get(second) ?? this.ripe;
    keys.delete(latin1(key));
    if (keys.size === 0) this.later.delete(second);
  }

  /** They stay until they are removed. */
  due(nowMs: number, countMax: number): Uint8Array[] {
    this.ripen(secondOf(nowMs));
    const due: Uint8Array[] = [];
    for (const name of this.ripe) {
      const key = Buffer.from(name, 'latin1');
      if (dueMsOf(key) <= nowMs && due.push(key) === countMax) break;
    }
    return due;
  }

  private ripen(now: number): void {
    const { later, second: last } = this;
    if (now <= last) return;
    const passed =
      now - last < later.size
        ? Array.from({ length: now - last }, (_, at) => last + 1 + at)
        : [...later.keys()].filter(second => second <= now).sort((one, other) => one - other);
    for (const second of passed) {
      for (const name of later.get(second) ?? []) this.ripe.add(name);
      later.delete(second);
    }
    this.second = now;
  }
}

function secondOf(ms: number): number {
  return Math.floor(ms / 1000);
}
