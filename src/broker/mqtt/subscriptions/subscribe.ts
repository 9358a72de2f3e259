import { NO_BYTES } from '../../../common/base/bytes.js';
import type { NewSubscription } from '../../../common/clients/clients.js';
import { awaitsRetained, OPTION } from '../../../common/contract/subscription.js';
import { groupKey, parseFilter } from '../../../common/topic/topic.js';
import { REASON, SUBACK, type SubscribePacket, type SubscriptionRequest } from '../../codec/codec.js';
import { encodeSuback } from '../../codec/encoder.js';
import { allDecided, type Decision, decideFilters, whenDecided } from '../auth/async-acl.js';
import { explainRefusals } from '../connection/reason-string.js';
import type { Effect } from '../delivery/handover.js';
import { storeSubscriptions } from '../delivery/inbox-requests.js';
import { ReadAcl } from '../delivery/read-acl.js';
import type { Subscription } from '../message/subscription.js';
import { quotaReached } from '../message/tenant.js';
import { RetainedFeed } from '../retained/retained-feed.js';
import type { RetainedRequest, Start } from '../retained/retained-request.js';
import type { Filter } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import { attach, drop, endRetained, mayFindRetained } from './attach.js';
import { Control, explanation, respond } from './control.js';
import { flagsOf, isWithinQuota, pruneDecisions, refusal } from './grant.js';
import { decideJobs } from './group-rights.js';
import { isForQueue, NO_QUEUES, readsWholeQueue, resolveRequest } from './queue-subscriptions.js';
import { restrictAll } from './restrict.js';
import { addShardRoute, type Store, SubscriptionChange } from './subscription-change.js';

/** One filter of a SUBSCRIBE that is granted. */
interface Granted {
  readonly request: SubscriptionRequest;
  readonly filter: Filter;
  readonly options: number;
  readonly isNew: boolean;
  readonly getsRetained: boolean;
  readonly index: number;
  readonly start: Start;
}

/**
 * Handles a SUBSCRIBE. The shard's index changes at once. SUBACK is sent when the route is in effect for every
 * publisher and, for a persistent session, the inbox has stored the subscription. Retained messages follow, and the
 * step ends when they are sent (output-order.ts).
 *
 * The routes of a persistent session serve its live messages. The inbox replies when all nodes send it the others
 * (routes/range-sets.ts).
 */
export class Subscribing extends Control {
  private packet: SubscribePacket;
  private readonly granted: Granted[] = [];
  /** The results of `Authorizer.decide`, by index of the filter. Empty if the authorizer has no such hook. */
  protected decided: readonly Decision[] = [];
  /** The results of `decideJobs`, by index of the filter. Empty if the tenant has no queues. */
  protected takesJobs: readonly Decision[] = [];
  /** The session's `rightsChanges` when the authorizer was asked. */
  private rightsChanges = 0;
  /** The reasons that a reason code alone does not tell, by index of the filter. */
  private reasons: Map<number, string> | undefined;
  /** Undefined until the step begins. */
  private retained: RetainedRequest | undefined;

  constructor(session: Session, packet: SubscribePacket, bytes: number) {
    super(session, packet.subscriptions.length, bytes);
    this.packet = packet;
  }

  override begin(): void {
    this.session.pendingSubscribes++;
    const hasQueues = this.session.sessions.queues?.has(this.session.tenant.name);
    if (hasQueues) this.resolveQueues();
    const { session, packet } = this;
    this.retained = (session.retainedFeed ??= new RetainedFeed(session)).begin(this);
    pruneDecisions(session);
    this.rightsChanges = session.rightsChanges;
    const responses = decideFilters(session.connection, session.identity, packet.subscriptions, 'requested');
    whenDecided(session.turns, responses, decided => {
      this.decided = decided;
      if (!hasQueues) return super.begin();
      const all = packet.subscriptions.map(({ filter, qos }) => decideJobs(session, filter, qos));
      whenDecided(session.turns, allDecided(all), takesJobs => {
        this.takesJobs = takesJobs;
        super.begin();
      });
    });
  }

