import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { ANSWER, type Answer, WAITS } from '../../../common/contract/inbox.js';
import {
  BATCH_MESSAGES_MAX,
  beginBatch,
  endBatch,
  readRefusal,
  SEVERAL_PUBLISHERS,
  SEVERAL_SOURCES,
  TAKES_SOURCES,
  writeInsertHead,
  writeTargets,
} from '../../../common/contract/inbox-messages.js';
import { Message, MessageHead, writeMessageHead, writeMessageIn } from '../../../common/contract/message.js';
import { hasInsertSpans, WHOLE_TENANT, writeInsertSpans } from '../../../common/contract/spans.js';
import { locatePacket } from '../message/batch.js';
import type { InboxTarget } from '../message/subscriber.js';
import type { Call } from '../peers/caller.js';
import type { StoreLoss } from '../peers/store-loss.js';
import type { InsertCall } from './insert-call.js';

/** A request takes one slot of the thread's work in progress, so further messages join it only up to this much memory. */
const COST_BYTES_MAX = 32 * 1024; // @tiny 1024 4096

const MESSAGE = new Message();
const PACKET = new MessageHead();
const NO_BODY = new ByteReader();

/** The part of `Inserts` that its requests use. */
export interface RequestOwner {
  onAnswered(request: InsertRequest, takesSources: boolean): void;
}

/**
 * One INBOX_INSERT. It carries one call, or adjacent plain calls of one turn that have the same receivers, whichever
 * connections they come from. Each call gets its own result, and is repeated by itself.
 */
export class InsertRequest implements Call {
  /** The first call. The fields that the calls have in common are read from it. */
  readonly inner: InsertCall;
  readonly store: number;
  /** True if each message names its source, because some are from persistent sessions. */
  hasSources = false;
  /** The monotonic time from which the request is overdue, once a tick has seen it. */
  dueMs = 0;
  private readonly owner: RequestOwner;
  private readonly calls: InsertCall[] = [];
  /** The calls that have ended before the reply. */
  private givenUp: Set<InsertCall> | null = null;
  private count = 0;
  private costBytes = 0;
  private isMixed = false;
  /** The answer of any call that has one. */
  private answer: Answer = ANSWER.NONE;

  constructor(owner: RequestOwner, first: InsertCall, store: number) {
    this.owner = owner;
    this.inner = first;
    this.store = store;
    this.add(first);
  }

  /** Returns whether a plain call can join. */
  takes(call: InsertCall, store: number): boolean {
    const { inner } = this;
    const { count, costBytes, qos, retain } = call.publication;
    return (
      this.count + count <= BATCH_MESSAGES_MAX &&
      this.costBytes + costBytes <= COST_BYTES_MAX &&
      store === this.store &&
      call.tenant === inner.tenant &&
      call.spans === inner.spans &&
      isSameMember(call.targets[0], inner.targets[0]) &&
      qos === inner.publication.qos &&
      retain === inner.publication.retain &&
      call.waits === inner.waits &&
      call.isNamed === inner.isNamed &&
      (!call.isNamed || (call.sourceName === inner.sourceName && call.route === inner.route))
    );
  }

  add(call: InsertCall): void {
    const { count, costBytes, isMixed, topicBytes } = call.publication;
    this.calls.push(call);
    this.count += count;
    this.costBytes += costBytes;
    this.isMixed ||= isMixed || topicBytes !== this.inner.publication.topicBytes;
    this.hasSources ||= !call.isNamed && call.requiredAttachment !== 0;
    this.answer ||= call.answer;
  }

  /** Writes the body of the request. The payloads are copied straight from the received packets. */
  write(writer: ByteWriter): void {
    const { inner, count, hasSources } = this;
    const { publication, mark, spans, targets, waits, isNamed } = inner;
    const source = hasSources ? SEVERAL_SOURCES : inner.requiredAttachment;
    const publisher = isNamed ? inner.sourceName : SEVERAL_PUBLISHERS;
    const packetId = mark === 0 || hasSources ? 0 : publication.packetId;
    writeInsertHead(writer, inner.tenant.name, source, packetId, publisher, spans !== null, this.answer);
    if (count === 1 && !hasSources) this.writeMessages(writer, inner);
    else {
      const start = beginBatch(writer, publication.toMessageHead(MESSAGE), count, this.isMixed || hasSources);
      for (const call of this.calls) this.writeMessages(writer, call);
      endBatch(writer, start);
    }
    const hasSpans = hasInsertSpans(spans ?? WHOLE_TENANT, targets);
    if (!waits || hasSpans || targets.length > 0)
      writeTargets(writer, targets, publication.deduplicationId, hasSpans);
    if (hasSpans) writeInsertSpans(writer, spans ?? WHOLE_TENANT, targets);
    if (waits) writer.u8(WAITS);
  }

  private writeMessages(writer: ByteWriter, call: InsertCall): void {
    const { publication, noCapacity, publisher, mark } = call;
    const { buffer, payloadStart, payloadEnd, passStart, passIsV5, count } = publication;
    const head = publication.toMessageHead(MESSAGE);
    PACKET.qos = head.qos;
    for (let left = count, at = passStart; left > 0; left--) {
      if (this.hasSources) writer.u53(publisher.attachment);
      if (count === 1) writeMessageHead(writer, head, noCapacity).blob(buffer, payloadStart, payloadEnd);
      else {
        at = locatePacket(buffer, at, passIsV5, PACKET);
        writeMessageIn(writer, head, buffer, PACKET, noCapacity);
      }
      if (!this.hasSources || head.qos !== 2) continue;
      writer.u16(mark === 0 ? 0 : publication.packetId);
      if (this.answer !== ANSWER.NONE) writer.u8(call.answer);
    }
  }

  onReply(status: Status, body: ByteReader): void {
    const { position } = body;
    this.owner.onAnswered(this, status === STATUS.OK && body.bytes[body.end - 1] === TAKES_SOURCES);
    for (const call of this.calls) {
      if (status !== STATUS.OK) body.position = position;
      const own =
        status === STATUS.OK && this.hasSources ? readRefusal(body, call.publication.count) : status;
      if (!this.givenUp?.has(call)) call.onReply(own, own === status ? body : NO_BODY);
      else if (own === STATUS.OK) call.skipResults(body);
    }
  }

  onLost(reason: StoreLoss): void {
    this.owner.onAnswered(this, false);
    for (const call of this.calls) if (!this.givenUp?.has(call)) call.onLost(reason);
  }

  /** Fails the calls of ended persistent sessions, whose DETACH must not wait for as long as the others' messages do. */
  giveUpEnded(): void {
    for (const call of this.calls) {
      const { canWait, closesOnRefusal, attachment } = call.publisher;
      if (canWait || !closesOnRefusal || attachment === 0 || this.givenUp?.has(call)) continue;
      (this.givenUp ??= new Set()).add(call);
      call.onReply(STATUS.NO_QUORUM, NO_BODY);
    }
  }
}

function isSameMember(one: InboxTarget | undefined, other: InboxTarget | undefined): boolean {
  if (one === undefined || other === undefined) return one === other;
  return (
    one.clientId === other.clientId &&
    one.group === other.group &&
    one.qos === other.qos &&
    one.retain === other.retain &&
    one.ids === other.ids
  );
}
