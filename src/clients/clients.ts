/**
 * Component `clients` lets an operator see and steer the clients and messages of a whole cluster from any node. This
 * file is its interface. All arguments and results are plain data that JSON carries unchanged.
 *
 * | file | purpose |
 * | --- | --- |
 * | questions.ts | the questions that threads answer, and the RPC services that carry them to other nodes |
 * | scan.ts | the order of clients, one thread's bounded slice of that order, and the merging of slices |
 * | filters.ts | the conditions of a search that all threads apply alike |
 * | inquiry.ts | the rounds of questions for one request, and the nodes that did not answer |
 * | listing.ts | pages of clients and subscriptions, one client, and the rankings |
 * | steering.ts | kicking clients, ending sessions and changing subscriptions |
 * | messages.ts, message-view.ts | publishing, and retained and queued messages |
 * | explain.ts | whether a client would get a message, in plain words |
 * | words.ts | shared phrases |
 * | checks.ts | the checks of an operator's input |
 * | cluster-clients.ts | the implementation of `Clients`, which joins these files |
 *
 * The mqtt threads answer for connections (mqtt/operator/), and the stores for the sessions in the ranges of which they
 * have replicas (inbox/service/session-reader.ts). Both keep their clients in the order of tenant and client id. A page
 * is the merge of one slice from every thread of every node, so its cost does not depend on the number of clients, and
 * no node needs to hold all sessions.
 *
 * Invariants
 * - A request with a `tenant` sees and changes nothing of other tenants. Without one, a filter of clients or
 *   subscriptions and a ranking cover all tenants, and every other request means the default tenant.
 * - A thread works on one question for a few milliseconds at most. Longer work is a series of questions.
 * - A node that does not answer delays a request once, by less than two seconds, and the result names it in `missing`.
 *   Nodes of releases without this component are named there too, and so are nodes that were declared dead.
 * - A request fails only with a `ClientsError`.
 */

import type { DropReason } from '../contract/drops.js';

export interface Clients {
  /** Lists connected clients and stored sessions, ordered by tenant and client id. */
  list(query: ClientFilter & Paging): Promise<Page<Client>>;
  /** Describes one client, or fails with `not-found`. */
  get(client: ClientName): Promise<ClientDetails>;
  /** Lists the messages that wait for a client, oldest first. */
  queue(query: ClientName & Paging & Preview): Promise<Page<MessageView>>;
  /** Lists subscriptions, ordered by tenant, client id and filter. */
  subscriptions(query: SubscriptionFilter & Paging): Promise<Page<Subscription>>;
  /** Returns the clients with the most queued messages. Unlike a page, this visits all connections and queues. */
  largestQueues(query: Ranking): Promise<Page<Client>>;
  /** Returns the connected clients with the highest `delayMs`. Unlike a page, this reads all connections. */
  slowestSubscribers(query: Ranking): Promise<Page<Client>>;

  /** Disconnects all connected clients that match. Their wills are published, and their persistent sessions stay. */
  kick(filter: ClientFilter, options?: KickOptions): Promise<Kicked>;
  /** Disconnects a client if it is connected, and deletes its session. Fails with `not-found` if there is neither. */
  endSession(client: ClientName): Promise<void>;
  /** Subscribes for a client, connected or not, within its own permissions. Returns a result for each filter. */
  subscribe(client: ClientName, subscriptions: readonly NewSubscription[]): Promise<FilterResult[]>;
  unsubscribe(client: ClientName, filters: readonly string[]): Promise<FilterResult[]>;

  /** Publishes messages in order, and returns a result for each. If one is invalid, none is published. */
  publish(request: Scope & { readonly messages: readonly NewMessage[] }): Promise<PublishResult[]>;
  /** Lists the retained messages that match a filter, by default `#`, in the order of their topics. */
  retained(
    query: Scope & Paging & Preview & { readonly filter?: string | undefined },
  ): Promise<Page<MessageView>>;
  /** Returns a topic's retained message with its whole payload, or fails with `not-found`. */
  getRetained(topic: TopicName): Promise<MessageView>;
  /** Deletes the retained messages that match a topic or filter, without telling subscribers. Returns their number. */
  deleteRetained(request: Scope & { readonly filter: string }): Promise<number>;
  /** Deletes all retained messages of a tenant, including those whose topics begin with `$`. Returns their number. */
  clearRetained(scope: Scope): Promise<number>;
  /** Lists the levels directly below `parent` in the tree of retained topics, or the first levels without a parent. */
  retainedChildren(
    query: Scope & Paging & Preview & { readonly parent?: string | undefined },
  ): Promise<Page<TopicLevel>>;
  /** Lists the subscriptions that match a topic and whose clients may read it. */
  receivers(query: TopicName & Paging): Promise<Page<Subscription>>;
  /** Says whether a client would get a message that is published now, and why. */
  explain(question: ExplainRequest): Promise<Explanation>;
}

