import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { OP } from '../../../common/contract/contract.js';
import { readLost } from '../../../common/contract/inbox-push.js';
import { GATEWAY_MESSAGE, type GatewayWire, readSpan } from '../../kv/propose/gateway-wire.js';
import type { RangeDirectory } from '../../kv/propose/range-directory.js';
import type { ReadBarrier } from '../../kv/propose/read-barrier.js';
import type { Descriptor } from '../../kv/replicated/descriptor.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Sessions } from '../state/sessions.js';
import type { Grant, Owner, PushDispatcher } from './dispatcher.js';

/** The credit with which a gateway takes an attachment out of a pull. */
export const RELEASE = 0xffff_ffff;
/** At most about this many bytes are pushed beyond those that the gateway has passed on. */
export const WINDOW_BYTES = 1024 * 1024; // @tiny 256 4096
/** Both ends of a pull send a message at least this often, so that a lost last message shows as a gap. */
export const HEARTBEAT_MS = 2 * TIMINGS.raftHeartbeatMs;
/** The offset of the body in a frame of the dispatcher. */
export const BODY_AT = 5;

/** A replica at one epoch and with one state. A snapshot or a failed transaction replaces the state. */
export class Source {
  readonly replica: Replica;
  private readonly state: Replica['state'];
  readonly descriptor: Descriptor;

  constructor(replica: Replica) {
    this.replica = replica;
    this.state = replica.state;
    this.descriptor = replica.descriptor!;
  }

  get isValid(): boolean {
    const { replica } = this;
    return (
      !replica.isDestroyed &&
      replica.state === this.state &&
      replica.descriptor!.epoch === this.descriptor.epoch
    );
  }
}

/** The serving end of one gateway's pull from one range. */
class Stream {
  readonly gateway: number;
  readonly pull: number;
  readonly source: Source;
  /** The negative number under which the dispatcher knows the stream. */
  readonly peer: number;
  readonly nonce: number;
  readonly attachments = new Set<number>();
  received = 0;
  sent = 0;
  sentBytes = 0;
  passedBytes = 0;
  heardMs = 0;
  sentMs = Number.NEGATIVE_INFINITY;
  /** The next PUSH, while it is being written. */
  push: ByteWriter | undefined;

  constructor(gateway: number, pull: number, source: Source, peer: number, nonce: number) {
    this.gateway = gateway;
    this.pull = pull;
    this.source = source;
    this.peer = peer;
    this.nonce = nonce;
  }
}

export interface PullServerContext {
  readonly store: RaftStore;
  readonly directory: RangeDirectory;
  readonly wire: GatewayWire;
  readonly readBarrier: ReadBarrier;
  readonly dispatcher: PushDispatcher;
  sessions(): Sessions;
  /** Reports an attachment that has no session, or whose session lacks messages that were pushed. */
  lost(attachment: number): void;
}

/**
 * Lets gateways pull queued messages from this store's replicas (attachments.ts is the other end). A pull belongs to
 * one gateway and one range at one epoch. Both directions number their messages. After a gap the gateway starts a pull
 * with a higher number, from its own cursors, so this end keeps nothing that must survive.
 *
 * | message | layout |
 * | --- | --- |
 * | PULL | u53 pull, u53 index, u53 range, u53 epoch, span, u53 bytes passed on, any number of (u53 attachment, u53 cursor or 0 to continue, u32 credit to add or RELEASE) |
 * | PUSH | u53 pull, u32 nonce, u53 index, u53 the range's newest number, any number of (u53 0, blob INBOX_BATCH or INBOX_MESSAGES frame) |
 * | PULL_ENDED | u53 pull |
 *
 * The nonce tells two streams apart that a repeated first PULL has opened. A replica may lag behind the ATTACH of which
 * the gateway has heard, so it reports an attachment as lost only after a read index.
 */
export class PullServer {
  private readonly context: PullServerContext;
  /** The streams by gateway and range, and by peer number. */
  private readonly streams = new Map<string, Stream>();
  private readonly byPeer = new Map<number, Stream>();
  private lastPeer = -1;
  private written: Stream[] = [];
  private readonly spare: ByteWriter[] = [];
  private unverified: (readonly [Owner, Source])[] = [];
  private seenChanges = 0;
  private readonly reader = new ByteReader();

  constructor(context: PullServerContext) {
    this.context = context;
    context.wire.on(GATEWAY_MESSAGE.PULL, (from, body) => this.receive(from, body));
  }

  /** Starts to push a session's messages to `peer`, which is a local thread or a stream. */
  serve(source: Source, peer: number, grant: Grant): void {
    const owner = this.context.dispatcher.attach(peer, grant);
    if (!owner.fits(this.context.sessions().attached.get(grant.attachment))) this.verify(owner, source);
  }

  private verify(owner: Owner, source: Source): void {
    const { context } = this;
    const { attachment } = owner;
    const isWanted = () => source.isValid && context.dispatcher.ownerOf(attachment) === owner;
    if (!isWanted()) return;
    context.readBarrier.afterIn(source.replica, isCurrent => {
      if (!isWanted()) return;
      if (!isCurrent) this.unverified.push([owner, source]);
      else if (owner.fits(context.sessions().attached.get(attachment))) context.dispatcher.pumpLater(owner);
      else context.lost(attachment);
    });
  }

