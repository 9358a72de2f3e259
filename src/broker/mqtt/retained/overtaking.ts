/**
 * Finds the queued messages that a retained message at QoS 0 has overtaken. QoS 0 cannot wait for a session's queue, because
 * the client may never acknowledge, and because the thread does not know what is on its way through the store. The older
 * message must still be delivered, so its topic is owed afterwards (owed-topics.ts).
 *
 * A thread notes the times of the overtaking messages for all its sessions, in tables of a fixed size. These never miss a
 * topic, but may suspect a wrong one, which costs a lookup.
 */
import type { HashKeys } from '../../../common/topic/hash.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import type { Publication } from '../message/publication.js';
import { TopicTimes } from './topic-times.js';

const VALUE_CELLS = 2 ** 17; // @tiny 4 1024
const DELETION_CELLS = 2 ** 15;

export class Overtaking {
  private readonly values: TopicTimes;
  private readonly deletions: TopicTimes;
  /** The `arrival` of the message that was noted last, so that its further receivers cost nothing. */
  private lastArrival = 0;

  constructor(keys: HashKeys) {
    this.values = new TopicTimes(keys, VALUE_CELLS);
    this.deletions = new TopicTimes(keys, DELETION_CELLS);
  }

  /** Notes a retained message that a session gets or loses at QoS 0. */
  note(session: QueueOwner, publication: Publication): void {
    if (publication.qos > 0 || !mayHaveQueued(session)) return;
    session.connection.isOvertaken = true;
    if (publication.numberArrival() === this.lastArrival) return;
    const { topicBytes, publishedAtMs, payloadBytes, arrival } = publication;
    const key = this.values.keyOf(session.tenant.name, topicBytes);
    this.lastArrival = arrival;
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
    const key = this.values.keyOf(session.tenant.name, bytes, start, end);
    if (!this.values.reaches(key, sinceMs)) return 'none';
    return this.deletions.reaches(key, sinceMs) ? 'deletion' : 'value';
  }
}

function mayHaveQueued({ queue, subscriptions, mayHaveOrphans }: QueueOwner): boolean {
  if (queue.isStored) return subscriptions.qos0Count < subscriptions.size || mayHaveOrphans;
  return queue.queuedCount > 0;
}
