import { assert } from '../../../common/base/assert.js';
import { STATUS_CHECKS_SKIPPED } from '../../../common/base/metrics.js';
import type { Io } from '../connection/connection-output.js';
import type { OrderedSession } from '../retained/output-order.js';
import { boundNow } from './bounds.js';
import type { NotedTopics } from './topics.js';

/** The approximate memory of a watch, and of an ended session that it keeps alive. */
const WATCH_BYTES = 200;
const SESSION_BYTES = 2048;

export type StatusIo = Pick<Io, 'turns' | 'counters' | 'pressure'>;

export interface WatchedSession extends OrderedSession {
  /** Null unless a delivery to the session has yet to be compared with the store. */
  statusWatch: Watch | null;
  readonly isNodeStopping: boolean;
}

/** A message with RETAIN as it was sent. Sessions that get the same copy share the object. */
export interface Sent {
  /** The hash of the payload, or 'none' if a scan or a resend says that the session may have missed a message. */
  readonly hash: number | 'none';
  readonly publishedAtMs: number;
  readonly ids: readonly number[] | null;
  /** False if the message was looked up for a new subscription. */
  readonly isLive: boolean;
  /** True if the client may discard the message, because it is resent at QoS 2. */
  readonly mayBeDiscarded: boolean;
  readonly sentMs: number;
  readonly sentTick: number;
}

/** Stands for a session in its checks and candidates, which may outlast its connection. */
export class Watch {
  readonly session: WatchedSession;
  uses = 0;
  endedMs = 0;
  /** The time of the first message that was left in the queue when the connection ended. */
  unsentFromMs = Number.POSITIVE_INFINITY;

  constructor(session: WatchedSession) {
    this.session = session;
  }

  /** True if the client gets no further repeat. During a stop, a queued one would race with the wills that the stop makes due. */
  get isGone(): boolean {
    return this.session.ended && (this.session.storedQueue === null || this.session.isNodeStopping);
  }
}

/** Makes the watches of a thread's sessions, and bounds their memory with that of their checks and candidates. */
export class Watches {
  bytes = 0;
  private readonly io: StatusIo;
  private readonly topics: NotedTopics;
  private readonly bytesMax: number;

  constructor(io: StatusIo, topics: NotedTopics, bytesMax: number) {
    this.io = io;
    this.topics = topics;
    this.bytesMax = bytesMax;
  }

  /** Returns whether less than a share of the bound is used. Otherwise it counts a skipped check. */
  admits(share: number): boolean {
    const { pressure, counters } = this.io;
    if (this.bytes + this.topics.usedBytes <= share * boundNow(this.bytesMax, pressure)) return true;
    counters.values[STATUS_CHECKS_SKIPPED]! += 1;
    return false;
  }

  use(session: WatchedSession): Watch {
    const watch = session.statusWatch ?? this.open(session);
    watch.uses++;
    return watch;
  }

  private open(session: WatchedSession): Watch {
    assert(!session.ended, 'a watch begins while its session is connected');
    this.bytes += WATCH_BYTES;
    return (session.statusWatch = new Watch(session));
  }

  release(watch: Watch): void {
    if (--watch.uses > 0) return;
    watch.session.statusWatch = null;
    this.bytes -= WATCH_BYTES + (watch.session.ended ? SESSION_BYTES : 0);
    assert(watch.uses === 0 && this.bytes >= 0, 'each use of a watch ends once');
  }

  onEnded({ statusWatch, storedQueue }: WatchedSession): void {
    if (statusWatch === null) return;
    this.bytes += SESSION_BYTES;
    if (storedQueue === null) return;
    statusWatch.endedMs = this.io.turns.clusterMs();
    statusWatch.unsentFromMs =
      storedQueue.nextPublishedAtMs ?? (storedQueue.hasResumed ? Number.POSITIVE_INFINITY : 0);
  }
}
