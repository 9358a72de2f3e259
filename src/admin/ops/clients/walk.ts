import type { Page, Paging } from '../../../common/clients/clients.js';

const PAGE_ITEMS = 500;
/** A count ends after this time, so that the question about a large tenant still gets an answer. */
const WALK_MS_MAX = 5_000;

/** Visits the items of a list. Returns false if there may be more, because a node did not answer or the time is up. */
export async function walk<Item>(
  read: (page: Paging) => Promise<Page<Item>>,
  visit: (item: Item) => unknown,
): Promise<boolean> {
  const dueMs = performance.now() + WALK_MS_MAX;
  let isComplete = true;
  let cursor: string | undefined;
  do {
    const page = await read({ limit: PAGE_ITEMS, cursor });
    for (const item of page.items) visit(item);
    isComplete &&= page.missing.length === 0;
    cursor = page.cursor;
  } while (cursor !== undefined && performance.now() < dueMs);
  return isComplete && cursor === undefined;
}
