import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { OP } from '../../../common/contract/contract.js';
import { BatchReader, readLost } from '../../../common/contract/inbox-push.js';
import type { RangeLocation } from '../../kv/client/range-cache.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';
import { SERVICE } from '../../kv/keys.js';
import { wholeService } from '../../kv/kv.js';
import { GATEWAY_MESSAGE, type GatewayWire, writeSpan } from '../../kv/propose/gateway-wire.js';
import { type RangeDirectory, unknownRange } from '../../kv/propose/range-directory.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import { type Client, InboxKeys } from '../format/keys.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Grant, PushDispatcher } from './dispatcher.js';
import { BODY_AT, HEARTBEAT_MS, type PullServer, RELEASE, Source, WINDOW_BYTES } from './pull-server.js';
import { PushBatches, type PushTarget } from './push-batches.js';

/** A connection of this gateway that owns a session. */
export interface GatewayConnection extends Client {
  readonly attachment: number;
  readonly instance: number;
  readonly lastAttachment: number;
  readonly expirySeconds: number;
  /** True once the connection has changed its session's mode of QoS 0 (contract/qos0.ts). */
  mayQueueQos0?: boolean;
}

interface Attachment extends GatewayConnection, PushTarget {
  /** The pull that serves the connection, or undefined once nobody takes its messages. */
  pull: Pull | undefined;
  /** True once the thread has reported the end of the connection. */
  hasEnded: boolean;
  /** The next sequence number and the remaining credit. While a local replica serves, the dispatcher has them. */
  cursor: number;
  credit: number;
}

/** The attachments of one range, and the replica from which their messages come. */
class Pull {
  readonly location: RangeLocation;
  /** The store of the serving replica, or 0 if there is none. */
  readonly store: number;
  /** The serving replica, if it is local. */
  readonly source: Source | undefined;
  readonly attachments = new Set<Attachment>();
  /** The highest number of the range's counter that this gateway has heard of. */
  newest = 0;
  /** The number of the pull at another store, or 0 while none is open. */
  number = 0;
  nonce = 0;
  sent = 0;
  received = 0;
  receivedBytes = 0;
  reportedBytes = 0;
  sentMs = 0;
  heardMs = 0;
  /** A thread whose ring has filled up with messages of this pull, or 0. */
  fullPeer = 0;
  /** The grants for the next PULL. */
  grants: ByteWriter | undefined;

  constructor(location: RangeLocation, store: number, source: Source | undefined) {
    this.location = location;
    this.store = store;
    this.source = source;
  }
}

export interface AttachmentsContext {
  readonly store: RaftStore;
  readonly directory: RangeDirectory;
  readonly wire: GatewayWire;
  readonly dispatcher: PushDispatcher;
  readonly pullServer: PullServer;
  readonly send: FrameSender;
  congested(peer: number): boolean;
}

const NOWHERE = unknownRange(wholeService(SERVICE.SESSIONS));
const GRANTS_BYTES_MAX = 128 * 1024; // @tiny 16 64
/** The requests of a connection that has lost its session are recognized for this long. */
const LOST_MS = 6 * TIMINGS.refuseAfterMs;

/**
 * Keeps the sessions that this gateway's connections own, and gets their queued messages from the serving replicas.
 * The gateway has each attachment's cursor and credit, so it can continue at any replica, and a connection does not
 * notice when a leader dies or a range moves.
 *
 * A local replica pushes straight to the mqtt threads. A remote one is pulled from (pull-server.ts). Whenever the
 * serving replica changes or a message is missing, a pull with a new number takes over, and the pushes of earlier
 * numbers are dropped.
 */
export class Attachments {
  private readonly context: AttachmentsContext;
  private readonly byNumber = new Map<number, Attachment>();
  /** The attachments that have lost their sessions, each with the time until which that is remembered. */
  private readonly lostUntilMs = new Map<number, number>();
  /** The pulls by range id, and the open ones at other stores by their numbers. */
  private readonly pulls = new Map<number, Pull>();
  private readonly open = new Map<number, Pull>();
  private lastNumber: number;
  private seenChanges = 0;
  private hasGrants = false;
  private readonly keys = new InboxKeys();
  private readonly frame = new ByteReader();
  private readonly batch = new BatchReader();
  private readonly batches = new PushBatches();