/** The failure of a request. Its message is a sentence for the operator. */
export class ClientsError extends Error {
  override readonly name = 'ClientsError';
  readonly kind: 'invalid' | 'not-found' | 'conflict' | 'unavailable';

  constructor(kind: ClientsError['kind'], message: string) {
    super(message);
    this.kind = kind;
  }
}

// -- Requests in general -------------------------------------------------------------------------------------

export interface Scope {
  readonly tenant?: string | undefined;
}

export interface ClientName extends Scope {
  readonly clientId: string;
}

export interface TopicName extends Scope {
  readonly topic: string;
}

export const PAGE_ITEMS_DEFAULT = 100;
export const PAGE_ITEMS_MAX = 10_000;

export interface Paging {
  /** The most items of the page, up to {@link PAGE_ITEMS_MAX}. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page of the same query. */
  readonly cursor?: string | undefined;
  /**
   * The number of items to leave out first, for paging by number. They are read all the same. If it is given, even as
   * 0, only the last page is short, however long the search takes.
   */
  readonly skip?: number | undefined;
  /** Fails with `unavailable` if a node that does not answer may have items. A lost node has none that count. */
  readonly mustBeComplete?: boolean | undefined;
}

export interface Page<Item> {
  /** The reasons why a search may have found nothing. */
  readonly warnings?: readonly string[] | undefined;
  readonly items: readonly Item[];
  /** Continues the list, and is absent at its end. A search that finds little may return a short or empty page. */
  readonly cursor?: string | undefined;
  /** The names of the nodes that did not answer. Their connections are not in the result. */
  readonly missing: readonly string[];
}

export interface Ranking extends Scope {
  /** The number of clients, 10 by default and 100 at most. */
  readonly limit?: number | undefined;
}

// -- Clients -------------------------------------------------------------------------------------------------

/** All given conditions must hold. The conditions from `node` on match only connected clients. */
export interface ClientFilter extends Scope {
  readonly clientIds?: readonly string[] | undefined;
  /** The beginning of the client id. Like `clientIds`, it is found without reading other clients. */
  readonly prefix?: string | undefined;
  /** A part of the client id. */
  readonly contains?: string | undefined;
  readonly connected?: boolean | undefined;
  readonly persistent?: boolean | undefined;
  readonly node?: string | undefined;
  readonly users?: readonly string[] | undefined;
  readonly userContains?: string | undefined;
  /** The client's IP address. */
  readonly address?: string | undefined;
  readonly protocolVersion?: number | undefined;
  readonly cleanStart?: boolean | undefined;
  /** The earliest and the latest time of connecting. */
  readonly connectedFromMs?: number | undefined;
  readonly connectedToMs?: number | undefined;
}

/** A connected client, a stored session, or both. Times are milliseconds since 1970. */
export interface Client {
  readonly tenant: string;
  readonly clientId: string;
  readonly connected: boolean;
  /** True if the session is stored, and so can outlive its connection. */
  readonly persistent: boolean;
  /** The time for which the session outlives its connection. 0xFFFFFFFF means for ever. */
  readonly expirySeconds: number;
  readonly subscriptionCount: number;
  /** The QoS 1 and 2 messages that wait to be sent. `queuedBytes` of a stored session includes those in flight. */
  readonly queuedMessages: number;
  readonly queuedBytes: number;
  /** The messages that the full queue has dropped. The count is kept in memory, so it may start again from 0. */
  readonly queueDropped: number;
  /** Absent if the client is not connected, or if its node did not answer. */
  readonly connection?: Connection | undefined;
  /** These two are present while a stored session has no connection. `expiresAtMs` is absent if it never expires. */
  readonly disconnectedAtMs?: number | undefined;
  readonly expiresAtMs?: number | undefined;
  /** Each mqtt thread remembers its latest disconnects in memory, so this is absent for old ones. */
  readonly lastDisconnect?: Disconnect | undefined;
}

