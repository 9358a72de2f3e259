import { assert } from '../../../common/base/assert.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { WILLS } from '../../../common/base/metrics.js';
import { WaitGroup } from '../../../common/base/wait-group.js';
import { STATUS } from '../../../common/contract/contract.js';
import { WILL } from '../../../common/contract/inbox.js';
import { type StopPlan, writeLeftWill } from '../../../common/contract/stop.js';
import { writeStoredWill } from '../../../common/contract/will.js';
import type { WillPolicy } from '../connection/connection.js';
import { InboxQueue } from '../delivery/inbox-queue.js';
import { STALL_MS } from '../dispatch/stalls.js';
import type { Publication } from '../message/publication.js';
import type { UnfinishedEnd } from '../session/closing.js';
import { repeatWillAfterOutage } from '../session/repeated-will.js';
import type { Session } from '../session/session.js';
import { detach } from '../subscriptions/attach.js';
import { delayOf, wrapIfDelayed } from '../tenants/delayed-publish.js';

/** A will is published, or has one of the fates WILL, which concern the inbox's copy. */
type Fate = number | 'publish';

const WILL_WRITER = new ByteWriter(256);

/** Removes the session of a closed connection from its shard, and releases the client id when that is complete. */
export function endSession(session: Session, willPolicy: WillPolicy): void {
  const { sessions, connection } = session;
  if (session.opened) sessions.count(session, -1);
  // The time of this moment orders the will among the messages of its topic.
  if (session.will?.retain) session.turns.readClock();
  const end = new SessionEnd(session, willPolicy);
  if (willPolicy !== 'drop-will') end.dateBackup();
  removeSession(session);
  // The will is judged at once, because a plugin may forget its client after the disconnection.
  decideWill(session, willPolicy, fate => end.beginInTurn(fate));
  if (!end.isComplete) sessions.closing.begin(connection.id).end = end;
}

/** Returns whether others would finish a session as a stop should, even if its connection only closes with the thread. */
export function isCoveredIfOpen(session: Session, willPolicy: WillPolicy, plan: StopPlan): boolean {
  const { will, queue } = session;
  // Such a filter may name a shared group, whose messages must move to other members.
  if (!queue.isStored)
    for (const filter of session.subscriptions.filters()) if (filter.startsWith('$')) return false;
  const end = new SessionEnd(session, willPolicy);
  const dropsWill =
    !queue.isStored && will?.retain === false && withholdsCleanWill(session, willPolicy) && !end.defersWill;
  return dropsWill ? session.sessions.cluster === null : end.isCoveredBy(plan);
}

/** Returns whether an unretained will without a stored session is not published now. No other node can keep that of a standalone node. */
export function withholdsCleanWill({ sessions }: Session, willPolicy: WillPolicy): boolean {
  return willPolicy === 'defer-any-will' ? sessions.cluster !== null : willPolicy !== 'keep-will';
}

/** Has the store of a standalone node keep the retained will of a new clean session, in case the node crashes. */
export function keepCleanWill(session: Session): void {
  const { sessions, dispatcher, tenant, queue, will } = session;
  if (!will?.retain || queue.isStored || sessions.cluster !== null) return;
  will.identify(dispatcher.deduplicationIds);
  will.keptBy = tenant.retainStore;
  dispatcher.retains.sendWill(will.keptBy, will.deduplicationId, null, frame =>
    writeCleanWill(frame, session, false),
  );
}

/**
 * The work that the broker owes for a closed connection: it publishes the will, detaches the stored session, and releases
 * the client id. Until it gets a slot, the work is only this object.
 */
class SessionEnd implements UnfinishedEnd {
  isComplete = false;
  private readonly session: Session;
  private hasBegun = false;
  /** True while the stores have not finished a will for which the end does not wait. */
  private hasUnstoredWill = false;
  /** Undefined while the authorizer judges the will. */
  private fate: Fate | undefined;
  /** The delay of the will and the expiry of the session count from this time. */
  private readonly closedMs: number;
  /** A retained will does not replace a message that is later than this. */
  private readonly dueMs: number;
  /** A will from before a pause has the time of the thread's last tick, and the thread may have run until its next one. */
  private readonly uncertaintyMs: number;
  private isWillPublishedElsewhere = false;
  readonly defersWill: boolean;

  constructor(session: Session, willPolicy: WillPolicy) {
    this.session = session;
    this.closedMs = session.turns.clusterMs();
    const unnoticedMs = session.will?.retain ? session.connection.unnoticedMs() : 0;
    this.dueMs = this.closedMs - unnoticedMs;
    this.uncertaintyMs = unnoticedMs > 0 ? STALL_MS : 0;
    this.defersWill =
      willPolicy === 'defer-any-will' &&
      session.will?.retain === false &&
      session.sessions.cluster !== null &&
      !session.hasAssignedId;
  }

  /** Tells the backup of a retained will when it has become due. In a stop, the node's announcement dates all of them. */
  dateBackup(): void {
    const { sessions, tenant, clientId, connection, will, queue } = this.session;
    if (sessions.cluster === null || !will?.retain || queue.isStored || sessions.closing.stopPlan !== null)
      return;
    const ownership = { tenant: tenant.name, clientId, connection: connection.id };
    sessions.cluster.willCheck.dateBackup(ownership, this.dueMs, this.uncertaintyMs);
  }

