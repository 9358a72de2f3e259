import type { ByteReader } from '../../base/bytes.js';
import { ACL_DENIALS, SUBSCRIPTIONS } from '../../base/metrics.js';
import { WaitGroup } from '../../base/wait-group.js';
import type { NewSubscription } from '../../clients/clients.js';
import {
  REASON,
  SUBACK,
  type SubscribePacket,
  type SubscriptionRequest,
  UNSUBACK,
  type UnsubscribePacket,
} from '../../codec/codec.js';
import { encodeSuback, encodeUnsuback } from '../../codec/encoder.js';
import { OP, STATUS } from '../../contract/contract.js';
import {
  hasStoredFlags,
  type QueueLimits,
  queueFlagsOf,
  writeAttachment,
  writeQueueReport,
} from '../../contract/inbox.js';
import {
  OPTION,
  type StoredSubscription,
  writeFilters,
  writeSubscriptions,
} from '../../contract/subscription.js';
import { AMOUNT } from '../../tenants/tenants.js';
import { groupKey, type ParsedFilter, parseFilter } from '../../topic/topic.js';
import { type Decision, decideFilters, pruneDecisions, whenDecided } from '../auth/async-acl.js';
import type { Connection } from '../connection/connection.js';
import { explainRefusals } from '../connection/reason-string.js';
import { type Effect, Handover, needsHandover, type Replaced } from '../delivery/handover.js';
import { ReadAcl } from '../delivery/read-acl.js';
import { LocalGroup } from '../message/local-group.js';
import { Subscription } from '../message/subscription.js';
import { quotaReached } from '../message/tenant.js';
import type { Features } from '../mqtt.js';
import { type Call, callback } from '../peers/caller.js';
import { lossOf, type StoreLoss } from '../peers/store-loss.js';
import { OrderedStep } from '../retained/output-order.js';
import { RetainedFeed } from '../retained/retained-feed.js';
import type { RetainedRequest, Start } from '../retained/retained-request.js';
import { stateOfTenant } from '../retained/tenant-state.js';
import { type Filter, groupOf, isOrdered, type RouteChange, wantsOf } from '../routing/local-routes.js';
import { returnUnsent } from '../session/group-leaving.js';
import type { Session } from '../session/session.js';
import {
  isForQueue,
  mayJoin,
  NO_QUEUES,
  readsWholeQueue,
  resolveRequest,
  subscribedText,
} from './queue-subscriptions.js';

const NO_EFFECT: Effect = done => done();

/** One filter of a SUBSCRIBE that is granted. */
interface Granted {
  readonly request: SubscriptionRequest;
  readonly filter: Filter;
  readonly options: number;
  readonly isNew: boolean;
  readonly index: number;
  readonly start: Start;
}

/**
 * A SUBSCRIBE or UNSUBSCRIBE, ordered among its client's messages. It waits for earlier PUBLISH packets. Later ones
 * wait for its acknowledgement, because they may be requests whose response must find the subscription. Its filters are
 * handled in consecutive parts of `filtersPerSubscribeMax`, so that thousands of filters do not block other clients for
 * long.
 */
abstract class Control extends OrderedStep {
  protected readonly codes: number[] = [];
  /** Receives the reason codes of a request that an operator has made for the client. No acknowledgement is sent then. */
  onFinished: ((codes: readonly number[]) => void) | null = null;
  private isRunning = false;
  private shouldProceed = false;

  constructor(session: Session, bytes: number) {
    super(session);
    this.costBytes += bytes;
    session.connection.controlBegan();
  }

  begin(): void {
    this.proceed();
  }

  /** Continues with the next part. The previous part, if any, is in effect. */
  protected proceed(): void {
    this.shouldProceed = true;
    if (this.isRunning) return;
    this.isRunning = true;
    // A part may take effect synchronously. The loop avoids a recursion as deep as the number of parts.
    while (this.shouldProceed) {
      this.shouldProceed = false;
      const { handover, ended } = this.session;
      if (handover !== null) handover.whenEnded(() => this.proceed());
      else if (ended || !this.handlePart(this.codes.length)) this.finish();
    }
    this.isRunning = false;
  }

  private finish(): void {
    const { session } = this;
    if (!session.ended) this.conclude();
    this.onFinished?.(this.codes);
    this.isReady = true;
    this.endIfDone();
    session.resumeOrdered();
    session.connection.controlEnded();
    session.shard.endTurn();
  }

