import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { OP, type Op, STATUS, type Status } from '../../../common/contract/contract.js';
import { isRemote } from '../../../common/contract/hosts.js';
import type { WorkLimit } from '../thread/work-limit.js';
import { CallTable } from './call-table.js';
import { STORE_LOSS, type StoreLoss } from './store-loss.js';

/** Sends frames to other threads through the mesh. */
export interface Wire {
  /** Returns false, and sends nothing, if the peer does not exist now. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean;
  /** Makes the frames sent to a thread of this node readable there now, instead of at the end of the turn. */
  publish(peer: number): void;
  /** Returns whether many frames wait for a thread of this node. A wire without rings leaves it out. */
  isPeerBehind?(peer: number): boolean;
  /** True while frames for any peer wait outside its ring. Input must then be paused. */
  readonly congested: boolean;
}

/** Receives the outcome of a request. Exactly one of the two methods is called, once. */
export interface Call {
  /** True if the request has a bound of its own, so that no client must wait for a slot behind it. */
  readonly isUnlimited?: boolean;
  /** The call to which this one passes the outcome, if it only observes the request. */
  readonly inner?: Call;
  /** `status` is a STATUS. `body` is positioned after it, and is valid during the call only. */
  onReply(status: Status, body: ByteReader): void;
  /**
   * Called if the peer died, so that it is unknown whether it carried out the request. `reason` applies if the
   * peer is a store.
   */
  onLost(reason: StoreLoss): void;
}

/**
 * A request that awaits its reply. It must not be an object literal: after one slow moment, V8 would allocate all of them in
 * the old generation, where each dead one keeps its message from being collected young.
 */
class Waiting {
  readonly id: number;
  readonly peer: number;
  readonly op: Op;
  readonly call: Call;
  /** The ticket of a request to a store, and otherwise 0. */
  readonly ticket: number;
  /** The number of a request that carries a message to a store, and otherwise 0. */
  readonly message: number;

  constructor(id: number, peer: number, op: Op, call: Call, ticket: number, message: number) {
    this.id = id;
    this.peer = peer;
    this.op = op;
    this.call = call;
    this.ticket = ticket;
    this.message = message;
  }
}

/** One use of `Caller.whenStored`, which still waits for `count` of the messages up to the number `last`. */
interface Watch {
  readonly last: number;
  count: number;
  readonly done: () => void;
}

/** The frequent frames whose order relative to a held request of the same turn does not matter. */
const MAY_OVERTAKE: ReadonlySet<Op> = new Set([
  OP.INBOX_PULL,
  OP.INBOX_ACKED,
  OP.SHARD_PUBLISH,
  OP.SHARD_PACKETS,
  OP.SHARD_SHARED,
  OP.SHARD_SHARED_PACKETS,
  OP.HOST_PUBLISH,
  OP.HOST_BATCH,
  // Held retained messages precede the held insert, as they were dispatched.
  OP.RETAIN_BATCH,
]);

/** Requests to other threads and their replies (the layout is in contract/contract.ts). */
export class Caller {
  /** Sends the INBOX_INSERT that its owner still holds open, and resets this field (dispatch/inserts.ts). */
  sendHeld: (() => void) | null = null;
  /** The same for a RETAIN_BATCH (dispatch/retains.ts). It also precedes each reply, which may confirm a change of routes. */
  sendHeldRetained: (() => void) | null = null;
  /** The number of running calls of `withoutRepeats`. */
  private repeatBlocks = 0;
  private readonly wire: Wire;
  private readonly writer = new ByteWriter(4096);
  private readonly reader = new ByteReader();
  private readonly waiting: CallTable<Waiting>;
  readonly storeRequests: WorkLimit | undefined;
  private readonly incarnations = new Map<number, number>();
  private lastId = 0;
  private call: Call | null = null;
  private op: Op = OP.REPLY;
  private open = false;
  /** Other nodes that were gone when they were called. */
  private unreached: number[] = [];
  private watches: readonly Watch[] = [];
  /** The numbers of the messages that were sent to stores, and of those that have no reply yet. */
  private sentMessages = 0;
  private openMessages = 0;

