import {
  type ClientName,
  type Clients,
  ClientsError,
  type DelayedView,
  type MessageView,
  type NewMessage,
  type Page,
  type Paging,
  type Preview,
  type PublishResult,
  type Scope,
  type StaleQuery,
  type TopicLevel,
  type TopicName,
} from '../../../common/clients/clients.js';
import { type DelayedScan, type RetainedSearch, SLICE_BYTES_MAX } from '../../../common/clients/requests.js';
import { type Scan, SLICE_ITEMS_MAX, type Slice } from '../../../common/clients/scan.js';
import { quote } from '../../../common/clients/words.js';
import { idOfText } from '../../../common/contract/delayed.js';
import { cursorAt } from '../../../common/contract/retain.js';
import { batchesOf } from '../batches.js';
import { demand } from './checks.js';
import { describeOne, noSuchClient } from './listing.js';
import { type RequestContext, tenantIn, unwrap } from './request-context.js';

type Query<Method extends keyof Clients> = Parameters<Clients[Method]>[0];

export const PREVIEW_BYTES_DEFAULT = 256;

/** Publishes in batches, one after the other. Messages after a batch that got no response are not attempted. */
export async function publish(context: RequestContext, request: Query<'publish'>): Promise<PublishResult[]> {
  const tenant = tenantIn(request);
  const rights = context.rightsOf(request);
  for (const { topic, qos = 0, retain } of request.messages)
    rights.require({ action: 'publish', topic, qos, retain });
  const results: PublishResult[] = [];
  try {
    for (const messages of batchesOf(request.messages, bytesOf, SLICE_BYTES_MAX, SLICE_ITEMS_MAX))
      results.push(...unwrap(await context.requestAny('publish', { tenant, messages })));
  } catch (error) {
    if (results.length === 0 || !(error instanceof ClientsError)) throw error;
  }
  return request.messages.map((_, at) => results[at] ?? 'failed');
}

function bytesOf({ topic, payloadBase64, properties = {} }: NewMessage): number {
  return topic.length + payloadBase64.length + JSON.stringify(properties).length;
}

export async function listQueue(
  context: RequestContext,
  query: ClientName & Paging & Preview,
): Promise<Page<MessageView>> {
  const described = await describeOne(context, query);
  if (described.live === undefined && described.stored === undefined)
    throw await noSuchClient(context, described, query);
  const { tenant, clientId } = described;
  const { payloadBytesMax = PREVIEW_BYTES_DEFAULT } = query;
  return context.messagePage({ ...query, tenant }, async scan => {
    const slices = await context.requestAll('queue', { ...scan, tenant, clientId, payloadBytesMax });
    return slices.find(slice => slice !== null) ?? { items: [] };
  });
}

export function listRetained(context: RequestContext, query: Query<'retained'>): Promise<Page<MessageView>> {
  const { filter = '#', topicContains, payloadBytesMax = PREVIEW_BYTES_DEFAULT } = query;
  const request = { tenant: tenantIn(query), filter, payloadBytesMax };
  return retainedPage(context, query, async scan =>
    unwrap(
      topicContains === undefined
        ? await context.requestAny('retained', { ...scan, ...request })
        : await context.requestAny('searchRetained', { ...scan, ...request, topicContains }),
    ),
  );
}

export async function listStaleRetained(context: RequestContext, query: Query<'staleRetained'>) {
  const { payloadBytesMax = PREVIEW_BYTES_DEFAULT } = query;
  const search = await staleSearchOf(context, query);
  const page = await retainedPage(context, query, async scan =>
    unwrap(await context.requestAny('searchRetained', { ...scan, ...search, payloadBytesMax })),
  );
  return { ...page, publishedBeforeMs: search.publishedBeforeMs };
}

