import { STATUS } from '../../../common/contract/contract.js';
import { BatchParts } from '../message/batch.js';
import type { DeduplicationIds } from '../message/deduplication-ids.js';
import type { Drops } from '../message/drops.js';
import { FAILURE } from '../message/failure.js';
import { GroupArrivals } from '../message/group-arrivals.js';
import { TARGET } from '../message/kind.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Subscription } from '../message/subscription.js';
import { assertSameTenant, type Tenant } from '../message/tenant.js';
import type { Topic } from '../message/topic.js';
import { STORE_LOSS } from '../peers/store-loss.js';
import type { StorePeers } from '../peers/thread-peers.js';
import type { Router } from '../routing/router.js';
import type { MemoryLedger } from '../thread/memory-ledger.js';
import { waitingTenantOf } from './ack-call.js';
import { deliver, deliverBatch } from './deliver.js';
import type { DropLog } from './drop-log.js';
import type { Egress } from './egress.js';
import { Forwarder } from './forwarder.js';
import { Inserts } from './inserts.js';
import { Qos0Inserts } from './qos0-inserts.js';
import { QueueGates } from './queue-gates.js';
import { Retains } from './retains.js';
import { SharedRouter } from './shared-router.js';
import { StatusWrites, type StatusWritesOptions } from './status-writes.js';
import { Taps } from './taps.js';
import { UnknownGroups } from './unknown-groups.js';

/** The part of a cluster through which a message leaves this thread. */
export interface ClusterOutput {
  readonly egress: Egress;
}

/** The part of status/statuses.ts that hears of dispatched messages. */
export interface StatusListener {
  /** Returns those of this thread's subscriptions that get a live message. */
  onLive(publication: Publication, subscriptions: readonly Subscription[]): readonly Subscription[];
  onRetainedWill(tenant: Tenant, topic: string): void;
  onPublished(status: Publication): void;
  onStoredLate(status: Publication): void;
}

/** Leaves the sessions that are far behind out of the delivery of conflated messages (delivery/conflation.ts). */
export interface ReceiverFilter {
  receiversOf(
    publication: Publication,
    all: readonly Subscription[],
    source: Source | null,
  ): readonly Subscription[];
}

/** Sees each message that was published on this thread, before its receivers do (archive/recorder.ts). */
export interface MessageRecorder {
  record(publication: Publication, source: Source): void;
}

export interface DispatcherOptions extends StatusWritesOptions {
  readonly router: Router;
  readonly drops: Drops;
  readonly dropLog: DropLog;
  readonly ledger: MemoryLedger;
  readonly deduplicationIds: DeduplicationIds;
  readonly clusterMs: () => number;
  readonly deviceTopics: readonly string[];
  /** Schedules the end of the turn. */
  readonly endTurn: () => void;
}

/** Hands a routed message to its target: sessions, shared groups, other threads and nodes, and the stores. */
export class Dispatcher {
  readonly router: Router;
  readonly drops: Drops;
  readonly dropLog: DropLog;
  readonly deduplicationIds: DeduplicationIds;
  readonly clusterMs: () => number;
  readonly taps = new Taps();
  readonly gates: QueueGates;
  readonly inserts: Inserts;
  readonly qos0Inserts: Qos0Inserts;
  readonly retains: Retains;
  readonly statusWrites: StatusWrites;
  readonly shared: SharedRouter;
  readonly groupArrivals = new GroupArrivals();
  readonly unknownGroups: UnknownGroups;
  /** Null on a standalone node. */
  cluster: ClusterOutput | null = null;
  /** Null unless the archive records some tenant. */
  recorder: MessageRecorder | null = null;
  /** Null unless a session is behind on conflated topics. */
  conflation: ReceiverFilter | null = null;
  /** It is set after construction, because it needs this dispatcher. */
  statuses!: StatusListener;
  private readonly forwarder: Forwarder;
  private readonly parts = new BatchParts();

