import { ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { WAITS } from '../../contract/inbox.js';
import { BURST_MESSAGES_MAX, BURST_QOS, writeInsert, writeTargets } from '../../contract/inbox-messages.js';
import { Message } from '../../contract/message.js';
import { hasInsertSpans, WHOLE_TENANT, writeInsertSpans } from '../../contract/spans.js';
import { BurstParts } from '../message/burst.js';
import type { Publication } from '../message/publication.js';
import type { Topic } from '../message/topic.js';
import type { Caller } from '../peers/caller.js';
import type { ServingStores, StoreRoute } from '../routing/serving-stores.js';
import type { InsertCall } from './store-calls.js';

/** Sends the INBOX_INSERT requests of a thread. A burst is one request, if its store takes bursts. */
export class Inserts {
  private readonly caller: Caller;
  private readonly stores: ServingStores;
  /** For each store thread, whether its last reply has ended with TAKES_BURSTS. */
  private readonly takesBursts: (boolean | undefined)[] = [];
  private readonly message = new Message();
  private readonly parts = new BurstParts();
  private readonly payloads = new ByteWriter(1024);

  constructor(caller: Caller, stores: ServingStores) {
    this.caller = caller;
    this.stores = stores;
  }

  /** Returns the most messages that a source's next request for the topic may carry. */
  messagesMax({ tenant, receivers }: Topic, route: StoreRoute): number {
    const store = this.stores.forInsert(tenant, route, receivers.spans);
    return this.takesBursts[store] === true ? BURST_MESSAGES_MAX : 1;
  }

  onRefused({ store }: InsertCall): void {
    this.takesBursts[store] = false;
  }

  onInserted({ store, route }: InsertCall, takesBursts: boolean): void {
    if (route !== undefined) route.openInserts--;
    this.takesBursts[store] = takesBursts;
  }

  send(publication: Publication, call: InsertCall): void {
    const { mark, source: attachment, spans, targets, sourceName, noCapacity, waits, route, tenant } = call;
    const store = (call.store = this.stores.forInsert(tenant, route, spans));
    if (route !== undefined) {
      route.store = store;
      route.openInserts++;
    }
    const writer = this.caller.begin(OP.INBOX_INSERT, call);
    const packetId = mark === 0 ? 0 : publication.packetId;
    const message = this.messageOf(publication);
    writeInsert(writer, tenant.name, attachment, packetId, sourceName, spans !== null, message, noCapacity);
    const hasSpans = hasInsertSpans(spans ?? WHOLE_TENANT, targets);
    if (!waits || hasSpans || targets.length > 0)
      writeTargets(writer, targets, publication.deduplicationId, hasSpans);
    if (hasSpans) writeInsertSpans(writer, spans ?? WHOLE_TENANT, targets);
    if (waits) writer.u8(WAITS);
    this.caller.send(store);
  }

  private messageOf(publication: Publication): Message {
    const { parts, payloads } = this;
    const message = publication.toMessage(this.message);
    if (publication.count === 1) return message;
    payloads.reset().u8(publication.count);
    for (let part = parts.first(publication); part !== null; part = parts.next())
      payloads.blob(part.buffer, part.payloadStart, part.payloadEnd);
    message.qos = BURST_QOS;
    message.payload = payloads.view();
    return message;
  }
}
