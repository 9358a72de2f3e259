/** Returns a pause that begins at `firstMs` and doubles with each failure, up to `maxMs`. */
export function backoffMs(firstMs: number, maxMs: number, failures: number): number {
  return Math.min(maxMs, firstMs * 2 ** Math.min(failures, 52));
}
