/**
 * The `mqtt` component turns a client's bytes into sessions and messages, and messages back into bytes. One `Shard` per
 * mqtt thread owns its connections and sessions entirely. Threads share nothing here; they exchange frames
 * (contract/contract.ts).
 *
 * | path | holds |
 * | --- | --- |
 * | shard.ts, tenant.ts | the state of one thread, and of one tenant on that thread |
 * | io/ | the TCP, TLS and WebSocket transports |
 * | codec/ | decoding and encoding of packets |
 * | connection/ | admission, one connection's packet order, time-outs and pauses, and output (one write per turn) |
 * | auth/ | authentication and ACL checks |
 * | tenants/ | the settings, quotas and rates of tenants, and the measuring of their usage (tenants/tenants.ts) |
 * | session/ | CONNECT and DISCONNECT, subscriptions, both directions of PUBLISH, retained messages and wills |
 * | publish/ | a message inside the shard, and the order of one source's messages |
 * | routing/ | the receivers of a topic, their cache, and shared groups |
 * | peers/ | calls and messages to and from other threads and nodes |
 * | monitor/ | traces, and the events of clients (ops/monitor/monitor.ts) |
 * | operator/ | the answers to an operator's questions about clients and messages (clients/requests.ts) |
 *
 * **The path of a PUBLISH.** `receivePublish` fills the shard's reusable `Publication` and submits it. If the publisher
 * has nothing pending and the topic is routed, the message is dispatched and acknowledged within that call, and the
 * object is reused. Otherwise it is kept: `Publisher` dispatches its messages in order as their topics become routed,
 * and acknowledges them in order as their `waits` reach 0. A wait is a frame whose reply must come first: INBOX_INSERT,
 * RETAIN_SET at QoS 1 and 2, or an offer to a shared group on another shard. Another shard is awaited only if it is
 * behind, or if the publisher could be told of a full queue (mqtt/publish/forwarded.ts); otherwise it is enough that the frame
 * is on the ring, in order, because only transient sessions depend on it.
 * Consecutive packets to one topic take this path as one burst (mqtt/message/burst.ts).
 *
 * **Order.** SUBSCRIBE and UNSUBSCRIBE are steps in the queue of the same `Publisher`. A step begins when the messages
 * before it are dispatched, and later messages wait until it ends after its SUBACK. A will waits in the same way. While
 * no step is in progress, a message bypasses the empty queue. An UNSUBSCRIBE also waits until the steps of earlier SUBSCRIBE
 * packets have ended. Retained messages and a resumed queue precede later answers and live messages (mqtt/retained/output-order.ts).
 *
 * **Acknowledgement.** PUBACK or PUBREC is sent only after every awaited reply was OK. If a store dies with a message,
 * it is unknown whether the message was stored, so the publisher's connection is closed and the client resends. A QoS 2
 * message of a persistent session is marked as received in the same transaction as its inserts, and only after the
 * transient receivers have it: a crash in between can duplicate it for them, but never lose it. The store accepts such
 * a publisher's messages, except its will, only while the publisher is attached, so the session detaches after its last
 * message. When one message fails, the deferred messages behind it fail too, so that they cannot overtake the resent
 * one.
 *
 * **Receivers.** A shard finds a topic's receivers by itself, in two tables. `LocalSubscribers` has its own
 * subscriptions. `RouteCache` has a copy of the match thread's table, and asks that thread only for a combination of
 * receivers that is new. A `Topic` keeps both results until a table changes, which happens only between two messages.
 * SUBACK waits for the reply to ROUTES_ADD, which waits until every shard has confirmed the change: a PUBLISH sent after
 * a SUBACK finds the subscription on any shard. A standalone node keeps most filters in `ThreadFilters` instead, where
 * they are in effect at once.
 *
 * **Persistent sessions** are stored in the inbox. QoS 1 and 2 messages reach them only from there, in the order of
 * their sequence numbers, through `InboxQueue`. The packet id is derived from the sequence number, so a resent
 * message keeps its id. Messages that it receives at QoS 0 follow the shard route that the session holds while it is
 * connected. A change of subscriptions that moves topics between the two paths is a `Handover`. Before CONNACK the
 * session is in no index.
 *
 * **One owner.** CONNECT claims the client id (session/client-ids.ts) before it attaches the inbox, and releases the id only
 * after DETACH was answered, even if the client leaves in between (`SessionOpener.abandon`). A kick for a closing
 * connection is answered when that connection is gone. Two connections therefore never have the same session at once.
 * A connection that has published also keeps the id until its messages have arrived (mqtt/publish/flusher.ts), so the messages
 * of the next connection cannot overtake them.
 *
 * **Shared groups.** The publishing shard picks a shard, weighted by live members, and there the next member with
 * capacity takes the message. A shard without such a member refuses, and the next is asked; if all refuse, the first
 * queues the message. `$oshare` uses rendezvous hashing of source and member instead. Messages that a transient member
 * leaves unacknowledged go to another member, except QoS 2 messages that were already sent [MQTT-4.8.2-5].
 *
 * **Thread failures.** A replaced thread gets fresh rings. Calls to the dead thread end in `onLost`, and replies owed
 * to it are dropped (`Caller.reply` checks the incarnation). When the match thread dies, all routes are resent and the
 * table is loaded again. When a store thread dies, its persistent sessions and the publishers that wait for it are
 * disconnected. When another shard dies, its members and routes are removed and open offers move on.
 *
 * **Bounds.** Reading from a client pauses while it has `pendingPublishMax` messages pending, a ring is full, 64
 * control packets are in progress, or it does not read the replies to its own packets. During a long pause,
 * mqtt/server/read-ahead.ts hears its acknowledgements, pings and close. A connection buffers
 * `connectionBufferBytesMax` of output. Above that, QoS 0 messages are dropped and counted, and QoS 1 and 2 messages
 * wait in a queue, within the node's budget (mqtt/delivery/queue-budget.ts) or, without one, the limits of one session.
 * Retained messages are fetched page by page as the receiver takes them. `topicCacheEntriesMax` and
 * `topicCacheBytesMax` bound the remembered lists of receivers.
 *
 * **Deliberate leniency.** MQTT 3.1 limits client ids to 23 bytes and refuses longer ones with 0x02 (its section 3.1).
 * Here they may have `clientIdBytesMax` in every version, as later versions allow, because refusing such a client gains
 * nothing. Bits that MQTT 3.1 calls unused in fixed headers and connect flags are ignored, as it prescribes.
 *
 * **Differences from BifroMQ.** A subscription is in effect by the time of its SUBACK (BifroMQ's caches expire by
 * time). No thread serves a connection for another, and no queue lies between decoding and delivery. One handler serves
 * all versions of MQTT. A new connection waits until the previous owner of its client id is gone.
 */