  constructor(context: AttachmentsContext) {
    this.context = context;
    // Pull numbers also rise from one start of the store to the next.
    this.lastNumber = (context.store.identity.starts % 2 ** 20) * 2 ** 32;
    context.wire.on(GATEWAY_MESSAGE.PUSH, (_, body) => this.pushed(body));
    context.wire.on(GATEWAY_MESSAGE.PULL_ENDED, (_, body) => this.interrupt(this.open.get(body.u53())));
  }

  /** Returns a connection from its ATTACH until its DETACH has been applied or it has lost its session. */
  get(attachment: number): GatewayConnection | undefined {
    return this.byNumber.get(attachment);
  }

  get connections(): Iterable<GatewayConnection> {
    return this.byNumber.values();
  }

  isConnected(attachment: number): boolean {
    const known = this.byNumber.get(attachment);
    return known?.pull !== undefined && !known.hasEnded;
  }

  isServedLocally(attachment: number): boolean {
    return this.byNumber.get(attachment)?.pull?.source?.isValid === true;
  }

  isLost(attachment: number): boolean {
    return this.lostUntilMs.has(attachment);
  }

  /** Adds a connection. With a negative `peer` it is gone already, and only waits for its DETACH. */
  add(peer: number, connection: GatewayConnection): void {
    const { tenant, clientId, attachment, instance, lastAttachment, expirySeconds } = connection;
    const added = {
      tenant,
      clientId,
      attachment,
      instance,
      lastAttachment,
      expirySeconds,
      peer,
      pull: undefined,
      hasEnded: false,
      cursor: 1,
      credit: 0,
      deliveries: undefined,
    };
    this.byNumber.set(attachment, added);
    const pull = this.heard(connection, lastAttachment);
    if (peer >= 0) this.join(added, pull);
  }

  /** Forgets a connection whose DETACH has been applied. */
  remove(attachment: number): void {
    const removed = this.byNumber.get(attachment);
    if (removed !== undefined) this.leave(removed);
    this.byNumber.delete(attachment);
  }

  /** Records that a connection has been told that it has lost its session. */
  lost(attachment: number): void {
    this.remove(attachment);
    this.lostUntilMs.set(attachment, this.nowMs + LOST_MS);
  }

  /** Stops the messages for a thread that has died, and returns its connections. */
  peerLost(peer: number): GatewayConnection[] {
    const orphans = [...this.byNumber.values()].filter(one => one.peer === peer && one.pull !== undefined);
    for (const orphan of orphans) this.leave(orphan);
    return orphans;
  }

  /** Handles INBOX_PULL, which grants a connection credit for more messages. */
  grant(peer: number, grant: Grant): void {
    const { attachment, cursor, credit } = grant;
    const granted = this.byNumber.get(attachment);
    const pull = granted?.pull;
    if (granted?.peer !== peer || pull === undefined) return;
    granted.hasEnded ||= cursor === 0 && credit === 0;
    const { dispatcher } = this.context;
    if (pull.source !== undefined) return dispatcher.grant(dispatcher.ownerOf(attachment)!, grant);
    granted.credit += credit;
    if (cursor !== 0) granted.cursor = cursor;
    this.tell(pull, grant);
  }

  private get nowMs(): number {
    return this.context.store.env.clock.monotonicMs();
  }

  // -- The ranges' counters ------------------------------------------------------------------------------------

  /** Returns the newest number of the client's range that this gateway knows. An ATTACH cannot undo a later one. */
  newestFor({ tenant, clientId }: Client): number {
    const { directory } = this.context;
    const key = this.keys.client(tenant, clientId);
    const local = (directory.replicaAt(key)?.state?.coprocessor as InboxCoprocessor | undefined)?.meta.newest;
    const location = directory.find(key);
    const pull = location && this.pulls.get(location.range);
    return Math.max(
      local ?? 0,
      pull !== undefined && pull.location.epoch === location!.epoch ? pull.newest : 0,
    );
  }

