import { TIMINGS } from '../../../common/base/timings.js';
import { OP } from '../../../common/contract/contract.js';
import { INSERT_RESULT, type InsertResult } from '../../../common/contract/inbox.js';
import { type InsertTarget, insertTarget } from '../../../common/contract/inbox-messages.js';
import { QUEUE_ID_PREFIX } from '../../../common/contract/queues.js';
import type { EncodedSpans } from '../../../common/contract/spans.js';
import { isOrderedKey } from '../../../common/topic/topic.js';
import type { Drops } from '../message/drops.js';
import type { DeferredInsert, Publication } from '../message/publication.js';
import { NO_SOURCE, type Source, type StoreRoute } from '../message/source.js';
import type { InboxTarget } from '../message/subscriber.js';
import type { Caller } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { ServingStores } from '../routing/serving-stores.js';
import type { DropLog } from './drop-log.js';
import { DelayedCall, InsertCall, type InsertSender } from './insert-call.js';
import { InsertRequest, type RequestOwner } from './insert-request.js';
import type { QueueGates } from './queue-gates.js';

/** The most requests that are open at once. */
const OPEN_MAX = 32; // @tiny 1 2

/**
 * Sends the INBOX_INSERT requests of a thread. The last request stays open until the end of the turn, so that further
 * messages can join it (insert-request.ts). Every other request to a store sends it first, so a store gets all messages in
 * the order of their dispatch. Adjacent messages of an ordered group go to different members, so each member has an open
 * request, and only the messages of each publisher keep their order.
 *
 * The requests that several connections share name no publisher. A connection takes part only while none of its named
 * requests is unanswered, because a gateway orders and times out those by their publisher (inbox/insert/range-router.ts).
 */
export class Inserts implements InsertSender, RequestOwner {
  /** The number of calls that were sent, or are in the open request. */
  sentCount = 0;
  /** The marked message for which shared groups are choosing members. Those join its main insert. */
  gathering: Publication | null = null;
  /** The sessions of removed bridges, as tenant, U+0000 and client id. Their full queues refuse no publisher. */
  leftovers: ReadonlySet<string> | null = null;
  /** The same for removed job queues. */
  leftoverQueues: ReadonlySet<string> | null = null;
  /** The messages whose inserts are deferred, each with the flush that waits for it to be sent (publish/flusher.ts). */
  readonly deferred = new Map<Publication, (() => void) | null>();
  readonly drops: Drops;
  readonly gates: QueueGates;
  private readonly dropLog: DropLog;
  private readonly caller: Caller;
  private readonly stores: ServingStores;
  /** The persistent members that were chosen for `gathering`. */
  private readonly chosen: InboxTarget[] = [];
  private readonly thread: { endTurn(): void };
  private sentBeforeTurn = 0;
  private readonly open: InsertRequest[] = [];
  /** If those are for the members of ordered groups, the position of the one with each publisher's last message. */
  private readonly positions = new Map<Source, number>();
  /** For each store thread, whether its last reply has ended with TAKES_SOURCES. */
  private readonly takesSources: (boolean | undefined)[] = [];
  /** The unanswered requests that have persistent MQTT 3 publishers. No store lets them time out. */
  private readonly waiting = new Set<InsertRequest>();

  constructor(
    { caller, stores }: Pick<Router, 'caller' | 'stores'>,
    drops: Drops,
    dropLog: DropLog,
    gates: QueueGates,
    thread: Inserts['thread'],
  ) {
    this.thread = thread;
    this.caller = caller;
    this.stores = stores;
    this.drops = drops;
    this.dropLog = dropLog;
    this.gates = gates;
  }

  /** Inserts a message for the stored sessions that subscribe to its topic or were chosen by shared groups. */
  insertAll(publication: Publication, source: Source, spans: EncodedSpans | null, isDeferred: boolean): void {
    const { chosen } = this;
    const mark = publication.markAttachment;
    if (spans === null && mark === 0 && chosen.length === 0) return;
    const call = new InsertCall(this, publication, source, mark, spans);
    while (chosen.length > 0) call.add(chosen.shift()!);
    if (isDeferred) this.defer(publication, call);
    else begin(publication, call);
  }

  insertDelayed(publication: Publication, source: Source, isDeferred: boolean): void {
    const call = new DelayedCall(this, publication, source);
    if (isDeferred) this.defer(publication, call);
    else begin(publication, call);
  }

  /** Inserts a message for the persistent member that a shared group has chosen, within its main insert if possible. */
  insertShared(publication: Publication, source: Source, member: InboxTarget): void {
    // The store's reply counts in place of the group.
    publication.misses++;
    if (publication === this.gathering) this.chosen.push(member);
    else if (publication.deferredInsert !== null) publication.deferredInsert.add(member);
    else begin(publication, new InsertCall(this, publication, source, 0, null).add(member));
  }

