import type { SessionRecord } from './session-record.js';

/** One pass over more queues than this would make a turn too long. */
const RANKED_QUEUES_MAX = 500_000;
/** The index catches up when this many sessions have changed, which bounds the time that it takes. */
const RESIZED_MAX = 32_768; // @tiny 1 4

/**
 * The lengths of a tenant's queues that are not empty, by which an operator finds the longest. The queue of a connected
 * client fills and empties with each message, so changes enter the index late, and once for each session.
 */
export class QueueLengths {
  private readonly lengths = new Map<string, number>();
  private resized: SessionRecord[] = [];

  of(clientId: string): number {
    this.catchUp();
    return this.lengths.get(clientId) ?? 0;
  }

  clientIds(): Iterable<string> {
    this.catchUp();
    return this.lengths.keys();
  }

  set(clientId: string, length: number): void {
    this.catchUp();
    this.enter(clientId, length);
  }

  /** Notes that a session's `queueMessages` has changed. */
  noteResized(session: SessionRecord): void {
    session.isResized = true;
    if (this.resized.push(session) === RESIZED_MAX) this.catchUp();
  }

  /** Enters the noted changes, and drops the references to their sessions. */
  catchUp(): void {
    if (this.resized.length === 0) return;
    for (const session of this.resized) {
      session.isResized = false;
      this.enter(session.clientId, session.queueMessages);
    }
    this.resized = [];
  }

  private enter(clientId: string, length: number): void {
    if (length === 0) this.lengths.delete(clientId);
    else this.lengths.set(clientId, length);
  }

  /** Returns the clients with the `count` longest queues of at least `min`, or undefined if there are too many. */
  longest(count: number, min: number): string[] | undefined {
    this.catchUp();
    if (this.lengths.size > RANKED_QUEUES_MAX) return undefined;
    const top: (readonly [clientId: string, length: number])[] = [];
    const trim = () => top.sort(([, one], [, other]) => other - one).splice(count);
    let shortest = min;
    this.lengths.forEach((length, clientId) => {
      if (length < shortest || top.push([clientId, length]) < 2 * count) return;
      trim();
      shortest = top[count - 1]![1] + 1;
    });
    trim();
    return top.map(([clientId]) => clientId);
  }
}
