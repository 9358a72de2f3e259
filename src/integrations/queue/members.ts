import type { SubscriptionRequest } from '../../broker/codec/codec.js';
import { sentLength } from '../../broker/mqtt/connection/sender.js';
import type { Publication } from '../../broker/mqtt/message/publication.js';
import type { Subscription } from '../../broker/mqtt/message/subscription.js';
import type { Tenant } from '../../broker/mqtt/message/tenant.js';
import { mayReceive } from '../../broker/mqtt/policy/read-rights.js';
import { stateOfTenant } from '../../broker/mqtt/retained/tenant-state.js';
import type { QueueMembers } from '../../broker/mqtt/session/queue-members.js';
import { type Session, sessionOf } from '../../broker/mqtt/session/session.js';
import type { Shard } from '../../broker/mqtt/shard.js';
import { drop } from '../../broker/mqtt/subscriptions/attach.js';
import {
  isForQueue,
  queueFilterOf,
  queueOfGroup,
  type SharedFilter,
} from '../../broker/mqtt/subscriptions/queue-subscriptions.js';
import { recheckRights } from '../../broker/mqtt/subscriptions/recheck.js';
import { restrictJobs } from '../../broker/mqtt/subscriptions/restrict.js';
import { subscribeFor } from '../../broker/mqtt/subscriptions/subscribe.js';
import type { Env } from '../../common/base/env.js';
import {
  type MemberReport,
  OUTCOME,
  type Outcome,
  QUEUE_FRAME,
  QUEUE_ID_PREFIX,
  type QueueName,
} from '../../common/contract/queues.js';
import { randomStart, STATUS_EACH_MS } from './queue.js';

/** A connected session's subscription to the shared group of a queue. */
interface Member {
  readonly id: number;
  readonly queue: QueueName;
  readonly session: Session;
  /** The filter as it was subscribed, and without its prefix. */
  readonly text: string;
  readonly filter: string;
  /** The filter that the queue had when the member's rights were checked. */
  queueFilter?: string | undefined;
  unacknowledged: number;
  /** The token of the last job that has arrived, or 0. */
  lastToken: number;
  /** The token of the last job that was given back unsent, or 0. */
  unsentToken: number;
  /** True from a BUSY outcome until the connection has capacity again. */
  isBusy: boolean;
}

/** The members and jobs of one session. */
interface Worker {
  readonly members: Map<string, Member>;
  readonly sent: Map<number, { readonly member: Member; readonly token: number }>;
}

/** The length of the property Message Expiry Interval. */
const EXPIRY_BYTES = 5;
const PACKET_IDS = 65_535;

/**
 * The members of queues on one mqtt thread. A job goes straight to a member's connection, at QoS 1 at most, also if the
 * session is persistent. A member that has unsubscribed stays until it has acknowledged its jobs.
 */
export class Members implements QueueMembers {
  private readonly shard: Shard;
  private readonly report: (queue: QueueName, member: number, report: MemberReport) => void;
  private readonly byId = new Map<number, Member>();
  private readonly workers = new Map<Session, Worker>();
  /** The client ids of the queues for which a session's SUBSCRIBE waits behind its messages. */
  private readonly joining = new Map<Session, string[]>();
  private readonly busy = new Set<Member>();
  private readonly random: Env['random'];
  private lastId: number;
  private jobsSent: number;
  private readonly drawId = () => this.jobsSent++;
  private statusDueMs = 0;

  constructor(shard: Shard, env: Pick<Env, 'random'>, report: Members['report']) {
    this.shard = shard;
    this.report = report;
    this.random = env.random;
    this.lastId = randomStart(env);
    this.jobsSent = env.random.u32();
  }

  /** Follows a change of the queues, or of their runners. */
  onQueuesChanged(): void {
    for (const member of this.byId.values()) {
      const { session, queue } = member;
      if (queueFilterOf(session, queue.name) === undefined) this.remove(member);
      // Only the member of a queue may have a shared subscription that it cannot read as a whole.
      if (session.readAcl?.extentOf(member.text) === 'some') recheckRights(session);
    }
    for (const tenant of [...this.shard.router.allTenants])
      if (this.shard.sessions.queues?.has(tenant.name)) this.findMembers(tenant);
  }

