/**
 * Component `clients` lets an operator see and steer the clients and messages of a whole cluster from any node. This
 * file is its interface. All arguments and results are plain data that JSON carries unchanged.
 *
 * | file | purpose |
 * | --- | --- |
 * | schemas.ts | the fields of clients, subscriptions and messages |
 * | requests.ts | the questions that threads answer, and the RPC services that carry them to other nodes |
 * | scan.ts | the order of clients, one thread's bounded slice of that order, and the merging of slices |
 * | filters.ts | the conditions of a search that all threads apply alike |
 * | request-context.ts | the rounds of questions for one request, and the nodes that did not answer |
 * | listing.ts | pages of clients and subscriptions, one client, and the rankings |
 * | steering.ts | kicking clients, ending sessions and changing subscriptions |
 * | messages.ts, message-view.ts | publishing, and retained and queued messages |
 * | explain.ts | whether a client would get a message, in plain words |
 * | devices.ts, device-views.ts, device-record.ts | the answers about gone, silent and loud devices, and the record behind them |
 * | lag.ts | the parts of backlogs that threads report |
 * | words.ts | shared phrases |
 * | checks.ts | the checks of an operator's input |
 * | cluster-clients.ts | the implementation of `Clients`, which joins these files |
 *
 * The mqtt threads answer for connections (mqtt/operator/), and the stores for the sessions in the ranges of which they
 * have replicas (inbox/operator/session-reader.ts). Both keep their clients in the order of tenant and client id. A page
 * is the merge of one slice from every thread of every node, so its cost does not depend on the number of clients, and
 * no node needs to hold all sessions.
 *
 * Invariants
 * - A request with a `tenant` sees and changes nothing of other tenants. Without one, a filter of clients or
 *   subscriptions and a ranking cover all tenants, and every other request means the default tenant.
 * - A request neither reads nor changes the messages of a topic that is denied to all tenants, unless it `ignoresDenials`.
 * - A thread works on one question for a few milliseconds at most. Longer work is a series of questions.
 * - A node that does not answer delays a request once, by less than two seconds, and the result names it in `missing`.
 *   Nodes of releases without this component are named there too, and so are nodes that were declared dead.
 * - A request fails only with a `ClientsError`.
 */

import type { Data } from '../base/data.js';
import type { DropReason } from '../contract/drops.js';
import type * as schemas from './schemas.js';

export interface Clients {
  /** Lists connected clients and stored sessions, ordered by tenant and client id. */
  list(query: ClientFilter & Paging): Promise<Page<Client>>;
  /** Describes one client, or fails with `not-found`. */
  get(client: ClientName): Promise<ClientDetails>;
  /** Lists the messages that wait for a client, oldest first. */
  queue(query: ClientName & Paging & Preview): Promise<Page<MessageView>>;
  /** Lists subscriptions, ordered by tenant, client id and filter. */
  subscriptions(query: SubscriptionFilter & Paging): Promise<Page<SubscriptionView>>;
  /** Returns the clients with the most queued messages. Unlike a page, this visits all connections and queues. */
  largestQueues(query: Ranking): Promise<Page<Client>>;
  /** Returns the connected clients with the highest `delayMs`. Unlike a page, this reads all connections. */
  slowestSubscribers(query: Ranking): Promise<Page<Client>>;

  /** Disconnects all connected clients that match. Their wills are published, and their persistent sessions stay. */
  kick(filter: ClientFilter, options?: KickOptions): Promise<Kicked>;
  /** Disconnects a client if it is connected, and deletes its session. Fails with `not-found` if there is neither. */
  endSession(client: ClientName): Promise<void>;
  /** Lets a stored session end once its client has been offline for this long. A connected client keeps its expiry. */
  shortenExpiry(client: ClientName, seconds: number): Promise<void>;
  /** Ends a tenant's abandoned sessions that receive a topic, or all of them. A dry run only counts them. */
  endAbandoned(request: AbandonedQuery): Promise<Abandoned>;
  /** Gives stored sessions another owner. Their queues, subscriptions and connections stay. */
  passSessions(request: Scope & SessionPass): Promise<Passed>;
  /** Subscribes for a client, connected or not, within its own permissions. Returns a result for each filter. */
  subscribe(client: ClientName, subscriptions: readonly NewSubscription[]): Promise<FilterResult[]>;
  unsubscribe(client: ClientName, filters: readonly string[]): Promise<FilterResult[]>;

