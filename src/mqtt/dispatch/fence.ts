import { OP, STATUS, type Status } from '../../contract/contract.js';
import type { ConnectionStamp } from '../../contract/fence.js';
import { recipientOf } from '../../contract/inbox-push.js';
import { writeOwnership } from '../../contract/session-dict.js';
import type { Identity } from '../../plugin/plugin.js';
import type { DeduplicationIds } from '../message/deduplication-ids.js';
import type { Drops } from '../message/drops.js';
import { FAILURE } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import { countRefusal } from './ack-call.js';
import type { Retains } from './retains.js';

/** A longer gap between two ticks is a stall. */
const STALL_MS = 500;
/** The connections that the kernel has accepted during a stall are read within this many ticks. */
const BACKLOG_TICKS = 5;
/** A thread remembers this many stalls, because a will may be published long after its client's last packet was read. */
const STALLS_MAX = 64;
/** A status that is refused within this time is repeated at the next tick, and otherwise at once. */
const REPEAT_MS_MIN = 100;
/** The memory of the statuses that wait for a majority. Further ones are counted as dropped. */
const REPEATED_BYTES_MAX = 64 * 1024 * 1024;
/** The approximate memory of the ended session that such a status keeps alive. */
const SESSION_BYTES = 2048;

/** The monotonic times of the last tick before a stall, and of the tick by which the waiting input had been read. */
interface Stall {
  readonly fromMs: number;
  untilMs: number;
}

export interface FenceOptions {
  readonly router: Pick<Router, 'caller' | 'links'>;
  readonly drops: Drops;
  readonly retains: Retains;
  readonly wallMs: () => number;
  readonly monotonicMs: () => number;
  readonly atNextTick: (run: () => void) => void;
  /** Returns true once the thread shuts down. */
  readonly isDraining: () => boolean;
}

/** An mqtt thread's part in the rule of contract/fence.ts. A node outside a cluster has none. */
export class Fence {
  private readonly options: FenceOptions;
  /** The monotonic times of the last tick, and of the last one before a stall. */
  private tickedMs = Number.POSITIVE_INFINITY;
  private stalledMs = 0;
  private backlogTicks = 0;
  /** The recent stalls, the oldest first. A stall that begins while input still waits extends the previous one. */
  private readonly stalls: Stall[] = [];
  private repeatedBytes = 0;
  /** The latest status of each publisher, and stored wills by their ids, while this thread may have to repeat them. */
  private readonly unstored = new Map<Source | number, Publication>();

  constructor(options: FenceOptions) {
    this.options = options;
  }

  tick(nowMs: number): void {
    if (this.backlogTicks > 0 && --this.backlogTicks === 0) this.stalls.at(-1)!.untilMs = nowMs;
    this.noteStall(nowMs);
    this.tickedMs = nowMs;
  }

  private noteStall(nowMs: number): void {
    if (nowMs - this.tickedMs <= STALL_MS) return;
    const { stalls } = this;
    if (this.backlogTicks === 0) stalls.push({ fromMs: this.tickedMs, untilMs: Number.POSITIVE_INFINITY });
    if (stalls.length > STALLS_MAX) stalls.shift();
    this.stalledMs = this.tickedMs;
    this.backlogTicks = BACKLOG_TICKS;
  }

  // -- Stalls --------------------------------------------------------------------------------------------------

  /** Returns for how long a CONNECT that is read now may have waited for this thread, or 0 if there was no stall. */
  unreadMs(): number {
    const nowMs = this.options.monotonicMs();
    this.noteStall(nowMs);
    return this.backlogTicks > 0 ? Math.ceil(nowMs - this.stalledMs) : 0;
  }

  /** Returns the earliest cluster time at which a packet may have arrived that was read at `readMs`. */
  sentAfterMs(readMs: number): number {
    const { monotonicMs, wallMs } = this.options;
    const nowMs = monotonicMs();
    this.noteStall(nowMs);
    const offsetMs = wallMs() - nowMs;
    const stall = this.stalls.find(({ untilMs }) => readMs <= untilMs + offsetMs);
    return stall === undefined ? readMs : Math.min(readMs, stall.fromMs + offsetMs);
  }

