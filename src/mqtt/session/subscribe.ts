import { ACL_DENIALS, SUBSCRIPTIONS } from '../../base/metrics.js';
import { OP, STATUS } from '../../contract/contract.js';
import { writeAttachment } from '../../contract/inbox.js';
import { writeFilters, writeSubscriptions } from '../../contract/subscription.js';
import { groupKey, type ParsedFilter, parseFilter } from '../../topic/topic.js';
import { decideFilters, whenDecided } from '../auth/async-acl.js';
import { ReadAcl } from '../auth/read-acl.js';
import { encodeSuback, encodeUnsuback } from '../codec/encoder.js';
import {
  REASON,
  SUBACK,
  type SubscribePacket,
  type SubscriptionRequest,
  UNSUBACK,
  type UnsubscribePacket,
} from '../codec/packet.js';
import type { Connection } from '../connection/connection.js';
import { type Call, callback } from '../peers/caller.js';
import { Step } from '../publish/publisher.js';
import { type Filter, groupOf, isOrdered, type RouteChange, wantsOf } from '../routing/local-routes.js';
import { LocalGroup } from '../routing/shared-group.js';
import { Subscription } from '../tenant.js';
import type { InboxConsumer } from './inbox-consumer.js';
import { explainRefusals } from './reason-string.js';
import { RetainedFeed } from './retained-feed.js';
import type { Session } from './session.js';

/** One filter of a SUBSCRIBE that is granted. */
interface Granted {
  readonly request: SubscriptionRequest;
  readonly filter: Filter;
  readonly options: number;
  readonly isNew: boolean;
  readonly place: number;
}

/**
 * A SUBSCRIBE or UNSUBSCRIBE, in its place among what its client publishes: a PUBLISH behind it waits for the answer,
 * since the reply to a request may come from anywhere; and it waits for the PUBLISH before it. Its filters are handled
 * in parts of filtersPerSubscribeMax, one after the other, so that thousands of them hold up nobody else for long.
 */
abstract class Control extends Step {
  protected readonly session: Session;
  protected readonly codes: number[] = [];
  private isRunning = false;
  private goesOn = false;

  constructor(session: Session, bytes: number) {
    super();
    this.session = session;
    this.payloadEnd = bytes; // so that it counts among the bytes that wait
    session.connection.controlBegan();
  }

  begin(): void {
    this.goOn();
  }

  /** The part before is in effect, if there was one. */
  protected goOn(): void {
    this.goesOn = true;
    if (this.isRunning) return;
    this.isRunning = true;
    // A part may be in effect at once. A loop, since calls would nest as deep as there are parts.
    while (this.goesOn) {
      this.goesOn = false;
      if (this.session.ended || !this.handlePart(this.codes.length)) this.finish();
    }
    this.isRunning = false;
  }

  private finish(): void {
    const { session } = this;
    if (!session.ended) this.answer();
    session.end(this);
    session.connection.controlEnded();
    session.shard.endTurn();
  }

  /** Handles the filters from `start` on, as far as this part goes, and calls `goOn`. False when there are none. */
  protected abstract handlePart(start: number): boolean;

  protected abstract answer(): void;
}

/**
 * SUBSCRIBE. The session's own index changes at once; SUBACK leaves when the inbox has the subscription durably (if
 * the session persists) and dist has it in effect for every publisher; then retained messages follow.
 *
 * Of a persistent session this thread says to dist what is stored, for as long as it has the session: by the time it goes,
 * the store of each node has told that itself (inbox/service/stored-filters.ts).
 */
export class Subscribing extends Control {
  private readonly packet: SubscribePacket;
  private readonly granted: Granted[] = [];
  /** By place; empty where the authorizer decides nothing. */
  private decided: readonly boolean[] = [];

  constructor(session: Session, packet: SubscribePacket, bytes: number) {
    super(session, bytes);
    this.packet = packet;
  }

  override begin(): void {
    const { session, packet } = this;
    (session.feed ??= new RetainedFeed(session)).subscribing++;
    const answers = decideFilters(session.shard, session.identity, packet.subscriptions);
    whenDecided(session.shard, answers, decided => {
      this.decided = decided;
      super.begin();
    });
  }

  protected handlePart(start: number): boolean {
    const { session, codes } = this;
    const { subscriptions, subscriptionId } = this.packet;
    const { limits, topicLimits } = session.shard;
    const end = Math.min(start + limits.filtersPerSubscribeMax, subscriptions.length);
    if (start === end) return false;
    const granted: Granted[] = [];
    for (let place = start; place < end; place++) {
      const request = subscriptions[place]!;
      const filter = parseFilter(request.filter, topicLimits);
      let code = refusal(session, request, filter, subscriptionId, this.decided[place]);
      if (code === 0 && filter.kind !== 'invalid') {
        code = Math.min(request.qos, limits.qosMax);
        const options = code | (request.noLocal ? 4 : 0) | (request.retainAsPublished ? 8 : 0);
        const isNew = session.subscriptions.get(request.filter) === undefined;
        granted.push({ request, filter, options, isNew, place });
        attach(session, request.filter, filter, options, subscriptionId);
      }
      codes.push(code);
    }
    makeEffective(session, granted, subscriptionId, refused => this.onEffective(granted, refused));
    return true;
  }

