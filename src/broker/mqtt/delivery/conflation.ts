/**
 * Conflation (`features.conflatedTopics`): while a clean session is behind, a newer message replaces the one of its topic
 * that waits for it at QoS 0.
 *
 * | the session | gets its conflated messages |
 * | --- | --- |
 * | has room in its `OutputWindow` | at once, like any other |
 * | has been behind for less than a second | all, in order, from `LatestMessages` |
 * | has been behind for longer | the latest of each topic, in rounds |
 *
 * After a few messages, a session that is behind is *parked*: the lists of receivers leave it out, so that further messages
 * cost nothing for it. Nothing is kept while no session is behind.
 */
import { CONFLATED } from '../../../common/base/metrics.js';
import { REASON } from '../../codec/codec.js';
import type { Io } from '../connection/connection-output.js';
import { deliver } from '../dispatch/deliver.js';
import type { Dispatcher, ReceiverFilter } from '../dispatch/dispatcher.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Subscriber } from '../message/subscriber.js';
import { Subscription } from '../message/subscription.js';
import type { Tenant } from '../message/tenant.js';
import { type Change, isConflated, LatestMessages, Position } from './latest-messages.js';
import type { QueueOwner } from './session-queue.js';

const TICKS_PER_SECOND = 10;
const TOO_FAR_BEHIND =
  'more conflated messages wait for this client than the node keeps; make it read faster, or narrow features.conflatedTopics';

/** A session with conflated topics (conflated-output.ts). */
export interface Viewer {
  readonly session: QueueOwner;
  /** Looks whether its window has room again. Returns false if it needs no further call. */
  poll(): boolean;
}

/**
 * The sessions that are behind on the same filters, and whose subscriptions have the same scope. Each reads all changes of its
 * group, which therefore keeps only those that one of them subscribes to.
 */
interface Group {
  readonly key: string;
  readonly latest: LatestMessages;
  readonly positions: Map<QueueOwner, Position>;
  readonly parked: Set<Subscriber>;
}

/** The groups of one tenant, by their keys. */
class TenantGroups extends Map<string, Group> {
  readonly ofSession = new Map<Subscriber, Group>();
  /** The receivers that stand for each list of subscriptions, for messages of QoS 0 and for the others. */
  readonly lists: WeakMap<readonly Subscription[], readonly Subscription[]>[] = [];

  onChanged(): void {
    this.lists.length = 0;
  }
}

export class Conflation implements ReceiverFilter {
  /** The viewers whose window is full. */
  readonly polled = new Set<Viewer>();
  /** The publisher of the message that is being delivered, or null if another thread has sent it. */
  source: Source | null = null;
  private readonly tenants = new Map<string, TenantGroups>();
  private readonly io: Io;
  private readonly dispatcher: Dispatcher;
  private ticks = 0;

  constructor(io: Io, dispatcher: Dispatcher) {
    this.io = io;
    this.dispatcher = dispatcher;
    io.ledger.accounts.conflation.free = (tenant, bytesMax) => this.free(tenant, bytesMax);
  }

  /** Keeps the messages on these filters for a session, beginning with the one that is being delivered. */
  join(session: QueueOwner, filters: readonly string[], scope: string, publication: Publication): Position {
    const groups = this.tenants.getOrInsertComputed(session.tenant.name, () => new TenantGroups());
    // No filter contains this character.
    const group = groups.getOrInsertComputed([scope, ...filters].join('\0'), key => ({
      key,
      latest: new LatestMessages(filters, this.onDiscarded),
      positions: new Map(),
      parked: new Set(),
    }));
    const position = new Position(group.latest, group.latest.record(publication).seq - 1);
    group.positions.set(session, position);
    groups.ofSession.set(session, group);
    groups.onChanged();
    this.dispatcher.conflation = this;
    return position;
  }

  park(session: QueueOwner): void {
    const groups = this.tenants.get(session.tenant.name)!;
    groups.ofSession.get(session)!.parked.add(session);
    groups.onChanged();
  }

  leave(session: QueueOwner): void {
    const groups = this.tenants.get(session.tenant.name)!;
    const { key, latest, positions, parked } = groups.ofSession.get(session)!;
    groups.ofSession.delete(session);
    positions.delete(session);
    if (parked.delete(session) || positions.size === 0) groups.onChanged();
    if (positions.size > 0) return;
    latest.removeUpTo(latest.seq);
    groups.delete(key);
    if (groups.size > 0) return;
    this.tenants.delete(session.tenant.name);
    this.recharge(session.tenant.name);
    if (this.tenants.size === 0) this.dispatcher.conflation = null;
  }

  /** A change that nothing has replaced is left over only if its subscription has ended. */
  private readonly onDiscarded = ({ isReplaced, waiting }: Change): void => {
    if (isReplaced) this.io.counters.values[CONFLATED]! += waiting;
    else this.io.drops.count('session_gone', waiting);
  };

