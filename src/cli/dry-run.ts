/**
 * The option `--dry-run` of the commands that delete. The commands count by reading, and add no parameter to a route that
 * deletes, because a node of an earlier release might ignore it.
 */
import { countText } from '../api/tenant-contents.js';
import { printReport } from './node-requests.js';

export const DRY_RUN = ['--dry-run', 'say how much would be deleted, and change nothing'] as const;

/** The keys of `counts` are plural nouns, such as `retainedMessages`. They are also the fields of the JSON. */
export function printDryRun(
  options: { readonly json?: true },
  counts: Readonly<Record<string, number>>,
): void {
  const parts = Object.entries(counts).map(([key, count]) => countText(key, count));
  printReport(
    options,
    { wouldDelete: counts },
    () => `would delete ${parts.join(', ')}; nothing was changed`,
  );
}
