import { OP, STATUS, type Status } from '../../contract/contract.js';
import type { ConnectionStamp } from '../../contract/fence.js';
import { recipientOf } from '../../contract/inbox-push.js';
import { writeOwnership } from '../../contract/session-dict.js';
import type { Identity } from '../../plugin/plugin.js';
import type { DeduplicationIds } from '../message/deduplication-ids.js';
import type { Drops } from '../message/drops.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';

/** A longer gap between two ticks is a stall. */
const STALL_MS = 500;
/** The connections that the kernel has accepted during a stall are read within this many ticks. */
const BACKLOG_TICKS = 5;
/** A thread remembers this many stalls, because a will may be published long after its client's last packet was read. */
const STALLS_MAX = 64;

/** The monotonic times of the last tick before a stall, and of the tick by which the waiting input had been read. */
interface Stall {
  readonly fromMs: number;
  untilMs: number;
}

export interface FenceOptions {
  readonly router: Pick<Router, 'caller' | 'links'>;
  readonly drops: Drops;
  readonly wallMs: () => number;
  readonly monotonicMs: () => number;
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
    stamp: ConnectionStamp,
    proceed: (isSuperseded: boolean) => void,
  ): void {
    this.findNewer(tenant, clientId, stamp, isSuperseded => {
      if (isSuperseded) this.options.drops.count('superseded');
      proceed(isSuperseded);
    });
  }

  /** Finds out whether any node has a newer connection with a client id. */
  findNewer(
    tenant: string,
    clientId: string,
    { connectedMs }: ConnectionStamp,
    proceed: (isFound: boolean) => void,
  ): void {
    const { caller, links } = this.options.router;
    const onReply = (status: Status) => proceed(status === STATUS.GONE);
    const call = callback(onReply, () => proceed(false));
    writeOwnership(caller.begin(OP.DICT_CHECK, call), { tenant, clientId, connection: 0, connectedMs });
    caller.send(links.main);
  }
}

export function stampOf(
  { tenant, clientId }: Identity,
  connectedMs: number,
  ids: DeduplicationIds,
): ConnectionStamp {
  return { connectedMs, client: recipientOf(tenant, clientId), nonce: ids.next() & 0x3fff_ffff };
}
