import { z } from 'zod';
import { missing, model, warnings } from '../../common/base/data.js';
import { PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX } from '../../common/clients/clients.js';

/** The query parameters of every list. */
export const paging = {
  limit: z.coerce.number().int().min(1).max(PAGE_ITEMS_MAX).default(PAGE_ITEMS_DEFAULT),
  cursor: z
    .string()
    .regex(/^[\w-]*$/, 'the cursor is not one that an earlier page has returned')
    .optional()
    .describe('The cursor of the previous page.'),
};

const cursor = z
  .string()
  .optional()
  .describe('Continues the list, even after a short page. It is absent at the end.');

/** Returns the schema of a page of a list that the asked node has in memory. */
export function pageOf<Item extends z.ZodType>(item: Item) {
  return model(`${item.meta()?.id}Page`, { items: z.array(item), cursor, warnings });
}

/** Returns the schema of a page to which all nodes contribute. */
export function clusterPageOf<Item extends z.ZodType>(item: Item) {
  return model(`${item.meta()?.id}Page`, { ...pageOf(item).shape, missing });
}

/** Reads one page of a list in the order of its ids. `itemsAfter` yields the items whose ids are above the given one. */
export function readPage<Item>(
  { limit, cursor = '' }: { readonly limit: number; readonly cursor?: string | undefined },
  itemsAfter: (id: string) => Iterable<Item>,
  idOf: (item: Item) => string,
): { items: Item[]; cursor?: string } {
  const items: Item[] = [];
  for (const item of itemsAfter(Buffer.from(cursor, 'base64url').toString())) {
    if (items.length === limit)
      return { items, cursor: Buffer.from(idOf(items.at(-1)!)).toString('base64url') };
    items.push(item);
  }
  return { items };
}
