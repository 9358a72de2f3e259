import type { ByteReader } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { OP } from '../../../common/contract/contract.js';
import type { AttachReply } from '../../../common/contract/inbox.js';
import { creditFor, writePull } from '../../../common/contract/inbox-push.js';
import { isReferenceAt } from '../../../common/contract/queue-entry.js';
import { takePlace } from '../connection/line.js';
import { empty, InboxWindow } from './inbox-window.js';
import type { MessageCache } from './message-cache.js';
import { Prefetched } from './prefetched.js';
import type { QueueOwner } from './session-queue.js';
import { SkippedSeqs } from './skipped-seqs.js';
import { type PushedEntry, StoredDelivery } from './stored-delivery.js';

/** The credit beyond the in-flight limit, so that the next message is always at hand. */
const CREDIT_AHEAD = 64; // @tiny 1 4
/** Near the memory limit, a connection gets only this credit, and only when it has sent all that it has. */
const CREDIT_MIN = 8;
/** All idle queues share this list, which stays empty. */
const NO_DELIVERIES: StoredDelivery[] = [];

/** The part of inbox-queues.ts that the buffers of a thread share. */
interface Buffers {
  readonly cache: MessageCache;
  prefetchedBytes: number;
  readEntry(reader: ByteReader): PushedEntry;
}

/** Keeps the messages that the inbox has pushed until they are sent, and grants the credit that bounds them. */
export abstract class InboxBuffer extends InboxWindow {
  protected readonly all: Buffers;
  /** The `sentSeq` with which the connection began. */
  readonly redeliverTo: number;
  protected waiting = NO_DELIVERIES;
  protected head = 0;
  /** The live messages that retained ones may pass (retained/holds.ts). */
  private held: Fifo<StoredDelivery> | null = null;
  /** The inbox has pushed or skipped every message up to this sequence number. */
  protected pushedSeq = 0;
  /** Null until the inbox has skipped a message that no earlier connection has sent. */
  private skipped: SkippedSeqs | null = null;
  /** The size of the waiting deliveries in units of credit. */
  private waitingCredit = 0;
  protected credit = 0;
  /** The further credit of a fast client, which lasts while the store is busy with a turn (inbox-queues.ts). */
  extraCredit = 0;
  /** The messages behind the waiting ones that have no objects yet. There are such messages only while some wait. */
  private prefetched: Prefetched | null = null;
  private readonly creditMax: number;

  constructor(session: QueueOwner, receiveMax: number, all: Buffers, store: number, attached: AttachReply) {
    super(session, receiveMax, store, attached);
    this.all = all;
    this.redeliverTo = attached.sentSeq;
    this.creditMax = Math.min(this.inflightMax, session.prefetchMax) + CREDIT_AHEAD;
  }

  get nextPublishedAtMs(): number | undefined {
    return this.nextToSend?.entry.message.publishedAtMs;
  }

  protected get isEmpty(): boolean {
    return this.head === this.waiting.length;
  }

  /** The oldest message that has been pushed and not sent. */
  get nextToSend(): StoredDelivery | undefined {
    return this.waiting[this.head];
  }

  /** The messages before this sequence number have been sent or skipped. */
  get nextSeqToSend(): number {
    return this.nextToSend?.seq ?? this.pushedSeq + 1;
  }

  /** Renews the credit when half of it is used, unless too many messages wait. */
  protected pull(fromSeq: number): void {
    const { router } = this.session;
    const { mayReadAhead } = this.session.io.pressure;
    const credit = mayReadAhead ? this.creditMax + this.extraCredit : CREDIT_MIN;
    const waitingMax = mayReadAhead ? CREDIT_AHEAD + this.extraCredit : 1;
    if (this.credit > credit >> 1 || this.waitingCredit >= waitingMax) return;
    const grant = credit - this.credit;
    this.credit = credit;
    writePull(router.caller.begin(OP.INBOX_PULL, null), this.attachment, fromSeq, grant);
    router.caller.send(this.store);
  }

  /** Sends or keeps the pushed entry that `reader` spans, without an object. If it returns false, the caller must `add` it. */
  takePushed(seq: number, reader: ByteReader): boolean {
    if (this.isEmpty) {
      if (!this.sendPushed(seq, reader)) return false;
    } else {
      if (this.extraCredit === 0 || isReferenceAt(reader) || this.session.connection.line !== null)
        return false;
      if (!(this.prefetched ??= new Prefetched(this.all)).push(seq, reader)) return false;
      this.waitingCredit += creditFor(reader.remaining);
    }
    this.onArrived(seq);
    return true;
  }

