/** The arrays keep at least this many gaps before they are compacted. */
const GAPS_MIN = 256;

/**
 * A map whose keys are added in ascending order, and mostly deleted in that order. A `Map` would replace its table every few
 * deletions, and each former table keeps the later ones alive until a major collection.
 */
export class SerialMap<Value> {
  size = 0;
  private keys: number[] = [];
  private items: (Value | undefined)[] = [];
  /** The positions before this one are gaps. */
  private head = 0;

  /** `key` must be higher than all earlier ones. */
  add(key: number, value: Value): void {
    if (this.keys.length > 2 * this.size + GAPS_MIN) this.compact();
    this.keys.push(key);
    this.items.push(value);
    this.size++;
  }

  get(key: number): Value | undefined {
    const at = this.positionOf(key);
    return this.keys[at] === key ? this.items[at] : undefined;
  }

  /** Returns the value with the lowest key from `key` on. */
  from(key: number): Value | undefined {
    const { items } = this;
    for (let at = this.positionOf(key); at < items.length; at++)
      if (items[at] !== undefined) return items[at];
    return undefined;
  }

  delete(key: number): void {
    const { keys, items } = this;
    const at = this.positionOf(key);
    if (keys[at] !== key || items[at] === undefined) return;
    items[at] = undefined;
    this.size--;
    while (this.head < items.length && items[this.head] === undefined) this.head++;
  }

  /** Returns a copy, in the order of the keys. */
  values(): Value[] {
    return this.items.slice(this.head).filter(item => item !== undefined);
  }

  clear(): void {
    this.keys = [];
    this.items = [];
    this.size = this.head = 0;
  }

  /** Returns the first position behind the leading gaps whose key is at least `key`. */
  private positionOf(key: number): number {
    const { keys } = this;
    let low = this.head;
    let high = keys.length;
    if (low === high || keys[low]! >= key) return low;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (keys[middle]! < key) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  private compact(): void {
    this.keys = this.keys.filter((_, at) => this.items[at] !== undefined);
    this.items = this.values();
    this.head = 0;
  }
}
