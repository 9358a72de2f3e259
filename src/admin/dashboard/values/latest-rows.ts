/** The latest rows of a live list. Each gets a number, which identifies it. */
export class LatestRows<Row extends object> {
  /** The number of rows that were ever added. */
  total = 0;
  private readonly ring: (Row & { readonly number: number })[] = [];
  private readonly rowsMax: number;

  constructor(rowsMax: number) {
    this.rowsMax = rowsMax;
  }

  add(row: Row): void {
    this.ring[this.total % this.rowsMax] = { ...row, number: this.total++ };
  }

  get newestFirst(): (Row & { readonly number: number })[] {
    return this.ring.toSorted((one, other) => other.number - one.number);
  }
}