/** The cursor of a slice names the next topic, which may be denied. It is then moved back to the end of the last item. */
function retainedPage(
  context: RequestContext,
  query: Scope & Paging,
  read: (scan: Scan) => Promise<Slice<MessageView>>,
): Promise<Page<MessageView>> {
  const { isLimited } = context.rightsOf(query);
  return context.messagePage(query, async scan => {
    const slice = await read(scan);
    return isLimited ? endingAt(slice, ({ topic }) => `${topic}/`) : slice;
  });
}

function endingAt<Item>({ items, next }: Slice<Item>, successorOf: (last: Item) => string): Slice<Item> {
  const last = items.at(-1);
  return { items, next: next === undefined || last === undefined ? next : cursorAt(successorOf(last)) };
}

/** An age counts on the clock that has stamped the messages, from which this machine's clock may differ by any amount. */
async function staleSearchOf(context: RequestContext, query: StaleQuery) {
  const { filter, olderThanSeconds } = query;
  demand(
    (olderThanSeconds === undefined) !== (query.publishedBeforeMs === undefined),
    'give either olderThanSeconds or publishedBeforeMs',
  );
  const tenant = tenantIn(query);
  const nowMs = await context.requestAny('clusterTime', { tenant });
  const { publishedBeforeMs = Math.max(0, Math.floor(nowMs) - olderThanSeconds! * 1_000) } = query;
  demand(publishedBeforeMs <= nowMs, 'publishedBeforeMs is in the future; give milliseconds since 1970');
  return { tenant, filter, publishedBeforeMs };
}

export async function getRetained(context: RequestContext, name: TopicName): Promise<MessageView> {
  context.rightsOf(name).require({ action: 'subscribe', topic: name.topic });
  const whole = { filter: name.topic, payloadBytesMax: Number.MAX_SAFE_INTEGER, limit: 1 };
  const [message] = (await listRetained(context, { ...name, ...whole })).items;
  if (message !== undefined) return message;
  throw new ClientsError(
    'not-found',
    `tenant ${quote(tenantIn(name))} has no retained message for ${quote(name.topic)}`,
  );
}

export function listChildren(
  context: RequestContext,
  query: Query<'retainedChildren'>,
): Promise<Page<TopicLevel>> {
  const { parent, payloadBytesMax = PREVIEW_BYTES_DEFAULT } = query;
  const request = { tenant: tenantIn(query), parent, payloadBytesMax };
  const rights = context.rightsOf(query);
  const readablePart = (level: TopicLevel): TopicLevel[] => {
    const message = level.message && rights.mayRead(level.topic) ? level.message : undefined;
    const hasChildren = level.hasChildren && rights.mayReadBelow(level.topic);
    return message || hasChildren ? [{ ...level, message, hasChildren }] : [];
  };
  return context.page(query, async scan => {
    const slice = unwrap(await context.requestAny('retainedChildren', { ...scan, ...request }));
    if (!rights.isLimited) return slice;
    const items = slice.items.flatMap(readablePart);
    // As in `retainedPage`. The broker's own levels are listed first, out of order.
    const { next } = slice.items.at(-1)?.topic.startsWith('$')
      ? slice
      : endingAt(slice, ({ topic }) => `${topic}\x01`);
    return { items, next };
  });
}

/** Deletes one slice, and returns an item for each deleted message. */
type Deleter = (scan: Scan) => Promise<Slice<unknown>>;

export function deleteRetained(context: RequestContext, query: Query<'deleteRetained'>): Promise<number> {
  return deleteAll(retainedDeleter(context, { tenant: tenantIn(query), filter: query.filter }));
}

export async function deleteStaleRetained(context: RequestContext, query: StaleQuery): Promise<number> {
  return deleteAll(retainedDeleter(context, await staleSearchOf(context, query)));
}