  /**
   * Handles the part that begins at filter `start`, and calls `proceed` when it is in effect. Returns false if no
   * filter is left.
   */
  protected abstract handlePart(start: number): boolean;

  /** Reports the changes, which are all in effect. The answer follows in its turn. */
  protected abstract conclude(): void;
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
  private decided: readonly Decision[] = [];
  /** The session's `rightsChanges` when the authorizer was asked. */
  private rightsChanges = 0;
  /** The reasons that a reason code alone does not tell, by index of the filter. */
  private reasons: Map<number, string> | undefined;
  /** Undefined until the step begins. */
  private retained: RetainedRequest | undefined;

  constructor(session: Session, packet: SubscribePacket, bytes: number) {
    super(session, bytes);
    this.packet = packet;
  }

  override begin(): void {
    this.session.pendingSubscribes++;
    if (this.session.shard.queues?.has(this.session.tenant.name)) this.resolveQueues();
    const { session, packet } = this;
    this.retained = (session.retainedFeed ??= new RetainedFeed(session)).begin(this);
    pruneDecisions(session);
    this.rightsChanges = session.rightsChanges;
    const responses = decideFilters(session.connection, session.identity, packet.subscriptions, 'requested');
    whenDecided(session.shard, responses, decided => {
      this.decided = decided;
      super.begin();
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

  protected handlePart(start: number): boolean {
    const { session, codes } = this;
    const { subscriptions, subscriptionId } = this.packet;
    const { limits, topicLimits } = session.connection.policy;
    const { authorizer } = session.connection.access;
    const end = Math.min(start + limits.filtersPerSubscribeMax, subscriptions.length);
    if (start === end) return false;
    const granted: Granted[] = [];
    const replaced = replacedIn(session);
    for (let index = start; index < end; index++) {
      const request = subscriptions[index]!;
      const filter = parseFilter(request.filter, topicLimits);
      let code = this.reasons?.has(index)
        ? REASON.topicFilterInvalid
        : refusal(session, request, filter, subscriptionId, this.decided[index]);
      if (code === 0 && !isWithinQuota(session, request.filter)) {
        code = REASON.quotaExceeded;
        (this.reasons ??= new Map()).set(index, quotaReached('subscriptions'));
      }
      if (code === 0 && filter.kind !== 'invalid') {
        code = Math.min(request.qos, limits.qosMax);
        const options = code | flagsOf(session, request, filter, subscriptionId);
        noteReplaced(session, replaced, request.filter, filter);
        granted.push(this.grant(index, filter, options));
        const mayBeWider =
          filter.kind === 'shared' ? readsWholeQueue(session, filter) : authorizer.takesWider;
        if (mayBeWider && !authorizer.maySubscribe(session.identity, filter.filter, code))
          (session.readAcl ??= new ReadAcl(session)).setExtent(request.filter, 'some');
      }
      codes.push(code);
      if (isForQueue(request.filter)) this.reportMissingQueue(request.filter, index, code);
      if (code >= 0x80)
        session.shard.monitor?.filterRefused(session, request.filter, code, this.reasons?.get(index));
      if (code >= 0x80 && this.onFinished === null)
        session.connection.refusedFilter = { filter: request.filter, reasonCode: code };
    }
    this.makeEffective(granted, replaced);
    return true;
  }

  /** Puts a subscription into the shard's index. Its live messages wait from now on, unless it replaces another. */
  private grant(index: number, filter: Filter, options: number): Granted {
    const { session, packet } = this;
    const request = packet.subscriptions[index]!;
    const isNew = session.subscriptions.get(request.filter) === undefined;
    const subscription = attach(session, request.filter, filter, options, packet.subscriptionId);
    const { liveCount } = session.retainedFeed!.seen;
    const start = { request: this.retained!, subscription, liveCount, firstSeq: undefined };
    if (isNew && filter.kind !== 'shared') session.outputOrder?.held.expect(start);
    return { request, filter, options, isNew, index, start };
  }

  /** In a tenant without queues the filter is granted, because `$queue/` is an ordinary level of a topic there. */
  private reportMissingQueue(filter: string, index: number, code: number): void {
    const { shard, connection, tenant } = this.session;
    if (code < 0x80) (this.reasons ??= new Map()).set(index, NO_QUEUES);
    const reason = this.reasons?.get(index);
    if (reason !== undefined) shard.clientLog.missingQueue(connection, tenant.name, filter, reason);
  }

  private makeEffective(granted: readonly Granted[], replaced: Replaced | null): void {
    const { session } = this;
    const { subscriptionId } = this.packet;
    let refused: readonly string[] = [];
    const addRoutes: Effect = done => {
      const change = session.router.routes.change(session.tenant, fullGroups => {
        refused = fullGroups;
        done();
      });
      for (const { filter, isNew, options } of granted)
        addShardRoute(change, filter, isNew, wantsOf(session.inboxConsumer !== null, options & OPTION.QOS));
      change.commit();
    };
    const store: Effect = done => {
      const subscriptions = granted.map(({ request, options }) => ({
        filter: request.filter,
        options,
        subscriptionId,
      }));
      subscribeInInbox(session, subscriptions, firstSeq => {
        for (const { start } of granted) start.firstSeq = firstSeq;
        if (!session.ended) session.inboxConsumer?.pump();
        done();
      });
    };
    makeEffective(session, replaced, addRoutes, store, () => this.onEffective(granted, refused));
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
      session.shard.monitor?.filterRefused(session, request.filter, REASON.quotaExceeded);
      drop(session, request.filter);
    }
    this.proceed();
  }

  protected conclude(): void {
    const { session, granted } = this;
    if (granted.length > 0)
      session.shard.observer?.subscribed?.(
        session.identity,
        granted.map(({ request }) => request.filter),
      );
    for (const { request, options } of granted)
      session.shard.monitor?.events?.subscribed(session, request, options & OPTION.QOS);
    if (session.rightsChanges !== this.rightsChanges) session.onRightsChanged();
    const feed = session.retainedFeed!;
    for (const { filter, isNew, start } of granted) {
      if (isNew || filter.kind === 'shared') continue;
      // Until now, a live message may have been meant for the subscription that this one replaces.
      start.liveCount = feed.seen.liveCount;
      session.outputOrder?.held.expect(start);
    }
    feed.add(
      this.retained!,
      granted
        .filter(each => getsRetained(each) && mayFindRetained(session, each.filter.filter))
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
    if (session.shard.queueMembers === null) return;
    for (const { start } of this.granted)
      if (session.subscriptions.get(start.subscription.filter) === start.subscription)
        session.shard.queueMembers.onSubscribed(start.subscription);
  }

  override get awaitsInbox(): boolean {
    return (this.retained?.stored ?? 0) > 0;
  }

  protected override sendMessages(): boolean {
    const { retainedFeed, inboxConsumer, ended } = this.session;
    const retained = this.retained!;
    if (ended || retainedFeed === null) return true;
    retainedFeed.sendResponded();
    if (retained.stored > 0) inboxConsumer!.pump();
    if (retainedFeed.lacksMajority) retained.holdsLive = false;
    else if (!retained.isDone) return retainedFeed.awaitsAcknowledgement(retained);
    return true;
  }

  override onLeft(): void {
    const { retained, session } = this;
    if (retained?.isDone !== false) return;
    for (const { subscription } of retained.starts ?? []) session.retainedFeed!.prune(subscription);
  }
}

/** Applies Retain Handling [MQTT-3.3.1-9..11]. Shared subscriptions get no retained messages [4.8.2]. */
function getsRetained({ request: { retainHandling }, filter, isNew }: Granted): boolean {
  return filter.kind !== 'shared' && (retainHandling === 1 ? isNew : retainHandling !== 2);
}

/** Only a subscription that is in effect may rely on this, because it gets all later messages live. */
export function mayFindRetained({ router, tenant }: Session, filter: string): boolean {
  return router.retainedPrefixes?.mayMatch(tenant.name, filter) ?? true;
}

/** Subscribes for a client, which gets no SUBACK. `done` receives the reason codes. */
export function subscribeFor(
  session: Session,
  wanted: readonly NewSubscription[],
  subscriptionId: number,
  done: (codes: readonly number[]) => void,
): void {
  const subscriptions = wanted.map(requestOf);
  const packet = {
    kind: 'subscribe',
    packetId: 0,
    userProperties: [],
    subscriptions,
    subscriptionId,
  } as const;
  const step = new Subscribing(session, packet, 0);
  step.onFinished = done;
  session.onControl(step);
}

function requestOf(subscription: NewSubscription): SubscriptionRequest {
  const { filter, qos = 0, noLocal = false, retainAsPublished = false, retainHandling = 0 } = subscription;
  return { filter, qos, noLocal, retainAsPublished, retainHandling } as SubscriptionRequest;
}

/** Returns the options of a granted subscription, apart from its QoS. */
export function flagsOf(
  { isRemoteBridge, connection }: Session,
  request: SubscriptionRequest,
  filter: Filter,
  id: number,
): number {
  const isOrdinary = filter.kind !== 'shared';
  return (
    (request.noLocal || (isRemoteBridge && isOrdinary) ? OPTION.NO_LOCAL : 0) |
    (request.retainAsPublished || isRemoteBridge ? OPTION.RETAIN_AS_PUBLISHED : 0) |
    (id !== 0 && isOrdinary && connection.policy.features.copyPerSubscription ? OPTION.OWN_COPY : 0)
  );
}

/** Returns the reason code for a filter that no session may have, or 0. */
export function unsupported(features: Features, filter: ParsedFilter): number {
  if (filter.kind === 'invalid') return REASON.topicFilterInvalid;
  if (filter.kind === 'shared' && !features.sharedSubscriptions)
    return REASON.sharedSubscriptionsNotSupported;
  return !features.wildcards && /[+#]/.test(filter.filter) ? REASON.wildcardSubscriptionsNotSupported : 0;
}

/** Returns the reason code that refuses a filter, or 0 if the filter is granted. */
function refusal(
  session: Session,
  request: SubscriptionRequest,
  filter: ParsedFilter,
  id: number,
  isDecided: Decision = true,
): number {
  const { counters } = session.shard;
  const { features, limits } = session.connection.policy;
  const { authorizer } = session.connection.access;
  const code = unsupported(features, filter);
  if (code !== 0 || filter.kind === 'invalid') return code;
  if (id !== 0 && !features.subscriptionIdentifiers) return REASON.subscriptionIdentifiersNotSupported;
  const isNew = session.subscriptions.get(request.filter) === undefined;
  if (isNew && session.subscriptions.size >= limits.subscriptionsPerSessionMax) return REASON.quotaExceeded;
  const qos = Math.min(request.qos, limits.qosMax);
  const takesWider =
    filter.kind === 'shared'
      ? readsWholeQueue(session, filter) && mayJoin(session, filter.group, qos)
      : authorizer.takesWider;
  if (isDecided && (takesWider || authorizer.maySubscribe(session.identity, filter.filter, qos))) return 0;
  counters.values[ACL_DENIALS + 1]! += 1;
  session.shard.clientLog.denied(session.connection, session.tenant.name, 'subscribe', request.filter, () =>
    authorizer.explain?.(session.identity, filter.filter, 'subscribe', qos),
  );
  return REASON.notAuthorized;
}

/** Returns whether the tenant's quota of subscriptions allows a filter. The store counts those of stored sessions. */
function isWithinQuota({ subscriptions, inboxConsumer, connection }: Session, text: string): boolean {
  if (subscriptions.get(text) !== undefined || connection.socket.bridge !== undefined) return true;
  const account = connection.account!;
  return inboxConsumer === null
    ? account.admits(AMOUNT.SUBSCRIPTIONS)
    : account.admitStored(AMOUNT.SUBSCRIPTIONS);
}

function countSubscription({ shard, inboxConsumer, connection }: Session, change: number): void {
  shard.counters.values[SUBSCRIPTIONS]! += change;
  if (inboxConsumer === null) connection.account!.add(AMOUNT.SUBSCRIPTIONS, change);
}

/** Puts a subscription into this shard's index, in place of one with the same filter [MQTT-3.8.4-3]. */
export function attach(
  session: Session,
  text: string,
  filter: Filter,
  options: number,
  id: number,
): Subscription {
  const { tenant } = session;
  const old = session.subscriptions.get(text);
  if (old !== undefined) unlink(session, old);
  else countSubscription(session, 1);
  let group: LocalGroup | null = null;
  if (filter.kind === 'shared') {
    const key = groupKey(filter.group, filter.ordered, filter.filter);
    group = tenant.groups.get(key) ?? new LocalGroup(key, filter.filter, filter.group, filter.ordered);
    tenant.groups.set(key, group);
  } else if (isForQueue(text)) stateOfTenant(tenant).hadQueueFilter = true;
  const subscription = new Subscription(session, text, options, id === 0 ? null : [id], group, null);
  session.subscriptions.set(subscription);
  if (old !== undefined) session.retainedFeed?.prune(old);
  if (group !== null) group.add(subscription);
  else if (old !== undefined) session.router.subscribers.replace(old, subscription);
  else session.router.subscribers.add(subscription);
  return subscription;
}

/** Removes a subscription from the shard's index, and removes its route. Returns false if there was none. */
export function detach(session: Session, text: string): boolean {
  const { tenant, shard } = session;
  const old = session.subscriptions.get(text);
  if (old === undefined) return false;
  session.subscriptions.delete(text);
  session.retainedFeed?.prune(old);
  countSubscription(session, -1);
  const filter = parseFilter(text, shard.topicLimits) as Filter;
  unlink(session, old);
  if (old.group === null) session.router.subscribers.remove(old);
  session.router.routes.removeSubscription(tenant, filter.filter, groupOf(filter), isOrdered(filter));
  if (old.group === null) return true;
  returnUnsent(session, old.group);
  shard.queueMembers?.onUnsubscribed(old);
  return true;
}

/** Removes a subscription on the broker's initiative, also from the inbox. */
export function drop(session: Session, text: string): void {
  detach(session, text);
  unsubscribeInInbox(session, [text], () => {});
}

/** Ends a subscription that is replaced or removed. The caller takes an ordinary one out of the shard's index. */
function unlink(session: Session, subscription: Subscription): void {
  const { tenant } = session;
  const { group } = subscription;
  session.mayHaveOrphans = true;
  session.readAcl?.setExtent(subscription.filter, 'all');
  if (group === null) return;
  group.remove(session);
  if (group.size === 0) tenant.groups.delete(group.key);
}

/** Returns an empty record of replaced subscriptions, or null for a session that is not stored and needs none. */
function replacedIn({ inboxConsumer }: Session): Map<string, Subscription | undefined> | null {
  return inboxConsumer === null ? null : new Map();
}

/** Notes a filter's subscription before it is changed. Only ordinary subscriptions matter. */
function noteReplaced(
  { subscriptions }: Session,
  replaced: Map<string, Subscription | undefined> | null,
  text: string,
  { kind }: Filter,
): void {
  if (replaced !== null && kind !== 'shared' && !replaced.has(text))
    replaced.set(text, subscriptions.get(text));
}

/** Adds the routes of a change that the shard's index already has, and stores it. Calls `done` when both are in effect. */
function makeEffective(
  session: Session,
  replaced: Replaced | null,
  addRoutes: Effect,
  store: Effect,
  done: () => void,
): void {
  if (replaced === null) return addRoutes(done);
  if (needsHandover(session, replaced)) return new Handover(session, replaced, store).run(addRoutes, done);
  const both = new WaitGroup(done);
  store(both.add());
  addRoutes(both.add());
  both.close();
}

/**
 * Stores subscriptions in the inbox. `done` receives the sequence number of the first message that is queued under
 * them, or infinity if the inbox does not say.
 */
function subscribeInInbox(
  session: Session,
  subscriptions: readonly StoredSubscription[],
  done: (firstSeq: number) => void,
): void {
  const { inboxConsumer, router } = session;
  if (inboxConsumer === null) return done(Number.POSITIVE_INFINITY);
  const call = storeCall(session, body => done(body?.remaining ? body.u53() : Number.POSITIVE_INFINITY));
  const writer = router.caller.begin(OP.INBOX_SUBSCRIBE, call);
  writeSubscriptions(writeAttachment(writer, inboxConsumer.attachment), subscriptions);
  router.caller.send(inboxConsumer.store);
}

/** Returns the queue limits of a session's bridge or tenant, or undefined if those of the node apply. */
export function ownQueueLimits({ connection }: Session): QueueLimits | undefined {
  return connection.socket.bridge ?? connection.policy.queueLimits;
}

/** Gives a stored session its own queue limits, or takes them away if it has none, and says whether it is stalled. */
export function storeQueueLimits(session: Session): void {
  const { inboxConsumer, router } = session;
  if (inboxConsumer === null) return;
  const limits = ownQueueLimits(session);
  const flags = queueFlagsOf(limits);
  const call = storeCall(session, body => {
    if (flags !== 0 && body !== undefined && !hasStoredFlags(body))
      session.shard.inboxConsumers.storeLimitsLater(inboxConsumer);
  });
  const writer = router.caller.begin(OP.INBOX_SUBSCRIBE, call);
  writeSubscriptions(writeAttachment(writer, inboxConsumer.attachment), []);
  writeQueueReport(writer, limits, inboxConsumer.isStalled);
  router.caller.send(inboxConsumer.store);
}

/** Returns a call that runs `done` when the inbox has replied. If the inbox fails, the client is disconnected first. */
function storeCall(session: Session, done: (body?: ByteReader) => void): Call {
  const lost = (reason: StoreLoss) => {
    session.onStoreLost(reason);
    done();
  };
  return callback((status, body) => (status === STATUS.OK ? done(body) : lost(lossOf(status))), lost);
}

/** Deletes subscriptions from the inbox, and calls `done` when they are no longer in effect. */
function unsubscribeInInbox(session: Session, texts: readonly string[], done: () => void): void {
  const { inboxConsumer } = session;
  if (inboxConsumer === null) return done();
  const { caller } = session.router;
  const writer = caller.begin(OP.INBOX_UNSUBSCRIBE, storeCall(session, done));
  writeFilters(writeAttachment(writer, inboxConsumer.attachment), texts);
  caller.send(inboxConsumer.store);
}

/**
 * Adds this shard's route for a new subscription. For a replaced subscription, the change waits for the existing route.
 */
export function addShardRoute(change: RouteChange, filter: Filter, isNew: boolean, wants: number): void {
  if (isNew) change.addSubscription(filter.filter, groupOf(filter), isOrdered(filter), wants);
  else change.resubscribe(filter.filter, groupOf(filter), isOrdered(filter), wants);
}

/**
 * Handles an UNSUBSCRIBE. UNSUBACK is sent when the subscriptions are gone from the shard's index and from the inbox.
 */
export class Unsubscribing extends Control {
  private readonly packet: UnsubscribePacket;

  constructor(session: Session, packet: UnsubscribePacket, bytes: number) {
    super(session, bytes);
    this.packet = packet;
  }

  /**
   * A removal takes effect at once, but an addition may need the match thread, the store or an authorizer. The removal
   * waits for it, so that a client that swaps two overlapping filters always has one of them. It also waits for the
   * addition's retained messages, because a later lookup could find one that is newer than the last live message.
   */
  override get followsSteps(): boolean {
    return this.session.pendingSubscribes > 0;
  }

  protected handlePart(start: number): boolean {
    const { session, codes } = this;
    const { limits, topicLimits } = session.shard;
    const part = this.packet.filters.slice(start, start + limits.filtersPerSubscribeMax);
    const texts = part.map(text => subscribedText(session, text));
    if (texts.length === 0) return false;
    const replaced = replacedIn(session);
    for (const text of texts) {
      const filter = parseFilter(text, topicLimits);
      if (filter.kind === 'invalid') codes.push(REASON.topicFilterInvalid);
      else {
        noteReplaced(session, replaced, text, filter);
        codes.push(detach(session, text) ? REASON.success : REASON.noSubscriptionExisted);
      }
    }
    const store: Effect = done => unsubscribeInInbox(session, texts, done);
    makeEffective(session, replaced, NO_EFFECT, store, () => this.proceed());
    return true;
  }

  protected respond(): void {
    const { session, codes } = this;
    const { connection } = session;
    const { version, packetBytesMax } = connection;
    const reason = explanation(connection, codes);
    if (this.onFinished === null)
      respond(
        session,
        UNSUBACK,
        encodeUnsuback(version, this.packet.packetId, codes, packetBytesMax, reason),
      );
  }

  protected conclude(): void {
    const { session, codes } = this;
    const gone = this.packet.filters.filter((_, i) => codes[i] === REASON.success);
    if (gone.length === 0) return;
    session.shard.observer?.unsubscribed?.(session.identity, gone);
    for (const filter of gone) session.shard.monitor?.events?.unsubscribed(session, filter);
  }
}

/**
 * Returns the Reason String for refused filters, unless the client has declined problem information [MQTT-3.1.2-29].
 */
function explanation(
  connection: Connection,
  codes: readonly number[],
  reasons?: ReadonlyMap<number, string>,
): string | undefined {
  return connection.version === 5 && connection.wantsProblems ? explainRefusals(codes, reasons) : undefined;
}

/**
 * Sends SUBACK or UNSUBACK, or closes the connection if the packet exceeds the client's Maximum Packet Size
 * [MQTT-3.1.2-24].
 */
export function respond(session: Session, type: number, bytes: Buffer | null): void {
  const { connection } = session;
  if (bytes === null)
    connection.fail(
      REASON.packetTooLarge,
      'MQTT-3.1.2-24',
      'the acknowledgement exceeds the Maximum Packet Size of the client',
    );
  else connection.sendPacket(type, bytes);
}