  /** Records a number that the counter of the client's range has reached, and returns that range's pull. */
  heard(client: Client, newest: number): Pull {
    const pull = this.pullFor(client);
    if (pull.location.range !== 0) pull.newest = Math.max(pull.newest, newest);
    return pull;
  }

  // -- Serving replicas ----------------------------------------------------------------------------------------

  private pullFor({ tenant, clientId }: Client): Pull {
    this.follow();
    const { directory, store } = this.context;
    const location = directory.find(this.keys.client(tenant, clientId)) ?? NOWHERE;
    let pull = this.pulls.get(location.range);
    if (pull !== undefined) return pull;
    const server = directory.serverOf(location);
    pull = new Pull(
      location,
      server,
      server === store.id ? new Source(store.replica(location.range)!) : undefined,
    );
    this.pulls.set(location.range, pull);
    return pull;
  }

  private join(joining: Attachment, pull: Pull): void {
    joining.pull = pull;
    pull.attachments.add(joining);
    if (pull.source !== undefined) this.context.pullServer.serve(pull.source, joining.peer, joining);
    else if (pull.number !== 0) this.tell(pull, joining);
    else if (pull.attachments.size === 1) this.start(pull);
  }

  private leave(leaving: Attachment): void {
    const { pull, attachment } = leaving;
    if (pull === undefined) return;
    leaving.pull = undefined;
    pull.attachments.delete(leaving);
    const owner = pull.source && this.context.dispatcher.detach(attachment);
    if (owner === undefined) return this.tell(pull, { attachment, cursor: 0, credit: RELEASE });
    leaving.cursor = owner.cursor;
    leaving.credit = owner.credit;
  }

  /** Moves the attachments whose serving replicas have changed. Call it before the dispatcher reads. */
  follow(): void {
    const { directory, store } = this.context;
    if (this.seenChanges === directory.changes || store.isCommitting) return;
    this.seenChanges = directory.changes;
    const locations = new Map(directory.ranges.map(location => [location.range, location]));
    const ended = [...this.pulls.values()].filter(({ location: { range, epoch }, store: server, source }) => {
      const now = locations.get(range);
      return (
        range === 0 || now?.epoch !== epoch || directory.serverOf(now) !== server || source?.isValid === false
      );
    });
    for (const pull of ended) {
      this.interrupt(pull);
      this.pulls.delete(pull.location.range);
    }
    for (const { attachments, newest } of ended)
      for (const moving of [...attachments]) {
        this.leave(moving);
        // A range's counter continues from those of the ranges whose keys it has inherited.
        this.join(moving, this.heard(moving, newest));
      }
  }

  // -- Pulls at other stores -----------------------------------------------------------------------------------

  private start(pull: Pull): void {
    if (pull.store === 0) return;
    pull.number = ++this.lastNumber;
    pull.sent = pull.received = pull.receivedBytes = pull.reportedBytes = 0;
    pull.heardMs = this.nowMs;
    this.open.set(pull.number, pull);
    for (const attachment of pull.attachments) this.tell(pull, attachment);
  }

  /** Gives up a pull's number. The next tick starts it again, so a store that refuses is not asked without a pause. */
  private interrupt(pull: Pull | undefined): void {
    if (pull === undefined) return;
    this.open.delete(pull.number);
    pull.number = 0;
    pull.grants = undefined;
  }

  private tell(pull: Pull, { attachment, cursor, credit }: Grant): void {
    if (pull.number === 0) return;
    const grants = (pull.grants ??= new ByteWriter(256)).u53(attachment).u53(cursor).u32(credit);
    this.hasGrants = true;
    if (grants.length > GRANTS_BYTES_MAX) this.send(pull);
  }

  private send(pull: Pull): void {
    const { wire } = this.context;
    const { range, epoch, boundary } = pull.location;
    if (this.hasPassedOn(pull)) pull.reportedBytes = pull.receivedBytes;
    const writer = wire
      .begin()
      .u53(pull.number)
      .u53(pull.sent++)
      .u53(range)
      .u53(epoch);
    writeSpan(writer, boundary).u53(pull.reportedBytes);
    if (pull.grants !== undefined) writer.raw(pull.grants.view());
    wire.send(pull.store, GATEWAY_MESSAGE.PULL);
    pull.grants = undefined;
    pull.sentMs = this.nowMs;
  }

