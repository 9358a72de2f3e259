/** A cached value, with an estimate of its memory. */
export interface Sized {
  readonly bytes: number;
}

/**
 * A map that is bounded in entries and in bytes. New and used entries join the young generation. When that has half of
 * either bound, the old generation is dropped and the young one takes its place.
 */
export class AgingCache<Key, Value extends Sized> {
  private readonly entriesMax: number;
  private readonly bytesMax: number;
  private readonly onDropped: (value: Value) => void;
  private young = new Map<Key, Value>();
  private old = new Map<Key, Value>();
  private youngBytes = 0;

  constructor(entriesMax: number, bytesMax: number, onDropped: (value: Value) => void = () => undefined) {
    this.entriesMax = entriesMax;
    this.bytesMax = bytesMax;
    this.onDropped = onDropped;
  }

  get size(): number {
    return this.young.size + this.old.size;
  }

  get(key: Key): Value | undefined {
    const young = this.young.get(key);
    if (young !== undefined) return young;
    const old = this.old.get(key);
    if (old === undefined) return undefined;
    this.old.delete(key);
    this.add(key, old);
    return old;
  }

  /** Adds or replaces an entry. It is kept even if it alone exceeds the bound. */
  set(key: Key, value: Value): void {
    const replaced = this.young.get(key) ?? this.old.get(key);
    if (this.young.delete(key)) this.youngBytes -= replaced!.bytes;
    else this.old.delete(key);
    if (replaced !== undefined) this.onDropped(replaced);
    this.add(key, value);
  }

  /** Drops the entries that were not used since the generations last changed. */
  age(): void {
    for (const value of this.old.values()) this.onDropped(value);
    this.old = this.young;
    this.young = new Map();
    this.youngBytes = 0;
  }

  clear(): void {
    this.age();
    this.age();
  }

  private add(key: Key, value: Value): void {
    if ((this.young.size + 1) * 2 > this.entriesMax || (this.youngBytes + value.bytes) * 2 > this.bytesMax)
      this.age();
    this.young.set(key, value);
    this.youngBytes += value.bytes;
  }
}