  private onEffective(granted: readonly Granted[], refused: readonly string[]): void {
    const { session } = this;
    if (session.ended) return this.goOn();
    for (const each of granted) {
      const { filter, request, place } = each;
      const isRefused =
        filter.kind === 'shared' && refused.includes(groupKey(filter.group, filter.ordered, filter.filter));
      if (!isRefused) {
        this.granted.push(each);
        continue;
      }
      this.codes[place] = REASON.quotaExceeded;
      drop(session, request.filter);
    }
    this.goOn();
  }

  protected answer(): void {
    const { session } = this;
    const { connection } = session;
    const { version, packetBytesMax } = connection;
    const { packetId, subscriptions } = this.packet;
    // MQTT 3.1 has no code for a refusal: its SUBACK says what was asked for, whatever was granted (3.1, 3.8).
    const codes =
      version > 3 ? this.codes : this.codes.map((code, i) => (code < 0x80 ? code : subscriptions[i]!.qos));
    const why = explanation(connection, codes);
    answer(session, SUBACK, encodeSuback(version, packetId, codes, packetBytesMax, why));
    if (session.ended) return;
    const filters = this.granted.map(({ request }) => request.filter);
    if (filters.length > 0) session.shard.observer?.subscribed?.(session.identity, filters);
    sendRetained(session, this.granted);
  }
}