export interface Connection {
  readonly node: string;
  /** Empty for an anonymous client. */
  readonly user: string;
  readonly address: string;
  /** The client's port, or 0 where the transport does not tell. */
  readonly port: number;
  /** A Unix socket counts as `tcp`, and has an empty address. */
  readonly transport: 'tcp' | 'tls' | 'ws' | 'wss';
  /** The name of the listener. */
  readonly listener: string;
  /** 3 is MQTT 3.1, 4 is 3.1.1, 5 is 5. */
  readonly protocolVersion: number;
  readonly cleanStart: boolean;
  /** The agreed keep-alive, or 0 if there is none. */
  readonly keepAliveSeconds: number;
  readonly connectedAtMs: number;
  readonly lastReceivedAtMs: number;
  /** The client's Maximum Packet Size, if it has set one. */
  readonly packetBytesMax?: number | undefined;
  readonly willTopic?: string | undefined;
  /** The messages that were sent to the client and are not acknowledged, and their limit. */
  readonly inflight: number;
  readonly inflightMax: number;
  /** The QoS 2 messages from the client that wait for its PUBREL. */
  readonly awaitingRelease: number;
  /** The bytes of output that the client has not read yet. */
  readonly unsentBytes: number;
  /** The time for which the oldest unsent message or output has been waiting, or 0 if nothing waits. */
  readonly delayMs: number;
  /** The traffic of this connection, as the broker sees it. */
  readonly received: Traffic;
  readonly sent: Traffic;
}

export interface Traffic {
  readonly bytes: number;
  readonly packets: number;
  /** The PUBLISH packets at QoS 0, 1 and 2. */
  readonly messages: readonly number[];
  /** The messages that the broker refused from the client, or dropped instead of sending them. */
  readonly dropped: number;
}

export interface Disconnect {
  readonly atMs: number;
  /** `refusal` means that the CONNECT was refused, and `takeover` that another connection took the client id. */
  readonly by: 'client' | 'server' | 'network' | 'takeover' | 'refusal';
  /** The MQTT 5 reason code. It is absent if the network ended the connection. */
  readonly reasonCode?: number | undefined;
  readonly reason: string;
  readonly node: string;
  readonly user: string;
  readonly address: string;
}

export interface ClientDetails extends Client {
  /** The first subscriptions, up to {@link PAGE_ITEMS_DEFAULT}. `Clients.subscriptions` lists all of them. */
  readonly subscriptions: readonly Subscription[];
  /** The first messages in flight. `Clients.queue` has their contents if the session is stored. */
  readonly inflight: readonly InflightMessage[];
  readonly missing: readonly string[];
}

export interface InflightMessage {
  readonly packetId: number;
  readonly awaiting: 'PUBACK' | 'PUBREC' | 'PUBCOMP';
}

export interface KickOptions {
  /** True if the sessions of bridges stay connected although they match. */
  readonly sparesBridges?: boolean | undefined;
  /** The address that MQTT 5 clients are told to use instead, with the reason code "use another server". */
  readonly serverReference?: string | undefined;
  /** The Reason String for MQTT 5 clients, which also becomes the reason of their last disconnect. */
  readonly reason?: string | undefined;
}

export interface Kicked {
  readonly warnings?: readonly string[] | undefined;
  readonly kicked: number;
  readonly missing: readonly string[];
}

// -- Subscriptions -------------------------------------------------------------------------------------------

export interface SubscriptionFilter extends Scope {
  readonly clientId?: string | undefined;
  readonly node?: string | undefined;
  readonly qos?: number | undefined;
  /** The very filter, with or without its `$share/group/` prefix. */
  readonly filter?: string | undefined;
  /** A topic that the filter matches. */
  readonly topic?: string | undefined;
  readonly group?: string | undefined;
}

export interface Subscription {
  readonly tenant: string;
  readonly clientId: string;
  /** The filter as it was subscribed, including any `$share/group/` prefix. */
  readonly filter: string;
  /** The name of the shared group, if any. */
  readonly group?: string | undefined;
  readonly qos: number;
  readonly noLocal: boolean;
  readonly retainAsPublished: boolean;
  readonly subscriptionId?: number | undefined;
  readonly connected: boolean;
  readonly persistent: boolean;
  /** The node to which the client is connected. */
  readonly node?: string | undefined;
  /** True if the query has a `topic` which the connected client may not read, although its filter matches. */
  readonly denied?: boolean | undefined;
}

