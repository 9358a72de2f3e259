import type { MessageHead } from '../../../common/contract/message.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import { PUBACK, PUBREC, PUBREL, REASON } from '../../codec/codec.js';
import type { Connection } from '../connection/connection.js';
import type { Io } from '../connection/connection-output.js';
import type { SendOptions } from '../connection/sender.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import type { FollowedPackets } from '../message/delivery-watcher.js';
import type { Drops } from '../message/drops.js';
import type { LocalGroup } from '../message/local-group.js';
import type { Publication } from '../message/publication.js';
import type { StoreRoute } from '../message/source.js';
import type { Subscriber } from '../message/subscriber.js';
import type { Subscription } from '../message/subscription.js';
import type { ThreadHooks } from '../monitor/shard-monitor.js';
import type { StoreLoss } from '../peers/store-loss.js';
import type { Flusher } from '../publish/flusher.js';
import { hasConnectedMember } from '../publish/group-probes.js';
import type { Router } from '../routing/router.js';
import type { Turns } from '../thread/turns.js';
import { AWAITING } from './inflight-out.js';
import type { MissedValue } from './latest-messages.js';
import type { ReadAcl } from './read-acl.js';
import { SendWindow } from './send-window.js';
import type { StoredDelivery, Verdict } from './stored-delivery.js';
import type { SubscriptionSet } from './subscription-set.js';

/** The session whose messages a queue sends. */
export interface QueueOwner extends Subscriber {
  readonly identity: Identity;
  readonly connection: Connection;
  readonly turns: Turns;
  readonly io: Io;
  readonly hooks: ThreadHooks;
  readonly router: Router;
  readonly dispatcher: Dispatcher;
  readonly drops: Drops;
  readonly flusher: Flusher;
  readonly ended: boolean;
  readonly queue: SessionQueue;
  readonly subscriptions: SubscriptionSet;
  readonly readAcl: ReadAcl | null;
  readonly mayHaveOrphans: boolean;
  readonly retainedFeed: RetainedFilter | null;
  readonly outputOrder: OutputGate | null;
  readonly prefetchMax: number;
  /** The value of `limits.inflightOutboundMax` for this session. */
  readonly inflightLimit: number;
  /** True if a message may have another packet id at each delivery, which no client allows. */
  readonly takesAnyPacketId: boolean;
  canWrite(): boolean;
  heldFrom(qos: number): number;
  /** Sends the retained messages that an earlier connection has not queued for these subscriptions. */
  resumeRetained(filters: readonly string[]): void;
  /** Is called when the stored queue has dropped a message with RETAIN (retained/repair.ts). */
  onStoredDebt(state: 'announced' | 'due'): void;
  /** Must be called for a dropped message of an ordinary subscription. The last argument is set for one from a lookup. */
  onMissed(publication: Publication, lookedUpFor?: Subscription): void;
  owe(topic: string, value: MissedValue): void;
  /** Must be called for a message with RETAIN that joins the output without `write`. */
  onRetainedSent(publication: Publication, ids: readonly number[] | null): void;
  /** Returns whether a queued message may be sent from its bytes instead of by `write`. The caller must then send it. */
  takesBytes(bytes: Uint8Array, message: MessageHead): boolean;
  write(
    publication: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
    ids: readonly number[] | null,
  ): boolean;
  /** `seq` is the message's sequence number, if it comes from the store. */
  writeStored(
    bytes: Uint8Array,
    message: MessageHead,
    entry: SendOptions,
    packetId: number,
    seq?: number,
  ): boolean;
  resumeOrdered(): void;
  /** Is called when the inbox has forgotten the packet id of a QoS 2 message from the client. */
  onReleased(packetId: number): void;
  onStoreLost(reason: StoreLoss): void;
}

/** Keeps a retained message from repeating or undoing a live one (retained/feed-output.ts). */
interface RetainedFilter {
  readonly seen: {
    note(publication: Publication, ids: readonly number[] | null, seq?: number, isHeld?: boolean): void;
  };
  shouldSendQueued(publication: Publication, retain: number, subscription: Subscription): boolean;
  shouldSendStored(
    publication: Publication,
    retain: number,
    ids: readonly number[] | null,
    seq: number,
  ): boolean;
}