  /**
   * `seed` makes the call ids differ from those of this thread's previous incarnation, whose replies may still arrive.
   */
  constructor(wire: Wire, seed: number, storeRequests?: WorkLimit) {
    this.wire = wire;
    this.storeRequests = storeRequests;
    this.waiting = new CallTable(seed);
  }

  get waitingCount(): number {
    return this.waiting.size + Number(this.sendHeld !== null) + Number(this.sendHeldRetained !== null);
  }

  /** Returns whether many frames wait for one of these threads. */
  isAnyBehind(peers: readonly number[]): boolean {
    for (let i = 0; i < peers.length; i++) if (this.wire.isPeerBehind?.(peers[i]!)) return true;
    return false;
  }

  /** Starts a frame; the caller writes the body and then calls `send`. `call` is null when no reply is wanted. */
  begin(op: Op, call: Call | null): ByteWriter {
    assert(!this.open, 'one frame at a time');
    if ((this.sendHeld ?? this.sendHeldRetained) !== null && !MAY_OVERTAKE.has(op)) this.sendAllHeld();
    this.open = true;
    this.call = call;
    this.op = op;
    if (call !== null) this.lastId = this.waiting.nextId();
    return this.writer
      .reset()
      .u8(op)
      .u32(call === null ? 0 : this.lastId);
  }

  private sendAllHeld(): void {
    this.sendHeldRetained?.();
    this.sendHeld?.();
  }

  send(peer: number): void {
    const { call, op, writer } = this;
    this.open = false;
    this.call = null;
    if (call !== null) this.remember(peer, op, call);
    const isTaken = this.wire.send(peer, writer.bytes, 0, writer.length);
    // A local thread is replaced, and `peerLost` reports that. No such report follows for a node that is already gone.
    if (!isTaken && call !== null && isRemote(peer)) this.unreached.push(peer);
  }

  private remember(peer: number, op: Op, call: Call): void {
    const isMessage = op === OP.INBOX_INSERT || op === OP.RETAIN_SET || op === OP.RETAIN_BATCH;
    // Attaching and detaching have limits of their own.
    const isLimited = isMessage || op === OP.INBOX_SUBSCRIBE || op === OP.INBOX_UNSUBSCRIBE;
    const ticket = isLimited && call.isUnlimited !== true ? (this.storeRequests?.begin() ?? 0) : 0;
    if (isMessage) this.openMessages++;
    this.waiting.add(new Waiting(this.lastId, peer, op, call, ticket, isMessage ? ++this.sentMessages : 0));
  }

  /** Like `send`, but the frame becomes readable before this turn's frames to other threads. */
  sendAhead(peer: number): void {
    this.send(peer);
    this.wire.publish(peer);
  }

  /** Reopens the last frame, so that `send` can send it to another peer. */
  repeat(call: Call | null): void {
    const { writer } = this;
    assert(!this.open && writer.length >= 5, 'one frame at a time');
    this.open = true;
    this.call = call;
    if (call !== null) this.lastId = this.waiting.nextId();
    writer.bytes.writeUInt32LE(call === null ? 0 : this.lastId, 1);
  }

  /**
   * Fails the calls to nodes that were already gone. It runs once per turn, because a call must never end
   * synchronously.
   */
  endUnreached(): void {
    if (this.unreached.length === 0) return;
    const { unreached } = this;
    this.unreached = [];
    for (const peer of new Set(unreached)) this.peerLost(peer);
  }

  /** Lets go of the last request and the last reply, which may be large. */
  releaseFrames(): void {
    this.writer.reset();
    this.reader.over(NO_BYTES);
  }

