import type { QueueLimits } from '../base/queue-limits.js';
import type {
  ClientFilter,
  ConnectionView,
  DelayedView,
  Disconnect,
  FilterResult,
  Forecast,
  InflightMessage,
  KickOptions,
  MessageView,
  NewMessage,
  NewSubscription,
  PublishResult,
  SessionPass,
  SubscriptionFilter,
  SubscriptionView,
  TopicLevel,
} from './clients.js';
import type { CopyForecast, Probe, StoredQueue } from './forecast.js';
import type { Appended, NewEntry, RawEntries } from './raw-entries.js';
import { type ClientKey, mergeSlices, type Scan, type Slice } from './scan.js';

/** The questions that threads answer. A field may be added, but none may change its meaning between releases. */
export interface ThreadRequests {
  /** Every mqtt thread and every store answers these. */
  findClients(request: ClientScan): Slice<Found>;
  findSubscriptions(request: SubscriptionScan): Slice<SubscriptionView>;
  describe(request: DescribeRequest): Slice<Described>;
  /** The response is null from a thread that does not have the client's queue. */
  queue(request: QueueScan): (Slice<MessageView> & { readonly raw?: RawEntries }) | null;
  /** The response is null from a thread that has no delayed message of the tenant. A position is an id. */
  delayed(request: DelayedScan): Slice<DelayedView> | null;
  /** Finds the abandoned sessions that receive a topic, or all. The measure is the number of queued messages. */
  findAbandoned(
    request: Scan & { readonly tenant: string; readonly topic?: string | undefined },
  ): Slice<Found>;
  /** Ends sessions of one tenant if they are still abandoned. A store answers for the ranges that it leads. */
  endAbandoned(request: {
    readonly clients: readonly ClientKey[];
  }): (readonly [clientId: string, hasEnded: boolean])[];

  /** Every mqtt thread answers these. The last is null from a thread that does not have the connection. */
  inspect(request: ClientKey & { readonly probe?: Probe | undefined }): Inspection;
  kick(request: KickOptions & { readonly clients: readonly ClientKey[] }): number;
  changeConnected(request: SessionChange): Outcome<FilterResult[]> | null;

  /** Any one mqtt thread answers these, through the store of the tenant. */
  changeStored(request: SessionChange & StoredTimes): Outcome<FilterResult[]>;
  passSessions(
    request: SessionPass & { readonly tenant: string; readonly clientIds: readonly string[] },
  ): Outcome<number>;
  appendEntries(request: ClientKey & { readonly entries: readonly NewEntry[] }): Appended[];
  editQueue(request: QueueEdit): Outcome<true>;
  publish(request: {
    readonly tenant: string;
    readonly messages: readonly NewMessage[];
  }): Outcome<PublishResult[]>;
  retained(request: RetainedScan): Outcome<Slice<MessageView>>;
  retainedChildren(request: ChildrenScan): Outcome<Slice<TopicLevel>>;
  deleteRetained(request: RetainedScan): Outcome<Slice<string>>;
  clusterTime(request: { readonly tenant: string }): number;
  searchRetained(request: RetainedSearch): Outcome<Slice<MessageView>>;
  deleteStaleRetained(request: RetainedSearch): Outcome<Slice<string>>;
  deleteDelayed(request: { readonly tenant: string; readonly ids: readonly string[] }): Outcome<number>;
}

export type Kind = keyof ThreadRequests;
export type RequestOf<K extends Kind> = Parameters<ThreadRequests[K]>[0];
export type ResponseOf<K extends Kind> = ReturnType<ThreadRequests[K]>;
export type ReadKind =
  'findClients' | 'findSubscriptions' | 'describe' | 'queue' | 'delayed' | 'findAbandoned';
export type StoreKind = ReadKind | 'endAbandoned';
export type AnyThreadKind =
  | 'changeStored'
  | 'passSessions'
  | 'appendEntries'
  | 'editQueue'
  | 'publish'
  | 'retained'
  | 'retainedChildren'
  | 'deleteRetained'
  | 'clusterTime'
  | 'searchRetained'
  | 'deleteStaleRetained'
  | 'deleteDelayed';

export interface ThreadRequest<K extends Kind = Kind> {
  readonly kind: K;
  readonly request: RequestOf<K>;
  /** True if stores must first catch up with their leaders. Later questions of the same request need not wait again. */
  readonly isFirst: boolean;
}

/** A thread's handlers for questions. */
export type Responder<Kinds extends Kind> = {
  readonly [K in Kinds]: (request: RequestOf<K>) => ResponseOf<K> | Promise<ResponseOf<K>>;
};

export type Outcome<T> =
  | { readonly kind: 'ok'; readonly value: T }
  | { readonly kind: 'invalid' | 'not-found' | 'conflict' | 'unavailable'; readonly message: string };

// -- Clients -------------------------------------------------------------------------------------------------

export interface ClientScan extends Scan {
  readonly filter: ClientFilter;
  /** Wants only the stored sessions that belong to this user. */
  readonly ownedBy?: string | undefined;
  /** Wants only the clients whose measure is at least `min`. A thread may leave out all but its `limit` highest. */
  readonly measure?: { readonly of: 'queuedMessages' | 'delayMs'; readonly min: number } | undefined;
}

export interface Found extends ClientKey {
  readonly measure?: number | undefined;
}

export interface SubscriptionScan extends Scan {
  readonly filter: SubscriptionFilter;
}

export interface DescribeRequest {
  /** The clients, in order. */
  readonly clients: readonly ClientKey[];
  /** True to include refused connections whose tenant is unknown, because they failed before authentication. */
  readonly seesAllTenants: boolean;
}