  /** Publishes messages in order, and returns a result for each. If one is invalid, none is published. */
  publish(request: Scope & { readonly messages: readonly NewMessage[] }): Promise<PublishResult[]>;
  /** Lists the retained messages that match a filter, by default `#`, in the order of their topics. */
  retained(
    query: Scope &
      Paging &
      Preview & { readonly filter?: string | undefined; readonly topicContains?: string | undefined },
  ): Promise<Page<MessageView>>;
  /** Lists the retained messages of a certain age. The page names the time that this age has meant. */
  staleRetained(
    query: StaleQuery & Paging & Preview,
  ): Promise<Page<MessageView> & { readonly publishedBeforeMs: number }>;
  /** Deletes those messages, but never one that replaces them meanwhile. Returns their number. */
  deleteStaleRetained(query: StaleQuery): Promise<number>;
  /** Returns a topic's retained message with its whole payload, or fails with `not-found`. */
  getRetained(topic: TopicName): Promise<MessageView>;
  /** Deletes the retained messages that match a topic or filter, without telling subscribers. Returns their number. */
  deleteRetained(request: Scope & { readonly filter: string }): Promise<number>;
  /** Does about a second's work of `deleteRetained`, `deleteStaleRetained` or `deleteDelayed`. A cursor continues it. */
  deleteStep(
    query: StaleQuery & { readonly kind: 'retained' | 'stale' | 'delayed'; readonly cursor: string },
  ): Promise<{ readonly deleted: number; readonly cursor?: string | undefined }>;
  /** Deletes all retained messages of a tenant, including those whose topics begin with `$`. Returns their number. */
  clearRetained(scope: Scope): Promise<number>;
  /** Lists the levels directly below `parent` in the tree of retained topics, or the first levels without a parent. */
  retainedChildren(
    query: Scope & Paging & Preview & { readonly parent?: string | undefined },
  ): Promise<Page<TopicLevel>>;
  /** Lists the delayed messages whose topics match a filter, or all of them, in the order in which they are due. */
  delayed(
    query: Scope & Paging & Preview & { readonly filter?: string | undefined },
  ): Promise<Page<DelayedView>>;
  /** Returns a delayed message with its whole payload, or fails with `not-found`. */
  getDelayed(name: Scope & { readonly id: string }): Promise<DelayedView>;
  /** Deletes the delayed message with an id, which must exist, or else those that `delayed` lists. Returns their number. */
  deleteDelayed(
    request: Scope & { readonly id?: string | undefined; readonly filter?: string | undefined },
  ): Promise<number>;
  /** Lists the subscriptions that match a topic and whose clients may read it. */
  receivers(query: TopicName & Paging): Promise<Page<SubscriptionView>>;
  /** Says whether a client would get a message that is published now, and why. */
  explain(request: ExplainRequest): Promise<Explanation>;
}

/** The failure of a request. Its message is a sentence for the operator. */
export class ClientsError extends Error {
  override readonly name = 'ClientsError';
  readonly kind: 'invalid' | 'forbidden' | 'not-found' | 'conflict' | 'unavailable';

  constructor(kind: ClientsError['kind'], message: string) {
    super(message);
    this.kind = kind;
  }
}

// -- Requests in general -------------------------------------------------------------------------------------

export interface Scope {
  readonly tenant?: string | undefined;
  /** True if the denials for all tenants do not apply, as for an operator of the whole cluster. */
  readonly ignoresDenials?: boolean | undefined;
}

export interface ClientName extends Scope {
  readonly clientId: string;
  /** True if the caller may learn of other tenants and of refused logins. By default it may if it names no tenant. */
  readonly seesAllTenants?: boolean | undefined;
}