import type { CounterBlock } from '../base/metrics.js';
import type { Features } from '../config/limits.js';
import type { ClientPresence } from '../contract/client-presence.js';
import type { RetainedPrefixes } from '../contract/retained-prefixes.js';
import type { StoredClients } from '../contract/stored-clients.js';
import type { GuardedIntercept } from '../plugin/guard.js';
import type { Authenticator, Authorizer, Observer } from '../plugin/plugin.js';
import type { HashKeys } from '../topic/hash.js';
import type { SharedUsage } from './connection/admission.js';
import type { Wire } from './peers/caller.js';
import type { Remote } from './peers/remote.js';
import type { Links } from './peers/thread-peers.js';
import type { ThreadFiltersMemory } from './routing/thread-filters.js';
import type { ServerOptions } from './server/server.js';
import type { TenantOptions } from './tenants/shard-tenants.js';
import type { ReadScope } from './thread/turns.js';

/** The settings and collaborators of a shard. */
export interface ShardOptions extends ServerOptions {
  readonly features: Features;
  readonly links: Links;
  readonly wire: Wire;
  /** The links to other nodes. Left out on a node that is not in a cluster. */
  readonly remote?: Remote | undefined;
  /** Tells which clients certainly have no stored session. Left out in a cluster, where the store must be asked. */
  readonly stored?: StoredClients | undefined;
  /** Tells which filters certainly match no retained message. Left out in a cluster too. */
  readonly retainedPrefixes?: RetainedPrefixes | undefined;
  /** Shows which threads may have a client id. Left out in a cluster, where the session directory must be asked. */
  readonly presence?: ClientPresence | undefined;
  /** Shows which threads have a filter. Left out in a cluster, and on a node with one mqtt thread. */
  readonly threadFilters?: ThreadFiltersMemory | undefined;
  readonly counters: CounterBlock;
  readonly keys: HashKeys;
  readonly authenticator: Authenticator;
  readonly authorizer: Authorizer;
  readonly observer: Observer | null;
  readonly intercept?: GuardedIntercept | null;
  readonly tenants?: TenantOptions;
  /** Without it, this thread has the whole budget for queues. */
  readonly sharedUsage?: SharedUsage;
  /** Schedules `flushTurn` for the end of the turn. It may be called many times per turn. */
  readonly schedule: () => void;
  /** Without it, every turn ends through `schedule`. */
  readonly reads?: ReadScope;
}