  private findMembers(tenant: Tenant): void {
    const { name, groups } = tenant;
    for (const one of [...groups.values()].flatMap(({ members }) => [...members])) {
      const session = sessionOf(one);
      const member = this.workers.get(session)?.members.get(one.filter);
      // A change of another queue must not ask the sources of rights about every worker again.
      if (member !== undefined && member.queueFilter === queueFilterOf(session, member.queue.name))
        this.reportStatus(member);
      else this.onSubscribed(one);
    }
    if (!stateOfTenant(tenant).hadQueueFilter) return;
    for (const session of [...this.shard.sessions.from({ tenant: name, clientId: '' })])
      if (session.tenant.name === name) this.renewEarlySubscriptions(session);
  }

  /** A subscription to `$queue/NAME` from before the queue existed is an ordinary one, and is made again. */
  private renewEarlySubscriptions(session: Session): void {
    for (const { filter, qos, retainAsPublished, ids } of session.subscriptions.where(one =>
      isForQueue(one.filter),
    )) {
      if (queueFilterOf(session, filter.split('/')[1]!) === undefined) continue;
      drop(session, filter);
      subscribeFor(session, [{ filter, qos, retainAsPublished }], ids?.[0] ?? 0, () => undefined);
    }
  }

  onConnected(session: Session): void {
    if (session.subscriptions.size === 0 || !this.shard.sessions.queues?.has(session.tenant.name)) return;
    for (const one of session.subscriptions.where(({ group }) => group !== null)) this.onSubscribed(one);
    this.renewEarlySubscriptions(session);
  }

  /** A worker that has reconnected sends its follow-up jobs again before it subscribes, and they must not keep it out. */
  onSubscribing(session: Session, requests: readonly SubscriptionRequest[]): void {
    if (session.pendingCount === 0) return;
    const names = requests.flatMap(({ filter }) => /^\$(?:share|queue)\/([^/]+)/.exec(filter)?.[1] ?? []);
    const queues = names.filter(name => queueFilterOf(session, name) !== undefined);
    if (queues.length === 0) return;
    const clientIds = [...(this.joining.get(session) ?? []), ...queues.map(name => QUEUE_ID_PREFIX + name)];
    this.joining.set(session, clientIds);
    session.dispatcher.gates.onJoined(session);
    session.whenDispatched(() => this.joining.get(session) === clientIds && this.joining.delete(session));
  }

  /** A subscription may be older than its queue, or come from a stored session, so its rights are checked here too. */
  onSubscribed(subscription: Subscription): void {
    const session = sessionOf(subscription);
    const { group } = subscription;
    const isOfQueue = () => group !== null && queueOfGroup(session, group) !== undefined;
    if (isOfQueue())
      restrictJobs(
        session,
        subscription,
        () => isOfQueue() && this.join(session, subscription.filter, group!),
      );
  }

  private join(session: Session, text: string, group: SharedFilter): void {
    const worker = this.workers.get(session) ?? this.addWorker(session);
    let member = worker.members.get(text);
    if (member === undefined) {
      const queue = { tenant: session.tenant.name, name: group.group };
      const id = ++this.lastId;
      member = {
        id,
        queue,
        session,
        text,
        filter: group.filter,
        unacknowledged: 0,
        lastToken: 0,
        unsentToken: 0,
        isBusy: false,
      };
      worker.members.set(text, member);
      this.byId.set(id, member);
    }
    member.queueFilter = queueFilterOf(session, group.group);
    this.reportStatus(member);
    session.dispatcher.gates.onJoined(session);
  }

  isMember(session: Session, clientId: string): boolean {
    for (const { queue } of this.workers.get(session)?.members.values() ?? [])
      if (clientId === QUEUE_ID_PREFIX + queue.name) return true;
    return this.joining.get(session)?.includes(clientId) === true;
  }

