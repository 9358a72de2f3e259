/** A result lasts in proportion to the work of finding it, so a small fleet is always judged anew. */
const MS_PER_SCANNED_ID = 1;
const KEPT_MS_MAX = 60_000;
/** A key has at most about 64 KiB. */
const KEYS_MAX = 64;

/**
 * Remembers the ids that a scan has lately found to be fixed, so that the page of a device does not repeat that scan with each
 * refresh. An outdated result hides no device: the page only goes on showing the id as a device of its own.
 */
export class FixedIds {
  private readonly untilMs = new Map<string, number>();

  has(key: string, nowMs: number): boolean {
    return nowMs < (this.untilMs.get(key) ?? 0);
  }

  add(key: string, nowMs: number, scannedIds: number): void {
    const { untilMs } = this;
    untilMs.delete(key);
    untilMs.set(key, nowMs + Math.min(scannedIds * MS_PER_SCANNED_ID, KEPT_MS_MAX));
    if (untilMs.size > KEYS_MAX) untilMs.delete(untilMs.keys().next().value!);
  }
}
