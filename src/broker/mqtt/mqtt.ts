/**
 * The `mqtt` component turns a client's bytes into sessions and messages, and messages back into bytes. Each mqtt thread
 * has one `Shard`, which owns its connections and sessions. Threads exchange frames (contract/contract.ts).
 *
 * A folder imports only from the folders that follow it here, and that holds for types too. shard.ts builds the parts,
 * and only `operator/` imports it.
 *
 * | folder | holds |
 * | --- | --- |
 * | operator/ | the responses to an operator's requests about clients and messages (clients/requests.ts) |
 * | server/ | `Server`: accepting connections, the order of their packets, CONNECT and DISCONNECT |
 * | subscriptions/ | SUBSCRIBE and UNSUBSCRIBE |
 * | session/ | `Session`, the messages from its client, and the ownership of its client id |
 * | status/ | repeating a status that the broker has delivered out of order, or has lost |
 * | retained/ | sending retained messages and owed topics, and keeping later output behind them |
 * | delivery/ | `SessionQueue`: the messages to a client, in memory or in the store |
 * | auth/ | logins, bans, the rights to publish, the checks of wills, and the plugin's `intercept` hook |
 * | tenants/ | applying the settings of tenants, and measuring their usage |
 * | monitor/ | traces, and the events of clients |
 * | connection/ | `Connection`: the bytes of one client, its pauses and its time-outs |
 * | publish/ | `Publisher`: the order of one source's messages; the parts that exist only in a cluster |
 * | dispatch/ | handing a message to sessions, shared groups, threads, nodes and stores |
 * | routing/ | finding the receivers of a topic, and registering this thread's filters |
 * | message/ | `Publication`, and its topic, tenant, source and subscribers |
 * | peers/ | requests to other threads and nodes |
 * | policy/ | `Policy`: the limits, quotas and rules in force for a client |
 * | output/ | `Outbox`: one write for each connection and turn |
 * | thread/ | `Turns`: the clocks, and the handling of one input at a time; `MemoryLedger`: the memory that tenants share |
 *
 * | for each client | job | shares with the thread's other clients |
 * | --- | --- | --- |
 * | `ClientConnection` | hands each packet to its handler; its base class `Connection` reads and writes the bytes | `Server`: listeners, bans and time-outs; `Io`: clocks, outbox and backpressure |
 * | `Session` | keeps the client's messages in order, and has its subscriptions and its will | `ShardSessions`: the index, client ids and the dispatcher |
 * | `SessionQueue` | sends QoS 1 and 2, and handles their acknowledgements; it is a `MemoryQueue` or an `InboxQueue` | the budget for queues; the cache of stored messages |
 *
 * `connection.policy.limits` has the limits that a tenant may set, and `io.limits` has those of the node. `policy.rules` says
 * from which rules the internal sessions of bridges, sinks and queues are exempt.
 *
 * **The path of a PUBLISH.** `receivePublish` checks the packet, fills the thread's reusable `Publication`, and submits
 * it. Usually the message is dispatched and acknowledged within that call, so nothing is allocated. Otherwise the
 * `Publisher` keeps it. It dispatches its messages in order once their receivers are known, and acknowledges them in
 * order once their replies have arrived. Consecutive packets with the same receivers travel as one batch (message/batch.ts).
 *
 * A message awaits the reply to an insert into an inbox, to retaining it at QoS 1 or 2, and to an offer to a shared
 * group on another shard. It awaits another shard only if that is behind, or if the publisher could be told of a full
 * queue (publish/forwarded.ts). Otherwise its place on the ring suffices, because only transient sessions depend on it.
 *
 * **Order.** SUBSCRIBE, UNSUBSCRIBE and the will wait in the same `Publisher`. Such a step begins when earlier messages
 * are dispatched, and later messages wait for its end. An UNSUBSCRIBE also waits for earlier SUBSCRIBE packets. Retained
 * messages and a resumed queue precede later responses and live messages (retained/output-order.ts).
 *
 * **Acknowledgement.** PUBACK or PUBREC is sent only after every awaited reply was OK. If a store dies with a message,
 * nobody knows whether it was stored, so the connection is closed and the client sends it again. The deferred messages
 * behind it fail too, so that they cannot overtake it.
 *
 * A persistent publisher's QoS 2 message is marked as received in the transaction of its inserts, and only after the
 * transient receivers have it. A crash in between can duplicate it for them, but never lose it. The store accepts such
 * a publisher's messages, except its will, only while it is attached, so the session detaches after its last message.
 *
 * **Receivers.** A shard finds them in two tables. `LocalSubscribers` has its own subscriptions, and `RouteCache` has a
 * copy of the match thread's table. A `Topic` keeps both results until a table changes, which happens only between two
 * messages. SUBACK waits until every shard has confirmed the new route, so any later PUBLISH finds the subscription. A
 * standalone node keeps most filters in `ThreadFilters` instead, where they are in effect at once.
 *
 * **Queues.** connection/line.ts says where a message waits for a session, and in which order. A QoS 0 message joins
 * the connection's output or its `Line` unless it is conflated, and all others pass through the session's `SessionQueue`. A
 * persistent session gets them only from its inbox, in the order of their sequence numbers. The packet id follows from
 * that number, so a resent message keeps its id. A change of subscriptions that moves topics between the live path and
 * the inbox is a `Handover`. Before CONNACK a session is in no index.
 *
 * **One owner.** Two connections never have the same session at once. CONNECT claims the client id
 * (session/client-ids.ts) before it attaches the inbox. The id is released only after the store has confirmed the
 * detach, even if the client leaves in between, and after the connection's messages have arrived (publish/flusher.ts),
 * so that those of the next connection cannot overtake them.
 *
 * **Shared groups.** The publishing shard picks a shard, weighted by its members, and there the next member with
 * capacity takes the message. A shard without one refuses, and the next is asked. If all refuse, the first queues the
 * message. `$oshare` chooses by the client ids (message/ordered-members.ts). A member's unacknowledged messages go to
 * another member when it leaves, except QoS 2 messages that were already sent [MQTT-4.8.2-5].
 *
 * **Thread failures.** Calls to a dead thread end in `onLost`, and replies to it are dropped. A new match thread gets
 * all routes again. When a store thread dies, its persistent sessions and the publishers that wait for it are
 * disconnected. When another shard dies, its members and routes are removed, and open offers move on.
 *
 * **Bounds.** Reading from a client pauses while it has `pendingPublishMax` messages pending, a ring is full, 64
 * control packets are in progress, or it does not read the responses to its own packets. During a long pause,
 * server/read-ahead.ts still handles its acknowledgements, pings and close. Above `connectionBufferBytesMax` of output,
 * QoS 0 messages wait up to ten seconds (connection/overflow-budget.ts), and the others wait in the queue.
 * Queues in memory share the node's budget
 * (delivery/queue-budget.ts) or, without one, have their own limits. Retained messages are fetched page by page.
 *
 * **Work in progress.** A thread also bounds its requests to stores, and the sessions that open or end at once
 * (thread/work-limits.ts). Beyond a bound, a packet that needs a store waits unread in its connection, a CONNECT waits
 * before it claims its client id, and a closed connection waits with its will. A newer connection of the same client
 * ends that last wait.
 *
 * **Deliberate leniency.** MQTT 3.1 limits client ids to 23 bytes (its section 3.1). Here they may have
 * `clientIdBytesMax` in every version, because refusing such a client gains nothing. Bits that MQTT 3.1 calls unused in
 * fixed headers and connect flags are ignored, as it prescribes. A client that exceeds the broker's Receive Maximum is
 * slowed down, although MQTT 5 (3.3.4) provides for DISCONNECT 0x93, because MQTT.js and others ignore that property.
 *
 * **Differences from BifroMQ.** A subscription is in effect by the time of its SUBACK (BifroMQ's caches expire by
 * time). No thread serves a connection for another, and no queue lies between decoding and delivery. One handler serves
 * all versions of MQTT. A new connection waits until the previous owner of its client id is gone.
 *
 * **Adding a feature.**
 *
 * 1. Declare its switch or limit in config/limits.ts, with `perTenant` if a tenant may have its own. If CONNACK announces it,
 *    add it to server/negotiation.ts and to the agreed settings in policy/policy.ts.
 * 2. Decode and encode new fields of packets in the component `codec`.
 * 3. Put the behaviour where this table says.
 *
 *    | the feature concerns | place |
 *    | --- | --- |
 *    | who may connect | server/connect.ts |
 *    | a check of a client's PUBLISH | session/publish-in.ts |
 *    | a new source of messages, or a new kind of receiver | message/kind.ts, dispatch/dispatcher.ts |
 *    | which filters are granted | subscriptions/grant.ts; subscribe-at-once.ts must agree or decline |
 *    | what one subscriber gets | session/deliver.ts for live messages, and the component `inbox` for stored ones |
 *    | the sending of QoS 1 and 2 | delivery/session-queue.ts and its two subclasses |
 *
 * 4. Keep it free while it is off: its state is a field that stays null, and a message allocates nothing. Report each dropped
 *    message to `Drops`.
 * 5. Test it with `Broker` of test/support/unit/broker/mqtt/harness.ts, for a clean and for a persistent session. That runs the shards, the match
 *    thread and a store in one thread, with a clock that the test advances.
 */

