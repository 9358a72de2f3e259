import { LONG_OFFLINE_MS } from '../../../common/contract/shortages.js';
import { type ClusterView, statusOf } from '../../kv/balance/cluster-view.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { CapacityGrant } from '../format/queue-commands.js';
import { grantCommand, WHOLE_BUDGET } from '../format/queue-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import { type BacklogCapacity, diskBytesOf } from '../state/backlog-capacity.js';
import type { RangeMeta } from '../state/range-meta.js';
import type { Sessions } from '../state/sessions.js';
import { Tally } from '../state/tallies.js';
import {
  type BacklogUsage,
  BudgetDivider,
  BudgetMeter,
  exchangeUsage,
  type SharedUsageSlot,
} from './backlog-usage.js';
import { DiskRoom } from './disk-room.js';
import { OfflineQuotas } from './offline-quotas.js';
import type { ProposalLimits } from './proposal-limits.js';

export interface CapacityGrantsContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly memory: Sessions;
  readonly limits: ProposalLimits;
  /** Returns the free space of the store's disk. Without a disk, backlogs have no capacity. */
  readonly freeDiskBytes?: (() => number) | undefined;
  /** It is omitted unless the node has further stores for the same sessions. */
  readonly sharedUsage?: SharedUsageSlot | undefined;
  readonly clusterView?: () => ClusterView | undefined;
  store(): number;
  nowMs(): number;
  monotonicMs(): number;
}

/** A figure is proposed or published anew when it is off by this share, so an idle store does neither. */
const TOLERANCE = 1 / 16;

type DiskUsage = Pick<BacklogUsage, 'diskBytes' | 'offlineBytes'>;

function isOff(one: number, other: number): boolean {
  return Math.abs(one - other) > Math.max(one, other) * TOLERANCE;
}

function isAnyOff(one: CapacityGrant['quotaLeftBytes'], other: CapacityGrant['quotaLeftBytes']): boolean {
  if ((one?.size ?? 0) !== (other?.size ?? 0)) return true;
  return [...(one ?? [])].some(([tenant, bytes]) => isOff(bytes, other!.get(tenant) ?? -1));
}

export function metaOf({ state }: Replica): RangeMeta {
  return (state!.coprocessor as InboxCoprocessor).meta;
}

export function capacityOf(replica: Replica): BacklogCapacity {
  return metaOf(replica).capacity;
}

/**
 * Measures the capacity that this node has for backlogs, and grants capacity to the ranges that this store leads. Queues may
 * take half of the space that would be free without them. The other half remains for snapshots, logs and all other data.
 */
export class CapacityGrants {
  /** The capacity that the store reports to the others. It is undefined until it has been measured. */
  publishedBytes: number | undefined;
  readonly offlineQuotas = new OfflineQuotas();
  private readonly context: CapacityGrantsContext;
  private readonly meter = new BudgetMeter();
  private readonly divider = new BudgetDivider();
  private ownBytes = 0;
  /** The space of this store's queues when its ranges were last counted, and that of all stores of the node. */
  private ofStore: DiskUsage | undefined;
  private ofNode: DiskUsage = { diskBytes: 0, offlineBytes: 0 };
  /** The number of the node's replicas, which share its capacity. */
  private ranges = 1;
  private shares = WHOLE_BUDGET;
  private seenChargedBytes = 0;
  /** The grants whose successors were proposed within this second. */
  private readonly replaced = new Map<Replica, CapacityGrant>();

  constructor(context: CapacityGrantsContext) {
    this.context = context;
  }

  /** The room on this node's disk. */
  get ownRoom(): DiskRoom {
    return new DiskRoom(this.ownBytes, this.ofNode.diskBytes, this.ofNode.offlineBytes);
  }

  /**
   * Returns the room on the fullest disk among a range's replicas. A lost store does not count. Other nodes report only
   * their capacity, and are assumed to hold the same queues.
   */
  roomFor({ descriptor }: Replica): DiskRoom {
    const view = this.context.clusterView?.();
    let capacityBytes = this.ownBytes;
    for (const { store } of descriptor!.members) {
      const status = view === undefined || store === this.context.store() ? undefined : statusOf(view, store);
      if (status?.alive) capacityBytes = Math.min(capacityBytes, status.capacityBytes ?? capacityBytes);
    }
    return new DiskRoom(capacityBytes, this.ofNode.diskBytes, this.ofNode.offlineBytes);
  }

  /** Follows growing backlogs, and serves new ranges. Call it ten times a second. */
  tick(): void {
    const { proposer, memory } = this.context;
    let chargedBytes = 0;
    let isAnyNew = false;
    for (const replica of proposer.directory.replicas) {
      const capacity = capacityOf(replica);
      chargedBytes += capacity.chargedBytes;
      isAnyNew ||= capacity.chargedBytes + capacity.grant.capacityBytes === 0 && this.mayGrant(replica);
    }
    const isGrowing = chargedBytes !== this.seenChargedBytes || memory.backlogged.size > 0;
    if (isGrowing || (isAnyNew && this.publishedBytes !== 0)) this.update();
    this.seenChargedBytes = chargedBytes;
  }