  beginInTurn(fate: Fate): void {
    const { sessions, io, tenant, connection, queue } = this.session;
    const { endings } = io.workLimits;
    this.fate = fate;
    const mustWait = endings.isReached && (fate === 'publish' ? !this.hasDelayedTopic : queue.isStored);
    if (mustWait && sessions.closing.postpone(connection.id, this)) endings.wait(tenant.name, this);
    else this.onSlot();
  }

  /** Such a will cannot wait: it needs a permit from the plugin, which may forget its client. */
  private get hasDelayedTopic(): boolean {
    const { sessions, tenant, will } = this.session;
    return delayOf(sessions.tenants, tenant.name, will!.topic) !== undefined;
  }

  get isWorthTime(): boolean {
    const { sessions, queue } = this.session;
    return sessions.cluster === null || queue.isStored;
  }

  get holdsMessages(): boolean {
    return this.session.storedQueue?.qos0Paths?.hasLateCopies === true;
  }

  isCoveredBy({ stores, cleanWills }: StopPlan): boolean {
    const { queue, will, connection, expirySeconds } = this.session;
    const discardsWill = will !== null && this.fate === WILL.DISCARD;
    if (queue instanceof InboxQueue) {
      // A DISCONNECT may have changed the expiry, and the next owner of an internal session needs its exact position.
      const isAsStored = expirySeconds > 0 && !connection.sentDisconnect && connection.policy.rules.hasLogin;
      return isAsStored && !discardsWill && stores.includes(queue.store);
    }
    if (will === null) return true;
    if (cleanWills === 'directory') return !discardsWill || this.defersWill;
    return cleanWills === 'file' && !discardsWill && !this.hasDelayedTopic;
  }

  writeWill(writer: ByteWriter): void {
    writeCleanWill(writer, this.session, this.fate === 'publish', this.closedMs);
  }

  onWillPublishedElsewhere(): void {
    this.isWillPublishedElsewhere = true;
  }

  onSlot(): void {
    const { session } = this;
    const fate = this.fate!;
    if (this.hasBegun || session.sessions.closing.leaves(session.connection.id, this)) return;
    this.hasBegun = true;
    const { sessions, tenant, clientId, stamp } = session;
    const ticket = session.io.workLimits.endings.begin();
    if (fate !== 'publish' || sessions.cluster === null) return this.carryOut(session, fate, ticket);
    sessions.cluster.willCheck.checkWill(tenant.name, clientId, stamp!, isSuperseded => {
      if (this.isWillPublishedElsewhere) repeatWillAfterOutage(session);
      this.carryOut(session, isSuperseded || this.isWillPublishedElsewhere ? WILL.DISCARD : fate, ticket);
    });
  }

  private carryOut(session: Session, fate: Fate, ticket: number): void {
    const { closedMs } = this;
    const all = new WaitGroup(() => {
      const { will, dispatcher } = session;
      this.isComplete = true;
      if (will?.keptBy !== undefined) dispatcher.statusWrites.deleteWill(will.keptBy, will.deduplicationId);
      this.releaseClientId();
    });
    const detached = all.add();
    const done = () => {
      session.io.workLimits.endings.end(ticket);
      detached();
    };
    const detachWith = (will: number) => session.queue.detach(will, session.expirySeconds, closedMs, done);
    if (fate === 'publish') this.publishWill(detachWith);
    else session.whenPublished(() => detachWith(fate));
    if (fate === WILL.DISCARD) reportDeparture(session);
    session.whenDelivered(all.add());
    all.close();
  }

  /** Publishes the will, and calls `proceed` with the fate of the inbox's copy when the end may go on. */
  private publishWill(proceed: (fate: number) => void): void {
    const { session } = this;
    const { cluster, closing } = session.sessions;
    const will = beginWill(session, this.closedMs, this.dueMs, this.uncertaintyMs);
    // The client's next connection needs no majority, so it waits for a fenced will only as for the other messages.
    // During a stop the end waits until the will is stored, so that the report counts it as left otherwise.
    if (cluster !== null && will.retain && !session.queue.isStored && closing.stopPlan === null) {
      this.hasUnstoredWill = true;
      session.publishWill(will, () => {
        this.hasUnstoredWill = false;
        if (this.isComplete) this.releaseClientId();
      });
      return proceed(WILL.DISCARD);
    }
    // The inbox keeps its copy until the will is delivered, because this node may die or find no quorum.
    session.publishWill(will, () => proceed(will.status === STATUS.NO_QUORUM ? WILL.KEEP : WILL.DISCARD));
  }

  /**
   * A release deletes the will's copy on another node, so the claim stays until the will is stored. A newer connection
   * can take the id meanwhile, because this thread answers its kick at once.
   */
  private releaseClientId(): void {
    const { sessions, tenant, clientId, connection } = this.session;
    const { defersWill } = this;
    if (this.hasUnstoredWill) sessions.closing.end(connection.id);
    else sessions.releaseClientId({ tenant: tenant.name, clientId, connection: connection.id, defersWill });
  }
}