  private hasPassedOn(pull: Pull): boolean {
    if (pull.fullPeer !== 0 && !this.context.congested(pull.fullPeer)) pull.fullPeer = 0;
    return pull.fullPeer === 0;
  }

  private pushed(body: ByteReader): void {
    const pull = this.open.get(body.u53());
    const [nonce, index] = [body.u32(), body.u53()];
    if (pull === undefined) return;
    if (pull.received === 0) pull.nonce = nonce;
    if (nonce === pull.nonce && index < pull.received) return;
    if (nonce !== pull.nonce || index > pull.received) return this.interrupt(pull);
    pull.received++;
    pull.heardMs = this.nowMs;
    pull.newest = Math.max(pull.newest, body.u53());
    while (body.remaining > 0) {
      body.u53(); // always 0
      this.passOn(pull, body.blob());
    }
  }

  private passOn(pull: Pull, frame: Uint8Array): void {
    const reader = this.frame.over(frame, BODY_AT);
    pull.receivedBytes += frame.length;
    if (frame[0] === OP.INBOX_BATCH) return this.passOnBatch(pull, reader);
    const attachment = readLost(reader);
    const receiver = this.byNumber.get(attachment);
    if (receiver?.pull !== pull) return;
    this.sendToThread(pull, receiver.peer, frame, 0, frame.length);
    this.lost(attachment);
  }

  /** Divides a batch among the threads of its connections. */
  private passOnBatch(pull: Pull, body: ByteReader): void {
    const { batch, batches } = this;
    const entries = new Array<Uint8Array | undefined>(batch.over(body).entryCount);
    while (batch.nextConnection()) {
      const receiver = this.byNumber.get(batch.attachment);
      if (receiver?.pull !== pull) continue;
      if (batch.skippedSeq > 0) {
        batches.skip(receiver, batch.recipient, batch.skippedSeq, batch.isRepairDue);
        continue;
      }
      receiver.credit -= batch.credit;
      for (let { credit } = batch; batch.nextDelivery(); credit = 0)
        batches.add(
          receiver,
          batch.recipient,
          batch.seq,
          (entries[batch.index] ??= batch.viewEntry()),
          credit,
        );
      receiver.cursor = batch.seq + 1;
    }
    batches.sendAll((peer, bytes, start, end) => this.sendToThread(pull, peer, bytes, start, end));
  }

  private sendToThread(pull: Pull, peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const isSent = this.context.send(peer, bytes, start, end);
    if (this.context.congested(peer)) pull.fullPeer = peer;
    return isSent;
  }

  /** True if `flush` has grants to send. */
  get pending(): boolean {
    return this.hasGrants;
  }

  /** Sends the grants of a turn, and opens the windows of the pulls whose messages have been passed on. */
  flush(): void {
    this.hasGrants = false;
    if (this.open.size === 0) return;
    for (const pull of this.open.values()) {
      const isDue = pull.receivedBytes - pull.reportedBytes > WINDOW_BYTES / 4 && this.hasPassedOn(pull);
      if (isDue || pull.grants !== undefined) this.send(pull);
    }
  }

  /** Repeats pulls and sends their heartbeats. Call it several times a second. */
  tick(): void {
    const { nowMs, lostUntilMs } = this;
    const { directory } = this.context;
    this.follow();
    for (const pull of this.pulls.values()) {
      if (pull.source !== undefined) continue;
      if (pull.attachments.size === 0) {
        if (pull.grants === undefined) this.interrupt(pull);
        continue;
      }
      const isSilent = pull.number === 0 || nowMs - pull.heardMs > 2 * HEARTBEAT_MS;
      if (isSilent) directory.probe(directory.find(pull.location.boundary.start) ?? pull.location);
      if (pull.number === 0) this.start(pull);
      else if (nowMs - pull.sentMs >= HEARTBEAT_MS) this.send(pull);
    }
    for (const [attachment, untilMs] of lostUntilMs) {
      if (untilMs > nowMs) break;
      lostUntilMs.delete(attachment);
    }
  }
}