  constructor({
    router,
    drops,
    dropLog,
    ledger,
    deduplicationIds,
    clusterMs,
    deviceTopics,
    ...thread
  }: DispatcherOptions) {
    this.router = router;
    this.drops = drops;
    this.dropLog = dropLog;
    this.deduplicationIds = deduplicationIds;
    this.clusterMs = clusterMs;
    this.gates = new QueueGates(router, this.taps);
    this.inserts = new Inserts(router, drops, dropLog, this.gates, thread);
    this.qos0Inserts = new Qos0Inserts(router, drops, dropLog, ledger.accounts.qos0_inserts);
    this.retains = new Retains(
      router,
      drops,
      clusterMs,
      status => this.statuses.onStoredLate(status),
      deviceTopics,
      thread,
    );
    this.statusWrites = new StatusWrites(this.retains, thread);
    this.shared = new SharedRouter(
      router,
      drops,
      this.inserts,
      this.qos0Inserts,
      clusterMs,
      () => this.cluster!.egress,
    );
    this.unknownGroups = new UnknownGroups(router, drops, (publication, source) =>
      publication.group === null ? this.toGroups(publication, source) : this.toGroup(publication, source),
    );
    this.forwarder = new Forwarder(router);
  }

  /** True if a message without a connection, such as a stored will, must name its publisher. */
  get needsOrigins(): boolean {
    return !this.taps.isEmpty || this.recorder !== null;
  }

  /**
   * Hands a message to its target, and counts the awaited replies in `waits`. The topic must be routed. `isBehind` says that
   * the insert of an earlier message of the source is deferred, so that this one must be deferred too.
   */
  dispatch(publication: Publication, source: Source, isBehind: boolean): void {
    switch (publication.target) {
      case TARGET.SUBSCRIBERS:
        return this.toSubscribers(publication, source, isBehind);
      case TARGET.GROUP:
      case TARGET.PROBE:
        return this.awaitsGroup(publication, source) ? undefined : this.toGroup(publication, source);
      case TARGET.DELAYED:
        return this.inserts.insertDelayed(publication, source, isBehind);
      case TARGET.RETAINED:
        return this.retain(publication, source);
    }
  }

  private toSubscribers(publication: Publication, source: Source, isBehind: boolean): void {
    const topic = publication.topic!;
    if (publication.isRemote) return this.toThisNode(publication, topic, source);
    const { hosts, spans } = topic.receivers;
    const { threadFilters } = this.router;
    if (this.recorder !== null) this.recorder.record(publication, source);
    if (!this.taps.isEmpty) this.toTaps(publication, source);
    const retainsNow = publication.retain && !publication.kind.isRetainedFirst;
    // The connection of a will may have been on another node.
    if (publication.retain && isRetainedWill(publication))
      this.statuses.onRetainedWill(topic.tenant, topic.name);
    if (retainsNow && threadFilters !== null) {
      // A thread that subscribes at this moment either finds the message in the store, or is found by the second look.
      this.retain(publication, source);
      if (publication.isMixed) threadFilters.widen(topic);
      else threadFilters.update(topic);
    }
    this.toThisNode(publication, topic, source);
    if (hosts.length > 0 && !topic.isLocal) this.cluster!.egress.forward(publication, source);
    const awaitsGroups = topic.mayHaveGroups && this.toGroupsWhenKnown(publication, source);
    if (retainsNow && threadFilters === null) this.retain(publication, source);
    if (topic.isUnstored) return;
    if (publication.retain && publication.stamp !== null) this.statuses.onPublished(publication);
    const isFenced = this.cluster !== null && isRetainedWill(publication);
    // A will whose retained store had no majority is queued when its source repeats it.
    if (publication.qos > 0 && !(isFenced && publication.status === STATUS.NO_QUORUM)) {
      assertSameTenant(publication.topic!.tenant, topic.tenant);
      this.inserts.insertAll(
        publication,
        source,
        spans,
        isBehind || awaitsRepliesFirst(publication, isFenced),
      );
    }
    if (spans !== null && publication.qos === 0 && topic.tenant.queuesQos0)
      this.qos0Inserts.insert(publication, source);
    if (publication.receivers === 0 && spans === null && !awaitsGroups && !topic.isReserved)
      this.drops.drop('no_receiver', publication, source);
  }

  private toThisNode(publication: Publication, topic: Topic, source: Source): void {
    // The other threads come first, because a local subscriber may take the received packet for itself.
    const { shards, liveShards } = topic.receivers;
    const peers = publication.qos === 0 ? shards : liveShards;
    publication.receivers += peers.length;
    if (peers.length > 0) this.forwarder.forward(publication, peers, source);
    this.toThisThread(publication, topic, source);
  }