/**
 * Removes a session's subscriptions. A transient session's unacknowledged messages go to the other members of their shared
 * groups, or are counted as dropped.
 */
function removeSession(session: Session): void {
  const { dispatcher, sessions, queue } = session;
  assert(!session.ended, 'a session ends once');
  session.ended = true;
  sessions.remove(session);
  session.published?.clear();
  sessions.queueMembers?.onEnded(session);
  sessions.statuses.onEnded(session);
  session.storedQueue?.qos0Paths?.leave(session.expirySeconds > 0 && !sessions.closing.isOutOfTime);
  for (const filter of session.subscriptions.filters()) detach(session, filter);
  queue.close();
  session.conflated?.leave();
  session.repair?.close();
  session.retainedFeed?.seen.release();
  dispatcher.gates.onEnded(session);
  session.outputOrder?.release();
  assert(session.subscriptions.size === 0, 'an ended session has no subscriptions');
  assert(session.queue.queuedCount === 0, 'an ended session holds none of the queue budget');
  queue.reportEnd(session.pendingCount > 0 && !session.supportsReasonCodes);
}

function decideWill(session: Session, willPolicy: WillPolicy, proceed: (fate: Fate) => void): void {
  const { sessions, will, queue, tenant, clientId } = session;
  if (will === null || willPolicy === 'drop-will') return proceed(WILL.DISCARD);
  const persists = queue.isStored && session.expirySeconds > 0;
  const isPutOff = willPolicy !== 'keep-will';
  if (persists && (will.delaySeconds > 0 || isPutOff) && sessions.willRights.mayWait(session, will))
    return proceed(isPutOff ? WILL.DEFER : WILL.KEEP);
  // Without a stored session a will is put off only in memory, so a retained will, whose effect lasts, is published now.
  if (!persists && !will.retain && withholdsCleanWill(session, willPolicy)) return proceed(WILL.DISCARD);
  sessions.willRights.judge(session, will, decision => {
    if (decision) return proceed('publish');
    // The store repeats its request until the authorizer has answered.
    if (decision === null && persists) return proceed(WILL.KEEP);
    sessions.willRights.countDropped(tenant.name, clientId, Buffer.from(will.topic));
    proceed(WILL.DISCARD);
  });
}

/** Counts the will as published, and returns the message to submit. */
function beginWill(session: Session, closedMs: number, dueMs: number, uncertaintyMs: number): Publication {
  const { turns, io, hooks, sessions, tenant, will } = session;
  io.counters.values[WILLS]! += 1;
  // A stop may begin at any time and leave this will to the next start, which must not queue it again.
  if (sessions.cluster === null && (will!.qos > 0 || tenant.queuesQos0))
    will!.identify(session.dispatcher.deduplicationIds);
  const publication = will!.toPublication(turns.clusterMs());
  hooks.monitor?.published(tenant.name, session.clientId, publication, 'will');
  wrapIfDelayed(sessions.tenants, tenant.name, publication, () =>
    sessions.willRights.originOf(session.connection, session.identity, will!),
  );
  if (publication.retain) {
    const silentMs = turns.monotonicMs() - session.connection.lastReceivedMs;
    publication.stamp = session.stampAt(turns.clusterMs() - silentMs, dueMs, uncertaintyMs);
    // The wait for a slot must not make the will newer than later statuses, nor use up its lifetime.
    if (publication.expirySeconds < 0) publication.publishedAtMs = closedMs;
  }
  return publication;
}

/** Ends a session whose will another node has published, because it took this node for dead. */
export function endAfterWill(session: Session): void {
  session.connection.declaredDead('drop-will');
  repeatWillAfterOutage(session);
}

/** Reports that a connection has ended without its will, behind its statuses, if the topic depends on that. */
function reportDeparture(session: Session): void {
  const { will, stamp, tenant, dispatcher } = session;
  if (!will?.retain || stamp === null) return;
  session.whenDispatched(() => {
    if (will.isWithStatus || dispatcher.retains.isDeviceTopic(will.topic))
      dispatcher.statusWrites.depart(tenant, will.topic, stamp);
  });
}

/** Appends the will of a clean session as a LeftWill. Only the will of a closed connection has a `dueMs`. */
export function writeCleanWill(
  writer: ByteWriter,
  session: Session,
  isAllowed: boolean,
  dueMs?: number,
): void {
  const { sessions, connection, identity, queue, will, stamp } = session;
  if (will === null || queue.isStored) return;
  const { tenant, clientId, user } = identity;
  // A will that has been allowed names no listener, so that no rules apply to it again.
  const origin = isAllowed
    ? { clientId, user, address: connection.socket.remoteAddress, listener: '', login: '' }
    : sessions.willRights.originOf(connection, identity, will);
  will.identify(session.dispatcher.deduplicationIds);
  writeStoredWill(WILL_WRITER.reset(), { ...will.toStored(), origin, stamp, dueMs });
  writeLeftWill(writer, `${tenant}\0${clientId}`, WILL_WRITER.view());
}
