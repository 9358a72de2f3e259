/**
 * A sink cannot tell from sequence numbers alone whether the messages that its queue has lost included a birth. The
 * publisher's thread has seen them all, so it counts them, and stores the counts with the sink's copy of each message.
 */
import type { Env } from '../base/env.js';
import { BoundedMap } from './bounded-map.js';
import { edgeNodeOf, isBirth, isSequenced, parseTopic } from './topics.js';

/** The name of the user property that has the counts, as three numbers with spaces between them. */
export const COUNTS_PROPERTY = 'shoalmq-sparkplug';

/** The messages of one edge node on one connection, up to and including the present one. */
export type Counts = readonly [connection: number, births: number, messages: number];

const BYTES_MAX = 16 * 1024 * 1024;
const ENTRY_BYTES = 200;

export class MessageCounter {
  private readonly random: Env['random'];
  private readonly connections = new WeakMap<object, number>();
  private readonly counts = new BoundedMap<Counts>(BYTES_MAX);
  private lastConnection = 0;

  constructor(random: Env['random']) {
    this.random = random;
  }

  /** Counts a message for a sink, and returns the value of its property. Only an edge node's own messages have one. */
  count(sink: string, connection: object, topicName: string): string | undefined {
    const topic = parseTopic(topicName);
    if (topic === undefined || !isSequenced(topic)) return undefined;
    if (!this.connections.has(connection)) this.connections.set(connection, ++this.lastConnection);
    const key = `${this.connections.get(connection)}/${sink}/${edgeNodeOf(topic)}`;
    const [id, births, messages] = this.counts.get(key) ?? [this.random.u32(), 0, 0];
    const counts = [id, births + Number(isBirth(topic)), messages + 1] as const;
    this.counts.set(key, counts, ENTRY_BYTES);
    return counts.join(' ');
  }
}

export function parseCounts(text: string): Counts | undefined {
  const match = /^(\d{1,10}) (\d{1,15}) (\d{1,15})$/.exec(text);
  return match === null ? undefined : [Number(match[1]), Number(match[2]), Number(match[3])];
}
