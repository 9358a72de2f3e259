/** Counts a deletion beforehand and awaits its end, for the command and the dashboard. This file also runs in a browser. */
import type { ClusterGap, Retention } from './archive.js';
import { nodesText } from './words.js';

/** The number of messages that a deletion or lower limits would take. */
export interface Count {
  readonly messages: number;
  /** False if some node has not counted all of its messages. */
  readonly isComplete: boolean;
  readonly gaps: readonly ClusterGap[];
}

export interface NodeState {
  readonly node: string;
  /** Whether the node has the tenant's latest settings and deletion. */
  readonly hasApplied?: boolean | undefined;
  readonly isDeleting: boolean;
  readonly problem?: string | undefined;
}

export function countText({ messages, isComplete }: Omit<Count, 'gaps'>): string {
  if (messages === 0 && !isComplete) return 'an unknown number of messages';
  const noun = messages === 1 ? 'message' : 'messages';
  return `${isComplete ? '' : 'at least '}${messages.toLocaleString('en-US')} ${noun}`;
}

/** Returns a sentence that names the nodes which a count lacks, with a blank in front, or nothing. */
export function uncountedText({ gaps }: Count): string {
  const nodes = [...new Set(gaps.flatMap(gap => gap.nodes))].sort();
  return nodes.length === 0 ? '' : ` The count lacks messages of ${nodesText(nodes)}.`;
}

export function isLower(
  { keepDays = Infinity, bytesMax = Infinity }: { [Key in keyof Retention]?: number | undefined },
  present: Retention,
): boolean {
  return keepDays < present.keepDays || bytesMax < present.bytesMax;
}

/**
 * Waits while any of the `pending` nodes is at work, and returns those that have not finished: they are absent, or have a
 * problem. `onWait` gets the nodes that are at work, and resolves when it is time to look again.
 */
export async function awaitPending(
  pending: readonly string[],
  readNodes: () => Promise<readonly NodeState[]>,
  onWait: (busy: readonly string[]) => Promise<unknown>,
): Promise<readonly string[]> {
  for (let left = pending; left.length > 0;) {
    const nodes = (await readNodes()).filter(({ node, problem }) => left.includes(node) && !problem);
    const busy = nodes.filter(one => one.isDeleting || one.hasApplied === false).map(({ node }) => node);
    left = left.filter(name => busy.includes(name) || !nodes.some(({ node }) => node === name));
    if (busy.length === 0) return left;
    await onWait(busy);
  }
  return [];
}