  /** Starts a reply to the request `callId`. The caller writes the body and then calls `send`. */
  beginReply(callId: number, status: Status): ByteWriter {
    assert(!this.open, 'one frame at a time');
    this.sendHeldRetained?.();
    this.open = true;
    this.call = null;
    return this.writer.reset().u8(OP.REPLY).u32(callId).u8(status);
  }

  /** Returns a number that changes when the peer is replaced. {@link reply} needs it. */
  incarnationOf(peer: number): number {
    return this.incarnations.get(peer) ?? 0;
  }

  /**
   * Answers a request, unless the peer has been replaced since `incarnation`: its replacement does not know the
   * request.
   */
  reply(peer: number, incarnation: number, callId: number, status: Status): void {
    if (this.incarnationOf(peer) !== incarnation) return;
    this.beginReply(callId, status);
    this.send(peer);
  }

  /** Handles a REPLY frame. `start` is the offset after its op code. */
  onReply(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = this.reader.over(bytes, start, end);
    const id = reader.u32();
    const waiting = this.waiting.get(id);
    if (waiting?.peer !== peer) return; // The reply predates the peer's replacement.
    const { watches } = this;
    this.forget(waiting);
    const status = reader.u8() as Status;
    const isFinal = status === STATUS.NO_QUORUM && this.repeatBlocks > 0 && waiting.message !== 0;
    waiting.call.onReply(isFinal ? STATUS.UNAVAILABLE : status, reader);
    if (watches.length > 0) this.unwatch(waiting, watches);
  }

  private forget(waiting: Waiting): void {
    this.waiting.delete(waiting);
    if (waiting.message !== 0) this.openMessages--;
    if (waiting.ticket !== 0) this.storeRequests!.end(waiting.ticket);
  }

  /** Calls `done`, possibly at once, when the stores have answered the messages that are pending now. */
  whenStored(done: () => void): void {
    this.sendAllHeld();
    if (this.openMessages === 0) done();
    else this.watches = [...this.watches, { last: this.sentMessages, count: this.openMessages, done }];
  }

  /** While `work` runs, a message that finds no majority fails as UNAVAILABLE, so that it is not repeated. */
  async withoutRepeats<T>(work: () => Promise<T>): Promise<T> {
    this.repeatBlocks++;
    try {
      return await work();
    } finally {
      this.repeatBlocks--;
    }
  }

  /** `watches` are those from before the call was forgotten, because later ones have not counted it. */
  private unwatch({ message }: Waiting, watches: readonly Watch[]): void {
    if (message === 0) return;
    for (const watch of watches) {
      if (message > watch.last || --watch.count > 0) continue;
      this.watches = this.watches.filter(other => other !== watch);
      watch.done();
    }
  }

  /** The calls that await a reply. */
  get pending(): Call[] {
    this.sendAllHeld();
    return this.waiting.all().map(({ call }) => call);
  }

  /** Fails all calls to a dead peer. Their `onLost` may send again at once, and reaches the peer's replacement. */
  peerLost(peer: number): void {
    this.incarnations.set(peer, this.incarnationOf(peer) + 1);
    this.giveUp(peer, () => true, STORE_LOSS.RESTARTED);
  }

  /** Fails only the calls that `isLost` selects, such as those that a living peer had passed on to a lost backend. */
  giveUp(peer: number, isLost: (op: Op, call: Call) => boolean, reason: StoreLoss): void {
    this.sendAllHeld();
    const lost: Waiting[] = [];
    const { watches } = this;
    for (const waiting of this.waiting.all()) {
      if (waiting.peer !== peer || !isLost(waiting.op, waiting.call)) continue;
      this.forget(waiting);
      lost.push(waiting);
    }
    for (const waiting of lost) {
      waiting.call.onLost(reason);
      this.unwatch(waiting, watches);
    }
  }
}

/** Builds a `Call` from two functions. Calls made per message use classes instead, to avoid the closures. */
export function callback(onReply: (status: Status, body: ByteReader) => void, onLost: Call['onLost']): Call {
  return { onReply, onLost };
}