  jobsOf(subscription: Subscription): number | undefined {
    return this.workers.get(sessionOf(subscription))?.members.get(subscription.filter)?.unacknowledged;
  }

  private addWorker(session: Session): Worker {
    const worker: Worker = { members: new Map(), sent: new Map() };
    this.workers.set(session, worker);
    // Some libraries acknowledge a job of their last connection on the next one, where its id must not be in use.
    session.queue.lastPacketId = this.random.u32() % PACKET_IDS;
    return worker;
  }

  onUnsubscribed(subscription: Subscription): void {
    const session = sessionOf(subscription);
    const member = this.workers.get(session)?.members.get(subscription.filter);
    if (member !== undefined) this.reportStatus(member);
  }

  onEnded(session: Session): void {
    const worker = this.workers.get(session);
    if (worker === undefined) return;
    // The jobs go to other members, so they must not count as dropped with the session.
    for (const packetId of worker.sent.keys()) session.queue.release(packetId);
    // No job has killed a worker that sends DISCONNECT. It may have given up the first, which MQTT 3 cannot refuse otherwise.
    if (session.connection.sentDisconnect)
      for (const { member, token } of [...worker.sent.values()].slice(1))
        this.reportOutcome(member, token, OUTCOME.BUSY, 0);
    for (const member of worker.members.values()) this.remove(member);
    this.workers.delete(session);
  }

  onPuback(session: Session, packetId: number, reasonCode: number): boolean {
    const worker = this.workers.get(session);
    const sent = worker?.sent.get(packetId);
    if (sent === undefined) return false;
    const { member, token } = sent;
    worker!.sent.delete(packetId);
    member.unacknowledged--;
    session.queue.release(packetId);
    session.queue.resume();
    this.reportOutcome(member, token, reasonCode < 0x80 ? OUTCOME.ACKNOWLEDGED : OUTCOME.REFUSED, reasonCode);
    this.resumeIfReady(member);
    return true;
  }

  /** `follows` is the token of a job that this one must not overtake, or 0. */
  onJob(queue: QueueName, id: number, token: number, job: Publication, follows: number): void {
    const member = this.find(queue, id);
    // The runner takes the job back when it hears that the member has left.
    if (member === undefined) return;
    // The tokens of another runner may be lower.
    if (token < member.lastToken) member.unsentToken = 0;
    member.lastToken = token;
    const mayOvertake = follows > 0 && follows <= member.unsentToken;
    const outcome = mayOvertake ? OUTCOME.BUSY : this.send(member, token, job);
    if (outcome === OUTCOME.BUSY || outcome === OUTCOME.UNFIT) member.unsentToken = token;
    if (outcome === OUTCOME.BUSY) {
      member.isBusy = true;
      this.busy.add(member);
    }
    if (outcome !== undefined) this.reportOutcome(member, token, outcome, 0);
  }

  /** The program that embeds the broker could not reconnect, so its keys wait for its callbacks. */
  onDismissed(queue: QueueName, id: number): void {
    const connection = this.find(queue, id)?.session.connection;
    if (connection?.isInternal === false)
      connection.kick(
        `a job of the ordered queue ${queue.name} was not acknowledged within ackTimeoutSeconds`,
      );
  }

  private find({ tenant, name }: QueueName, id: number): Member | undefined {
    const member = this.byId.get(id);
    return member?.queue.tenant === tenant && member.queue.name === name ? member : undefined;
  }

  /** Call it ten times a second. */
  tick(): void {
    for (const member of this.busy) this.resumeIfReady(member);
    if (this.shard.turns.monotonicMs() < this.statusDueMs) return;
    this.statusDueMs = this.shard.turns.monotonicMs() + STATUS_EACH_MS;
    for (const member of this.byId.values()) {
      const { session, text, unacknowledged } = member;
      if (unacknowledged === 0 && session.subscriptions.get(text) === undefined) this.remove(member);
      else this.reportStatus(member);
    }
  }

