import { OP, STATUS, type Status } from '../../contract/contract.js';
import type { ConnectionStamp } from '../../contract/fence.js';
import { recipientOf } from '../../contract/inbox-push.js';
import { SET_BY } from '../../contract/retain.js';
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
/** The memory of the wills that wait for a majority. Further ones are counted as dropped. */
const LATE_WILLS_BYTES_MAX = 64 * 1024 * 1024;
/** The approximate memory of the ended session that such a will keeps alive. */
const SESSION_BYTES = 2048;

export interface FenceOptions {
  readonly router: Pick<Router, 'caller' | 'links'>;
  readonly drops: Drops;
  readonly retains: Retains;
  readonly deduplicationIds: DeduplicationIds;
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
  private lateWillsBytes = 0;

  constructor(options: FenceOptions) {
    this.options = options;
  }

  tick(nowMs: number): void {
    if (this.backlogTicks > 0) this.backlogTicks--;
    this.noteStall(nowMs);
    this.tickedMs = nowMs;
  }

  private noteStall(nowMs: number): void {
    if (nowMs - this.tickedMs <= STALL_MS) return;
    this.stalledMs = this.tickedMs;
    this.backlogTicks = BACKLOG_TICKS;
  }

  // -- CONNECT -------------------------------------------------------------------------------------------------

  /** Returns for how long a CONNECT that is read now may have waited for this thread, or 0 if there was no stall. */
  unreadMs(): number {
    const nowMs = this.options.monotonicMs();
    this.noteStall(nowMs);
    return this.backlogTicks > 0 ? Math.ceil(nowMs - this.stalledMs) : 0;
  }

  stampOf({ tenant, clientId }: Identity, connectedMs: number): ConnectionStamp {
    const nonce = this.options.deduplicationIds.next() & 0x3fff_ffff;
    return { connectedMs, client: recipientOf(tenant, clientId), nonce };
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

  /** Retains the will of a clean session. Nobody else keeps it, so this thread repeats it until a majority answers. */
  retainWill(will: Publication, publisher: Source): void {
    const { drops, retains, atNextTick, isDraining } = this.options;
    let heldBytes = 0;
    const onReply = (status: Status): void => {
      this.lateWillsBytes -= heldBytes;
      if (status === STATUS.NO_QUORUM && !isDraining() && this.lateWillsBytes < LATE_WILLS_BYTES_MAX) {
        heldBytes = will.costBytes + SESSION_BYTES;
        this.lateWillsBytes += heldBytes;
        return atNextTick(() => retains.send(will, call, SET_BY.LATE_WILL));
      }
      if (status !== STATUS.OK) countRefusal(drops, status);
      if (status === STATUS.GONE) will.refuse(FAILURE.SUPERSEDED);
      publisher.settle(will);
    };
    const call = callback(onReply, () => onReply(STATUS.NO_QUORUM));
    will.waits++;
    retains.send(will, call, SET_BY.WILL);
  }
}