  protected override end(): void {
    this.session.pendingSubscribes--;
    super.end();
  }

  /** Replaces the short filters of queues. One that names no queue gets a reason, and is refused. */
  private resolveQueues(): void {
    const subscriptions = this.packet.subscriptions.map((request, index) => {
      const resolved = resolveRequest(this.session, request);
      if (typeof resolved !== 'string') return resolved;
      (this.reasons ??= new Map()).set(index, resolved);
      return request;
    });
    this.packet = { ...this.packet, subscriptions };
  }

  protected handlePart(start: number, end: number): void {
    const { session, codes } = this;
    const { subscriptions, subscriptionId } = this.packet;
    const { policy } = session.connection;
    const { topicLimits } = policy.rules.hasFilterLimits ? policy : session.io;
    const { authorizer } = session.connection.access;
    const granted: Granted[] = [];
    const change = new SubscriptionChange(session);
    for (let index = start; index < end; index++) {
      const request = subscriptions[index]!;
      const filter = parseFilter(request.filter, topicLimits);
      let code = this.reasons?.has(index)
        ? REASON.topicFilterInvalid
        : refusal(session, request, filter, subscriptionId, this.decided[index], this.takesJobs[index]);
      if (code === 0 && !isWithinQuota(session, request.filter)) {
        code = REASON.quotaExceeded;
        (this.reasons ??= new Map()).set(index, quotaReached('subscriptions'));
      }
      if (code === 0 && filter.kind !== 'invalid') {
        code = policy.rules.hasFilterLimits ? Math.min(request.qos, policy.limits.qosMax) : request.qos;
        const options = code | flagsOf(session, request, filter, subscriptionId);
        change.note(request.filter, filter);
        granted.push(this.grant(index, filter, options));
        const mayBeWider =
          filter.kind === 'shared' ? readsWholeQueue(session, filter) : authorizer.takesWider;
        if (mayBeWider && !authorizer.maySubscribe(session.identity, filter.filter, code))
          (session.readAcl ??= new ReadAcl(session)).setExtent(request.filter, 'some');
      }
      codes.push(code);
      if (isForQueue(request.filter)) this.reportMissingQueue(request.filter, index, code);
      if (code >= 0x80) this.reportRefusal(request.filter, code, this.reasons?.get(index));
      if (code >= 0x80 && this.onFinished === null)
        session.connection.refusedFilter = { filter: request.filter, reasonCode: code };
    }
    this.makeEffective(granted, change);
  }

  /** Puts a subscription into the shard's index. Its live messages wait from now on, unless it replaces another. */
  private grant(index: number, filter: Filter, granted: number): Granted {
    const { session, packet } = this;
    const request = packet.subscriptions[index]!;
    const old = session.subscriptions.get(request.filter);
    const isNew = old === undefined;
    const getsRetained = wantsRetained(request, filter, isNew);
    if (getsRetained) session.declinedAtMs?.delete(request.filter);
    else if (isNew && filter.kind !== 'shared')
      (session.declinedAtMs ??= new Map()).set(request.filter, session.turns.clusterMs());
    const declines =
      !getsRetained && filter.kind !== 'shared' && isStoredClient(session) && this.hasDeclined(old);
    const options = granted | (declines ? OPTION.DECLINES_RETAINED : 0);
    const subscription = attach(session, request.filter, filter, options, packet.subscriptionId);
    const isMarked = getsRetained
      ? startLookup(session, old, subscription, filter)
      : !isNew && inheritLookup(session, old, subscription);
    const { liveCount } = session.retainedFeed!.seen;
    const start = { request: this.retained!, subscription, liveCount, firstSeq: undefined, cursor: NO_BYTES };
    if (isNew && filter.kind !== 'shared') session.outputOrder?.holds.expect(start);
    const mark = isMarked ? OPTION.AWAITS_RETAINED : 0;
    return { request, filter, options: options | mark, isNew, getsRetained, index, start };
  }