  second(): void {
    this.replaced.clear();
    this.update();
  }

  private update(): void {
    const { proposer, memory } = this.context;
    // The totals are wrong while a range is being counted.
    if (!memory.tallies.hasWork) this.ofStore = this.measureQueues();
    if (this.ofStore === undefined) return;
    this.measureNode(this.ofStore);
    for (const replica of proposer.directory.replicas) if (this.mayGrant(replica)) this.grant(replica);
  }

  private measureQueues(): DiskUsage {
    const { proposer, memory, nowMs } = this.context;
    const held = new Tally();
    const offline = { messages: 0, bytes: 0 };
    const untilMs = nowMs() - LONG_OFFLINE_MS;
    this.offlineQuotas.clear();
    for (const { state } of proposer.directory.replicas)
      for (const [tenant, tally] of (state!.coprocessor as InboxCoprocessor).tally.byTenant) {
        held.add(tally);
        const totals = tally.offline?.until(untilMs);
        if (totals === undefined) continue;
        offline.messages += totals.messages;
        offline.bytes += totals.bytes;
        this.offlineQuotas.add(tenant, totals.bytes);
      }
    const storedBytes = Math.max(0, held.bytes - memory.journal.bodies.savedBytes);
    let diskBytes = diskBytesOf(held.messages, storedBytes);
    for (const { messages, bytes } of memory.delayed.totals.values())
      diskBytes += diskBytesOf(messages, bytes);
    // The store does not know which queues share bodies, so all of them count as saving the same part.
    const offlineBytes = diskBytesOf(
      offline.messages,
      Math.ceil(storedBytes * (offline.bytes / Math.max(1, held.bytes))),
    );
    return { diskBytes, offlineBytes };
  }

  private measureNode(ofStore: DiskUsage): void {
    const { proposer, memory, limits, freeDiskBytes, sharedUsage, monotonicMs } = this.context;
    const own = {
      ...this.meter.measure(memory.backlogged),
      ...ofStore,
      ranges: proposer.directory.replicas.length,
    };
    const usage = sharedUsage === undefined ? own : exchangeUsage(own, sharedUsage);
    this.ranges = usage.ranges;
    this.ofNode = usage;
    this.shares = this.divider.sharesOf(usage, limits.settings.connectedQueuesBytesMax ?? 0, monotonicMs());
    this.ownBytes = Math.max(0, Math.floor(((freeDiskBytes?.() ?? 0) - usage.diskBytes) / 2));
    if (this.publishedBytes === undefined || isOff(this.ownBytes, this.publishedBytes))
      this.publishedBytes = this.ownBytes;
  }

  /** A grant is a write. The nodes of a new cluster may each create a first range, and can discard only an empty one. */
  private mayGrant(replica: Replica): boolean {
    return this.context.proposer.directory.leads(replica) && !replica.descriptor!.isEmpty;
  }

  private grant(replica: Replica): void {
    const { grant, chargedBytes, spentBytes, leftBytes, offlineLeftBytes } = capacityOf(replica);
    const room = this.roomFor(replica);
    const { capacityBytes } = room;
    const offlineBytes = Math.max(0, room.offlineLeftBytes);
    const { byTenant } = (replica.state!.coprocessor as InboxCoprocessor).tally;
    const quotaLeftBytes = this.offlineQuotas.tightAmong(byTenant);
    const isOfflineRoomOff =
      isOff(offlineBytes, offlineLeftBytes) || isAnyOff(quotaLeftBytes, grant.quotaLeftBytes);
    const creditBytes = Math.ceil(capacityBytes / this.ranges);
    const { shares } = this;
    const isCreditOff = spentBytes * 4 > grant.creditBytes || grant.creditBytes > 1.5 * creditBytes;
    const areSharesOff =
      isOff(shares.readers, grant.shares.readers) || shares.stopsStalled !== grant.shares.stopsStalled;
    const isDue = isCreditOff || areSharesOff || isOff(capacityBytes, leftBytes) || isOfflineRoomOff;
    if (!isDue || this.replaced.get(replica) === grant) return;
    this.replaced.set(replica, grant);
    const next = {
      baseBytes: chargedBytes,
      capacityBytes,
      creditBytes,
      shares,
      reservedBytes: capacityBytes - offlineBytes,
      quotaLeftBytes,
    };
    this.context.proposer.submitIn(replica.heldBoundary!, grantCommand(replica.rangeId, next));
  }
}