  /** Returns the outcome, or undefined if that depends on the client's PUBACK. */
  private send(member: Member, token: number, job: Publication): Outcome | undefined {
    const { session } = member;
    const subscription = session.subscriptions.get(member.text);
    if (subscription === undefined || !canWork(session, subscription.qos)) return OUTCOME.BUSY;
    const qos = Math.min(subscription.qos, 1);
    if (!this.fits(subscription, qos, job)) return OUTCOME.UNFIT;
    const packetId = qos === 0 ? 0 : session.queue.takeSpareId(this.drawId);
    const retain = Number(subscription.retainAsPublished && job.retain);
    const isSent = session.write(job, qos, packetId, 0, retain, subscription.ids);
    if (qos === 0) return isSent ? OUTCOME.ACKNOWLEDGED : OUTCOME.UNFIT;
    if (!isSent) {
      session.queue.release(packetId);
      return OUTCOME.UNFIT;
    }
    this.workers.get(session)!.sent.set(packetId, { member, token });
    member.unacknowledged++;
    return undefined;
  }

  /** `Session.write` would count a job that has expired or is too large as dropped, although the queue keeps it. */
  private fits(subscription: Subscription, qos: number, job: Publication): boolean {
    const { group, qos: granted, ids } = subscription;
    const session = sessionOf(subscription);
    const { connection, identity } = session;
    const { permitsAll, authorizer } = connection.access;
    const seconds = job.remainingSeconds(this.shard.turns.clusterMs());
    // The cost of a message exceeds its packet by more than a header and an identifier.
    if (permitsAll && job.costBytes <= connection.packetBytesMax) return seconds !== 0;
    const topic = job.topicBytes.toString('utf8');
    const mayRead =
      permitsAll ||
      mayReceive(authorizer, identity, topic, group!.filter, granted) ||
      authorizer.maySubscribe(identity, group!.filter, granted);
    if (!mayRead) return false;
    const propertyBytes = job.propertiesEnd - job.propertiesStart + (seconds < 0 ? 0 : EXPIRY_BYTES);
    const bytes = sentLength(connection, topic, qos, ids ?? [], job.payloadBytes);
    return (
      seconds !== 0 && bytes + (connection.version === 5 ? propertyBytes : 0) <= connection.packetBytesMax
    );
  }

  private resumeIfReady(member: Member): void {
    const { session, text } = member;
    if (!member.isBusy || !canWork(session, session.subscriptions.get(text)?.qos ?? 0)) return;
    member.isBusy = false;
    this.busy.delete(member);
    this.reportStatus(member);
  }

  private reportStatus(member: Member): void {
    const { id, queue, session, text, filter, isBusy, unacknowledged } = member;
    const window = isBusy || session.subscriptions.get(text) === undefined ? 0 : session.queue.inflightMax;
    // An MQTT 5 worker could refuse a job, and then do the later ones of its key that it holds.
    const takesFollowers = session.connection.version < 5;
    this.report(queue, id, { kind: QUEUE_FRAME.STATUS, filter, window, unacknowledged, takesFollowers });
  }

  private reportOutcome({ queue, id }: Member, token: number, outcome: Outcome, reasonCode: number): void {
    this.report(queue, id, { kind: QUEUE_FRAME.OUTCOME, token, outcome, reasonCode });
  }

  private remove(member: Member): void {
    this.workers.get(member.session)!.members.delete(member.text);
    this.byId.delete(member.id);
    this.busy.delete(member);
    this.report(member.queue, member.id, { kind: QUEUE_FRAME.LEAVING, token: member.lastToken });
    this.report(member.queue, member.id, { kind: QUEUE_FRAME.LEFT });
  }
}

/** A worker whose results wait, as for another full queue, would add to them until its acknowledgements are not read. */
function canWork(session: Session, qos: number): boolean {
  return session.connection.readAhead?.isCrowded !== true && session.queue.canSendNow(qos);
}