  /** Inserts a QoS 0 message for the owner of a tap. If its source does not wait, a failure only counts as a drop. */
  insertTapped(publication: Publication, source: Source, clientId: string, property?: Buffer): void {
    const owner = [insertTarget({ clientId, qos: 1, retain: publication.retain })];
    if (source.awaitsStoresAtQos0) return this.insertFor(publication, source, owner, source.storeRoute);
    const copy = publication.compactCopy().cloneForRepublish();
    copy.topic = publication.topic;
    if (property !== undefined) copy.prependProperty(property);
    this.insertFor(copy, NO_SOURCE, owner, source.storeRoute);
  }

  /** Inserts a message for the named sessions only. */
  insertFor(
    publication: Publication,
    source: Source,
    targets: readonly InsertTarget[],
    route: StoreRoute | undefined,
  ): void {
    const call = new InsertCall(this, publication, source, 0, null);
    call.targets = targets;
    call.route = route;
    begin(publication, call);
  }

  private defer(publication: Publication, call: DeferredInsert): void {
    publication.deferredInsert = call;
    this.deferred.set(publication, null);
  }

  /** Sends a message's deferred insert, now that the replies that had to precede it have arrived. */
  sendDeferred(publication: Publication): void {
    const call = publication.deferredInsert!;
    const continueFlush = this.deferred.get(publication);
    publication.deferredInsert = null;
    this.deferred.delete(publication);
    if (publication.mustBeResent) call.drop();
    else begin(publication, call);
    continueFlush?.();
  }

  onQueueFull(tenant: string, clientId: string, result: InsertResult): boolean {
    if (result === INSERT_RESULT.DROPPED_QOS0 || result === INSERT_RESULT.DROPPED_ABANDONED) {
      this.dropLog.queueFull(tenant, clientId, result === INSERT_RESULT.DROPPED_QOS0 ? 'qos0' : 'abandoned');
      return false;
    }
    const leftovers = clientId.startsWith(QUEUE_ID_PREFIX) ? this.leftoverQueues : this.leftovers;
    const isLeftover = leftovers?.has(`${tenant}\0${clientId}`) === true;
    const refuses = result !== INSERT_RESULT.DROPPED_OLDEST && !isLeftover;
    this.dropLog.queueFull(
      tenant,
      clientId,
      result === INSERT_RESULT.OVER_BUDGET ? 'budget' : 'limits',
      refuses,
    );
    return refuses;
  }

  send(call: InsertCall): void {
    const { route, isPlain } = call;
    const store = this.stores.forInsert(call.tenant, route, call.spans);
    const mayShare = call.requiredAttachment === 0 || this.takesSourcesAt(store);
    call.isNamed = !(isPlain && mayShare && route?.namedInserts === 0);
    route?.onSent(store, call.isNamed);
    this.sentCount++;
    // A named request has room for only one mark.
    const isAlone = !isPlain || (call.isNamed && call.mark !== 0);
    const { open, positions } = this;
    const isOrdered = !isAlone && call.targets.length > 0 && isOrderedKey(call.targets[0]!.group);
    const first = isOrdered ? (positions.get(call.publisher) ?? 0) : 0;
    let at = isAlone ? -1 : open.length - 1;
    while (at >= first && !open[at]!.takes(call, store)) at--;
    if (at >= first) {
      if (isOrdered) positions.set(call.publisher, at);
      return open[at]!.add(call);
    }
    if (!isOrdered || positions.size === 0 || open.length === OPEN_MAX) this.sendOpen();
    if (isOrdered) positions.set(call.publisher, open.length);
    open.push(new InsertRequest(this, call, store));
    if (isAlone) return this.sendOpen();
    this.caller.sendHeld = this.sendOpen;
    this.thread.endTurn();
  }

  takesSourcesAt(store: number): boolean {
    return this.takesSources[store] === true;
  }

  /** Sends the open request, and returns the number of this turn's calls. */
  endTurn(): number {
    const count = this.sentCount - this.sentBeforeTurn;
    this.sentBeforeTurn = this.sentCount;
    this.sendOpen();
    return count;
  }

  private readonly sendOpen = (): void => {
    const { open, caller } = this;
    if (open.length === 0) return;
    caller.sendHeld = null;
    if (this.positions.size > 0) this.positions.clear();
    for (let request = open.shift(); request !== undefined; request = open.shift()) {
      if (request.hasSources && request.inner.waits) this.waiting.add(request);
      request.write(caller.begin(OP.INBOX_INSERT, request));
      caller.send(request.store);
    }
  };

  onAnswered(request: InsertRequest, takesSources: boolean): void {
    this.takesSources[request.store] = takesSources;
    if (request.hasSources) this.waiting.delete(request);
  }

  tick(nowMs: number): void {
    for (const request of this.waiting)
      if (nowMs > (request.dueMs ||= nowMs + TIMINGS.refuseAfterMs)) request.giveUpEnded();
  }
}

/** Sends a call for the first time, so that the message awaits its reply. */
function begin(publication: Publication, call: DeferredInsert): void {
  publication.waits++;
  publication.inserts++;
  call.send();
}
