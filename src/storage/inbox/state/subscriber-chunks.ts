import { partitionPoint } from '../../../common/base/search.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { compareKeys, copyOf, kindAt } from '../../kv/keys.js';
import { type Boundary, contains } from '../../kv/kv.js';
import { InboxKeys, KIND } from '../format/keys.js';
import type { Chunk } from '../format/message-commands.js';

/**
 * Matches the tail of a client id from its first code unit above U+D7FF. A chunk bound without this tail separates
 * client ids by code units exactly as it separates their keys by bytes, on which a DeliveredSet relies.
 */
const HIGH_REST = /[\ud800-\uffff].*/s;
const KEYS = new InboxKeys();
/** Decoding the edges of a span costs as much as building this many keys. */
const KEY_TESTS_MAX = 8; // @tiny 1 2

type ClientTest = (clientId: string) => boolean;

/** Returns a chunk bound at or just below a client id. */
export function boundOf(clientId: string): string {
  return clientId.replace(HIGH_REST, '');
}

/** Returns a chunk bound at or just below a range's boundary that lies among the clients of a tenant. */
export function boundAt(key: Uint8Array): string {
  return boundOf(readUtf8(key, kindAt(key) + 1));
}

/** Returns a test for the clients of a tenant whose keys lie in `span`. */
export function clientsIn(tenant: string, span: Boundary): ClientTest {
  let byId: ClientTest | undefined;
  let tests = 0;
  return clientId => {
    if (++tests === KEY_TESTS_MAX) byId = idsIn(tenant, span);
    return byId === undefined ? contains(span, KEYS.client(tenant, clientId)) : byId(clientId);
  };
}

/** Returns a test that compares client ids instead of keys, or undefined if that could give another result. */
function idsIn(tenant: string, span: Boundary): ClientTest | undefined {
  const all = KEYS.ofKind(tenant, KIND.CLIENTS);
  const idAt = (key: Uint8Array) => {
    const id = contains(all, key) ? readUtf8(key, all.start.length) : undefined;
    return id !== undefined && id === boundOf(id) ? id : undefined;
  };
  const from = compareKeys(span.start, all.start) <= 0 ? '' : idAt(span.start);
  const to = compareKeys(span.end, all.end) >= 0 ? null : idAt(span.end);
  if (from === undefined || to === undefined) return undefined;
  return clientId => clientId >= from && (to === null || clientId < to);
}

/** Returns the keys of a chunk's clients. Its open ends are those of `all`. */
export function keysOfChunk(tenant: string, { from, to }: Chunk, all: Boundary): Boundary {
  const start = from === '' ? all.start : copyOf(KEYS.client(tenant, from));
  return { start, end: to === '' ? all.end : copyOf(KEYS.client(tenant, to)) };
}

/**
 * Caches the subscriptions that match a topic, bucketed by client id. A message for very many sessions takes one log
 * entry per chunk (inbox/insert/chunked-fanout.ts), and matching all subscriptions again for each chunk would take as
 * long as storing the message.
 */
export class SubscriberChunks {
  private readonly bounds: readonly string[];
  private readonly sections: string[][];
  private readonly clientOf: (subscription: string) => string;

  /** `bounds` are ascending client ids that separate the buckets. They affect only speed. */
  constructor(bounds: readonly string[], clientOf: (subscription: string) => string) {
    this.bounds = bounds;
    this.clientOf = clientOf;
    this.sections = Array.from({ length: bounds.length + 1 }, () => []);
  }

  private placeOf(clientId: string): number {
    return partitionPoint(this.bounds, bound => bound <= clientId);
  }

  private sectionOf(subscription: string): string[] {
    return this.sections[this.placeOf(this.clientOf(subscription))]!;
  }

  add(subscription: string): void {
    this.sectionOf(subscription).push(subscription);
  }

  /** Removes a subscription, which must have been added before. */
  remove(subscription: string): void {
    const section = this.sectionOf(subscription);
    section.splice(section.indexOf(subscription), 1);
  }

  within({ from, to }: Chunk): string[] {
    const first = this.placeOf(from);
    const last = to === '' ? this.bounds.length : this.placeOf(to);
    const found: string[] = [];
    for (let place = first; place <= last; place++)
      for (const subscription of this.sections[place]!) {
        const clientId = this.clientOf(subscription);
        if (clientId >= from && (to === '' || clientId < to)) found.push(subscription);
      }
    return found;
  }
}
