/** A chunk is divided when it exceeds this many keys, which bounds the keys that a change moves. */
const CHUNK_KEYS_MAX = 256; // @tiny 2 4

/** A set of strings in ascending order. Each operation takes a logarithmic number of comparisons. */
export class SortedKeys {
  /** No chunk is empty. */
  private readonly chunks: string[][] = [];

  constructor(keys: Iterable<string>) {
    const sorted = [...keys].sort();
    for (let at = 0; at < sorted.length; at += CHUNK_KEYS_MAX)
      this.chunks.push(sorted.slice(at, at + CHUNK_KEYS_MAX));
  }

  /** Returns the least key that is not below `from`. */
  firstFrom(from: string): string | undefined {
    const chunk = this.chunks[this.chunkOf(from)];
    return chunk?.[indexIn(chunk, from)];
  }

  /** Returns the least `countMax` keys that are not below `from`. */
  someFrom(from: string, countMax: number): string[] {
    const { chunks } = this;
    const keys: string[] = [];
    for (let at = this.chunkOf(from); at < chunks.length && keys.length < countMax; at++) {
      const start = keys.length === 0 ? indexIn(chunks[at]!, from) : 0;
      keys.push(...chunks[at]!.slice(start, start + countMax - keys.length));
    }
    return keys;
  }

  /** Adds a key that the set does not have. */
  add(key: string): void {
    const at = Math.min(this.chunkOf(key), this.chunks.length - 1);
    this.insert(at, indexIn(this.chunks[at] ?? [], key), key);
  }

  /** Replaces the only key that begins with `prefix`, or adds one, in a single search. `change` must keep the prefix. */
  update(prefix: string, change: (present: string | undefined) => string): void {
    const at = Math.min(this.chunkOf(prefix), this.chunks.length - 1);
    const chunk = this.chunks[at] ?? [];
    const index = indexIn(chunk, prefix);
    if (chunk[index]?.startsWith(prefix)) chunk[index] = change(chunk[index]);
    else this.insert(at, index, change(undefined));
  }

  /** Deletes a key that the set has. */
  delete(key: string): void {
    const at = this.chunkOf(key);
    const chunk = this.chunks[at]!;
    chunk.splice(indexIn(chunk, key), 1);
    if (chunk.length === 0) this.chunks.splice(at, 1);
  }

  private insert(at: number, index: number, key: string): void {
    const { chunks } = this;
    if (chunks.length === 0) return void chunks.push([key]);
    const chunk = chunks[at]!;
    chunk.splice(index, 0, key);
    if (chunk.length > CHUNK_KEYS_MAX) chunks.splice(at + 1, 0, chunk.splice(chunk.length >> 1));
  }

  /** Returns the index of the first chunk whose last key is not below `key`. */
  private chunkOf(key: string): number {
    return bisect(this.chunks.length, at => this.chunks[at]!.at(-1)! < key);
  }
}

function indexIn(chunk: readonly string[], key: string): number {
  return bisect(chunk.length, at => chunk[at]! < key);
}

/** Returns the first index for which `isBelow` is false, or `length`. */
function bisect(length: number, isBelow: (at: number) => boolean): number {
  let [low, high] = [0, length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBelow(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