/** The knowledge of one thread about a client. */
export interface Described extends ClientKey {
  readonly live?: LiveSession | undefined;
  readonly stored?: StoredSession | undefined;
  readonly lastDisconnect?: Disconnect | undefined;
}

interface SessionStatistics {
  readonly expirySeconds: number;
  readonly subscriptionCount: number;
  readonly queuedMessages: number;
  readonly queuedBytes: number;
  readonly queueDropped: number;
}

export interface LiveSession extends SessionStatistics {
  readonly persistent: boolean;
  readonly connection: ConnectionView;
}

export interface StoredTimes {
  readonly expirySeconds: number;
  readonly detachedAtMs: number;
}

/** A stored session. Its queue includes the messages in flight. */
export interface StoredSession extends SessionStatistics, StoredTimes {
  readonly isAttached: boolean;
  readonly expiresAtMs?: number | undefined;
  readonly hasPendingWill: boolean;
  readonly queue?: StoredQueue | undefined;
}

export interface Inspection {
  /** The time at which this thread last had the client's connection. It is 0 if it knows of none. */
  readonly seenAtMs: number;
  readonly inflight: readonly InflightMessage[];
  /** The latest filter that was refused to the connection. */
  readonly refused?: FilterResult | undefined;
  /** The reason why a probe would not get as far as the client's subscriptions. */
  readonly obstacle?: Forecast | undefined;
  /** The copies of a probe that those subscriptions would make. */
  readonly copies?: readonly CopyForecast[] | undefined;
  /** A sentence on the present bound of the client's queue. */
  readonly queueBound?: string | undefined;
  /** The fate of a probe if the client is a sink that is not durable. */
  readonly tapped?: Forecast | undefined;
  /** Sentences on the limits and features that the client has from its listener or its tenant. */
  readonly sources?: readonly string[] | undefined;
}

export interface SessionChange extends ClientKey {
  readonly change:
    | { readonly kind: 'end' }
    | { readonly kind: 'subscribe'; readonly subscriptions: readonly NewSubscription[] }
    | { readonly kind: 'unsubscribe'; readonly filters: readonly string[] };
}

// -- Messages ------------------------------------------------------------------------------------------------

/** A request for messages. `from` is empty, or the `next` of the previous slice. */
export interface MessageScan extends Scan {
  readonly payloadBytesMax: number;
}

export interface QueueScan extends ClientKey, MessageScan {
  /** Asks a store for `raw` in place of the items. */
  readonly isRaw?: boolean;
}

export interface QueueEdit extends ClientKey {
  readonly expirySeconds: number;
  readonly limits?: QueueLimits;
  readonly removedSeqs?: readonly number[];
}

export interface RetainedScan extends MessageScan {
  readonly tenant: string;
  readonly filter: string;
}

export interface RetainedSearch extends RetainedScan {
  readonly publishedBeforeMs?: number;
  /** Upper and lower case are alike. */
  readonly topicContains?: string;
}

export interface DelayedScan extends MessageScan {
  readonly tenant: string;
  readonly filter?: string | undefined;
}

export interface ChildrenScan extends MessageScan {
  readonly tenant: string;
  readonly parent?: string | undefined;
}

/** A slice of messages ends once its topics, properties and payloads have this size. */
export const SLICE_BYTES_MAX = 256 * 1024;
const SMALL_PAYLOAD_LENGTH_MAX = 32 * 1024;

// -- Nodes ---------------------------------------------------------------------------------------------------

const STORE_KINDS: ReadonlySet<Kind> = new Set<StoreKind>([
  'findClients',
  'findSubscriptions',
  'describe',
  'queue',
  'delayed',
  'findAbandoned',
  'endAbandoned',
]);

export function isForStores(request: ThreadRequest): request is ThreadRequest<StoreKind> {
  return STORE_KINDS.has(request.kind);
}

/** The wait for another node that only has to read. A request so stays below two seconds. */
const READ_MS = 1_700;
/** The longest wait for a response. It exceeds the ten seconds after which stores without a majority give up. */
export const RESPONSE_MS_MAX = 12_000;

/** Returns how long another node may take to answer. */
export function timeoutMsOf(request: ThreadRequest): number {
  if (request.kind === 'endAbandoned') return RESPONSE_MS_MAX;
  return isForStores(request) || request.kind === 'inspect' ? READ_MS : RESPONSE_MS_MAX;
}

export function mergeFound(slices: readonly Slice<Found>[], limit: number): Slice<Found> {
  return mergeSlices(slices, limit, (one, other) =>
    (other.measure ?? 0) > (one.measure ?? 0) ? other : one,
  );
}

/** Merges slices of subscriptions. An mqtt thread knows more about a connected client than a store does. */
export function mergeSubscriptions(
  slices: readonly Slice<SubscriptionView>[],
  limit: number,
): Slice<SubscriptionView> {
  return mergeSlices(slices, limit, (one, other) => (other.node === undefined ? one : other));
}

/** Merges the responses of one node's threads where that is possible, so that their number does not matter to RPC. */
export function condense(
  { kind, request }: ThreadRequest,
  responses: readonly unknown[],
): readonly unknown[] {
  const { limit } = request as Scan;
  if (kind === 'findClients') return [mergeFound(responses as Slice<Found>[], limit)];
  if (kind === 'findSubscriptions')
    return [mergeSubscriptions(responses as Slice<SubscriptionView>[], limit)];
  return responses;
}

/** Returns true if a request publishes one small message, which costs its thread no more than a client's PUBLISH. */
export function isSingleMessage({ kind, request }: ThreadRequest): boolean {
  if (kind !== 'publish') return false;
  const { messages } = request as RequestOf<'publish'>;
  return messages.length === 1 && messages[0]!.payloadBase64.length <= SMALL_PAYLOAD_LENGTH_MAX;
}
