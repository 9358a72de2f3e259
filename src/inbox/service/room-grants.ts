import { ByteWriter } from '../../base/bytes.js';
import { type ClusterView, statusOf } from '../../kv/balance/cluster-view.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import { ROOM_VERSION } from '../../kv/replicated/records.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { InboxCoprocessor } from '../inbox.js';
import { type BacklogRoom, diskBytesOf, type RoomGrant, writeGrant } from '../state/backlog-room.js';
import { INBOX_COMMAND } from '../state/commands.js';
import type { Sessions } from '../state/sessions.js';
import { Tally } from '../state/tallies.js';

export interface RoomGrantsContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly memory: Sessions;
  /** Returns the free space of the store's disk. Without a disk, backlogs have no room. */
  readonly freeDiskBytes?: (() => number) | undefined;
  readonly clusterView?: () => ClusterView | undefined;
  store(): number;
}

/** A figure is proposed or published anew when it is off by this share, so an idle store does neither. */
const TOLERANCE = 1 / 16;

function isOff(one: number, other: number): boolean {
  return Math.abs(one - other) > Math.max(one, other) * TOLERANCE;
}

export function roomOf({ state }: Replica): BacklogRoom {
  return (state!.coprocessor as InboxCoprocessor).meta.room;
}

/**
 * Measures the room that this store has for backlogs, and grants room to the ranges that it leads. Queues may take half
 * of the space that would be free without them. The other half remains for snapshots, logs and all other data.
 */
export class RoomGrants {
  /** The room that the store tells the others. It is undefined until it has been measured. */
  publishedBytes: number | undefined;
  private readonly context: RoomGrantsContext;
  private ownBytes = 0;
  private seenChargedBytes = 0;
  /** The grants whose successors were proposed within this second. */
  private readonly replaced = new Map<Replica, RoomGrant>();

  constructor(context: RoomGrantsContext) {
    this.context = context;
  }

  /** Returns the room on the fullest disk among a range's replicas. A lost store does not count. */
  roomFor({ descriptor }: Replica): number {
    const view = this.context.clusterView?.();
    let roomBytes = this.ownBytes;
    for (const { store } of descriptor!.members) {
      const status = view === undefined || store === this.context.store() ? undefined : statusOf(view, store);
      if (status?.alive) roomBytes = Math.min(roomBytes, status.roomBytes ?? roomBytes);
    }
    return roomBytes;
  }

  /** Follows growing backlogs, and serves new ranges. Call it ten times a second. */
  tick(): void {
    let chargedBytes = 0;
    let isAnyNew = false;
    for (const replica of this.context.proposer.directory.replicas) {
      const room = roomOf(replica);
      chargedBytes += room.chargedBytes;
      isAnyNew ||= room.chargedBytes + room.grant.roomBytes === 0 && this.mayGrant(replica);
    }
    if (chargedBytes !== this.seenChargedBytes || (isAnyNew && this.publishedBytes !== 0)) this.update();
    this.seenChargedBytes = chargedBytes;
  }

  second(): void {
    this.replaced.clear();
    this.update();
  }

  private update(): void {
    const { proposer, memory } = this.context;
    // The totals are wrong while a range is being counted.
    if (!memory.tallies.hasWork) this.measure();
    if (this.publishedBytes === undefined) return;
    for (const replica of proposer.directory.replicas) if (this.mayGrant(replica)) this.grant(replica);
  }

  private measure(): void {
    const { proposer, memory, freeDiskBytes } = this.context;
    const held = new Tally();
    for (const { state } of proposer.directory.replicas)
      held.add((state!.coprocessor as InboxCoprocessor).tally.total);
    const usedBytes = diskBytesOf(held.messages, Math.max(0, held.bytes - memory.journal.bodies.savedBytes));
    this.ownBytes = Math.max(0, Math.floor(((freeDiskBytes?.() ?? 0) - usedBytes) / 2));
    if (this.publishedBytes === undefined || isOff(this.ownBytes, this.publishedBytes))
      this.publishedBytes = this.ownBytes;
  }

  /** A grant is a write. The nodes of a new cluster may each create a first range, and can discard only a pristine one. */
  private mayGrant({ isLeader, descriptor }: Replica): boolean {
    return isLeader && !descriptor!.pristine && descriptor!.version >= ROOM_VERSION;
  }

  private grant(replica: Replica): void {
    const { proposer } = this.context;
    const { grant, chargedBytes, spentBytes, leftBytes } = roomOf(replica);
    const roomBytes = this.roomFor(replica);
    const creditBytes = Math.ceil(roomBytes / proposer.directory.replicas.length);
    const isCreditOff = spentBytes * 4 > grant.creditBytes || grant.creditBytes > 1.5 * creditBytes;
    if ((!isCreditOff && !isOff(roomBytes, leftBytes)) || this.replaced.get(replica) === grant) return;
    this.replaced.set(replica, grant);
    const command = new ByteWriter(64).u8(INBOX_COMMAND.ROOM).u53(replica.rangeId);
    writeGrant(command, { baseBytes: chargedBytes, roomBytes, creditBytes });
    proposer.submitIn(replica.heldBoundary!, command.view());
  }
}