  // -- Wills ---------------------------------------------------------------------------------------------------

  /** Finds out whether a newer connection has superseded a will, and counts the will as dropped if so. */
  checkWill(
    tenant: string,
    clientId: string,
    { connectedMs }: ConnectionStamp,
    proceed: (isSuperseded: boolean) => void,
  ): void {
    const { caller, links } = this.options.router;
    const onReply = (status: Status) => {
      if (status === STATUS.GONE) this.options.drops.count('superseded');
      proceed(status === STATUS.GONE);
    };
    const call = callback(onReply, () => proceed(false));
    writeOwnership(caller.begin(OP.DICT_CHECK, call), { tenant, clientId, connection: 0, connectedMs });
    caller.send(links.main);
  }

  /**
   * Retains a status. Nobody else would repeat the will of a clean session or a QoS 0 message, so this thread does, until a
   * majority answers or the publisher has a later status.
   */
  retainStatus(publication: Publication, publisher: Source): void {
    const { drops, retains } = this.options;
    const { isWill } = publication.kind;
    this.unstored.delete(publisher);
    if (!isWill && publication.qos > 0) return retains.set(publication, publisher);
    const status = isWill ? publication : copyOf(publication);
    status.waits++;
    this.retainWithRetries(status, publisher, result => {
      if (result !== STATUS.OK) countRefusal(drops, result, publisher);
      if (result === STATUS.GONE) status.refuse(FAILURE.SUPERSEDED);
      if (isWill) publisher.settle(status);
      else if (result === STATUS.GONE) publisher.onSuperseded();
    });
  }

  /**
   * Keeps trying to retain a stored will that is delivered without a majority. Its store repeats it too, but as a new
   * message, which would replace the statuses that subscribers have received in the meantime.
   */
  retainDelivered(will: Publication): void {
    const { deduplicationId } = will;
    if (!this.unstored.has(deduplicationId)) this.retainWithRetries(will, deduplicationId, () => undefined);
  }

  private retainWithRetries(status: Publication, key: Source | number, done: (result: Status) => void): void {
    const { retains, atNextTick, isDraining, monotonicMs } = this.options;
    const isLatest = () => this.unstored.get(key) === status;
    let heldBytes = 0;
    let sentMs = 0;
    const send = (): void => {
      sentMs = monotonicMs();
      if (isLatest()) retains.send(status, call);
      else onReply(STATUS.UNAVAILABLE);
    };
    const onReply = (result: Status): void => {
      this.repeatedBytes -= heldBytes;
      if (result === STATUS.NO_QUORUM && !isDraining() && this.repeatedBytes < REPEATED_BYTES_MAX) {
        heldBytes = status.costBytes + SESSION_BYTES;
        this.repeatedBytes += heldBytes;
        // A new subscriber's lookup waits only for the writes that a store has, so a time-out must leave no gap.
        return monotonicMs() - sentMs >= REPEAT_MS_MIN ? send() : atNextTick(send);
      }
      if (isLatest()) this.unstored.delete(key);
      done(result);
    };
    const call = callback(onReply, () => onReply(STATUS.NO_QUORUM));
    this.unstored.set(key, status);
    send();
  }
}

/** The thread refills the object of a QoS 0 message as soon as it is dispatched. */
function copyOf(status: Publication): Publication {
  const copy = status.compactCopy().cloneForRepublish();
  copy.topic = status.topic;
  copy.stamp = status.stamp;
  return copy;
}

export function stampOf(
  { tenant, clientId }: Identity,
  connectedMs: number,
  ids: DeduplicationIds,
): ConnectionStamp {
  return { connectedMs, client: recipientOf(tenant, clientId), nonce: ids.next() & 0x3fff_ffff };
}
