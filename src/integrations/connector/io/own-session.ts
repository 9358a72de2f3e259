import { PUBACK, SESSION_EXPIRY_NEVER } from '../../../broker/codec/codec.js';
import type { LocalBridge } from '../../../broker/mqtt/connection/connection-socket.js';
import { ListenerAccess } from '../../../broker/mqtt/connection/listener-access.js';
import type { InboxQueue } from '../../../broker/mqtt/delivery/inbox-queue.js';
import type { Publication } from '../../../broker/mqtt/message/publication.js';
import type { Session } from '../../../broker/mqtt/session/session.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { Accept } from '../../../broker/transport/transport.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import { acceptAll, permitAll } from '../../../common/plugin/plugin.js';
import { Client, type ClientHandler, NO_RESPONSE } from '../client.js';
import { NOT_STORED } from '../connector.js';
import { type ConnectRequest, encodeAck, PACKET_BYTES_MAX, SEND_RETAINED } from '../packets.js';
import type { RecordId } from '../sink-record.js';
import { openLocalStream } from './local-stream.js';

/** A message of an own session. */
export interface Delivery {
  readonly publication: Publication;
  readonly packetId: number;
  /** The message's position in the session's queue, which a redelivery keeps. It may be `NOT_STORED`. */
  readonly seq: number;
  /** The id of a dead letter that is sent again, or of a message that was handed over. */
  readonly id: RecordId | undefined;
  /** True if an earlier connection may have received the message. */
  readonly isRedelivery: boolean;
  /** Removes the message from the queue. Any order is allowed, and it has no effect after the connection has ended. */
  acknowledge(): void;
}

export interface OwnSessionOptions {
  readonly shard: Shard;
  readonly clock: MonotonicClock;
  /** It begins with `BRIDGE_ID_PREFIX`, which no client may use. */
  readonly clientId: string;
  /** The tenant, the limits of the queue, and the response for `shoalmq explain`. */
  readonly local: Omit<LocalBridge, 'receiver'>;
  /** Messages are stored at QoS 1 at most. Retained messages are not sent at the subscription. */
  readonly filters: readonly { readonly filter: string; readonly qos: number }[];
  /** The most unacknowledged messages, up to 65,535. */
  readonly inflightMax: number;
  /** By default the session never expires. */
  readonly expirySeconds?: number;
  /** While this returns true, stored messages wait. It is asked again after each acknowledgement. */
  isFull(): boolean;
  /** It may be called before `onReady`, and within the dispatch of a message. */
  onMessage(delivery: Delivery): void;
  /** Called when the subscriptions are in effect, with a description of each that was refused. */
  onReady(refusals: readonly string[]): void;
  /** Called when the connection has ended. The next connection gets all unacknowledged messages again. */
  onLost(reason: string): void;
}

const RETRY_MS = 1_000;
const acceptors = new WeakMap<Shard, Accept>();
const ignore = (): void => undefined;

/** Returns the entry to a shard for the broker's own clients, to which no login and no access rule applies. */
export function ownAcceptor(shard: Shard): Accept {
  const hooks = { authenticator: acceptAll, authorizer: permitAll };
  return acceptors.getOrInsertComputed(shard, () =>
    shard.server.acceptorOf(new ListenerAccess('bridge', hooks)),
  );
}

/**
 * Keeps a persistent session of the broker's own connected and subscribed, and passes its messages on. The client id is
 * unique in the cluster and the session needs a majority, so at most one node gets its messages at a time.
 */
export class OwnSession {
  private readonly options: OwnSessionOptions;
  private readonly accept: Accept;
  private client: Client | undefined;
  private dueMs = 0;

  constructor(options: OwnSessionOptions) {
    this.options = options;
    this.accept = ownAcceptor(options.shard);
  }

  /** Connects when that is due, and checks the time-outs. Call it ten times a second. */
  tick(): void {
    this.client?.tick();
    if (this.client?.isRequestOverdue) this.onLost(NO_RESPONSE);
    if (this.client === undefined && this.options.clock.monotonicMs() >= this.dueMs) this.connect();
  }

  /** Continues with the stored messages if `isFull` has turned false without an acknowledgement. */
  resume(): void {
    this.session?.queue.pump();
  }

  /** True while the content of the next message is being read from the store. */
  get isReading(): boolean {
    return this.storedQueue?.isReading === true;
  }

  get storedQueue(): InboxQueue | undefined {
    return (this.client && this.session?.storedQueue) ?? undefined;
  }

  private get session(): Session | undefined {
    const { shard, clientId, local } = this.options;
    return shard.sessions.get({ tenant: local.tenant, clientId });
  }

  /** Closes the connection without calling `onLost`. The next `tick` would open another. */
  disconnect(): void {
    this.client?.close(false);
    this.client = undefined;
  }

  private connect(): void {
    const { clientId, inflightMax, clock, local, isFull, onMessage } = this.options;
    const request: ConnectRequest = {
      version: 5,
      isBridge: true,
      clientId,
      cleanStart: false,
      keepAliveSeconds: 0,
      sessionExpirySeconds: this.options.expirySeconds ?? SESSION_EXPIRY_NEVER,
      receiveMax: inflightMax,
      packetBytesMax: PACKET_BYTES_MAX,
    };
    const handler: ClientHandler = {
      onConnected: () => this.subscribe(client),
      onLost: ({ reason }) => this.onLost(reason),
      onMessage: ignore,
      onMalformed: ignore,
      onAck: ignore,
      onPingresp: ignore,
      onDrain: ignore,
    };
    const bridge: LocalBridge = {
      ...local,
      receiver: {
        get isFull() {
          return isFull();
        },
        receive: (publication, packetId, seq, isRedelivery, ids) => {
          const acknowledge = seq === NOT_STORED ? ignore : () => client.send(encodeAck(PUBACK, packetId));
          if (client === this.client)
            onMessage({ publication, packetId, seq, id: ids ?? undefined, isRedelivery, acknowledge });
        },
      },
    };
    const client = new Client(
      events => openLocalStream(this.accept, bridge, events),
      request,
      handler,
      clock,
    );
    this.client = client;
  }

  /** Makes the session's subscriptions those of the options. */
  private subscribe(client: Client): void {
    const { filters, onReady } = this.options;
    const present = this.session?.subscriptions.filters() ?? [];
    const obsolete = [...present].filter(filter => !filters.some(one => one.filter === filter));
    const wanted = filters.map(({ filter, qos }) => {
      return { filter, qos: Math.min(qos, 1), retainHandling: SEND_RETAINED.NEVER };
    });
    let lastId = 0;
    const nextId = () => ++lastId;
    client.unsubscribe(obsolete, nextId, () => client.subscribe(wanted, nextId, onReady));
  }

  /** Ends the connection, and opens another after a pause. */
  onLost(reason: string): void {
    this.disconnect();
    this.dueMs = this.options.clock.monotonicMs() + RETRY_MS;
    this.options.onLost(reason);
  }
}
