/**
 * Finds the queued messages that a retained message at QoS 0 has overtaken. QoS 0 cannot wait for a session's queue, because
 * the client may never acknowledge, and because the thread does not know what is on its way through the store. The older
 * message must still be delivered, so its topic is owed afterwards (owed-topics.ts).
 *
 * A thread notes the times of the overtaking messages for all its sessions, in tables of a fixed size. These never miss a
 * topic, but may suspect a wrong one, which costs a lookup.
 */
import { type HashKeys, hashBytes, mix } from '../../../common/topic/hash.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import type { Publication } from '../message/publication.js';

/** The sizes of the tables. With 10,000 topics that overtake a queued message, one in a hundred is suspected wrongly. */
const VALUE_CELLS = 2 ** 17; // @tiny 4 1024
const DELETION_CELLS = 2 ** 15;
const CELLS_PER_TOPIC = 3;

/** An upper bound of the latest time of each key. Each key raises several cells, and the lowest of them counts. */
class LatestTimes {
  private readonly size: number;
  private cells: Float64Array | null = null;

  /** `size` must be a power of two. */
  constructor(size: number) {
    this.size = size;
  }

  raise(key: number, timeMs: number): void {
    const cells = (this.cells ??= new Float64Array(this.size));
    for (let round = 0; round < CELLS_PER_TOPIC; round++) {
      const at = this.cellOf(key, round);
      if (cells[at]! < timeMs) cells[at] = timeMs;
    }
  }

  reaches(key: number, timeMs: number): boolean {
    const { cells } = this;
    if (cells === null) return false;
    for (let round = 0; round < CELLS_PER_TOPIC; round++)
      if (cells[this.cellOf(key, round)]! < timeMs) return false;
    return true;
  }

  private cellOf(key: number, round: number): number {
    return mix(key ^ Math.imul(round, 0x9e3779b9)) & (this.size - 1);
  }
}

export class Overtaking {
  private readonly values = new LatestTimes(VALUE_CELLS);
  private readonly deletions = new LatestTimes(DELETION_CELLS);
  private readonly keys: HashKeys;

  constructor(keys: HashKeys) {
    this.keys = keys;
  }

  /** Notes a retained message that a session gets or loses at QoS 0. */
  note(session: QueueOwner, { qos, topicBytes, publishedAtMs, payloadBytes }: Publication): void {
    if (qos > 0 || !mayHaveQueued(session)) return;
    const key = this.keyOf(session, topicBytes, 0, topicBytes.length);
    session.connection.isOvertaken = true;
    this.values.raise(key, publishedAtMs);
    if (payloadBytes === 0) this.deletions.raise(key, publishedAtMs);
  }

  /** Returns the kind of message that may have overtaken at `sinceMs` or later, on the topic at [start, end). */
  find(
    session: QueueOwner,
    bytes: Uint8Array,
    start: number,
    end: number,
    sinceMs: number,
  ): 'none' | 'value' | 'deletion' {
    const key = this.keyOf(session, bytes, start, end);
    if (!this.values.reaches(key, sinceMs)) return 'none';
    return this.deletions.reaches(key, sinceMs) ? 'deletion' : 'value';
  }

  private keyOf({ tenant: { name } }: QueueOwner, bytes: Uint8Array, start: number, end: number): number {
    let key = hashBytes(this.keys, bytes, start, end);
    for (let at = 0; at < name.length; at++) key = Math.imul(key, 31) ^ name.charCodeAt(at);
    return key;
  }
}

function mayHaveQueued({ queue, subscriptions, outputOrder, mayHaveOrphans }: QueueOwner): boolean {
  if (queue.isStored) return subscriptions.qos0Count < subscriptions.size || mayHaveOrphans;
  return queue.queuedCount > 0 || outputOrder?.held.isIdle === false;
}