  protected onArrived(seq: number): void {
    if (seq - 1 > this.pushedSeq) this.skipTo(seq - 1);
    this.pushedSeq = seq;
  }

  /** Sends a pushed entry from its bytes. Returns false if it has to wait or to be checked. */
  protected abstract sendPushed(seq: number, reader: ByteReader): boolean;

  /** Sends prefetched messages, and lets the first one that cannot be sent so wait. Returns false if there is none. */
  protected sendPrefetched(): boolean {
    const { prefetched } = this;
    if (prefetched === null) return false;
    for (; !prefetched.isEmpty; this.waitingCredit -= prefetched.shift())
      if (!this.sendPushed(prefetched.seq, prefetched.entry)) return this.unpackOne(prefetched);
    this.prefetched = null;
    return false;
  }

  private unpackOne(prefetched: Prefetched): true {
    const entry = this.all.readEntry(prefetched.entry);
    // The message was prefetched before the present line began.
    this.addWaiting(prefetched.seq, entry, 0);
    this.all.cache.settle(entry.message);
    this.waitingCredit -= prefetched.shift();
    return true;
  }

  private unpackAll(): void {
    const { prefetched } = this;
    while (prefetched?.isEmpty === false) this.unpackOne(prefetched);
    this.prefetched = null;
  }

  /** Adds a pushed message. `onPushed` follows after the last one of a push. */
  add(seq: number, entry: PushedEntry): void {
    this.unpackAll();
    this.onArrived(seq);
    this.addWaiting(seq, entry, takePlace());
  }

  private addWaiting(seq: number, entry: PushedEntry, place: number): void {
    this.all.cache.hold(entry.message);
    this.waitingCredit += entry.credit;
    const delivery = new StoredDelivery(seq, entry, place);
    if (this.waiting === NO_DELIVERIES) this.waiting = [delivery];
    else this.waiting.push(delivery);
  }

  /** Notes that the messages up to `seq` which have not arrived have expired or are gone. `onPushed` follows. */
  skipTo(seq: number): void {
    this.noteSkipped(this.pushedSeq + 1, seq);
    this.pushedSeq = Math.max(this.pushedSeq, seq);
  }

  protected noteSkipped(first: number, last: number): void {
    if (last >= first && last > this.redeliverTo) (this.skipped ??= new SkippedSeqs()).add(first, last);
  }

  /** Returns whether the client gets a message that the inbox has displaced, or undefined if that is unknown. */
  deliversDisplaced(seq: number): boolean | undefined {
    if (seq <= this.redeliverTo) return undefined;
    if (seq > this.pushedSeq) return false;
    return this.skipped === null || this.skipped.lacks(seq);
  }

  protected forget({ entry }: StoredDelivery): void {
    this.waitingCredit -= entry.credit;
    this.all.cache.release(entry.message);
  }

  override shrink(): void {
    super.shrink();
    if (this.waiting.length === 0) this.waiting = NO_DELIVERIES;
  }

  protected discardAll(): void {
    this.prefetched?.abandon();
    this.prefetched = null;
    while (this.head < this.waiting.length) this.forget(this.waiting[this.head++]!);
    for (const { entry } of this.held?.takeAll() ?? []) this.all.cache.release(entry.message);
  }

  removeUnsent(isReturned: (delivery: StoredDelivery) => boolean): void {
    this.unpackAll();
    const { returned = [], kept = [] } = Object.groupBy(this.waiting.slice(this.head), delivery =>
      isReturned(delivery) ? 'returned' : 'kept',
    );
    this.waiting = kept;
    this.head = 0;
    for (const delivery of returned) this.forget(delivery);
    if (returned.length > 0) this.reportLater();
  }

  protected setAside(delivery: StoredDelivery): true {
    this.head++;
    this.all.cache.hold(delivery.entry.message);
    (this.held ??= new Fifo()).push(delivery);
    return true;
  }

  /** Returns the oldest message that was set aside to its place among the waiting ones. */
  putBackHeld(): void {
    const { waiting } = this;
    const delivery = this.held!.shift()!;
    let at = this.head;
    while (at < waiting.length && waiting[at]!.seq < delivery.seq) at++;
    if (waiting === NO_DELIVERIES) this.waiting = [delivery];
    else waiting.splice(at, 0, delivery);
    this.waitingCredit += delivery.entry.credit;
  }

  /** Frees the slots of the messages that have been sent. */
  protected compact(): void {
    if (this.isEmpty) empty(this.waiting);
    else if (this.head > 512) this.waiting.splice(0, this.head);
    else return;
    this.head = 0;
  }
}
