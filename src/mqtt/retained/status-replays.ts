import type { LinkIdentity } from '../../contract/hosts.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import type { LoggedStatus, StatusLog } from '../dispatch/status-log.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Cluster } from '../publish/cluster.js';
import type { Turns } from '../thread/turns.js';
import { isLookupFull, lookUpStatuses, type RetainedStatus } from './status-lookup.js';

/** A link shows an outage within this many ticks of 100 ms. */
const DETECTION_TICKS = 30;
/** The link that brings a node's subscriptions may recover this much later than this thread's link. */
const RECOVERY_TICKS = 50;
/** A node that has been gone for a day is forgotten. */
const ABSENT_TICKS_MAX = 864_000;
/** The wait for the store doubles in each round, and all rounds take about ten minutes. */
const WAIT_TICKS_MIN = 6;
const ROUNDS_MAX = 10;

/** The process of another node. */
interface Host {
  link: LinkIdentity;
  listedTick: number;
  outage: Outage | null;
}

/** An outage lasts until its replay has ended and has had the time to arrive. */
interface Outage {
  /** The statuses from this tick on may have missed the node. */
  readonly fromTick: number;
  /** Up to this tick, that includes those that were routed to it. */
  lostTick: number;
  /** The peer numbers of the links that have lost frames. */
  readonly lostPeers: Set<number>;
  /** The value of the log's counter up to which evictions are accounted for. */
  evictedCount: number;
  dueTick: number;
  replay: Replay | null;
}

interface Replay {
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
 * retained. Any other status is left to the thread that has published it. The receiver checks them as usual (status-checks.ts).
 */
export class StatusReplays {
  private readonly cluster: Cluster;
  private readonly dispatcher: Dispatcher;
  private readonly turns: Turns;
  private readonly log: StatusLog;
  private readonly hosts = new Map<number, Host>();

  constructor(cluster: Cluster, dispatcher: Dispatcher, turns: Turns) {
    this.cluster = cluster;
    this.dispatcher = dispatcher;
    this.turns = turns;
    this.log = cluster.statusLog;
  }

  tick(): void {
    const { ticks } = this.log;
    let neededTick = ticks - DETECTION_TICKS;
    for (const link of this.cluster.remote.identities()) this.observe(link);
    for (const host of this.hosts.values()) {
      if (host.listedTick < ticks) this.extendOutage(host, true);
      if (host.listedTick < ticks - ABSENT_TICKS_MAX) this.hosts.delete(host.link.id);
      if (host.outage === null) continue;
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
      fromTick: ticks - DETECTION_TICKS,
      lostTick: -1,
      lostPeers: new Set(),
      evictedCount,
      dueTick: 0,
      replay: null,
    };
    host.outage.dueTick = ticks + RECOVERY_TICKS;
    host.outage.replay = null;
    if (!hasLostFrames) return;
    // The link may refuse frames until just before the next tick.
    host.outage.lostTick = ticks + 1;
    host.outage.lostPeers.add(host.link.peer);
  }

  private advance(host: Host, outage: Outage): void {
    const { peer } = host.link;
    const replay = (outage.replay ??= this.begin(outage, peer));
    if (replay.pending.length === 0) host.outage = null;
    else if (!this.cluster.remote.congested(peer)) this.lookUp(host, outage, replay);
  }

  private begin(outage: Outage, peer: number): Replay {
    const { log } = this;
    const evictions = log.evictedCount - outage.evictedCount;
    if (evictions > 0 && outage.lostTick >= 0) this.cluster.egress.countLost(evictions);
    outage.evictedCount = log.evictedCount;
    const pending = log
      .since(outage.fromTick)
      .filter(status => status.tick <= outage.lostTick || !status.hasReached(peer))
      .sort((one, other) => Number(one.tenant > other.tenant) - Number(one.tenant < other.tenant));
    return { pending, undecided: [], rounds: 0 };
  }

  private lookUp(host: Host, outage: Outage, replay: Replay): void {
    const { router } = this.dispatcher;
    const batch = takeBatch(replay.pending);
    const owner = { router, turns: this.turns, tenant: router.tenant(batch[0]!.tenant) };
    const topics = batch.map(({ topic }) => topic);
    outage.dueTick = Number.POSITIVE_INFINITY;
    lookUpStatuses(owner, topics, statuses => {
      if (outage.replay !== replay) return;
      for (const [at, logged] of batch.entries()) {
        if (at >= statuses.length && statuses.length > 0) replay.pending.push(logged);
        else if (statuses.length === 0 || !this.send(logged, statuses[at]!, host.link.peer, outage))
          replay.undecided.push(logged);
      }
      outage.dueTick = this.log.ticks;
      if (replay.pending.length > 0) this.advance(host, outage);
      else outage.dueTick += endRound(replay);
    });
  }

  /** Sends a status if it is still retained. Returns false if the store has not decided on it yet. */
  private send(logged: LoggedStatus, stored: RetainedStatus | null, peer: number, outage: Outage): boolean {
    if (stored === null) return logged.isEmpty;
    if (stored.decidedMs < logged.publishedAtMs) return false;
    const { publication } = stored;
    const isSame = hashOfPayload(publication) === logged.hash;
    if (isSame && !mayKnowId(outage, logged)) publication.deduplicationId = logged.deduplicationId;
    if (isSame || logged.hasPredecessor) this.cluster.egress.replay(publication, logged.tenant, peer);
    return true;
  }
}

/**
 * Returns true if the node may have got a will just before it was cut off. It would drop a replay with the same deduplication id,
 * although its replica may have served the previous status to new subscribers since.
 */
function mayKnowId({ lostTick, lostPeers }: Outage, logged: LoggedStatus): boolean {
  return logged.tick <= lostTick && [...lostPeers].some(peer => logged.wasRoutedTo(peer));
}

/** Removes the statuses for one lookup, which have the same tenant. */
function takeBatch(pending: LoggedStatus[]): LoggedStatus[] {
  const { tenant } = pending.at(-1)!;
  const batch: LoggedStatus[] = [];
  let length = 0;
  while (pending.at(-1)?.tenant === tenant && !isLookupFull(batch.length, length)) {
    length += pending.at(-1)!.topic.length;
    batch.push(pending.pop()!);
  }
  return batch;
}

/** Prepares the next round, and returns the ticks until it or the end of the outage is due. */
function endRound(replay: Replay): number {
  if (replay.undecided.length === 0 || replay.rounds === ROUNDS_MAX) return DETECTION_TICKS;
  replay.pending = replay.undecided.splice(0);
  return WAIT_TICKS_MIN << replay.rounds++;
}
