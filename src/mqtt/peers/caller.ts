import { assert } from '../../base/assert.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { isRemote } from '../../contract/hosts.js';
import { CallTable } from './call-table.js';

/** Hands frames to other threads; `mesh` behind it. */
export interface Wire {
  /** False: there is no such peer now, and nothing was taken. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean;
  /** What was sent to a thread of this node can be read there from now on, not only when this turn has ended. */
  publish(peer: number): void;
  /** True while frames for any peer wait outside its ring: sources are to be held. */
  readonly congested: boolean;
}

/** Someone who waits for a reply. Exactly one of the two is called, once. */
export interface Call {
  /** `status` is a STATUS; `body` stands behind it and is valid only during the call. */
  onReply(status: number, body: ByteReader): void;
  /** The peer died: whether it did what was asked is unknown. */
  onLost(): void;
}

interface Waiting {
  readonly id: number;
  readonly peer: number;
  readonly op: number;
  readonly call: Call;
}

/** Requests to other threads and their replies (the layout is in contract/contract.ts). */
export class Caller {
  private readonly wire: Wire;
  private readonly writer = new ByteWriter(4096);
  private readonly reader = new ByteReader();
  private readonly waiting: CallTable<Waiting>;
  private readonly incarnations = new Map<number, number>();
  private lastId = 0;
  private call: Call | null = null;
  private op = 0;
  private open = false;
  /** Other nodes that were gone when they were called. */
  private unreached: number[] = [];

  /** `seed` makes the numbers of this life's calls unlike those of a former one, whose answers may still come. */
  constructor(wire: Wire, seed: number) {
    this.wire = wire;
    this.waiting = new CallTable(seed);
  }

  get waitingCount(): number {
    return this.waiting.size;
  }

  /** Starts a frame; the caller writes the body and then calls `send`. `call` is null when no reply is wanted. */
  begin(op: number, call: Call | null): ByteWriter {
    assert(!this.open, 'one frame at a time');
    this.open = true;
    this.call = call;
    this.op = op;
    if (call !== null) this.lastId = this.waiting.nextId();
    return this.writer
      .reset()
      .u8(op)
      .u32(call === null ? 0 : this.lastId);
  }

  send(peer: number): void {
    const { call, writer } = this;
    this.open = false;
    this.call = null;
    if (call !== null) this.waiting.add({ id: this.lastId, peer, op: this.op, call });
    const isTaken = this.wire.send(peer, writer.bytes, 0, writer.length);
    // A thread of this node has a successor, of which we are told. Another node has none.
    if (!isTaken && call !== null && isRemote(peer)) this.unreached.push(peer);
  }

  /** As `send`, ahead of all that this turn has for others. */
  sendAhead(peer: number): void {
    this.send(peer);
    this.wire.publish(peer);
  }

  /** The frame that was sent last, once more for another peer: then `send`. */
  repeat(call: Call | null): void {
    const { writer } = this;
    assert(!this.open && writer.length >= 5, 'one frame at a time');
    this.open = true;
    this.call = call;
    if (call !== null) this.lastId = this.waiting.nextId();
    writer.bytes.writeUInt32LE(call === null ? 0 : this.lastId, 1);
  }

  /** Tells those who called a node that was gone already; once a turn, since a call is never answered at once. */
  endUnreached(): void {
    if (this.unreached.length === 0) return;
    const { unreached } = this;
    this.unreached = [];
    for (const peer of new Set(unreached)) this.peerLost(peer);
  }

  /** Drops what was begun. */
  cancel(): void {
    this.open = false;
    this.call = null;
  }

  /** Starts a reply to the request `callId`; then body and `send`. */
  beginReply(callId: number, status: number): ByteWriter {
    assert(!this.open, 'one frame at a time');
    this.open = true;
    this.call = null;
    return this.writer.reset().u8(OP.REPLY).u32(callId).u8(status);
  }

  /** Changes when the peer is replaced; for {@link reply}. */
  incarnationOf(peer: number): number {
    return this.incarnations.get(peer) ?? 0;
  }

  /** Answers a request that came in the peer's life `incarnation`; its successor knows nothing of it and is not answered. */
  reply(peer: number, incarnation: number, callId: number, status: number): void {
    if (this.incarnationOf(peer) !== incarnation) return;
    this.beginReply(callId, status);
    this.send(peer);
  }

  /** Takes a REPLY frame, from behind its op. */
  onReply(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = this.reader.over(bytes, start, end);
    const id = reader.u32();
    const waiting = this.waiting.get(id);
    if (waiting?.peer !== peer) return; // from before the peer was replaced
    this.waiting.delete(waiting);
    waiting.call.onReply(reader.u8(), reader);
  }

  /** Gives up all that waits for a dead peer. Those told may call again at once: what they send goes to its successor. */
  peerLost(peer: number): void {
    this.incarnations.set(peer, this.incarnationOf(peer) + 1);
    this.giveUp(peer, () => true);
  }

  /** The same for some requests alone, which the peer had passed on; it lives. */
  giveUp(peer: number, isLost: (op: number, call: Call) => boolean): void {
    const lost: Call[] = [];
    for (const waiting of this.waiting.all()) {
      if (waiting.peer !== peer || !isLost(waiting.op, waiting.call)) continue;
      this.waiting.delete(waiting);
      lost.push(waiting.call);
    }
    for (const call of lost) call.onLost();
  }
}

/** A call made of functions, for what is not per message. */
export function callback(onReply: (status: number, body: ByteReader) => void, onLost: () => void): Call {
  return { onReply, onLost };
}
