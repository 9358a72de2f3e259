/** A map with a bound in bytes, which forgets the entries that were set longest ago. */
export class BoundedMap<Value> {
  private readonly bytesMax: number;
  private readonly byKey = new Map<string, { readonly value: Value; readonly bytes: number }>();
  private bytes = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  get(key: string): Value | undefined {
    return this.byKey.get(key)?.value;
  }

  /** Returns the keys that are forgotten. An entry that exceeds the bound alone displaces no other. */
  set(key: string, value: Value, valueBytes: number): string[] {
    const bytes = valueBytes + 2 * key.length;
    this.delete(key);
    if (bytes > this.bytesMax) return [key];
    this.byKey.set(key, { value, bytes });
    this.bytes += bytes;
    const forgotten: string[] = [];
    while (this.bytes > this.bytesMax) {
      forgotten.push(this.byKey.keys().next().value!);
      this.delete(forgotten.at(-1)!);
    }
    return forgotten;
  }

  delete(key: string): void {
    this.bytes -= this.byKey.get(key)?.bytes ?? 0;
    this.byKey.delete(key);
  }

  keys(): Iterable<string> {
    return this.byKey.keys();
  }
}