export interface NewSubscription {
  readonly filter: string;
  readonly qos?: number | undefined;
  readonly noLocal?: boolean | undefined;
  readonly retainAsPublished?: boolean | undefined;
  /** Retain Handling, from 0 to 2. A client that is not connected gets no retained messages. */
  readonly retainHandling?: number | undefined;
}

export interface FilterResult {
  readonly filter: string;
  /** The reason code of SUBACK or UNSUBACK in MQTT 5. Codes from 0x80 on are refusals. */
  readonly reasonCode: number;
  readonly reason: string;
}

// -- Messages ------------------------------------------------------------------------------------------------

export interface MessageProperties {
  readonly payloadFormatIndicator?: number | undefined;
  /** In seconds. A stored message has the time that remains. */
  readonly messageExpiryInterval?: number | undefined;
  readonly contentType?: string | undefined;
  readonly responseTopic?: string | undefined;
  readonly correlationDataBase64?: string | undefined;
  readonly userProperties?: readonly (readonly [name: string, value: string])[] | undefined;
}

/** The largest HTTP request that publishes. RPC carries no more than this to a node with the mqtt module. */
export const PUBLISH_BODY_BYTES_MAX = 4_000_000;

export interface NewMessage {
  readonly topic: string;
  readonly payloadBase64: string;
  readonly qos?: number | undefined;
  readonly retain?: boolean | undefined;
  readonly properties?: MessageProperties | undefined;
}

/**
 * `refused` means that a queue is full, a setting or quota of the tenant forbids it or the store has no majority, and
 * `failed` that a thread or node was lost. Some receivers may have the message in both cases.
 */
export type PublishResult = 'published' | 'no-subscribers' | 'refused' | 'failed';

export interface Preview {
  /** The payloads of a list are cut to this length, which is 256 by default and 65,536 at most. */
  readonly payloadBytesMax?: number | undefined;
}

/** A retained or queued message. The publisher is not stored with a message. */
export interface MessageView {
  readonly topic: string;
  readonly qos: number;
  readonly retain: boolean;
  readonly publishedAtMs: number;
  /** The length of the whole payload, of which `payloadBase64` may be only the beginning. */
  readonly payloadBytes: number;
  readonly payloadBase64: string;
  readonly properties: MessageProperties;
}

export interface TopicLevel {
  /** The whole topic, down to this level. */
  readonly topic: string;
  readonly name: string;
  readonly hasChildren: boolean;
  /** The retained message of this very topic, if it has one. */
  readonly message?: MessageView | undefined;
}

// -- Explain -------------------------------------------------------------------------------------------------

export interface ExplainRequest extends ClientName, TopicName {
  /** The QoS at which the message is published, 1 by default. */
  readonly qos?: number | undefined;
  readonly payloadBytes?: number | undefined;
  /** True if the caller may learn that the client belongs to another tenant than the topic. */
  readonly seesAllTenants?: boolean | undefined;
}

export interface Forecast {
  /** `later` means that the message would be queued, and `maybe` that the outcome cannot be foreseen. */
  readonly verdict: 'yes' | 'later' | 'maybe' | 'no';
  readonly reason: string;
  /** The name under which events and traces would report the drop, if there would be one. */
  readonly drop?: DropReason | undefined;
  /** The answer in one sentence. */
  readonly summary: string;
  /** A sentence that says what the operator can do. */
  readonly remedy?: string | undefined;
}

export interface Explanation extends Forecast {
  /** The facts that lead to the answer, one sentence each. */
  readonly facts: readonly string[];
  readonly missing: readonly string[];
}

export type ExplainReason =
  | 'delivered'
  | 'shared-group'
  | 'not-connected'
  | 'another-tenant'
  | 'no-subscription'
  | 'denied'
  | 'slow-subscriber'
  | 'queue-full'
  | 'packet-too-large'
  | 'queue-quota'
  | 'rate-quota'
  | 'topic-limit'
  | 'qos-not-supported'
  | 'tenant-inactive'
  | 'store-unavailable'
  | 'bridge-down'
  | 'bridge-drops'
  | 'node-missing';