export async function deleteStep(context: RequestContext, query: Query<'deleteStep'>) {
  const search = { tenant: tenantIn(query), filter: query.filter };
  const deleter =
    query.kind === 'delayed'
      ? delayedDeleter(context, search)
      : retainedDeleter(context, query.kind === 'stale' ? await staleSearchOf(context, query) : search);
  const { items, cursor } = await context.page(
    { cursor: query.cursor, limit: Number.MAX_SAFE_INTEGER },
    deleter,
  );
  return { deleted: items.length, cursor };
}

function retainedDeleter(
  context: RequestContext,
  search: Pick<RetainedSearch, 'tenant' | 'filter' | 'publishedBeforeMs'>,
): Deleter {
  const kind = search.publishedBeforeMs === undefined ? 'deleteRetained' : 'deleteStaleRetained';
  return async scan => unwrap(await context.requestAny(kind, { ...search, ...scan, payloadBytesMax: 0 }));
}

async function deleteAll(deleter: Deleter): Promise<number> {
  let deleted = 0;
  for (let from: string | undefined = ''; from !== undefined;) {
    const slice: Slice<unknown> = await deleter({ from, limit: SLICE_ITEMS_MAX });
    deleted += slice.items.length;
    from = slice.next;
  }
  return deleted;
}

export function listDelayed(context: RequestContext, query: Query<'delayed'>): Promise<Page<DelayedView>> {
  const { filter, payloadBytesMax = PREVIEW_BYTES_DEFAULT } = query;
  const request = { tenant: tenantIn(query), filter, payloadBytesMax };
  return context.messagePage(
    query,
    async scan => (await readDelayed(context, { ...scan, ...request })) ?? { items: [] },
  );
}

/**
 * One range has all delayed messages of a tenant, so any replica's response is complete. Returns undefined if no answering
 * node has any.
 */
async function readDelayed(
  context: RequestContext,
  scan: DelayedScan,
): Promise<Slice<DelayedView> | undefined> {
  return (await context.requestAll('delayed', scan)).find(slice => slice !== null);
}

export async function getDelayed(context: RequestContext, name: Query<'getDelayed'>): Promise<DelayedView> {
  return context.rightsOf(name).readable(await findDelayed(context, name));
}

async function findDelayed(context: RequestContext, name: Query<'getDelayed'>): Promise<DelayedView> {
  const tenant = tenantIn(name);
  const id = name.id.toUpperCase();
  const scan = { tenant, from: id, limit: 1, payloadBytesMax: Number.MAX_SAFE_INTEGER };
  const found = idOfText(id) === undefined ? undefined : (await readDelayed(context, scan))?.items[0];
  if (found?.id === id) return found;
  throw context.notFound(`tenant ${quote(tenant)} has no delayed message ${quote(name.id)}`);
}

export async function deleteDelayed(context: RequestContext, query: Query<'deleteDelayed'>): Promise<number> {
  const { id, filter } = query;
  const tenant = tenantIn(query);
  if (id !== undefined) return removeDelayed(context, tenant, [await findDelayed(context, { tenant, id })]);
  return deleteAll(delayedDeleter(context, { tenant, filter }));
}

function delayedDeleter(context: RequestContext, search: Pick<DelayedScan, 'tenant' | 'filter'>): Deleter {
  return async scan => {
    const slice = await readDelayed(context, { ...search, ...scan, payloadBytesMax: 0 });
    if (slice === undefined) {
      // A silent node may have the only replica. Without a filter a tenant is being deleted, which must go on anyway.
      if (search.filter === undefined || context.silent.length === 0) return { items: [] };
      throw context.notFound(`no ${scan.from === '' ? '' : 'further '}delayed message matches`);
    }
    return {
      ...slice,
      items: slice.items.slice(0, await removeDelayed(context, search.tenant, slice.items)),
    };
  };
}

async function removeDelayed(
  context: RequestContext,
  tenant: string,
  all: readonly DelayedView[],
): Promise<number> {
  if (all.length === 0) return 0;
  return unwrap(await context.requestAny('deleteDelayed', { tenant, ids: all.map(one => one.id) }));
}
