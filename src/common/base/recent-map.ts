/** A map that forgets its older half whenever its newer half is full. */
export class RecentMap<Value> {
  private readonly half: number;
  private readonly costOf: (key: string) => number;
  private newer = new Map<string, Value>();
  private older = new Map<string, Value>();
  private newerCost = 0;

  /** A half is full when the costs of its keys have reached `half`. By default, that is a number of entries. */
  constructor(half: number, costOf: (key: string) => number = () => 1) {
    this.half = half;
    this.costOf = costOf;
  }

  get isEmpty(): boolean {
    return this.newer.size + this.older.size === 0;
  }

  set(key: string, value: Value): void {
    if (this.newerCost >= this.half) [this.older, this.newer, this.newerCost] = [this.newer, new Map(), 0];
    if (!this.newer.has(key)) this.newerCost += this.costOf(key);
    this.newer.set(key, value);
  }

  get(key: string): Value | undefined {
    return this.newer.get(key) ?? this.older.get(key);
  }

  deleteAll(prefix: string): void {
    for (const half of [this.newer, this.older])
      for (const key of half.keys()) {
        if (!key.startsWith(prefix)) continue;
        half.delete(key);
        if (half === this.newer) this.newerCost -= this.costOf(key);
      }
  }
}
