/** Counts a deletion beforehand and awaits its end, for the command and the dashboard. This file also runs in a browser. */
import type { Retention } from './archive.js';

/** The number of messages that a deletion or lower limits would take. */
export interface Count {
  readonly messages: number;
  /** False if some node has not counted all of its messages. */
  readonly isComplete: boolean;
}

export interface NodeState {
  readonly node: string;
  /** Whether the node has the tenant's latest settings and deletion. */
  readonly hasApplied?: boolean | undefined;
  readonly isDeleting: boolean;
  readonly problem?: string | undefined;
}

export function countText({ messages, isComplete }: Count): string {
  if (messages === 0 && !isComplete) return 'an unknown number of messages';
  const noun = messages === 1 ? 'message' : 'messages';
  return `${isComplete ? '' : 'at least '}${messages.toLocaleString('en-US')} ${noun}`;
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
  for (let left = pending; left.length > 0; ) {
    const nodes = (await readNodes()).filter(({ node, problem }) => left.includes(node) && !problem);
    const busy = nodes.filter(one => one.isDeleting || one.hasApplied === false).map(({ node }) => node);
    left = left.filter(name => busy.includes(name) || !nodes.some(({ node }) => node === name));
    if (busy.length === 0) return left;
    await onWait(busy);
  }
  return [];
}
