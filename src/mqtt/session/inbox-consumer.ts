import type { ByteReader } from '../../base/bytes.js';
import { OP, STATUS } from '../../contract/contract.js';
import {
  type PushReader,
  writePull,
  writeReleased,
  writeSeq,
  writeSeqs,
} from '../../contract/inbox-messages.js';
import { PUBREL } from '../codec/packet.js';
import { callback } from '../peers/caller.js';
import { Publication } from '../publish/publication.js';
import { AWAITING, Window } from './inflight-out.js';
import { onStrayAck } from './publish-out.js';
import type { Session } from './session.js';

/** Messages asked for ahead of the window, so that it never runs dry. */
const CREDIT_AHEAD = 64;
const NAMED_MS = 1000;

/** A message of the inbox that waits for room in the window. */
class Waiting {
  readonly seq: number;
  readonly qos: number;
  readonly retain: number;
  readonly ids: readonly number[] | null;
  readonly publication: Publication;

  constructor(
    seq: number,
    qos: number,
    retain: number,
    ids: readonly number[] | null,
    publication: Publication,
  ) {
    this.seq = seq;
    this.qos = qos;
    this.retain = retain;
    this.ids = ids;
    this.publication = publication;
  }
}

/**
 * The QoS 1 and 2 messages of a persistent session, on their way from its inbox to the client. The packet id of a
 * message follows from its sequence number (contract/inbox), so a message sent again after a reconnect or a crash
 * has the id that it had [MQTT-4.4.0-1]. The inbox keeps each message until it is finished.
 */
export class InboxConsumer {
  /** Names this connection to the inbox. */
  readonly attachment: number;
  /** The thread that has the session. */
  readonly store: number;
  readonly window = new Window();
  /** Of what is in it, by packet id: a queue may be longer than there are ids, and have gaps. Made when it is first needed. */
  private seqs: Map<number, number> | null = null;
  /** Highest sequence number ever sent; what comes again up to here is a redelivery. */
  sentSeq: number;
  private readonly redeliverTo: number;
  readonly session: Session;
  private waiting: Waiting[] = [];
  private head = 0;
  private credit = 0;
  /** Messages of shared groups that the inbox was given for this session and has not answered for. */
  promised = 0;
  /** Those that other threads are to store, and until when they are reckoned with. */
  private named = 0;
  private namedUntilMs = 0;
  private readonly creditMax: number;
  private readonly limit: number;
  /** Finished messages that the inbox has not been told of yet; told at the end of the turn. */
  private finished: number[] = [];

  constructor(session: Session, store: number, attachment: number, sentSeq: number, limit: number) {
    this.session = session;
    this.store = store;
    this.attachment = attachment;
    this.sentSeq = sentSeq;
    this.redeliverTo = sentSeq;
    this.limit = limit;
    this.creditMax = limit + CREDIT_AHEAD;
  }

  get hasRoom(): boolean {
    return this.window.count < this.limit && this.head === this.waiting.length;
  }

  /** Room also beside those messages of shared groups that are on their way into the inbox. */
  get hasRoomToPromise(): boolean {
    if (this.named > 0 && this.session.shard.monotonicMs() > this.namedUntilMs) this.named = 0;
    return this.window.count + this.promised + this.named < this.limit;
  }

  /** Another thread is told to store a message for this session; nobody will say if it does not. */
  expectNamed(): void {
    this.named++;
    this.namedUntilMs = this.session.shard.monotonicMs() + NAMED_MS;
  }

  /** Resends the PUBRELs that are owed [MQTT-4.4.0-1] and asks for the queue from its beginning. */
  start(owed: readonly number[]): void {
    for (const seq of owed) {
      this.take(seq, AWAITING.PUBCOMP);
      this.session.sendAck(PUBREL, idOf(seq), 0);
    }
    // A PULL from 0 would go on where the last push ended; the oldest sequence number there can be is 1.
    this.pull(1);
  }

  private pull(fromSeq: number): void {
    const { router } = this.session.shard;
    const grant = this.creditMax - this.credit;
    this.credit = this.creditMax;
    writePull(router.caller.begin(OP.INBOX_PULL, null), this.attachment, fromSeq, grant);
    router.caller.send(this.store);
  }

  /** The messages of an INBOX_MESSAGES. */
  onMessages(push: PushReader, body: ByteReader): void {
    if (this.named > 0) this.named = Math.max(0, this.named - push.count);
    for (let left = push.count; left > 0; left--) {
      push.next(body);
      const { seq, qos, retain, ids, message } = push;
      this.credit--;
      this.waiting.push(new Waiting(seq, qos, retain, ids, Publication.of(message)));
    }
    this.pump();
  }

