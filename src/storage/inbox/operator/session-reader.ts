import { ByteReader } from '../../../common/base/bytes.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import type { DelayedView, SubscriptionFilter, SubscriptionView } from '../../../common/clients/clients.js';
import {
  boundsOfClients,
  boundsOfSubscriptions,
  CANDIDATES_MAX,
  needsConnection,
  wantedSubscription,
} from '../../../common/clients/filters.js';
import type { StoredQueue } from '../../../common/clients/forecast.js';
import { MessageViews } from '../../../common/clients/message-view.js';
import { newEntry, type RawEntry } from '../../../common/clients/raw-entries.js';
import {
  type ClientScan,
  type Described,
  type DescribeRequest,
  type Found,
  mergeFound,
  mergeSubscriptions,
  type ReadKind,
  type RequestOf,
  type Responder,
  type ResponseOf,
  SLICE_BYTES_MAX,
  type StoredSession,
  type SubscriptionScan,
} from '../../../common/clients/requests.js';
import {
  type ClientKey,
  type ClientSource,
  lookUpSlice,
  readSlice,
  type Slice,
} from '../../../common/clients/scan.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { isOwnedBy, ownerOf } from '../../../common/contract/owner.js';
import { EntryHead } from '../../../common/contract/queue-entry.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { compareKeys, copyOf, kindAt, prefixEnd, SERVICE, tenantOf } from '../../kv/keys.js';
import { type Boundary, contains, entriesIn, intersection, onlyKey, overlap } from '../../kv/kv.js';
import type { ReadBarrier } from '../../kv/propose/read-barrier.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import { DATA, type DataKind, InboxKeys, KIND } from '../format/keys.js';
import { readSubscriptionValue } from '../format/values.js';
import { expanded } from '../state/bodies.js';
import { clientOf, walkClients } from '../state/client-walk.js';
import type { ExpiryLimits } from '../state/expiry-limits.js';
import type { QueueJournal } from '../state/journal.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';
import { readDelayedSlice } from './delayed-reader.js';

export interface SessionReaderOptions {
  readonly engine: KvReader;
  readonly journal: QueueJournal;
  readonly raft: Pick<RaftStore, 'replicas'>;
  readonly readBarrier: ReadBarrier;
  readonly clock: MonotonicClock;
  readonly expiryLimits: ExpiryLimits;
  readonly nowMs: () => number;
  /** Returns the in-memory state of the local replicas' sessions, or undefined if it is not loaded. */
  readonly memory: () => Sessions | undefined;
  readonly queueOf: (session: SessionRecord) => StoredQueue;
  readonly isAbandoned: (session: SessionRecord) => boolean;
}

/** After this wait for its leaders, a store answers from its replicas as they are. */
const CATCH_UP_MS = 500;
/** A scan often wants only one session, so it reads few entries at first, and then twice as many each time. */
const ENTRIES_FIRST = 4;
const ENTRIES_MAX = 256;

/** Answers an operator's requests from the session ranges of which this store has replicas. It changes nothing. */
export class SessionReader implements Responder<ReadKind> {
  private readonly options: SessionReaderOptions;
  private readonly keys = new InboxKeys();
  private readonly reader = new ByteReader();

  constructor(options: SessionReaderOptions) {
    this.options = options;
  }

  /** Resolves when the replicas hold all earlier changes. The store must take a turn after the call. */
  async catchUp(): Promise<void> {
    if (this.spans.length > 0)
      await new Promise<void>(resolve => this.options.readBarrier.after(resolve, CATCH_UP_MS));
  }

  /** The boundaries of the local replicas, in key order. */
  private get spans(): Boundary[] {
    const ranges = [...this.options.raft.replicas].flatMap(({ descriptor }) => descriptor ?? []);
    const spans = ranges
      .filter(({ service }) => service === SERVICE.SESSIONS)
      .map(({ boundary }) => boundary);
    return spans.sort((one, other) => compareKeys(one.start, other.start));
  }

  findClients(scan: ClientScan): Slice<Found> {
    const { filter, ownedBy, measure: wanted } = scan;
    const { clock, nowMs, memory } = this.options;
    if (filter.persistent === false || needsConnection(filter)) return { items: [] };
    const longestOf = (tenant: string, min: number) => {
      const sessions = memory();
      const lengths = sessions?.tenantStates.get(tenant)?.queueLengths;
      return lengths === undefined ? sessions && [] : lengths.longest(scan.limit, min);
    };
    const bounds = boundsOfClients(filter);
    const ranked = wanted && { ...bounds, candidates: (tenant: string) => longestOf(tenant, wanted.min) };
    const startMs = nowMs();
    const itemsOf = (session: SessionRecord): Found[] => {
      const { tenant, clientId, queueMessages, isAttached } = session;
      if (this.isExpired(session, startMs) || (isAttached && filter.connected === false)) return [];
      if (!clientId.includes(filter.contains ?? '')) return [];
      if (ownedBy !== undefined && !isOwnedBy(session.owner, ownerOf(ownedBy, clientId))) return [];
      if (wanted === undefined) return [{ tenant, clientId }];
      return queueMessages < wanted.min ? [] : [{ tenant, clientId, measure: queueMessages }];
    };
    return mergeFound(
      this.sources().map(source => readSlice(source, ranked ?? bounds, scan, clock, itemsOf)),
      scan.limit,
    );
  }

