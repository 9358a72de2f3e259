/** Splits the filter of a bridge's topic into its `$share/GROUP/`, which may be empty, and the rest. */
export function splitShare(filter: string): [share: string, rest: string] {
  const share = /^\$share\/[^/+#\0]+\//.exec(filter)?.[0] ?? '';
  return [share, filter.slice(share.length)];
}
