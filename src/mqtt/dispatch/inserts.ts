import type { ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { INSERT_RESULT, type InsertResult, WAITS } from '../../contract/inbox.js';
import {
  beginBatch,
  endBatch,
  type InsertTarget,
  insertTarget,
  writeInsertHead,
  writeTargets,
} from '../../contract/inbox-messages.js';
import { Message, writeMessageHead, writeMessageIn } from '../../contract/message.js';
import { QUEUE_ID_PREFIX } from '../../contract/queues.js';
import { type EncodedSpans, hasInsertSpans, WHOLE_TENANT, writeInsertSpans } from '../../contract/spans.js';
import { forEachPacket } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import type { DeferredInsert, Publication } from '../message/publication.js';
import { NO_SOURCE, type Source, type StoreRoute } from '../message/source.js';
import type { InboxTarget } from '../message/subscriber.js';
import type { Caller } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { ServingStores } from '../routing/serving-stores.js';
import type { DropLog } from './drop-log.js';
import { DelayedCall, InsertCall, type InsertSender } from './insert-call.js';
import type { QueueGates } from './queue-gates.js';

/** Sends the INBOX_INSERT requests of a thread. A batch is one request. */
export class Inserts implements InsertSender {
  /** The number of requests that were sent. */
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
  private readonly message = new Message();

  constructor(
    { caller, stores }: Pick<Router, 'caller' | 'stores'>,
    drops: Drops,
    dropLog: DropLog,
    gates: QueueGates,
  ) {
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

  send(publication: Publication, call: InsertCall): void {
    const {
      mark,
      requiredAttachment: attachment,
      spans,
      targets,
      sourceName,
      noCapacity,
      waits,
      route,
      tenant,
    } = call;
    const store = (call.store = this.stores.forInsert(tenant, route, spans));
    if (route !== undefined) {
      route.store = store;
      route.openInserts++;
    }
    const writer = this.caller.begin(OP.INBOX_INSERT, call);
    const packetId = mark === 0 ? 0 : publication.packetId;
    writeInsertHead(writer, tenant.name, attachment, packetId, sourceName, spans !== null);
    this.writeMessage(writer, publication, noCapacity);
    const hasSpans = hasInsertSpans(spans ?? WHOLE_TENANT, targets);
    if (!waits || hasSpans || targets.length > 0)
      writeTargets(writer, targets, publication.deduplicationId, hasSpans);
    if (hasSpans) writeInsertSpans(writer, spans ?? WHOLE_TENANT, targets);
    if (waits) writer.u8(WAITS);
    this.caller.send(store);
    this.sentCount++;
  }

  /** Copies the payloads straight from the received packets into the frame. */
  private writeMessage(writer: ByteWriter, publication: Publication, noCapacity: number): void {
    const { buffer, payloadStart, payloadEnd, count } = publication;
    const head = publication.toMessageHead(this.message);
    if (count === 1)
      return void writeMessageHead(writer, head, noCapacity).blob(buffer, payloadStart, payloadEnd);
    const start = beginBatch(writer, head, count, publication.isMixed);
    forEachPacket(publication, packet => writeMessageIn(writer, head, buffer, packet, noCapacity));
    endBatch(writer, start);
  }
}

/** Sends a call for the first time, so that the message awaits its reply. */
function begin(publication: Publication, call: DeferredInsert): void {
  publication.waits++;
  publication.inserts++;
  call.send();
}