  findSubscriptions(scan: SubscriptionScan): Slice<SubscriptionView> {
    const { filter: wanted } = scan;
    const { clock, memory } = this.options;
    if (wanted.node !== undefined) return { items: [] };
    const bounds = boundsOfSubscriptions(wanted, (tenant, topic) => {
      const sessions = memory();
      const subscribers = sessions?.subscribersOf(tenant);
      return subscribers === undefined ? sessions && [] : subscribers.clientsOf(topic, CANDIDATES_MAX);
    });
    const itemsOf = (session: SessionRecord, fromFilter: string, count: number) =>
      this.subscriptionsOf(session, wanted, fromFilter, count);
    return mergeSubscriptions(
      this.sources().map(source => readSlice(source, bounds, scan, clock, itemsOf)),
      scan.limit,
    );
  }

  findAbandoned({ tenant, topic, ...scan }: RequestOf<'findAbandoned'>): Slice<Found> {
    const { clock, isAbandoned } = this.options;
    const itemsOf = (session: SessionRecord): Found[] =>
      isAbandoned(session) &&
      (topic === undefined || this.subscriptionsOf(session, { topic }, '', 1).length > 0)
        ? [{ tenant, clientId: session.clientId, measure: session.queueMessages }]
        : [];
    return mergeFound(
      this.sources().map(source => readSlice(source, { tenant }, scan, clock, itemsOf)),
      scan.limit,
    );
  }

  private subscriptionsOf(
    session: SessionRecord,
    wanted: SubscriptionFilter,
    fromFilter: string,
    count: number,
  ) {
    const { tenant, clientId, isAttached: connected } = session;
    const client = { tenant, clientId, connected, persistent: true };
    const found: SubscriptionView[] = [];
    if (this.isExpired(session, this.options.nowMs())) return found;
    const { start, end } = this.dataOf(session, DATA.FILTER);
    this.options.engine.scan(copyOf(this.keys.filter(session, fromFilter)), end, (key, value) => {
      const stored = readSubscriptionValue(readUtf8(key, start.length), value);
      const subscription = wantedSubscription(wanted, client, stored);
      return subscription === undefined || found.push(subscription) < count;
    });
    return found;
  }

  describe({ clients }: DescribeRequest): Slice<Described> {
    const { spans } = this;
    return lookUpSlice(clients, this.options.clock, key => {
      const session = this.load(key, spans);
      return session && { tenant: key.tenant, clientId: key.clientId, stored: this.storedOf(session) };
    });
  }

  private isExpired(session: SessionRecord, nowMs: number): boolean {
    return session.isExpired(nowMs, this.options.expiryLimits.of(session.tenant));
  }

  private storedOf(session: SessionRecord): StoredSession {
    const { engine, memory } = this.options;
    const { tenant, clientId, isAttached, detachedAtMs } = session;
    const limitSeconds = this.options.expiryLimits.of(tenant);
    const dueMs = session.dueMsUnder(limitSeconds);
    const { start, end } = this.dataOf(session, DATA.FILTER);
    let subscriptionCount = 0;
    engine.scan(start, end, () => ++subscriptionCount > 0);
    return {
      isAttached,
      expirySeconds: session.expiryUnder(limitSeconds),
      detachedAtMs,
      expiresAtMs: dueMs < 0 ? undefined : dueMs,
      hasPendingWill: session.willDueMs > 0,
      subscriptionCount,
      queue: this.options.queueOf(session),
      queuedMessages: session.queueMessages,
      queuedBytes: session.queueBytes,
      queueDropped: memory()?.tenantStates.get(tenant)?.byClient.get(clientId)?.dropped ?? 0,
    };
  }

  /** Reads the queue of a stored session, including the messages in flight. A position is a sequence number. */
  queue(request: RequestOf<'queue'>): ResponseOf<'queue'> {
    const session = this.load(request, this.spans);
    if (session === undefined) return null;
    const from = Number(request.from);
    const fromSeq = Number.isSafeInteger(from) ? Math.max(0, from) : 0;
    if (request.isRaw) return this.rawQueue(session, fromSeq, request);
    const views = new MessageViews(request, this.options.nowMs());
    const message = new Message();
    let next: string | undefined;
    this.options.journal.scan(session, fromSeq, this.options.engine, (seq, value) => {
      if (views.isFull) next = String(seq);
      else views.add(readQueued(this.reader.over(expanded(value, this.options.engine)), message));
      return next === undefined;
    });
    return { items: views.items, next };
  }

