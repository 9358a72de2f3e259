/** Reads and deletes retained messages for an operator, with the requests that serve clients (contract/retain.ts). */

import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { MessageView, TopicLevel } from '../../../common/clients/clients.js';
import { viewOf } from '../../../common/clients/message-view.js';
import {
  type ChildrenScan,
  type Outcome,
  type RetainedScan,
  type RetainedSearch,
  SLICE_BYTES_MAX,
} from '../../../common/clients/requests.js';
import { SLICE_ITEMS_MAX, type Slice } from '../../../common/clients/scan.js';
import { OP } from '../../../common/contract/contract.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import {
  cursorAt,
  FOUND_WILL,
  LOOKUP,
  readPageCount,
  readPageEnd,
  writeClearUnlessLater,
  writeLookup,
  writeRetain,
} from '../../../common/contract/retain.js';
import type { Shard } from '../shard.js';
import { call, STORE_UNAVAILABLE } from './calls.js';

/** A level may have millions of topics below it, so the search for its siblings reads only this many at a time. */
const LOOKAHEAD = 8;
/** A time before this one, the year 2001, comes from a clock that was not set, so the age of its message is unknown. */
const KNOWN_TIME_MS_MIN = 978_307_200_000;

export async function readRetained(shard: Shard, scan: RetainedScan): Promise<Outcome<Slice<MessageView>>> {
  const value = await lookUp(shard, scan);
  return value === undefined ? STORE_UNAVAILABLE : { kind: 'ok', value };
}

function lookUp(shard: Shard, scan: RetainedScan): Promise<Slice<MessageView> | undefined> {
  const { tenant, filter, from, limit: messagesMax, payloadBytesMax } = scan;
  const nowMs = shard.turns.clusterMs();
  const request = { tenant, nowMs, messagesMax, bytesMax: SLICE_BYTES_MAX, cursor: Buffer.from(from) };
  const read = (body: ByteReader) => {
    body.u32(); // the number of filters, which is 1
    body.u8(); // the filter's status, which is OK like that of the whole reply
    const message = new Message();
    const view = (): MessageView => {
      const isWill = (body.bytes[body.position]! & FOUND_WILL) !== 0;
      return { ...viewOf(readMessage(body, message), payloadBytesMax, nowMs), ...(isWill && { isWill }) };
    };
    const items = Array.from({ length: readPageCount(body) }, view);
    return { items, next: readPageEnd(body)?.toString() };
  };
  return call(
    shard,
    shard.router.retainStoreOf(tenant),
    OP.RETAIN_LOOKUP,
    frame => {
      writeLookup(frame, request, [filter]);
      frame.u8(LOOKUP.MARKED_WILLS);
    },
    read,
  );
}

/** Examines one whole slice whatever the limit is, so that a page which lacks one message does not advance one by one. */
export async function searchRetained(
  shard: Shard,
  search: RetainedSearch,
): Promise<Outcome<Slice<MessageView>>> {
  const { publishedBeforeMs, limit } = search;
  const found = await lookUp(shard, { ...search, limit: SLICE_ITEMS_MAX });
  if (found === undefined) return STORE_UNAVAILABLE;
  const text = search.topicContains?.toLowerCase() ?? '';
  const isOldEnough = (atMs: number) =>
    publishedBeforeMs === undefined || (atMs >= KNOWN_TIME_MS_MIN && atMs < publishedBeforeMs);
  const items = found.items.filter(
    one => isOldEnough(one.publishedAtMs) && one.topic.toLowerCase().includes(text),
  );
  const next = items.length > limit ? cursorAt(items[limit]!.topic) : found.next;
  return { kind: 'ok', value: { items: items.slice(0, limit), next } };
}

/** Deletes one slice of the matching messages, and returns their topics. */
export async function deleteRetained(shard: Shard, scan: RetainedScan): Promise<Outcome<Slice<string>>> {
  const found = await lookUp(shard, scan);
  if (found === undefined) return STORE_UNAVAILABLE;
  return clearAll(shard, scan.tenant, found, (frame, tenant, { topic }) => {
    const empty = Object.assign(new Message(), {
      topic: Buffer.from(topic),
      retain: true,
      publishedAtMs: shard.turns.clusterMs(),
    });
    writeRetain(frame, tenant, empty);
  });
}

/** Like `deleteRetained`, but a topic keeps a message that has replaced the one that the search found. */
export async function deleteStaleRetained(
  shard: Shard,
  search: RetainedSearch,
): Promise<Outcome<Slice<string>>> {
  const found = await searchRetained(shard, search);
  return found.kind === 'ok' ? clearAll(shard, search.tenant, found.value, writeClearUnlessLater) : found;
}

async function clearAll(
  shard: Shard,
  tenant: string,
  { items, next }: Slice<MessageView>,
  writeClear: (frame: ByteWriter, tenant: string, message: MessageView) => void,
): Promise<Outcome<Slice<string>>> {
  const store = shard.router.retainStoreOf(tenant);
  const clear = (message: MessageView) =>
    call(
      shard,
      store,
      OP.RETAIN_SET,
      frame => writeClear(frame, tenant, message),
      () => true,
    );
  const isCleared = await Promise.all(items.map(clear));
  return isCleared.includes(undefined)
    ? STORE_UNAVAILABLE
    : { kind: 'ok', value: { items: items.map(({ topic }) => topic), next } };
}

/** Lists the levels below a parent. Once a level is known to have children, the search skips the rest of them. */
export async function readChildren(shard: Shard, scan: ChildrenScan): Promise<Outcome<Slice<TopicLevel>>> {
  const { parent, limit } = scan;
  const prefix = parent === undefined ? '' : `${parent}/`;
  const levels: TopicLevel[] = [];
  // No wildcard matches the broker's own levels, so they are looked up by name.
  if (parent === undefined && scan.from === '')
    for (const name of ['$SYS', '$sparkplug']) {
      const found = await lookUp(shard, { ...scan, filter: `${name}/#`, limit: 1 });
      if (found?.items.length) levels.push({ topic: name, name, hasChildren: true });
    }
  let bytes = 0;
  for (let from: string | undefined = scan.from; from !== undefined;) {
    const found: Slice<MessageView> | undefined = await lookUp(shard, {
      ...scan,
      filter: `${prefix}#`,
      from,
      limit: LOOKAHEAD,
    });
    if (found === undefined) return STORE_UNAVAILABLE;
    for (const message of found.items.filter(({ topic }) => topic !== parent)) {
      const [name = '', below] = message.topic.slice(prefix.length).split('/', 2);
      const topic = prefix + name;
      if (levels.at(-1)?.topic === topic) levels.push({ ...levels.pop()!, hasChildren: true });
      else if (levels.length >= limit || bytes >= SLICE_BYTES_MAX)
        return { kind: 'ok', value: { items: levels, next: cursorAt(topic) } };
      else {
        levels.push({
          topic,
          name,
          hasChildren: below !== undefined,
          message: below === undefined ? message : undefined,
        });
        bytes += JSON.stringify(levels.at(-1)).length;
      }
    }
    const last = found.items.length === 0 ? undefined : levels.at(-1);
    from =
      found.next !== undefined && last?.hasChildren === true ? cursorAt(`${last.topic}\x01`) : found.next;
  }
  return { kind: 'ok', value: { items: levels } };
}
