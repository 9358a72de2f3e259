import { z } from 'zod';
import { model } from '../../../common/base/data.js';
import {
  ClientsError,
  PAGE_ITEMS_DEFAULT,
  PAGE_ITEMS_MAX,
  type Page,
  type Paging,
  REQUEST_ITEMS_MAX,
} from '../../../common/clients/clients.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { ok, type Refusal, type Response } from '../../control/response.js';

/**
 * The files of this folder serve the paths of EMQX 5.8 under /api/v5, so that programs written for EMQX work unchanged.
 * This file has the conventions that they share: paging by number, times, and errors.
 */

/** EMQX's objects have no tenant, so even a list covers only one: otherwise its client ids would be ambiguous. */
export function tenantOf(request: { readonly tenant: string | undefined }): string {
  return request.tenant ?? DEFAULT_TENANT;
}

const PAGES_MAX = 1_000_000_000;

export const paging = {
  page: z.coerce.number().int().min(1).max(PAGES_MAX).default(1),
  limit: z.coerce.number().int().min(1).max(PAGE_ITEMS_MAX).default(PAGE_ITEMS_DEFAULT),
};

interface PageNumber {
  readonly page: number;
  readonly limit: number;
}

const meta = model('EmqxPageMeta', {
  page: z.number(),
  limit: z.number(),
  hasnext: z.boolean(),
  count: z
    .number()
    .optional()
    .describe('The length of the whole list. It is absent if that would need a scan.'),
  missing: z.array(z.string()).optional().describe('The nodes that did not answer. EMQX has no such field.'),
});

export function pageOf<Item extends z.ZodType>(item: Item) {
  return z.object({ data: z.array(item), meta });
}

export interface NumberedPage<Item> {
  readonly data: readonly Item[];
  readonly meta: z.infer<typeof meta>;
}

/** Reads the page with the given number from a list of `Clients`, and converts its items. */
export function readPage<Item, Row>(
  { page, limit }: PageNumber,
  read: (paging: Paging) => Promise<Page<Item>>,
  rowOf: (item: Item) => Row,
): Promise<Response<NumberedPage<Row>>> {
  const skip = (page - 1) * limit;
  // One more item tells for certain whether there is a next page.
  return read({ skip, limit: Math.min(limit + 1, PAGE_ITEMS_MAX) }).then(({ items, cursor, missing }) => {
    const hasnext = items.length > limit || cursor !== undefined;
    const count = hasnext || (items.length === 0 && skip > 0) ? undefined : skip + items.length;
    const silent = missing.length === 0 ? undefined : [...missing];
    return ok({
      data: items.slice(0, limit).map(rowOf),
      meta: { page, limit, hasnext, count, missing: silent },
    });
  });
}

/** Returns the page with the given number from a complete list. */
export function slicePage<Row>({ page, limit }: PageNumber, rows: readonly Row[]): NumberedPage<Row> {
  const end = page * limit;
  return {
    data: rows.slice(end - limit, end),
    meta: { page, limit, hasnext: rows.length > end, count: rows.length },
  };
}

/** Gives EMQX's code to a client that was not found, and throws any other error again. */
export function clientRefusalFor(error: unknown): Refusal {
  if (!(error instanceof ClientsError) || error.kind !== 'not-found') throw error;
  return { status: 404, body: { error: error.message, code: 'CLIENTID_NOT_FOUND' } };
}

/** A query parameter that may be repeated. */
export const repeatable = z
  .union([z.string().transform(one => [one]), z.array(z.string()).max(REQUEST_ITEMS_MAX)])
  .optional();

export const flag = z.literal([0, 1]);