  private rawQueue(
    session: SessionRecord,
    fromSeq: number,
    { limit, payloadBytesMax }: RequestOf<'queue'>,
  ): ResponseOf<'queue'> {
    const { journal, engine } = this.options;
    const entries: RawEntry[] = [];
    let next: string | undefined;
    let bytes = 0;
    journal.scan(session, fromSeq, engine, (seq, value) => {
      if (entries.length >= limit || bytes >= SLICE_BYTES_MAX) {
        next = String(seq);
        return false;
      }
      const { ids } = new EntryHead(this.reader.over(expanded(value, engine)));
      const { payload, ...rest } = readMessage(this.reader, new Message());
      const entry = newEntry({ ...rest, payload: payload.subarray(0, payloadBytesMax) }, ids ?? []);
      entries.push({ ...entry, seq, payloadBytes: payload.length });
      bytes += entry.messageBase64.length;
      return true;
    });
    return { items: [], next, raw: { entries, endSeq: session.nextSeq } };
  }

  delayed(scan: RequestOf<'delayed'>): Slice<DelayedView> | null {
    const { engine } = this.options;
    const totals = this.keys.delayedTotals(scan.tenant);
    const hasAny = this.spans.some(span => contains(span, totals)) && engine.get(totals) !== undefined;
    return hasAny ? readDelayedSlice(engine, scan) : null;
  }

  private dataOf(session: SessionRecord, kind: DataKind): Boundary {
    const start = this.keys.data(session).u8(kind).copy();
    return { start, end: prefixEnd(start) };
  }

  private load({ tenant, clientId }: ClientKey, spans: readonly Boundary[]): SessionRecord | undefined {
    for (const isByClient of [true, false]) {
      const key = this.keys.session({ tenant, clientId, isByClient });
      const record = spans.some(span => contains(span, key)) ? this.options.engine.get(key) : undefined;
      const session = record && this.options.journal.readSession(tenant, clientId, isByClient, record);
      if (session !== undefined) return this.isExpired(session, this.options.nowMs()) ? undefined : session;
    }
    return undefined;
  }

  // -- Sessions in order ---------------------------------------------------------------------------------------

  /** Returns a source for each key layout (inbox/format/keys.ts) that may be in use, because each has its own order. */
  private sources(): ClientSource<SessionRecord>[] {
    const { spans } = this;
    const tenants = this.options.memory()?.tenantStates.values();
    const mayHaveOld = tenants === undefined || [...tenants].some(({ byInstance }) => byInstance > 0);
    return (mayHaveOld ? [true, false] : [true]).map(
      isByClient => key => this.sessionsFrom(key, isByClient, spans),
    );
  }

  private *sessionsFrom(
    key: ClientKey,
    isByClient: boolean,
    spans: readonly Boundary[],
  ): Iterable<SessionRecord> {
    const { keys } = this;
    const first = copyOf(
      isByClient ? keys.client(key.tenant, key.clientId) : keys.session({ ...key, isByClient }),
    );
    for (const { start, end } of spans)
      for (let from = compareKeys(first, start) > 0 ? first : start; compareKeys(from, end) < 0;) {
        const rest = { start: from, end };
        const [entry] = entriesIn(this.options.engine, rest, 1);
        if (entry === undefined) break;
        const tenant = tenantOf(entry[0]);
        const records = keys.ofKind(tenant, isByClient ? KIND.CLIENTS : KIND.SESSION);
        if (overlap(records, rest)) yield* this.sessionsIn(tenant, intersection(records, rest), isByClient);
        from = keys.ofTenant(tenant).end;
      }
  }

  private *sessionsIn(
    tenant: string,
    { start, end }: Boundary,
    isByClient: boolean,
  ): Iterable<SessionRecord> {
    const { engine } = this.options;
    let next: Uint8Array | undefined = start;
    for (let entries = ENTRIES_FIRST; next !== undefined; entries = Math.min(2 * entries, ENTRIES_MAX)) {
      const span: Boundary = { start: next, end };
      const found: SessionRecord[] = [];
      let left = entries;
      next = undefined;
      const visit = (key: Uint8Array, clientId: string | undefined, value: Uint8Array) => {
        if (clientId !== undefined)
          found.push(this.options.journal.readSession(tenant, clientId, isByClient, value));
        if (--left === 0) next = onlyKey(key).end;
        return left > 0;
      };
      if (!isByClient)
        engine.scan(span.start, end, (key, value) => visit(key, readUtf8(key, kindAt(key) + 1), value));
      else
        walkClients(engine, span, (key, at, value) =>
          visit(key, key[at] === KIND.SESSION ? clientOf(key, at) : undefined, value),
        );
      yield* found;
    }
  }
}

/** Reads a queued message (inbox/format/keys.ts) with the QoS and the RETAIN flag that its receiver gets. */
function readQueued(reader: ByteReader, into: Message): Message {
  const { qos, retain } = new EntryHead(reader);
  return Object.assign(readMessage(reader, into), { qos, retain: retain === 1 });
}