/** Holds live messages back until retained ones are sent (retained/output-order.ts). */
interface OutputGate {
  readonly isBusy: boolean;
  readonly holds: {
    readonly isIdle: boolean;
    readonly lastSeq: number;
    take(publication: Publication, subscription: Subscription, qos: number): boolean;
  };
  judgeStored(delivery: StoredDelivery, publication: Publication): Verdict;
}

/** Takes live messages at QoS 0 while a persistent session returns or leaves (qos0-paths.ts). */
interface Qos0Gate {
  readonly isMoving: boolean;
  take(publication: Publication, subscription: Subscription): boolean;
}

export function ownerOf({ subscriber }: Subscription): QueueOwner {
  return subscriber as QueueOwner;
}

/**
 * The QoS 1 and 2 messages on their way to a client. `MemoryQueue` keeps those of a transient session, and `InboxQueue`
 * fetches those of a persistent one from the store. This class has what they share: the window of packet ids, and the
 * state machine of the acknowledgements.
 *
 * | the id awaits | PUBACK | PUBREC | PUBCOMP |
 * | --- | --- | --- | --- |
 * | PUBACK | finished | error | error |
 * | PUBREC | error | received, or finished if it has an error code | error |
 * | STORED_PUBREC | error | ignored | error |
 * | PUBCOMP | error | PUBREL again | finished |
 * | NOTHING | ignored | PUBREL with an error code | ignored |
 *
 * A queue inherits its table of ids, so that an idle session needs no further object.
 */
export abstract class SessionQueue extends SendWindow {
  readonly session: QueueOwner;
  /** The id after which a queue in memory looks for a free one. A stored message brings its own id. */
  lastPacketId = 0;
  /** Null unless the session is persistent, and has had `features.queueQos0`. */
  qos0Paths: Qos0Gate | null = null;
  /** Null until a followed message is sent (message/delivery-watcher.ts). */
  followed: FollowedPackets | null = null;
  protected route: StoreRoute | null = null;

  constructor(session: QueueOwner, receiveMax: number) {
    super(receiveMax, session.inflightLimit);
    this.session = session;
  }

  /** True if the queue is in the store, and so the session is persistent. */
  abstract get isStored(): boolean;
  /** The route that the session's own messages take to the store. */
  abstract get storeRoute(): StoreRoute;
  /** The number and the size of the messages that only this thread has. */
  abstract get queuedCount(): number;
  abstract get queuedBytes(): number;
  /** The time of the oldest message that waits to be sent, if there is one. */
  abstract get nextPublishedAtMs(): number | undefined;
  /** True if no message waits, apart from held ones. */
  protected abstract get isEmpty(): boolean;

  /** True if the next QoS 1 or 2 message must wait for an acknowledgement. */
  get isWindowFull(): boolean {
    return this.inflightCount >= this.inflightMax || this.followed?.isFull === true;
  }

  /** Returns whether a message of this QoS could be sent to the client without waiting. */
  canSendNow(qos: number): boolean {
    const { session } = this;
    if (session.ended || !session.canWrite() || session.connection.line?.isDue) return false;
    return qos === 0 || (!this.isWindowFull && this.isEmpty);
  }

  /** Returns whether a message could wait, and leave half of the limits to new messages. */
  abstract hasSpareCapacity(costBytes: number): boolean;

  // -- messages ----------------------------------------------------------------------------------------------

  /**
   * Sends a live message at QoS 1 or 2, or queues it. Returns false if a full queue has dropped it. A stored queue
   * ignores the call, because the store gives it the same message.
   */
  abstract offer(publication: Publication, subscription: Subscription, qos: number): boolean;
  /** Sends or queues a batch of QoS 1 or 2 in one piece. Returns false if its messages must be offered one by one. */
  abstract offerBatch(batch: Publication, subscription: Subscription): boolean;
  /** Sends waiting messages as far as the window, the socket and the line allow. It may run within a delivery. */
  abstract sendWaiting(): void;

  /** Sends waiting messages, and continues what has waited for them. */
  pump(): void {
    this.sendWaiting();
  }

