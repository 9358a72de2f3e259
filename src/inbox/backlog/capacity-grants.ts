import { type ClusterView, statusOf } from '../../kv/balance/cluster-view.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import { CAPACITY_VERSION, POLICY_VERSION } from '../../kv/replicated/records.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { CapacityGrant } from '../format/queue-commands.js';
import { grantCommand, WHOLE_BUDGET } from '../format/queue-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import { type BacklogCapacity, diskBytesOf } from '../state/backlog-capacity.js';
import type { Sessions } from '../state/sessions.js';
import { Tally } from '../state/tallies.js';
import { BudgetDivider, BudgetMeter, exchangeUsage, type SharedUsageSlot } from './backlog-usage.js';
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
  monotonicMs(): number;
}

/** A figure is proposed or published anew when it is off by this share, so an idle store does neither. */
const TOLERANCE = 1 / 16;

function isOff(one: number, other: number): boolean {
  return Math.abs(one - other) > Math.max(one, other) * TOLERANCE;
}

export function capacityOf({ state }: Replica): BacklogCapacity {
  return (state!.coprocessor as InboxCoprocessor).meta.capacity;
}

/**
 * Measures the capacity that this node has for backlogs, and grants capacity to the ranges that this store leads. Queues may
 * take half of the space that would be free without them. The other half remains for snapshots, logs and all other data.
 */
export class CapacityGrants {
  /** The capacity that the store reports to the others. It is undefined until it has been measured. */
  publishedBytes: number | undefined;
  private readonly context: CapacityGrantsContext;
  private readonly meter = new BudgetMeter();
  private readonly divider = new BudgetDivider();
  private ownBytes = 0;
  /** The bytes of queues on this store's disk, when its ranges were last counted. */
  private diskBytes: number | undefined;
  /** The number of the node's replicas, which share its capacity. */
  private ranges = 1;
  private shares = WHOLE_BUDGET;
  private seenChargedBytes = 0;
  /** The grants whose successors were proposed within this second. */
  private readonly replaced = new Map<Replica, CapacityGrant>();

  constructor(context: CapacityGrantsContext) {
    this.context = context;
  }

  /** Returns the capacity on the fullest disk among a range's replicas. A lost store does not count. */
  capacityFor({ descriptor }: Replica): number {
    const view = this.context.clusterView?.();
    let capacityBytes = this.ownBytes;
    for (const { store } of descriptor!.members) {
      const status = view === undefined || store === this.context.store() ? undefined : statusOf(view, store);
      if (status?.alive) capacityBytes = Math.min(capacityBytes, status.capacityBytes ?? capacityBytes);
    }
    return capacityBytes;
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
    if (!memory.tallies.hasWork) this.diskBytes = this.measureQueues();
    if (this.diskBytes === undefined) return;
    this.measureNode(this.diskBytes);
    for (const replica of proposer.directory.replicas) if (this.mayGrant(replica)) this.grant(replica);
  }

  private measureQueues(): number {
    const { proposer, memory } = this.context;
    const held = new Tally();
    for (const { state } of proposer.directory.replicas)
      held.add((state!.coprocessor as InboxCoprocessor).tally.total);
    let diskBytes = diskBytesOf(held.messages, Math.max(0, held.bytes - memory.journal.bodies.savedBytes));
    for (const { messages, bytes } of memory.delayed.totals.values())
      diskBytes += diskBytesOf(messages, bytes);
    return diskBytes;
  }

  private measureNode(diskBytes: number): void {
    const { proposer, memory, limits, freeDiskBytes, sharedUsage, monotonicMs } = this.context;
    const own = {
      ...this.meter.measure(memory.backlogged),
      diskBytes,
      ranges: proposer.directory.replicas.length,
    };
    const usage = sharedUsage === undefined ? own : exchangeUsage(own, sharedUsage);
    this.ranges = usage.ranges;
    this.shares = this.divider.sharesOf(usage, limits.settings.connectedQueuesBytesMax ?? 0, monotonicMs());
    this.ownBytes = Math.max(0, Math.floor(((freeDiskBytes?.() ?? 0) - usage.diskBytes) / 2));
    if (this.publishedBytes === undefined || isOff(this.ownBytes, this.publishedBytes))
      this.publishedBytes = this.ownBytes;
  }

  /** A grant is a write. The nodes of a new cluster may each create a first range, and can discard only a pristine one. */
  private mayGrant({ isLeader, descriptor }: Replica): boolean {
    return isLeader && !descriptor!.pristine && descriptor!.version >= CAPACITY_VERSION;
  }

  private grant(replica: Replica): void {
    const { grant, chargedBytes, spentBytes, leftBytes } = capacityOf(replica);
    const capacityBytes = this.capacityFor(replica);
    const creditBytes = Math.ceil(capacityBytes / this.ranges);
    const shares = replica.descriptor!.version >= POLICY_VERSION ? this.shares : WHOLE_BUDGET;
    const isCreditOff = spentBytes * 4 > grant.creditBytes || grant.creditBytes > 1.5 * creditBytes;
    const areSharesOff =
      isOff(shares.readers, grant.shares.readers) || shares.stopsStalled !== grant.shares.stopsStalled;
    const isDue = isCreditOff || areSharesOff || isOff(capacityBytes, leftBytes);
    if (!isDue || this.replaced.get(replica) === grant) return;
    this.replaced.set(replica, grant);
    const next = { baseBytes: chargedBytes, capacityBytes, creditBytes, shares };
    this.context.proposer.submitIn(replica.heldBoundary!, grantCommand(replica.rangeId, next));
  }
}
