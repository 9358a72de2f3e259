import { WaitGroup } from '../../../common/base/wait-group.js';
import type { LinkIdentity } from '../../../common/contract/hosts.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import type { Cluster } from '../publish/cluster.js';
import { TICKS } from './bounds.js';
import type { LoggedStatus, StatusLog } from './log.js';
import { type DeviceStatus, LOOKUP_TOPICS_MAX, type LookupResult, type StatusLookups } from './lookup.js';
import { isOutdated } from './repeat.js';
import type { NotedTopics } from './topics.js';

/** The wait for the store doubles in each round, until all rounds have taken about as long as a write may. */
const ROUNDS_MAX = Math.floor(Math.log2(TICKS.write / TICKS.settle));

/** The process of another node. */
interface Host {
  link: LinkIdentity;
  listedTick: number;
  outage: Outage | null;
}

/** An outage lasts until its resend has ended and has had the time to arrive. */
interface Outage {
  /** The statuses from this tick on may have missed the node. */
  readonly fromTick: number;
  /** Up to this tick, that includes those that were routed to it. */
  lostTick: number;
  /** The value of the log's counter up to which evictions are accounted for. */
  evictedCount: number;
  dueTick: number;
  resend: Resend | null;
}

interface Resend {
  /** The statuses of this round, and those on which the store has not decided yet. */
  pending: LoggedStatus[];
  undecided: LoggedStatus[];
  rounds: number;
}

/**
 * Sends another node the statuses (contract/fence.ts) that it has missed in an outage.
 *
 * Live messages are lost with a link, and are not routed to a subscription whose announcement has not arrived. When a link has
 * recovered, this thread therefore looks up the statuses that it has published meanwhile, and sends those that are still
 * retained. Any other status is left to the thread that has published it. The receiver's checks decide who gets them.
 *
 * A device may announce itself without RETAIN, so that its will stays retained. A will is therefore not sent if its client
 * has connected again, and no status is sent if its topic has had a later message.
 */
export class StatusResends {
  readonly log: StatusLog;
  private readonly cluster: Cluster;
  private readonly dispatcher: Dispatcher;
  private readonly lookups: StatusLookups;
  private readonly topics: NotedTopics;
  private readonly hosts = new Map<number, Host>();
  private hasOutage = false;

  constructor(
    cluster: Cluster,
    log: StatusLog,
    dispatcher: Dispatcher,
    lookups: StatusLookups,
    topics: NotedTopics,
  ) {
    this.cluster = cluster;
    this.log = log;
    this.dispatcher = dispatcher;
    this.lookups = lookups;
    this.topics = topics;
  }

  onPublished(status: Publication): void {
    this.log.add(status);
    if (this.hasOutage) this.topics.of(status.topic!.tenant, status.topicBytes);
  }

  tick(): void {
    const { ticks } = this.log;
    let neededTick = ticks - TICKS.detection;
    for (const link of this.cluster.remote.identities()) this.observe(link);
    this.hasOutage = false;
    for (const host of this.hosts.values()) {
      if (host.listedTick < ticks) this.extendOutage(host, true);
      if (host.listedTick < ticks - TICKS.absence) this.hosts.delete(host.link.id);
      if (host.outage === null) continue;
      this.hasOutage = true;
      neededTick = Math.min(neededTick, host.outage.fromTick);
      if (host.outage.dueTick <= ticks) this.advance(host, host.outage);
    }
    this.log.tick(neededTick);
  }

  private observe(link: LinkIdentity): void {
    const { remote } = this.cluster;
    const host = this.hosts.get(link.id) ?? this.add(link);
    const hasLostFrames = link.incarnation !== host.link.incarnation || !remote.has(link.peer);
    host.link = link;
    host.listedTick = this.log.ticks;
    if (hasLostFrames || remote.isLate(link.peer)) this.extendOutage(host, hasLostFrames);
  }

  /** A restarted node replaces its previous process, whose subscribers have all been disconnected. */
  private add(link: LinkIdentity): Host {
    for (const [id, other] of this.hosts)
      if (other.link.name === link.name && !this.cluster.remote.has(other.link.peer)) this.hosts.delete(id);
    const host = { link, listedTick: 0, outage: null };
    this.hosts.set(link.id, host);
    return host;
  }

