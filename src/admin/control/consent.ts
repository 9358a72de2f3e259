/** Decides whether consent still covers a loss that has grown since it was shown. The dashboard loads this file too. */

/** Data keeps arriving while somebody reads a question, so it is asked again only if a count has more than doubled. */
export function hasOutgrown(shown: readonly number[], present: readonly number[]): boolean {
  return present.some((count, at) => count > 2 * shown[at]!);
}

/** The id of a consequence is a digest, followed by a colon and the count if it has one. The digest alone accepts any count. */
export function digestIn(id: string): string {
  return id.split(':', 1)[0]!;
}

export function isAccepted(
  { id, count = 0 }: { readonly id: string; readonly count?: number | undefined },
  accepted: readonly string[],
): boolean {
  const shownIn = (other: string) => Number(other.split(':')[1] ?? Infinity);
  return accepted.some(other => digestIn(other) === digestIn(id) && !hasOutgrown([shownIn(other)], [count]));
}
