import type { Page } from '../../common/clients/clients.js';
import type { Method } from '../control/route.js';
import type { routeTable } from './table.js';

/**
 * The types of all calls, as the table of routes declares them, and the parts of a client that need no transport. The
 * commands and the dashboard build on this file. It loads no schema, so it also runs in a browser.
 */

type Calls = {
  [Row in Awaited<ReturnType<typeof routeTable>>[number] as Row['types']['name']]: Row['types'];
};

/** The method and path of a route, such as `GET /api/v1/clients/:id`. */
export type RouteName = keyof Calls;
/** The parameters of a route's path and query by name, and its body as `body`. */
export type InputOf<Name extends RouteName> = Calls[Name]['input'];
/** The response of a route, or one item of its stream. */
export type ResultOf<Name extends RouteName> = [Calls[Name]['result']] extends [never]
  ? undefined
  : Calls[Name]['result'];

/** The last arguments of a call. The input may be left out if the route requires none. */
export type InputArguments<Name extends RouteName> =
  Record<never, never> extends InputOf<Name> ? [input?: InputOf<Name>] : [input: InputOf<Name>];

/** The routes that answer with a page of a list. */
export type ListName = {
  [Name in RouteName]: 'cursor' extends keyof InputOf<Name> ? Name : never;
}[RouteName];
export type ItemOf<Name extends RouteName> =
  ResultOf<Name> extends { readonly items: readonly (infer Item)[] } ? Item : never;

export interface HttpRequest {
  readonly method: Method;
  /** The percent-encoded path, with its query. */
  readonly path: string;
  readonly body: object | undefined;
  readonly headers?: Readonly<Record<string, string>> | undefined;
}

/** Puts the input of a call into the path, the query, the body and the headers of a request. */
export function requestOf<Name extends RouteName>(name: Name, input?: InputOf<Name>): HttpRequest {
  const [method, pattern] = name.split(' ') as [Method, string];
  const { body, ifMatch, ...query } = (input ?? {}) as Record<string, unknown>;
  const path = pattern.replace(/:(\w+)/g, (_, parameter: string) => {
    const value = query[parameter];
    query[parameter] = undefined;
    return encodeURIComponent(String(value));
  });
  const headers = ifMatch === undefined ? undefined : { 'If-Match': `"${ifMatch}"` };
  return { method, path: withQuery(path, query), body: body as object | undefined, headers };
}

/** Appends the defined values of `query` to a path. A list repeats its parameter. */
export function withQuery(path: string, query: Readonly<Record<string, unknown>>): string {
  const search = new URLSearchParams();
  for (const [name, values] of Object.entries(query))
    for (const value of [values].flat()) if (value !== undefined) search.append(name, String(value));
  return search.size === 0 ? path : `${path}?${search}`;
}

/** The joined pages of a list. `cursor` continues it, and `missing` names the nodes that did not answer. */
export type Pages<Item> = Page<Item>;

/** A longer list is fetched in pages of this size, so that no response keeps the node's main thread busy. */
const PAGE_ITEMS = 500;

/** Follows the cursors of a list until it has `input.limit` items or ends. A search that finds little has short pages. */
export async function readPages<Name extends ListName>(
  name: Name,
  input: InputOf<Name>,
  send: (request: HttpRequest) => Promise<Partial<Pages<ItemOf<Name>>>>,
): Promise<Pages<ItemOf<Name>>> {
  let { limit = Number.POSITIVE_INFINITY, cursor } = input as { limit?: number; cursor?: string | undefined };
  const items: ItemOf<Name>[] = [];
  const missing = new Set<string>();
  const warnings = new Set<string>();
  do {
    const page = await send(
      requestOf(name, { ...input, cursor, limit: Math.min(limit - items.length, PAGE_ITEMS) }),
    );
    items.push(...page.items!);
    for (const node of page.missing ?? []) missing.add(node);
    cursor = page.cursor;
    for (const text of page.warnings ?? []) warnings.add(text);
  } while (cursor !== undefined && items.length < limit);
  return { items, cursor, missing: [...missing], warnings: warnings.size === 0 ? undefined : [...warnings] };
}

/** Counts the items of a list, and keeps none of them. */
export function countItems(
  read: (page: {
    limit: number;
    cursor: string | undefined;
  }) => Promise<{ readonly items: readonly unknown[]; readonly cursor?: string | undefined }>,
  onCount?: (count: number) => void,
): Promise<number> {
  return countAll(async from => {
    const { items, cursor } = await read({ limit: PAGE_ITEMS, cursor: from });
    return { count: items.length, cursor };
  }, onCount);
}

/** Repeats a change that works in steps until its response has no cursor, and adds up the counts. */
export async function countAll(
  step: (
    cursor: string | undefined,
  ) => Promise<{ readonly count: number; readonly cursor?: string | undefined }>,
  onCount?: (count: number) => void,
): Promise<number> {
  let total = 0;
  let from: string | undefined;
  do {
    const { count, cursor } = await step(from);
    total += count;
    onCount?.(total);
    from = cursor;
  } while (from !== undefined);
  return total;
}

/** Repeats the deletion of a tenant until it has ended. Only the first request has conditions. */
export async function awaitDeletion(
  first: { readonly deleted?: boolean | undefined; readonly remaining?: string | undefined },
  repeat: () => Promise<typeof first>,
  onProgress: (text: string) => void,
): Promise<void> {
  for (let step = first; step.deleted === false; step = await repeat())
    onProgress(`goes on${step.remaining ? `; ${step.remaining} remain` : ''}`);
}

/** Deletes messages in steps, so that no request takes long, and returns their number. */
export function deleteInSteps(
  step: (cursor: string) => Promise<{ readonly deleted: number; readonly cursor?: string | undefined }>,
  onCount?: (count: number) => void,
): Promise<number> {
  return countAll(async (from = '') => {
    const { deleted, cursor } = await step(from);
    return { count: deleted, cursor };
  }, onCount);
}