  private extendOutage(host: Host, hasLostFrames: boolean): void {
    const { ticks, evictedCount } = this.log;
    host.outage ??= {
      fromTick: ticks - TICKS.detection,
      lostTick: -1,
      evictedCount,
      dueTick: 0,
      resend: null,
    };
    host.outage.dueTick = ticks + TICKS.delay;
    host.outage.resend = null;
    // The link may refuse frames until just before the next tick.
    if (hasLostFrames) host.outage.lostTick = ticks + 1;
  }

  private advance(host: Host, outage: Outage): void {
    const { peer } = host.link;
    const resend = (outage.resend ??= this.begin(outage, peer));
    if (resend.pending.length === 0) host.outage = null;
    else if (!this.cluster.remote.congested(peer)) this.lookUp(host, outage, resend);
  }

  private begin(outage: Outage, peer: number): Resend {
    const { log } = this;
    const evictions = log.evictedCount - outage.evictedCount;
    if (evictions > 0 && outage.lostTick >= 0) this.cluster.egress.countLost(evictions);
    outage.evictedCount = log.evictedCount;
    const pending = log
      .since(outage.fromTick)
      .filter(status => status.tick <= outage.lostTick || !status.hasReached(peer));
    return { pending, undecided: [], rounds: 0 };
  }

  private lookUp(host: Host, outage: Outage, resend: Resend): void {
    const batch = resend.pending.splice(-LOOKUP_TOPICS_MAX);
    const returned = new Set<LoggedStatus>();
    let unanswered = batch.length;
    outage.dueTick = Number.POSITIVE_INFINITY;
    const onResults = (results: readonly LookupResult<LoggedStatus>[]) => {
      if (outage.resend !== resend) return;
      for (const { item: logged, status } of results) {
        if (!isDecided(logged, status)) resend.undecided.push(logged);
        else if (this.cluster.remote.congested(host.link.peer)) resend.pending.push(logged);
        else if (status) this.send(logged, status.publication, returned.has(logged), host);
      }
      if ((unanswered -= results.length) > 0) return;
      outage.dueTick = this.log.ticks;
      if (resend.pending.length > 0) this.advance(host, outage);
      else outage.dueTick += endRound(resend);
    };
    this.findReturned(batch, returned, () => this.lookups.run(batch, onResults));
  }

  /** Adds the wills whose clients have connected again to `returned`. */
  private findReturned(batch: readonly LoggedStatus[], returned: Set<LoggedStatus>, done: () => void): void {
    const all = new WaitGroup(done);
    for (const logged of batch) {
      const { topic, willStamp } = logged;
      if (willStamp === null) continue;
      const answered = all.add();
      this.cluster.willCheck.findNewer(topic.tenant, willStamp.clientId, willStamp, isFound => {
        if (isFound) returned.add(logged);
        answered();
      });
    }
    all.close();
  }

  /** Sends the stored status, if it may be this thread's and is still the latest news of its topic. */
  private send(logged: LoggedStatus, stored: Publication, hasReturned: boolean, host: Host): void {
    const { router, deduplicationIds } = this.dispatcher;
    const isSame = hashOfPayload(stored) === logged.hash;
    if (isSame ? hasReturned : !logged.hasPredecessor) return;
    const topic = this.topics.find(router.tenant(logged.topic.tenant), stored.topicBytes);
    if (topic !== undefined && isOutdated(topic, stored)) return;
    // A stored will first goes as a further attempt, so that a node which has never had it drops the next one of its store.
    const ownIds = isSame && logged.deduplicationId !== 0 ? [logged.deduplicationId] : [];
    for (const id of [...ownIds, deduplicationIds.nextResent()]) {
      stored.deduplicationId = id;
      this.cluster.egress.resend(stored, logged.topic.tenant, host.link.peer);
    }
  }
}

/** Returns false if the lookup has failed, or the store has not decided on a status yet. */
function isDecided(logged: LoggedStatus, stored: DeviceStatus | null | undefined): boolean {
  return stored === null ? logged.isEmpty : stored !== undefined && stored.decidedMs >= logged.publishedAtMs;
}

/** Prepares the next round, and returns the ticks until it or the end of the outage is due. */
function endRound(resend: Resend): number {
  if (resend.undecided.length === 0 || resend.rounds === ROUNDS_MAX) return TICKS.detection;
  resend.pending = resend.undecided.splice(0);
  return TICKS.settle << resend.rounds++;
}
