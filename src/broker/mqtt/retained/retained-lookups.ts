import { ByteReader } from '../../../common/base/bytes.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { MessageHead } from '../../../common/contract/message.js';
import { isAtPartialMark, readPageCount, readPageEnd, writeLookup } from '../../../common/contract/retain.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import { Publication } from '../message/publication.js';
import { assertSameTenant, type Tenant } from '../message/tenant.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { Turns } from '../thread/turns.js';
import { FilterPage } from './filter-page.js';
import { intern } from './interned-bytes.js';

/** A page is large enough to keep a socket busy, and small enough to wait in memory. */
export const PAGE_BYTES = 256 * 1024; // @tiny 128 2048
/** One reply serves at most this many sessions, so that its turn stays short. */
const READERS_MAX = 64; // @tiny 1 2
/** Sessions share the bytes of a message, or of adjacent smaller messages, from this length on. */
const INTERNED_BYTES_MIN = 2048; // @tiny 128 512
/** These objects are used within one synchronous call only. */
const HEAD = new MessageHead();
const COPY = new ByteReader();

export interface Lookup {
  readonly filters: readonly string[];
  readonly messagesMax: number;
  readonly bytesMax?: number;
  readonly cursor: Buffer;
}

/** Returns whether each node has its own messages for a filter. Such filters share no lookup with others. */
export const isOfNode = (filter: string): boolean => filter.startsWith('$SYS/');

export interface PageReader {
  readonly tenant: Tenant;
  /** Takes the pages of the first filters, which it shares with other readers. There are none unless the status is OK. */
  onPage(status: Status, pages: readonly FilterPage[], isPartial: boolean): void;
  onLost(): void;
}

/**
 * Sends one tenant's lookups of retained messages. Lookups that find an equal one under way wait for its end, and are
 * then sent as one. They cannot use its reply, which may be older than their subscriptions.
 */
export class RetainedLookups {
  private readonly router: Router;
  private readonly turns: Turns;
  private readonly tenant: Tenant;
  /** The readers that wait, by the key of the lookup that is under way. */
  private readonly waiting = new Map<string, PageReader[]>();

  constructor({ router, turns, tenant }: Pick<QueueOwner, 'router' | 'turns' | 'tenant'>) {
    this.router = router;
    this.turns = turns;
    this.tenant = tenant;
  }

  request(lookup: Lookup, reader: PageReader): void {
    const key = `${lookup.messagesMax} ${lookup.bytesMax} ${lookup.cursor.toString('hex')} ${lookup.filters.join('\0')}`;
    const waiting = this.waiting.get(key);
    if (waiting === undefined) this.send(lookup, [reader], key);
    else if (waiting.push(reader) === READERS_MAX) this.send(lookup, waiting.splice(0), null);
  }

  /** Equal lookups wait for this one, unless `key` is null. */
  private send(lookup: Lookup, readers: readonly PageReader[], key: string | null): void {
    const { turns, router, tenant } = this;
    if (key !== null) this.waiting.set(key, []);
    const call = callback(
      (status, reply) => {
        const pages: FilterPage[] = [];
        if (status === STATUS.OK)
          for (let left = readPageCount(reply); left > 0; left--) pages.push(readFilterPage(reply));
        const isPartial = isAtPartialMark(reply);
        if (key !== null) this.sendWaiting(lookup, key);
        for (const reader of readers) {
          assertSameTenant(tenant, reader.tenant);
          reader.onPage(status, pages, isPartial);
        }
      },
      () => {
        if (key !== null) this.sendWaiting(lookup, key);
        for (const reader of readers) reader.onLost();
      },
    );
    const { filters, messagesMax, bytesMax = PAGE_BYTES, cursor } = lookup;
    const request = {
      tenant: tenant.name,
      nowMs: turns.clusterMs(),
      messagesMax,
      bytesMax,
      cursor,
    };
    writeLookup(router.caller.begin(OP.RETAIN_LOOKUP, call), request, filters);
    router.caller.send(tenant.retainStore);
  }

  private sendWaiting(lookup: Lookup, key: string): void {
    const readers = this.waiting.get(key)!;
    if (readers.length > 0) this.send(lookup, readers, key);
    else this.waiting.delete(key);
  }
}

/** Copies one filter's messages out of a reply, which lies in a ring. */
function readFilterPage(reply: ByteReader): FilterPage {
  const messages: Publication[] = [];
  reply.u8(); // Skips the filter's own status.
  let left = readPageCount(reply);
  let copiedEnd = reply.position;
  for (; left > 0; left--) {
    const start = reply.position;
    HEAD.read(reply);
    if (reply.position - start < INTERNED_BYTES_MIN) continue;
    copyMessages(reply, copiedEnd, start, messages);
    copyMessages(reply, start, (copiedEnd = reply.position), messages);
  }
  copyMessages(reply, copiedEnd, reply.position, messages);
  return new FilterPage(messages, readPageEnd(reply));
}

/** Adds the messages in the range [start, end) of the reply to `messages`. They share one buffer. */
function copyMessages(reply: ByteReader, start: number, end: number, messages: Publication[]): void {
  if (start === end) return;
  const source = reply.bytes.subarray(start, end);
  const bytes = source.length < INTERNED_BYTES_MIN ? duplicate(source) : intern(source);
  for (COPY.over(bytes); COPY.remaining > 0;) {
    HEAD.read(COPY);
    messages.push(Publication.within(bytes, HEAD));
  }
}