  /** Delivers a message to the ordinary subscriptions of this thread. `source` is null if another thread has sent it. */
  toThisThread(publication: Publication, topic: Topic, source: Source | null): void {
    const { subscriptions, deniedReaders, deniedLiveReaders } = this.router.subscribers.of(topic);
    const { count, qos } = publication;
    publication.receivers += subscriptions.length + deniedReaders;
    publication.misses += deniedReaders;
    if (this.deduplicationIds.isRepeated(publication.deduplicationId)) return;
    if (deniedReaders > 0)
      this.drops.count('read_denied', count * (qos === 0 ? deniedReaders : deniedLiveReaders));
    let receivers = this.statuses.onLive(publication, subscriptions);
    if (this.conflation !== null && receivers === subscriptions)
      receivers = this.conflation.receiversOf(publication, subscriptions, source);
    if (count === 1) deliver(publication, receivers, source);
    else deliverBatch(publication, receivers, source, this.parts);
  }

  /**
   * Returns true if the groups get the message later. A QoS 2 message is inserted for all of them, and marked, in one
   * transaction. If it has to wait, so does that insert, which the chosen members then join.
   */
  private toGroupsWhenKnown(publication: Publication, source: Source): boolean {
    if (this.unknownGroups.holds(publication, source)) return true;
    const isMarked = publication.markAttachment !== 0;
    if (isMarked) this.inserts.gathering = publication;
    this.toGroups(publication, source);
    if (isMarked) this.inserts.gathering = null;
    return false;
  }

  /** Lets each group choose a member. */
  private toGroups(publication: Publication, source: Source): void {
    const topic = publication.topic!;
    const groups = this.taps.isEmpty ? topic.receivers.groups : this.taps.servedGroups(topic, source);
    for (const group of groups) {
      this.groupArrivals.add(topic.tenant.name, group, publication.count);
      this.shared.deliver(publication, group, source);
    }
  }

  /** Returns true if a message that a member has left waits until this node knows whether its group has other members. */
  private awaitsGroup(publication: Publication, source: Source): boolean {
    return !publication.isRemote && !publication.isOffered && this.unknownGroups.holds(publication, source);
  }

  private toGroup(publication: Publication, source: Source): void {
    const { groups } = publication.topic!.receivers;
    const group = groups.find(({ key }) => key === publication.group!.key);
    if (group !== undefined) this.shared.deliver(publication, group, source);
    else if (publication.isOffered) publication.refuse(FAILURE.NO_MEMBER);
  }

  /** Applies the matching taps to a message that was published on this thread, before it goes to any receiver. */
  private toTaps(publication: Publication, source: Source): void {
    const topic = publication.topic!;
    const { parts } = this;
    for (const { clientId, storesQos0, propertyOf, receive } of this.taps.of(topic)) {
      publication.origin ??= this.taps.encode(source.origin);
      if (clientId === source.clientId) continue;
      if (receive === undefined && !(storesQos0 && publication.qos === 0 && !topic.isReserved)) continue;
      for (let part = parts.first(publication); part !== null; part = parts.next())
        if (receive !== undefined) receive(part.compactCopy(), topic.tenant.name);
        else this.inserts.insertTapped(part, source, clientId, propertyOf?.(part.topic!, source));
      publication.receivers++;
    }
  }

  private retain(publication: Publication, source: Source): void {
    publication.retainedOrigin = source.retainedOrigin;
    if (!publication.kind.isWill) publication.stamp = source.stampFor(publication);
    if (publication.stamp === null) this.retains.set(publication, source);
    else this.statusWrites.retain(publication, source, this.cluster !== null && publication.kind.isWill);
  }

  /** Applies a new assignment of tenants to store threads. Pending calls to a tenant's previous store end in `onLost`. */
  onTenantsMoved(places: StorePeers): void {
    const { caller, stores } = this.router;
    for (const store of this.router.moveTenants(places)) {
      const hasMoved = (tenant: Tenant | undefined) =>
        tenant !== undefined && !stores.isOfTenant(store, tenant) && tenant.retainStore !== store;
      caller.giveUp(store, (_, call) => hasMoved(waitingTenantOf(call)), STORE_LOSS.MOVED);
    }
  }
}

/** Returns true for a retained will that a newer connection of its client may have superseded (contract/fence.ts). */
function isRetainedWill({ kind, stamp }: Publication): boolean {
  return stamp !== null && kind.isWill;
}

/**
 * Returns true if a message's insert must follow its other replies. A marked message is never published again, so it must
 * first be retained and reach the transient receivers. A will is queued only if the retained store finds it not superseded.
 */
function awaitsRepliesFirst(publication: Publication, isFenced: boolean): boolean {
  if (publication.waits === 0) return false;
  return publication.markAttachment !== 0 || (isFenced && !publication.kind.isRetainedFirst);
}