  /** Returns whether the client has not asked for a filter's retained messages so far. */
  protected hasDeclined(old: Subscription | undefined): boolean {
    return old?.declinesRetained ?? true;
  }

  private reportRefusal(filter: string, code: number, reason?: string): void {
    const { hooks, io, connection } = this.session;
    hooks.monitor?.filterRefused(this.session, filter, code, reason);
    // A denial has been counted together with its rule.
    if (code !== REASON.notAuthorized)
      io.clientLog.count(connection, 'subscription', code, reason ?? explainRefusals([code])!, filter);
  }

  /** In a tenant without queues the filter is granted, because `$queue/` is an ordinary level of a topic there. */
  private reportMissingQueue(filter: string, index: number, code: number): void {
    const { io, connection, tenant } = this.session;
    if (code < 0x80) (this.reasons ??= new Map()).set(index, NO_QUEUES);
    const reason = this.reasons?.get(index);
    if (reason !== undefined) io.clientLog.missingQueue(connection, tenant.name, filter, reason);
  }

  private makeEffective(granted: readonly Granted[], change: SubscriptionChange): void {
    const { session } = this;
    const { subscriptionId } = this.packet;
    let refused: readonly string[] = [];
    const addRoutes: Effect = done => {
      const routes = session.router.routes.change(session.tenant, fullGroups => {
        refused = fullGroups;
        done();
      });
      for (const { filter, isNew, options } of granted)
        addShardRoute(routes, session, filter, isNew, options);
      routes.commit();
    };
    const store: Store = (queue, done) => {
      const subscriptions = granted.map(({ request, options }) => ({
        filter: request.filter,
        options,
        subscriptionId,
      }));
      storeSubscriptions(queue, subscriptions, firstSeq => {
        for (const { start } of granted) start.firstSeq = firstSeq;
        if (!session.ended) queue.pump();
        done();
      });
    };
    change.commit(addRoutes, store, () => this.onEffective(granted, refused));
  }

  private onEffective(granted: readonly Granted[], refused: readonly string[]): void {
    const { session } = this;
    if (session.ended) return this.proceed();
    for (const each of granted) {
      const { filter, request, index } = each;
      const isRefused =
        filter.kind === 'shared' && refused.includes(groupKey(filter.group, filter.ordered, filter.filter));
      if (!isRefused) {
        this.granted.push(each);
        continue;
      }
      this.codes[index] = REASON.quotaExceeded;
      this.reportRefusal(request.filter, REASON.quotaExceeded);
      drop(session, request.filter);
    }
    this.proceed();
  }

  protected conclude(): void {
    const { session, granted } = this;
    if (granted.length > 0)
      session.hooks.observer?.subscribed?.(
        session.identity,
        granted.map(({ request }) => request.filter),
      );
    for (const { request, options } of granted)
      session.hooks.monitor?.events?.subscribed(session, request, options & OPTION.QOS);
    if (session.rightsChanges !== this.rightsChanges) restrictAll(session);
    const feed = session.retainedFeed!;
    for (const { filter, isNew, start } of granted) {
      if (isNew || filter.kind === 'shared') continue;
      // Until now, a live message may have been meant for the subscription that this one replaces.
      start.liveCount = feed.seen.liveCount;
      session.outputOrder?.holds.expect(start);
    }
    for (const { options, start } of granted)
      if (awaitsRetained({ options }) && isCurrent(session, start.subscription))
        session.storedQueue!.retainedProgress?.onStored(start.subscription);
    feed.filters.add(
      this.retained!,
      granted
        .filter(each => each.getsRetained && mayFindRetained(session, each.filter.filter))
        .map(({ start }) => start),
    );
  }