  /** Continues all output after a packet id has become free, or the socket has drained. */
  resume(): void {
    if (this.session.ended) return;
    this.pump();
    this.session.resumeOrdered();
  }

  /** Takes a packet id for a QoS 1 message that bypasses the queue. `draw` gives a number that varies the id. */
  abstract takeSpareId(draw: () => number): number;

  /** Gives up the messages of a session that has ended. */
  abstract close(): void;

  // -- acknowledgements --------------------------------------------------------------------------------------

  /** Handles PUBACK, PUBREC and PUBCOMP. The caller then calls `resume`. */
  onAck(type: number, packetId: number, reasonCode: number): void {
    const state = this.stateOf(packetId);
    const awaited = type === PUBACK ? AWAITING.PUBACK : type === PUBREC ? AWAITING.PUBREC : AWAITING.PUBCOMP;
    if (state !== awaited) return this.onUnexpected(type, packetId, reasonCode, state);
    this.followed?.acknowledged(packetId, reasonCode);
    if (type === PUBREC && reasonCode < 0x80) return this.onReceived(packetId);
    this.countAcknowledged(this.session.turns);
    this.onFinished(packetId);
  }

  private onUnexpected(type: number, packetId: number, reasonCode: number, state: number): void {
    const { connection } = this.session;
    if (state === AWAITING.NOTHING) {
      if (type === PUBREC && reasonCode < 0x80)
        connection.sendAck(PUBREL, packetId, REASON.packetIdentifierNotFound);
    } else if (type !== PUBREC || state === AWAITING.PUBACK) {
      const reason = 'the acknowledgement has the wrong type for its packet identifier';
      connection.fail(REASON.protocolError, 'MQTT-4.13.1-1', reason);
    } else if (state === AWAITING.PUBCOMP) connection.sendAck(PUBREL, packetId, REASON.success);
  }

  /** Records that the client has received a QoS 2 message, and then calls `sendPubrel`. */
  protected abstract onReceived(packetId: number): void;
  /** Frees the id of a message for which the last acknowledgement has arrived. */
  protected abstract onFinished(packetId: number): void;

  protected sendPubrel(packetId: number): void {
    this.advance(packetId, AWAITING.PUBCOMP);
    this.session.connection.sendAck(PUBREL, packetId, REASON.success);
  }

  // -- the stored session, which a queue in memory does not have ---------------------------------------------

  /** The number by which the inbox identifies this connection, or 0. */
  abstract readonly attachment: number;

  /** Returns true if a change of subscriptions has taken over the live copy of a message (handover.ts). */
  takeForHandover(_publication: Publication, _subscription: Subscription): boolean {
    return false;
  }

  /** Tells the inbox the limits of the queue, and whether the client has stopped reading. */
  storeLimits(): void {}

  /** Deletes a subscription from the inbox. */
  dropSubscription(_filter: string): void {}

  /** Reports the last acknowledgements of an ended session. `timesOut` lets its unanswered messages time out. */
  reportEnd(_timesOut: boolean): void {}

  /** Leaves the session to the store. `will` is one of WILL. */
  detach(_will: number, _expirySeconds: number, _closedMs: number, done: () => void): void {
    done();
  }

  // -- shared groups -----------------------------------------------------------------------------------------

  /** The free part of the window, without the messages of shared groups that are on their way into the queue. */
  get freeForShared(): number {
    return this.inflightMax - this.inflightCount;
  }

  /**
   * Gives the unsent messages of a shared group that the session has left to the other members. If none is connected,
   * the session still gets them (MQTT 5, 3.10.4), so a last member can drain its queue.
   */
  leaveGroup(group: LocalGroup): void {
    const { session } = this;
    if (session.ended || (!this.isStored && this.isEmpty)) return;
    hasConnectedMember(session.router, session.tenant, group.key, has => {
      if (has && !session.ended && session.subscriptions.get(group.key) === undefined)
        this.returnUnsent(group);
    });
  }

  protected abstract returnUnsent(group: LocalGroup): void;
  /** Offers the oldest unsent messages of the group `key` to its idle members. */
  abstract yieldToIdle(key: string, done: () => void): void;
  /** Gives the QoS 1 messages in flight back to their groups, because the client has left. The store does so by itself. */
  abstract returnInFlight(): void;
}