  receiversOf(
    { topic, qos }: Publication,
    subscriptions: readonly Subscription[],
    source: Source | null,
  ): readonly Subscription[] {
    const groups = this.tenants.get(topic!.tenant.name);
    if (groups === undefined) return subscriptions;
    this.source = source;
    const lists = (groups.lists[qos === 0 ? 0 : 1] ??= new WeakMap());
    let receivers = lists.get(subscriptions);
    if (receivers !== undefined) return receivers;
    const standIns = new Map<Group, StandIn>();
    const served = subscriptions.filter(one => {
      const group = groups.ofSession.get(one.subscriber);
      if (group === undefined) return true;
      const standIn = standIns.getOrInsertComputed(
        group,
        () => new StandIn(this, topic!.tenant, group.latest),
      );
      const isParked = group.parked.has(one.subscriber) && (qos === 0 || one.qos === 0);
      if (isParked) standIn.parked.push(one);
      return !isParked;
    });
    receivers = Array.from(
      standIns.values(),
      standIn => new Subscription(standIn as Receiver as Subscriber, '', 0, null, null, null),
    ).concat(served);
    lists.set(subscriptions, receivers);
    return receivers;
  }

  tick(): void {
    for (const viewer of this.polled) if (!viewer.poll()) this.polled.delete(viewer);
    this.source = null;
    const isDue = ++this.ticks % TICKS_PER_SECOND === 0;
    for (const [tenant, groups] of this.tenants) {
      for (const group of groups.values()) {
        group.latest.tick();
        if (isDue) removePassed(group);
      }
      this.recharge(tenant);
    }
  }

  /** Returns the tenant's new charge. */
  private recharge(tenant: string): number {
    const memory = this.io.ledger.accounts.conflation;
    let bytes = 0;
    for (const { latest } of this.tenants.get(tenant)?.values() ?? []) bytes += latest.bytes;
    memory.charge(tenant, bytes - memory.chargeOf(tenant));
    return bytes;
  }

  private free(tenant: string, bytesMax: number): void {
    const groups = () => this.tenants.get(tenant)?.values() ?? [].values();
    for (const group of groups()) {
      removePassed(group);
      group.latest.discardReplaced();
    }
    while (this.recharge(tenant) > bytesMax)
      this.shrink(groups().reduce((one, other) => (other.latest.bytes > one.latest.bytes ? other : one)));
  }

  /** Disconnects the sessions that need the older half of a group's topics, because they could not end with the true state. */
  private shrink({ latest, positions }: Group): void {
    const seqs = Float64Array.from(latest.slots, slot => slot.latest.seq).sort();
    const middleSeq = seqs[seqs.length >> 1] ?? latest.seq;
    for (const [{ connection }, { passedSeq }] of positions) {
      if (passedSeq >= middleSeq || connection.openSocket === null) continue;
      this.io.clientLog.rejected(connection, { reasonCode: REASON.quotaExceeded }, TOO_FAR_BEHIND);
      connection.disconnect(REASON.quotaExceeded, TOO_FAR_BEHIND, 'keep-will');
    }
    latest.removeUpTo(middleSeq);
  }
}

/** Removes the changes that all sessions have passed. */
function removePassed({ latest, positions }: Group): void {
  let seq = latest.seq;
  for (const { passedSeq } of positions.values()) seq = Math.min(seq, passedSeq);
  latest.removeUpTo(seq);
}

/** The part of a subscriber that the delivery to ordinary subscriptions uses. */
type Receiver = Pick<Subscriber, 'tenant' | 'deliver' | 'deliverBatch'>;

/** Takes the place of a group's parked subscriptions in a list of receivers. */
class StandIn implements Receiver {
  readonly tenant: Tenant;
  readonly parked: Subscription[] = [];
  private readonly conflation: Conflation;
  private readonly latest: LatestMessages;

  constructor(conflation: Conflation, tenant: Tenant, latest: LatestMessages) {
    this.conflation = conflation;
    this.tenant = tenant;
    this.latest = latest;
  }

  deliver(publication: Publication): boolean {
    const { latest, parked } = this;
    const { source } = this.conflation;
    if (!isConflated(latest.filters, publication)) deliver(publication, parked, source);
    // A waiting message is outdated even if its session gets this one in another way.
    else if (parked.length > 0 || latest.latestOf(publication.topic!.name) !== undefined) {
      const change = latest.record(publication);
      change.waiting += parked.length;
      change.publisher = source?.clientId;
    }
    return true;
  }

  deliverBatch(batch: Publication): boolean {
    return this.parked.length === 0 && !batch.isMixed && !isConflated(this.latest.filters, batch);
  }
}