  protected respond(): void {
    const { session } = this;
    const { connection } = session;
    const { version, packetBytesMax } = connection;
    const { packetId, subscriptions } = this.packet;
    // MQTT 3.1 has no code for a refusal, so its SUBACK repeats the requested QoS for a refused filter (3.1, 3.8).
    const codes =
      version > 3 ? this.codes : this.codes.map((code, i) => (code < 0x80 ? code : subscriptions[i]!.qos));
    const reason = explanation(connection, codes, this.reasons);
    if (this.onFinished === null)
      respond(session, SUBACK, encodeSuback(version, packetId, codes, packetBytesMax, reason));
    if (session.sessions.queueMembers === null) return;
    for (const { start } of this.granted)
      if (isCurrent(session, start.subscription))
        session.sessions.queueMembers.onSubscribed(start.subscription);
  }

  override get awaitsInbox(): boolean {
    return this.retained?.awaitsInbox === true;
  }

  protected override sendMessages(): boolean {
    const { retainedFeed, queue, ended } = this.session;
    const retained = this.retained!;
    if (ended || retainedFeed === null) return true;
    retainedFeed.sendResponded();
    if (retained.awaitsInbox) queue.pump();
    if (retainedFeed.lacksMajority) retained.holdsLive = false;
    else if (!retained.isDone) return retainedFeed.awaitsAcknowledgement(retained);
    return true;
  }

  override onLeft(): void {
    const { retained, session } = this;
    if (retained?.isDone !== false) return;
    for (const { subscription } of retained.starts ?? []) session.retainedFeed!.filters.prune(subscription);
  }
}

/** Applies Retain Handling [MQTT-3.3.1-9..11]. Shared subscriptions get no retained messages [4.8.2]. */
function wantsRetained({ retainHandling }: SubscriptionRequest, filter: Filter, isNew: boolean): boolean {
  return filter.kind !== 'shared' && (retainHandling === 1 ? isNew : retainHandling !== 2);
}

function isCurrent({ subscriptions }: Session, subscription: Subscription): boolean {
  return subscriptions.get(subscription.filter) === subscription;
}

/** Returns whether a subscription that gets retained messages is to be stored with `OPTION.AWAITS_RETAINED`. */
function startLookup(
  session: Session,
  old: Subscription | undefined,
  subscription: Subscription,
  { filter }: Filter,
): boolean {
  if (old !== undefined) endRetained(session, old);
  const isMarked = mayResume(session, subscription) && mayFindRetained(session, filter);
  if (isMarked) session.retainedFeed!.track(subscription);
  return isMarked;
}

/** Gives a subscription the rest of the retained messages of the one that it replaces. Returns whether it keeps the mark. */
function inheritLookup(session: Session, old: Subscription, subscription: Subscription): boolean {
  const progress = session.storedQueue?.retainedProgress;
  session.retainedFeed!.filters.inherit(old, subscription);
  if (mayResume(session, subscription) && progress?.pass(old.filter)) return true;
  progress?.forget(old.filter);
  return false;
}

/** Returns whether a later connection gets the rest of the retained messages. The broker's own sessions subscribe anew. */
function mayResume(session: Session, { qos }: Subscription): boolean {
  return qos > 0 && isStoredClient(session);
}

function isStoredClient({ queue, connection }: Session): boolean {
  return queue.isStored && connection.socket.bridge === undefined;
}

/** Subscribes for a client, which gets no SUBACK. `done` receives the reason codes. */
export function subscribeFor(
  session: Session,
  wanted: readonly NewSubscription[],
  subscriptionId: number,
  done: (codes: readonly number[]) => void,
): void {
  const step = new Subscribing(session, packetOf(wanted, subscriptionId), 0);
  step.onFinished = done;
  session.onControl(step);
}

export function packetOf(wanted: readonly NewSubscription[], subscriptionId: number): SubscribePacket {
  return {
    kind: 'subscribe',
    packetId: 0,
    userProperties: [],
    subscriptions: wanted.map(requestOf),
    subscriptionId,
  };
}

function requestOf(subscription: NewSubscription): SubscriptionRequest {
  const { filter, qos = 0, noLocal = false, retainAsPublished = false, retainHandling = 0 } = subscription;
  return { filter, qos, noLocal, retainAsPublished, retainHandling } as SubscriptionRequest;
}
