import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import type { AttachReply } from '../../../common/contract/inbox.js';
import { writeSeqList, writeSeqs } from '../../../common/contract/inbox-messages.js';
import { callback } from '../peers/caller.js';
import { lossOf } from '../peers/store-loss.js';
import { releaseReceived } from './inbox-requests.js';
import { AWAITING } from './inflight-out.js';
import { type QueueOwner, SessionQueue } from './session-queue.js';

/** One request releases at most this many packet ids. */
const RELEASED_MAX = 1024; // @tiny 2 4
/** The number of packet ids. */
const IDS = 65_535;
/** Stands for the sequence number of a message that the inbox does not have. */
export const NO_SEQ = 0;
/** All idle queues share this list, which stays empty. */
const NO_SEQS: number[] = [];

/**
 * The messages of a persistent session that are in flight, and the reports of their acknowledgements to the inbox. A packet id
 * is derived from the message's sequence number (contract/inbox.ts), so a message keeps its id when it is resent after a
 * reconnect or a crash [MQTT-4.4.0-1]. The inbox keeps each message until it is finished.
 */
export abstract class InboxWindow extends SessionQueue {
  readonly attachment: number;
  /** The mesh peer of the store thread that holds the session. */
  readonly store: number;
  /** The highest sequence number ever sent. A message up to this number is a redelivery when it is sent again. */
  sentSeq: number;
  /** A packet id in flight plus this multiple of `IDS` is its sequence number, unless `otherSeqs` has the id. */
  private seqBase = 0;
  /** The sequence numbers of the packet ids that were in flight when `seqBase` changed. */
  private otherSeqs: Map<number, number> | null = null;
  /** The sequence numbers of finished messages, which are reported to the inbox at the end of the turn. */
  private finished = NO_SEQS;
  /** The ids whose PUBREC is reported with them. */
  private received: number[] | null = null;
  /** The ids of the client's own QoS 2 messages whose PUBREL is reported with them. */
  private released: number[] | null = null;

  constructor(session: QueueOwner, receiveMax: number, store: number, attached: AttachReply) {
    super(session, receiveMax);
    this.store = store;
    this.attachment = attached.attachment;
    this.sentSeq = attached.sentSeq;
  }

  /** Has `report` called at the end of the turn. */
  protected abstract reportLater(): void;

  protected takeSeq(seq: number, state: number): boolean {
    const id = idOf(seq);
    if (seq - id !== this.seqBase) {
      this.otherSeqs = new Map(this.someIds(IDS).map(other => [other, this.seqOf(other)]));
      this.seqBase = seq - id;
    }
    return this.take(id, state);
  }

  /**
   * Returns 0 for a message whose id is still used by the one 65,535 earlier, because a client needs the same id at each
   * redelivery. A receiver inside the broker does not, and may keep one message for a long time.
   */
  protected takeOtherId(seq: number, qos: number): number {
    return qos === 1 && this.session.takesAnyPacketId ? this.takeIdFor(seq) : 0;
  }

  /** Takes a spare id for a message of QoS 1. */
  protected takeIdFor(seq: number): number {
    const id = this.takeSpareId(() => 0);
    (this.otherSeqs ??= new Map()).set(id, seq);
    return id;
  }

  /** True while a message that the inbox does not have is in flight. */
  get hasUnqueued(): boolean {
    return this.otherSeqs?.values().some(seq => seq === NO_SEQ) === true;
  }

  /** Returns the sequence number of a message in flight. */
  seqOf(id: number): number {
    return this.otherSeqs?.get(id) ?? this.seqBase + id;
  }

  /** The id is far from those of the next and the last messages. */
  takeSpareId(draw: () => number): number {
    return this.takeNext(this.sentSeq + (IDS >> 2) + (draw() % (IDS >> 1)), AWAITING.PUBACK);
  }

  override release(id: number): void {
    if (this.otherSeqs?.delete(id) && this.otherSeqs.size === 0) this.otherSeqs = null;
    super.release(id);
  }

  /** PUBREL is sent only after the inbox has durably recorded the receipt. */
  protected onReceived(id: number): void {
    this.advance(id, AWAITING.STORED_PUBREC);
    if (this.received === null) this.reportLater();
    (this.received ??= []).push(id);
  }

  private flushReceived(ids: readonly number[]): void {
    const { session } = this;
    const { caller } = session.router;
    const onReply = (status: Status) => {
      if (session.ended) return;
      if (status !== STATUS.OK) return session.onStoreLost(lossOf(status));
      for (const id of ids) this.sendPubrel(id);
    };
    const call = callback(onReply, reason => session.onStoreLost(reason));
    this.received = null;
    writeSeqs(
      caller.begin(OP.INBOX_RECEIVED, call),
      this.attachment,
      ids.map(id => this.seqOf(id)),
    );
    caller.send(this.store);
  }

  /** Has the inbox forget a packet id of the client. The PUBRELs of a turn share a request if the store allows that. */
  releaseLater(packetId: number): void {
    if (this.released === null) this.reportLater();
    const countMax = this.session.dispatcher.inserts.takesSourcesAt(this.store) ? RELEASED_MAX : 1;
    if ((this.released ??= []).push(packetId) >= countMax) this.flushReleased(this.released);
  }

  private flushReleased(packetIds: readonly number[]): void {
    const { session } = this;
    this.released = null;
    releaseReceived(this, packetIds, loss => {
      if (session.ended) return;
      if (loss !== undefined) return session.onStoreLost(loss);
      for (const packetId of packetIds) session.onReleased(packetId);
    });
  }

  protected onFinished(id: number): void {
    this.finish(id);
  }

  protected finish(id: number): void {
    const seq = this.seqOf(id);
    if (seq !== NO_SEQ) this.finishSeq(seq);
    this.release(id);
  }

  /** Removes a message from the inbox, and leaves its packet id as it is. */
  finishSeq(seq: number): void {
    if (this.finished.length === 0) this.reportLater();
    if (this.finished === NO_SEQS) this.finished = [seq];
    else this.finished.push(seq);
  }

  /** Reports the received, released and finished messages, and empties `returned`. Returns the number of finished ones. */
  protected report(returned = NO_SEQS): number {
    if (this.received !== null) this.flushReceived(this.received);
    if (this.released !== null) this.flushReleased(this.released);
    const { finished } = this;
    const count = finished.length;
    if (count + returned.length === 0) return 0;
    const { caller } = this.session.router;
    const writer = caller.begin(OP.INBOX_ACKED, null);
    writeSeqs(writer, this.attachment, finished);
    if (returned.length > 0) writeSeqList(writer, returned);
    caller.send(this.store);
    empty(finished);
    empty(returned);
    return count;
  }

  override shrink(): void {
    super.shrink();
    if (this.finished.length === 0) this.finished = NO_SEQS;
  }
}

/** Empties an array. Setting its length would call into the engine, and make the next push allocate. */
export function empty(items: unknown[]): void {
  while (items.length > 0) items.pop();
}

export function idOf(seq: number): number {
  return ((seq - 1) % IDS) + 1;
}
