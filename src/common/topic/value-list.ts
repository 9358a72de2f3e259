const INSERTION_SORT_MAX = 16; // @tiny 1 2

/** A list of 32-bit integers that is refilled for each look-up. Unlike an array, it keeps its memory when it is emptied. */
export class ValueList {
  values = new Int32Array(16);
  count = 0;

  push(value: number): void {
    if (this.count === this.values.length) {
      const grown = new Int32Array(this.count * 2);
      grown.set(this.values);
      this.values = grown;
    }
    this.values[this.count++] = value;
  }

  has(value: number): boolean {
    for (let i = 0; i < this.count; i++) if (this.values[i] === value) return true;
    return false;
  }

  sort(): void {
    const { values, count } = this;
    if (count > INSERTION_SORT_MAX) return void values.subarray(0, count).sort();
    for (let i = 1; i < count; i++) {
      const value = values[i]!;
      let at = i;
      for (; at > 0 && values[at - 1]! > value; at--) values[at] = values[at - 1]!;
      values[at] = value;
    }
  }

  equals(other: readonly number[]): boolean {
    if (other.length !== this.count) return false;
    for (let i = 0; i < other.length; i++) if (other[i] !== this.values[i]) return false;
    return true;
  }

  isSame({ values, count }: ValueList): boolean {
    if (count !== this.count) return false;
    for (let i = 0; i < count; i++) if (values[i] !== this.values[i]) return false;
    return true;
  }

  toArray(): number[] {
    const copy: number[] = [];
    for (let i = 0; i < this.count; i++) copy.push(this.values[i]!);
    return copy;
  }
}