  // -- Requests ------------------------------------------------------------------------------------------------

  private receive(from: number, body: ByteReader): void {
    const { store, directory, wire } = this.context;
    const [pull, index, range, epoch] = [body.u53(), body.u53(), body.u53(), body.u53()];
    const span = readSpan(body);
    const replica = store.replica(range);
    this.follow();
    let stream = this.streams.get(`${from} ${range}`);
    if (stream !== undefined && (pull < stream.pull || (pull === stream.pull && index < stream.received)))
      return;
    if (stream !== undefined && (pull > stream.pull || index > stream.received))
      stream = void this.close(stream);
    if (index === 0 && replica?.descriptor?.epoch === epoch) stream = this.open(from, pull, replica);
    if (stream === undefined || !replica!.isLeader) directory.tell(from, span);
    if (stream === undefined) return wire.send(from, GATEWAY_MESSAGE.PULL_ENDED, wire.begin().u53(pull));
    stream.received++;
    stream.heardMs = store.env.clock.monotonicMs();
    stream.passedBytes = body.u53();
    while (body.remaining > 0) this.grant(stream, body.u53(), body.u53(), body.u32());
    if (stream.heardMs - stream.sentMs >= HEARTBEAT_MS / 2) this.pushOf(stream);
  }

  private open(gateway: number, pull: number, replica: Replica): Stream {
    const nonce = this.context.store.env.random.u32();
    const stream = new Stream(gateway, pull, new Source(replica), --this.lastPeer, nonce);
    this.streams.set(`${gateway} ${replica.rangeId}`, stream);
    this.byPeer.set(stream.peer, stream);
    return stream;
  }

  private grant(stream: Stream, attachment: number, cursor: number, credit: number): void {
    const { dispatcher } = this.context;
    const owner = dispatcher.ownerOf(attachment);
    const grant = { attachment, cursor, credit };
    if (credit === RELEASE) {
      stream.attachments.delete(attachment);
      if (owner?.peer === stream.peer) dispatcher.detach(attachment);
    } else if (owner?.peer === stream.peer) dispatcher.grant(owner, grant);
    // After a split, a late PULL from the parent must not take an attachment back from the child.
    else if (cursor !== 0 && (this.byPeer.get(owner?.peer ?? 0)?.pull ?? 0) < stream.pull) {
      stream.attachments.add(attachment);
      this.serve(stream.source, stream.peer, grant);
    }
  }

  private close(stream: Stream): void {
    const { dispatcher } = this.context;
    this.streams.delete(`${stream.gateway} ${stream.source.replica.rangeId}`);
    this.byPeer.delete(stream.peer);
    for (const attachment of stream.attachments)
      if (dispatcher.ownerOf(attachment)?.peer === stream.peer) dispatcher.detach(attachment);
  }

  /** Ends the pulls whose replicas have changed. Call it after each transaction, before the dispatcher reads. */
  follow(): void {
    const { directory, wire } = this.context;
    if (this.seenChanges === directory.changes) return;
    this.seenChanges = directory.changes;
    for (const stream of this.streams.values()) {
      if (stream.source.isValid) continue;
      this.close(stream);
      directory.tell(stream.gateway, stream.source.descriptor.boundary);
      wire.send(stream.gateway, GATEWAY_MESSAGE.PULL_ENDED, wire.begin().u53(stream.pull));
    }
  }

  // -- Pushes --------------------------------------------------------------------------------------------------

  congested(peer: number): boolean {
    const stream = this.byPeer.get(peer);
    return stream !== undefined && stream.sentBytes - stream.passedBytes > WINDOW_BYTES;
  }

  /** Adds a frame of the dispatcher to the next PUSH of the stream `peer`. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const stream = this.byPeer.get(peer);
    if (stream === undefined) return false;
    if (bytes[start] === OP.INBOX_MESSAGES)
      stream.attachments.delete(readLost(this.reader.over(bytes, start + BODY_AT, end)));
    this.pushOf(stream).u53(0).blob(bytes, start, end);
    stream.sentBytes += end - start;
    return true;
  }

  private pushOf(stream: Stream): ByteWriter {
    if (stream.push !== undefined) return stream.push;
    const { newest } = (stream.source.replica.state!.coprocessor as InboxCoprocessor).meta;
    this.written.push(stream);
    stream.push = this.spare.pop() ?? new ByteWriter(4096);
    return stream.push
      .u53(stream.pull)
      .u32(stream.nonce)
      .u53(stream.sent++)
      .u53(newest);
  }

  /** Sends one PUSH for each stream that has frames or a heartbeat to send. Call it at the end of each turn. */
  flush(): void {
    if (this.written.length === 0) return;
    const { store, wire } = this.context;
    for (const stream of this.written) {
      wire.send(stream.gateway, GATEWAY_MESSAGE.PUSH, stream.push!);
      this.spare.push(stream.push!.reset());
      stream.push = undefined;
      stream.sentMs = store.env.clock.monotonicMs();
    }
    this.written = [];
  }

  tick(): void {
    const nowMs = this.context.store.env.clock.monotonicMs();
    for (const stream of this.streams.values())
      if (nowMs - stream.heardMs > TIMINGS.refuseAfterMs / 2) this.close(stream);
    for (const [owner, source] of this.unverified.splice(0)) this.verify(owner, source);
  }
}
