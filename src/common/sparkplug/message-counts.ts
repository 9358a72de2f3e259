/**
 * A sink cannot tell from sequence numbers alone whether the messages that its queue has lost included a birth. The
 * publisher's thread has seen them all, so it counts them, and stores the counts with the sink's copy of each message.
 */

import { LRUCache } from 'lru-cache';
import type { Env } from '../base/env.js';
import { edgeNodeOf, isBirth, isSequenced, parseTopic } from './topics.js';

/**
 * The name of the user property that has the counts, as three numbers with spaces between them. A zero before
 * the third stands for `isDirect`.
 */
export const COUNTS_PROPERTY = 'shoalmq-sparkplug';

/**
 * The messages of one edge node on one connection, up to and including the present one. `isDirect` says that
 * the connection is the edge node's own, so that no birth can have been lost before it was counted.
 */
export type Counts = readonly [connection: number, births: number, messages: number, isDirect?: boolean];

interface Publisher {
  readonly id: number;
  /** Undefined once the connection has carried a second edge node, which reveals it as a bridge. */
  edgeNode: string | undefined;
}

const BYTES_MAX = 16 * 1024 * 1024;
const ENTRY_BYTES = 200;

export class MessageCounter {
  private readonly random: Env['random'];
  private readonly connections = new WeakMap<object, Publisher>();
  private readonly counts = new LRUCache<string, Counts>({
    maxSize: BYTES_MAX,
    sizeCalculation: (_, key) => ENTRY_BYTES + 2 * key.length,
  });
  private lastConnection = 0;

  constructor(random: Env['random']) {
    this.random = random;
  }

  /**
   * Counts a message for a sink, and returns the value of its property. Only an edge node's own messages have
   * one. `isLossless` is false if messages of the connection may have been lost before they came here.
   */
  count(sink: string, connection: object, topicName: string, isLossless = false): string | undefined {
    const topic = parseTopic(topicName);
    if (topic === undefined || !isSequenced(topic)) return undefined;
    const edgeNode = edgeNodeOf(topic);
    if (!this.connections.has(connection))
      this.connections.set(connection, { id: ++this.lastConnection, edgeNode });
    const publisher = this.connections.get(connection)!;
    if (publisher.edgeNode !== edgeNode) publisher.edgeNode = undefined;
    const key = `${sink}/${publisher.id}/${edgeNode}`;
    const [id, births, messages] = this.counts.get(key) ?? [this.random.u32(), 0, 0];
    const counts = [id, births + Number(isBirth(topic)), messages + 1] as const;
    this.counts.set(key, counts);
    const isDirect = isLossless && publisher.edgeNode !== undefined;
    return `${id} ${counts[1]} ${isDirect ? '0' : ''}${counts[2]}`;
  }

  /** Call it when messages may pass without being counted for a sink. Its counts then begin anew. */
  forget(sink: string): void {
    for (const key of [...this.counts.keys()]) if (key.startsWith(`${sink}/`)) this.counts.delete(key);
  }
}

export function parseCounts(text: string): Counts | undefined {
  const [, connection, births, messages] = /^(\d{1,10}) (\d{1,15}) (\d{1,15})$/.exec(text) ?? [];
  if (messages === undefined) return undefined;
  return [Number(connection), Number(births), Number(messages), messages.startsWith('0')];
}