  /** Sends what the window has room for. */
  pump(): void {
    const { waiting, session } = this;
    while (this.head < waiting.length && this.window.count < this.limit && session.canWrite()) {
      const next = waiting[this.head]!;
      const id = idOf(next.seq);
      const state = next.qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC;
      if (!this.take(next.seq, state)) break; // 65,535 ahead of the oldest: wait for that one
      this.head++;
      const dup = next.seq <= this.redeliverTo ? 1 : 0;
      if (next.seq > this.sentSeq) this.sentSeq = next.seq;
      // What the client may have begun to receive is completed.
      const isOld = session.feed?.lets(next.publication, next.retain) === false && dup === 0;
      const isWanted = !isOld && session.mayRead(next.publication);
      if (!isWanted || !session.write(next.publication, next.qos, id, dup, next.retain, next.ids))
        this.finish(id);
    }
    if (this.head === waiting.length) waiting.length = this.head = 0;
    else if (this.head > 512) {
      waiting.splice(0, this.head);
      this.head = 0;
    }
    const backlog = waiting.length - this.head;
    if (this.credit <= this.creditMax >> 1 && backlog < CREDIT_AHEAD) this.pull(0);
  }

  private take(seq: number, state: number): boolean {
    const isFree = this.window.take(idOf(seq), state);
    if (isFree) (this.seqs ??= new Map()).set(idOf(seq), seq);
    return isFree;
  }

  onPuback(id: number): void {
    const state = this.window.stateOf(id);
    if (state !== AWAITING.PUBACK) return onStrayAck(this.session, state);
    this.finish(id);
    this.pump();
  }

  /** PUBREC: PUBREL may go only when it is durable that the client has the message. False: the id is not known. */
  onPubrec(id: number, reasonCode: number): boolean {
    const state = this.window.stateOf(id);
    if (state === AWAITING.PUBCOMP) {
      this.session.sendAck(PUBREL, id, 0);
      return true;
    }
    if (state === AWAITING.STORED_PUBREC) return true;
    if (state === AWAITING.NOTHING) return false;
    if (state !== AWAITING.PUBREC) {
      onStrayAck(this.session, state);
      return true;
    }
    if (reasonCode >= 0x80) {
      this.finish(id);
      this.pump();
      return true;
    }
    this.window.advance(id, AWAITING.STORED_PUBREC);
    const { router } = this.session.shard;
    const call = callback(
      status => this.onPubrecStored(id, status),
      () => this.session.onStoreLost(),
    );
    writeSeq(router.caller.begin(OP.INBOX_RECEIVED, call), this.attachment, this.seqs!.get(id)!);
    router.caller.send(this.store);
    return true;
  }

  private onPubrecStored(id: number, status: number): void {
    if (this.session.ended) return;
    if (status !== STATUS.OK) {
      this.session.onStoreLost();
      return;
    }
    this.window.advance(id, AWAITING.PUBCOMP);
    this.session.sendAck(PUBREL, id, 0);
  }

  onPubcomp(id: number): void {
    const state = this.window.stateOf(id);
    if (state !== AWAITING.PUBCOMP) return onStrayAck(this.session, state);
    this.finish(id);
    this.pump();
  }

  /** Has the store forget that a QoS 2 message with this id came from the client; `done` gets the STATUS. */
  release(packetId: number, done: (status: number) => void): void {
    const { router } = this.session.shard;
    const call = callback(done, () => done(STATUS.UNAVAILABLE));
    writeReleased(router.caller.begin(OP.INBOX_RELEASED, call), this.attachment, packetId);
    router.caller.send(this.store);
  }

  private finish(id: number): void {
    if (this.finished.length === 0) this.session.shard.reportFinished(this);
    this.finished.push(this.seqs!.get(id)!);
    this.seqs!.delete(id);
    this.window.release(id);
  }

  /** Tells the inbox what is finished; at the turn's end, and before a detach. */
  flushFinished(): void {
    const { finished } = this;
    if (finished.length === 0) return;
    const { router } = this.session.shard;
    writeSeqs(router.caller.begin(OP.INBOX_ACKED, null), this.attachment, finished);
    router.caller.send(this.store);
    finished.length = 0;
  }
}

function idOf(seq: number): number {
  return ((seq - 1) % 65_535) + 1;
}