/** The reason code that refuses a filter, or 0. */
function refusal(
  session: Session,
  request: SubscriptionRequest,
  filter: ParsedFilter,
  id: number,
  isDecided = true,
): number {
  const { features, limits, authorizer, counters } = session.shard;
  if (filter.kind === 'invalid') return REASON.topicFilterInvalid;
  if (filter.kind === 'shared' && !features.sharedSubscriptions)
    return REASON.sharedSubscriptionsNotSupported;
  if (!features.wildcards && /[+#]/.test(filter.filter)) return REASON.wildcardSubscriptionsNotSupported;
  if (id !== 0 && !features.subscriptionIdentifiers) return REASON.subscriptionIdentifiersNotSupported;
  const isNew = session.subscriptions.get(request.filter) === undefined;
  if (isNew && session.subscriptions.size >= limits.subscriptionsPerSessionMax) return REASON.quotaExceeded;
  if (isDecided && authorizer.maySubscribe(session.identity, filter.filter, request.qos)) return 0;
  if (isDecided && authorizer.takesWider && filter.kind !== 'shared') {
    session.reads ??= new ReadAcl(session);
    return 0;
  }
  counters.values[ACL_DENIALS + 1]! += 1;
  return REASON.notAuthorized;
}

/** Puts a subscription into this shard's index, in place of one with the same filter [MQTT-3.8.4-3]. */
export function attach(session: Session, text: string, filter: Filter, options: number, id: number): void {
  const { tenant, shard } = session;
  const old = session.subscriptions.get(text);
  if (old !== undefined) unlink(session, old, filter.filter);
  else shard.counters.values[SUBSCRIPTIONS]! += 1;
  let group: LocalGroup | null = null;
  if (filter.kind === 'shared') {
    const key = groupKey(filter.group, filter.ordered, filter.filter);
    group = tenant.groups.get(key) ?? new LocalGroup(key, filter.filter, filter.group, filter.ordered);
    tenant.groups.set(key, group);
  }
  const subscription = new Subscription(session, text, options, id === 0 ? null : [id], group, null);
  session.subscriptions.set(subscription);
  if (group !== null) group.add(subscription);
  else {
    tenant.index.add(filter.filter, subscription);
    session.router.invalidateLocals(tenant, filter.filter);
  }
}

/** Takes a subscription out of the index, and its route away. False when there was none. */
export function detach(session: Session, text: string): boolean {
  const { tenant, shard } = session;
  const old = session.subscriptions.get(text);
  if (old === undefined) return false;
  session.subscriptions.delete(text);
  session.feed?.drop(text);
  shard.counters.values[SUBSCRIPTIONS]! -= 1;
  const filter = parseFilter(text, shard.topicLimits) as Filter;
  unlink(session, old, filter.filter);
  session.router.routes.removeSubscription(tenant, filter.filter, groupOf(filter), isOrdered(filter));
  return true;
}

/** Ends a subscription that the client has not given up. */
export function drop(session: Session, text: string): void {
  detach(session, text);
  if (session.inboxConsumer !== null) forget(session, session.inboxConsumer, [text], () => {});
}

function unlink(session: Session, subscription: Subscription, filter: string): void {
  const { tenant } = session;
  const { group } = subscription;
  if (group !== null) {
    group.remove(session);
    if (group.size === 0) tenant.groups.delete(group.key);
    return;
  }
  tenant.index.remove(filter, subscription);
  session.router.invalidateLocals(tenant, filter);
}

/**
 * Adds this shard's routes, and has the inbox store what the session keeps; `done` when all are in effect, with the shared
 * filters whose group is full.
 */
function makeEffective(
  session: Session,
  granted: readonly Granted[],
  id: number,
  done: (refused: readonly string[]) => void,
): void {
  const { router, tenant, inboxConsumer } = session;
  let refused: readonly string[] = [];
  let waits = inboxConsumer === null ? 1 : 2;
  const isDone = () => {
    if (--waits === 0) done(refused);
  };
  const live = router.routes.change(tenant, found => {
    refused = found;
    isDone();
  });
  for (const { filter, isNew, options } of granted)
    addShardRoute(live, filter, isNew, wantsOf(inboxConsumer !== null, options & 3));
  if (inboxConsumer !== null) {
    const subscriptions = granted.map(({ request, options }) => {
      return { filter: request.filter, options, subscriptionId: id };
    });
    const writer = router.caller.begin(OP.INBOX_SUBSCRIBE, storeCall(session, isDone));
    writeSubscriptions(writeAttachment(writer, inboxConsumer.attachment), subscriptions);
    router.caller.send(inboxConsumer.store);
  }
  live.commit();
}

/** `done` when the inbox has it; without the inbox the session ends. */
function storeCall(session: Session, done: () => void): Call {
  const lost = () => {
    session.onStoreLost();
    done();
  };
  return callback(status => (status === STATUS.OK ? done() : lost()), lost);
}

/** Takes subscriptions out of the inbox; `done` when they are not in effect any more. */
function forget(
  session: Session,
  inboxConsumer: InboxConsumer,
  texts: readonly string[],
  done: () => void,
): void {
  const { caller } = session.router;
  const writer = caller.begin(OP.INBOX_UNSUBSCRIBE, storeCall(session, done));
  writeFilters(writeAttachment(writer, inboxConsumer.attachment), texts);
  caller.send(inboxConsumer.store);
}

/** This shard's route for a subscription; one that is not new waits until it is in effect. */
export function addShardRoute(change: RouteChange, filter: Filter, isNew: boolean, wants: number): void {
  if (isNew) change.addSubscription(filter.filter, groupOf(filter), isOrdered(filter), wants);
  else change.await(filter.filter, groupOf(filter), isOrdered(filter), wants);
}

/** Retained messages for what was subscribed, by retain handling [MQTT-3.3.1-9..11]; none for shared ones [4.8.2]. */
function sendRetained(session: Session, granted: readonly Granted[]): void {
  const feed = session.feed!;
  for (const { request, filter, isNew } of granted) {
    if (filter.kind === 'shared' || request.retainHandling === 2) continue;
    if (request.retainHandling === 1 && !isNew) continue;
    const subscription = session.subscriptions.get(request.filter);
    if (subscription !== undefined) feed.add(subscription);
  }
  feed.subscribing--;
  feed.pump();
}

/** UNSUBSCRIBE. UNSUBACK leaves when neither the inbox nor dist has the subscriptions any more. */
export class Unsubscribing extends Control {
  private readonly packet: UnsubscribePacket;

  constructor(session: Session, packet: UnsubscribePacket, bytes: number) {
    super(session, bytes);
    this.packet = packet;
  }

  protected handlePart(start: number): boolean {
    const { session, codes } = this;
    const { limits, topicLimits } = session.shard;
    const texts = this.packet.filters.slice(start, start + limits.filtersPerSubscribeMax);
    if (texts.length === 0) return false;
    for (const text of texts) {
      const filter = parseFilter(text, topicLimits);
      if (filter.kind === 'invalid') codes.push(REASON.topicFilterInvalid);
      else codes.push(detach(session, text) ? REASON.success : REASON.noSubscriptionExisted);
    }
    if (session.inboxConsumer === null) this.goOn();
    else forget(session, session.inboxConsumer, texts, () => this.goOn());
    return true;
  }

  protected answer(): void {
    const { session, codes } = this;
    const { connection } = session;
    const { version, packetBytesMax } = connection;
    const why = explanation(connection, codes);
    answer(session, UNSUBACK, encodeUnsuback(version, this.packet.packetId, codes, packetBytesMax, why));
    const gone = this.packet.filters.filter((_, i) => codes[i] === REASON.success);
    if (gone.length > 0 && !session.ended) session.shard.observer?.unsubscribed?.(session.identity, gone);
  }
}

/** Why filters were refused; for those only who have not asked for no problem information [MQTT-3.1.2-29]. */
function explanation(connection: Connection, codes: readonly number[]): string | undefined {
  return connection.version === 5 && connection.wantsProblems ? explainRefusals(codes) : undefined;
}

/** SUBACK or UNSUBACK; one that is larger than the client takes ends the connection instead [MQTT-3.1.2-24]. */
function answer(session: Session, type: number, bytes: Buffer | null): void {
  const { connection } = session;
  if (bytes === null)
    connection.fail(REASON.packetTooLarge, 'MQTT-3.1.2-24', 'the answer is larger than the client takes');
  else connection.sendPacket(type, bytes);
}
