/** A patch consists of an offset in the output, a packet id, and the position of the writer's previous patch. */
const [OFFSET, ID, PREVIOUS, WORDS] = [0, 1, 2, 3];
const PATCHES_MIN = 1024;
/** This many patches take 3 MiB. */
const PATCHES_MAX = 256 * 1024; // @tiny 1 8

/**
 * The packet ids in which the output of this turn differs from the bytes that connections share. The patches of one
 * connection form a list, which is named by the position of its last patch. The empty list is 0.
 */
export class IdPatches {
  private words = new Int32Array(PATCHES_MIN * WORDS);
  private used = WORDS;

  get isFull(): boolean {
    return this.used >= PATCHES_MAX * WORDS;
  }

  /** Extends the list `last`, and returns the longer list. */
  add(last: number, offset: number, packetId: number): number {
    const at = this.used;
    if (at === this.words.length) this.grow();
    const { words } = this;
    words[at + OFFSET] = offset;
    words[at + ID] = packetId;
    words[at + PREVIOUS] = last;
    this.used = at + WORDS;
    return at;
  }

  private grow(): void {
    const { words } = this;
    this.words = new Int32Array(words.length * 2);
    this.words.set(words);
  }

  /** Exchanges the ids of a list with those in `output`. A second call therefore restores `output`. */
  swap(last: number, output: Buffer): void {
    const { words } = this;
    for (let at = last; at !== 0; at = words[at + PREVIOUS]!) {
      const offset = words[at + OFFSET]!;
      const id = words[at + ID]!;
      words[at + ID] = (output[offset]! << 8) | output[offset + 1]!;
      output[offset] = id >> 8;
      output[offset + 1] = id;
    }
  }

  count(last: number): number {
    let count = 0;
    for (let at = last; at !== 0; at = this.words[at + PREVIOUS]!) count++;
    return count;
  }

  /** Appends a list to `pairs` in the order of the output, as offsets from `base` that alternate with ids. */
  appendTo(pairs: number[], last: number, base: number): void {
    const { words } = this;
    let to = (pairs.length += 2 * this.count(last));
    for (let at = last; at !== 0; at = words[at + PREVIOUS]!) {
      pairs[--to] = words[at + ID]!;
      pairs[--to] = base + words[at + OFFSET]!;
    }
  }

  clear(): void {
    this.used = WORDS;
  }
}