export interface TopicName extends Scope {
  readonly topic: string;
}

export interface AbandonedQuery extends Scope {
  readonly topic?: string | undefined;
  readonly dryRun: boolean;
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
  /** The client's IP address, or a range in CIDR notation. */
  readonly address?: string | undefined;
  readonly protocolVersion?: number | undefined;
  readonly cleanStart?: boolean | undefined;
  /** The earliest and the latest time of connecting. */
  readonly connectedFromMs?: number | undefined;
  readonly connectedToMs?: number | undefined;
}

export type Client = Data<typeof schemas.client>;
export type ConnectionView = Data<typeof schemas.connection>;
export type Traffic = Data<typeof schemas.traffic>;
export type Disconnect = Data<typeof schemas.disconnect>;
export type ClientDetails = Data<typeof schemas.clientDetails>;
export type InflightMessage = Data<typeof schemas.inflightMessage>;
export type Kicked = Data<typeof schemas.kicked>;
export type SessionPass = Data<typeof schemas.sessionPass> & Pick<ClientFilter, 'clientIds'>;
export type Abandoned = Data<typeof schemas.abandoned>;
export type Passed = Data<typeof schemas.passed>;

export interface KickOptions extends Data<typeof schemas.kickOptions> {
  /** True if the sessions of bridges stay connected although they match. */
  readonly sparesBridges?: boolean | undefined;
}

// -- Subscriptions -------------------------------------------------------------------------------------------

export interface SubscriptionFilter extends Scope {
  readonly clientId?: string | undefined;
  readonly node?: string | undefined;
  readonly qos?: number | undefined;
  /** The exact filter, with or without its `$share/group/` prefix. */
  readonly filter?: string | undefined;
  /** A topic that the filter matches. */
  readonly topic?: string | undefined;
  readonly group?: string | undefined;
}

export type SubscriptionView = Data<typeof schemas.subscription>;
export type NewSubscription = Data<typeof schemas.newSubscription>;
export type FilterResult = Data<typeof schemas.filterResult>;

// -- Messages ------------------------------------------------------------------------------------------------

export type MessageProperties = Data<typeof schemas.properties>;
export type MessageView = Data<typeof schemas.message>;
export type DelayedView = Data<typeof schemas.delayedMessage>;
export type TopicLevel = Data<typeof schemas.topicLevel>;
export type PublishResult = Data<typeof schemas.publishResult>;

/** The most client ids, users, filters or messages in one request, and the most user properties of such a message. */
export const REQUEST_ITEMS_MAX = 1_000;
/** The largest HTTP request that publishes. RPC carries no more than this to a node with the mqtt module. */
export const PUBLISH_BODY_BYTES_MAX = 4_000_000;

export interface NewMessage {
  readonly topic: string;
  readonly payloadBase64: string;
  readonly qos?: number | undefined;
  readonly retain?: boolean | undefined;
  readonly properties?: MessageProperties | undefined;
}

export interface Preview {
  /** The payloads of a list are cut to this length, which is 256 by default and 65,536 at most. */
  readonly payloadBytesMax?: number | undefined;
}

// -- Explain -------------------------------------------------------------------------------------------------

export interface ExplainRequest extends ClientName, TopicName {
  /** The QoS at which the message is published, 1 by default. */
  readonly qos?: number | undefined;
  readonly payloadBytes?: number | undefined;
}

export type Explanation = Data<typeof schemas.explanation>;

export interface Forecast extends Omit<Explanation, 'facts' | 'missing'> {
  readonly drop?: DropReason | undefined;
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
  | 'delayed'
  | 'delay-invalid'
  | 'qos-not-supported'
  | 'tenant-inactive'
  | 'store-unavailable'
  | 'bridge-down'
  | 'bridge-drops'
  | 'node-missing';

/** Selects retained messages by a filter, and by either an age or a time on the cluster's clock. */
export interface StaleQuery extends Scope {
  readonly filter: string;
  readonly olderThanSeconds?: number | undefined;
  readonly publishedBeforeMs?: number | undefined;
}
