import type { Publication } from './publication.js';

/** Marks a message that a lookup has found, so that any queue can tell it from a live one. It is sent with RETAIN all the same. */
export function markAsLookedUp(publication: Publication): void {
  publication.retain = false;
}

/** Returns whether a queued message, which is to be sent with the flag `retain`, has that mark. */
export function isLookedUp(publication: Publication, retain: number): boolean {
  return retain === 1 && !publication.retain;
}