import type { CounterBlock } from '../../common/base/metrics.js';
import type { ClientPresence } from '../../common/contract/client-presence.js';
import type { RetainedPrefixes } from '../../common/contract/retained-prefixes.js';
import type { StoredClients } from '../../common/contract/stored-clients.js';
import type { GuardedIntercept } from '../../common/plugin/guard.js';
import type { Authenticator, Authorizer, Observer } from '../../common/plugin/plugin.js';
import type { HashKeys } from '../../common/topic/hash.js';
import type { Features } from '../config/limits.js';
import type { SharedUsage } from './connection/admission.js';
import type { Wire } from './peers/caller.js';
import type { Remote } from './peers/remote.js';
import type { Links } from './peers/thread-peers.js';
import type { ThreadFiltersMemory } from './routing/thread-filters.js';
import type { ServerOptions } from './server/server.js';
import type { TenantOptions } from './tenants/shard-tenants.js';
import type { SetTimer } from './thread/fixed-delay.js';
import type { ReadScope } from './thread/turns.js';

/** The settings and collaborators of a shard. */
export interface ShardOptions extends ServerOptions {
  readonly features: Features;
  /** The filters of `wills.deviceTopics`. */
  readonly deviceTopics?: readonly string[] | undefined;
  /** The node's memory, divided by its mqtt threads. Without it, no bound follows the memory. */
  readonly memoryBytes?: number | undefined;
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
  /** Without it, the delays that are shorter than a tick are skipped (thread/fixed-delay.ts). */
  readonly setTimer?: SetTimer | undefined;
  /** Calls `run` when the event loop has read the sockets that have input now. Without it, the next tick does. */
  readonly afterPoll?: (run: () => void) => void;
}
