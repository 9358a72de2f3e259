const COMPACT_AT = 1_024;

/** A queue over an array with a moving head: O(1) at both ends, amortised. */
export class Fifo<T> {
  private items: (T | undefined)[] = [];
  private head = 0;

  get length(): number {
    return this.items.length - this.head;
  }

  push(item: T): void {
    this.items.push(item);
  }

  shift(): T | undefined {
    const { items, head } = this;
    if (head === items.length) return undefined;
    const item = items[head];
    items[head] = undefined;
    this.head = head + 1;
    if (this.head === items.length) this.clear();
    else if (this.head >= COMPACT_AT && this.head * 2 >= items.length) {
      this.items = items.slice(this.head);
      this.head = 0;
    }
    return item;
  }

  pop(): T | undefined {
    const item = this.length > 0 ? this.items.pop() : undefined;
    if (this.length === 0) this.clear();
    return item;
  }

  /** The item `index` places behind the first. */
  at(index: number): T | undefined {
    return this.items[this.head + index];
  }

  /** Replaces an item, which must exist. */
  set(index: number, item: T): void {
    this.items[this.head + index] = item;
  }

  /** Adds an item `index` places behind the first, and moves the later ones. */
  insert(index: number, item: T): void {
    if (index === this.length) this.items.push(item);
    else this.items.splice(this.head + index, 0, item);
  }

  toArray(): T[] {
    return this.items.slice(this.head) as T[];
  }

  /** Puts the items before all others, in their order. */
  prepend(items: readonly T[]): void {
    if (items.length === 0) return;
    this.items = [...items, ...this.items.slice(this.head)];
    this.head = 0;
  }

  /** Empties the queue and returns its items. */
  takeAll(): T[] {
    const all = this.toArray();
    this.clear();
    return all;
  }

  private clear(): void {
    // The memory of a large burst is released.
    if (this.items.length > COMPACT_AT) this.items = [];
    else this.items.length = 0;
    this.head = 0;
  }
}
