/** A withdrawal is published for this long, which is enough for every host to learn of it. */
const PUBLISHED_MS = 120_000;

/** At most this many withdrawals are published at a time. Other hosts notice the older ones only after a hold. */
const PUBLISHED_MAX = 1_024;

const NUMBER_BYTES = 8;

/** A host's published withdrawals, which distinguish deliberately removed entries from lost ones. */
export interface Withdrawn {
  /** All entries with a stamp up to this one are withdrawn. */
  readonly floor: number;
  readonly stamps: ReadonlySet<number>;
}

export function isWithdrawn(withdrawn: Withdrawn | undefined, stamp: number): boolean {
  return withdrawn !== undefined && (stamp <= withdrawn.floor || withdrawn.stamps.has(stamp));
}

/** Records this host's recent withdrawals. */
export class Withdrawals {
  private floor = 0;
  private recent: { readonly stamp: number; readonly atMs: number }[] = [];

  add(stamp: number, nowMs: number): void {
    this.recent = this.recent.filter(({ atMs }) => nowMs - atMs < PUBLISHED_MS);
    if (this.recent.length >= PUBLISHED_MAX) this.recent.shift();
    this.recent.push({ stamp, atMs: nowMs });
  }

  /** Withdraws all entries with a stamp up to `floor`. */
  addAll(floor: number): void {
    this.floor = floor;
    this.recent = [];
  }

  encode(): Uint8Array {
    const bytes = new Uint8Array((this.recent.length + 1) * NUMBER_BYTES);
    const view = new DataView(bytes.buffer);
    view.setFloat64(0, this.floor, true);
    for (const [at, { stamp }] of this.recent.entries())
      view.setFloat64((at + 1) * NUMBER_BYTES, stamp, true);
    return bytes;
  }
}

/** Decodes a list of withdrawals and never throws. Invalid numbers are harmless, because they match no stamp. */
export function decodeWithdrawn(bytes: Uint8Array): Withdrawn {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const stamps = new Set<number>();
  const count = Math.min(Math.floor(bytes.length / NUMBER_BYTES), PUBLISHED_MAX + 1);
  for (let at = 1; at < count; at++) stamps.add(view.getFloat64(at * NUMBER_BYTES, true));
  return { floor: count > 0 ? view.getFloat64(0, true) : 0, stamps };
}
