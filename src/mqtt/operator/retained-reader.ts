/** Reads and deletes retained messages for an operator, with the requests that serve clients (contract/retain.ts). */

import type { ByteReader } from '../../base/bytes.js';
import type { MessageView, TopicLevel } from '../../clients/clients.js';
import { viewOf } from '../../clients/message-view.js';
import {
  type ChildrenScan,
  type Outcome,
  type RetainedScan,
  SLICE_BYTES_MAX,
} from '../../clients/requests.js';
import type { Slice } from '../../clients/scan.js';
import { OP } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import { cursorAt, readPageCount, readPageEnd, writeLookup, writeRetain } from '../../contract/retain.js';
import type { Shard } from '../shard.js';
import { call, STORE_UNAVAILABLE } from './calls.js';

/** A level may have millions of topics below it, so the search for its siblings reads only this many at a time. */
const LOOKAHEAD = 8;

export async function readRetained(shard: Shard, scan: RetainedScan): Promise<Outcome<Slice<MessageView>>> {
  const value = await lookUp(shard, scan);
  return value === undefined ? STORE_UNAVAILABLE : { kind: 'ok', value };
}

function lookUp(shard: Shard, scan: RetainedScan): Promise<Slice<MessageView> | undefined> {
  const { tenant, filter, from, limit: messagesMax, payloadBytesMax } = scan;
  const nowMs = shard.turns.wallMs();
  const request = { tenant, nowMs, messagesMax, bytesMax: SLICE_BYTES_MAX, cursor: Buffer.from(from) };
  const read = (body: ByteReader) => {
    body.u32(); // the number of filters, which is 1
    body.u8(); // the filter's status, which is OK like that of the whole reply
    const message = new Message();
    const view = () => viewOf(readMessage(body, message), payloadBytesMax, nowMs);
    const items = Array.from({ length: readPageCount(body) }, view);
    return { items, next: readPageEnd(body)?.toString() };
  };
  return call(
    shard,
    shard.router.retainStoreOf(tenant),
    OP.RETAIN_LOOKUP,
    frame => writeLookup(frame, request, [filter]),
    read,
  );
}

/** Deletes one slice of the matching messages, and returns their topics. */
export async function deleteRetained(shard: Shard, scan: RetainedScan): Promise<Outcome<Slice<string>>> {
  const found = await lookUp(shard, scan);
  if (found === undefined) return STORE_UNAVAILABLE;
  const topics = found.items.map(({ topic }) => topic);
  const store = shard.router.retainStoreOf(scan.tenant);
  const clear = (topic: string) => {
    const empty = Object.assign(new Message(), {
      topic: Buffer.from(topic),
      retain: true,
      publishedAtMs: shard.turns.wallMs(),
    });
    return call(
      shard,
      store,
      OP.RETAIN_SET,
      frame => writeRetain(frame, scan.tenant, empty),
      () => true,
    );
  };
  const isCleared = await Promise.all(topics.map(clear));
  return isCleared.includes(undefined)
    ? STORE_UNAVAILABLE
    : { kind: 'ok', value: { items: topics, next: found.next } };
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
  for (let from: string | undefined = scan.from; from !== undefined; ) {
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
