import { assert } from '../../base/assert.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { readUtf8 } from '../../base/short-text.js';
import { WANTS, Want } from '../../contract/interest.js';
import { PHASE, PLACEMENT_FILTER, type Placement } from '../../contract/placement.js';
import type { StoredClients } from '../../contract/stored-clients.js';
import type { Subscription } from '../../contract/subscription.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { kindAt, prefixEnd, readOrdered53, SERVICE, tenantOf } from '../../kv/keys.js';
import { type Boundary, contains, entriesIn, intersection, overlap, wholeService } from '../../kv/kv.js';
import { SPLIT_VERSION } from '../../kv/replicated/records.js';
import type { HashKeys } from '../../topic/hash.js';
import { clientOf, recordsByClient, walkClients } from './client-walk.js';
import type { QueueJournal } from './journal.js';
import { type Client, DATA, InboxKeys, KIND, NUMBER_BYTES, type SessionAddress } from './keys.js';
import type { RangeMeta } from './range-meta.js';
import { Session } from './session.js';
import { type FilterSink, Subscribers } from './subscribers.js';
import { Tallies } from './tallies.js';
import { TenantState } from './tenant-state.js';

/** Detached sessions are evicted from memory after this many sessions have been loaded. */
const DETACHED_MAX = 50_000;
const ALL = wholeService(SERVICE.SESSIONS);

/** A will that has fired and is being published. Its client id cannot attach until the will has been published. */
export type FiredWill = SessionAddress;

/**
 * Caches the sessions of all ranges of a store, writes changed records once per transaction, and keeps totals. Data
 * about a range that has no local replica is meaningless, and is reloaded when the replica arrives.
 */
export class Sessions {
  readonly keys = new InboxKeys();
  readonly journal: QueueJournal;
  readonly tallies: Tallies;
  readonly tenantStates = new Map<string, TenantState>();
  /** The wills that are being published, by {@link nameOf} and then by instance. */
  readonly firedWills = new Map<string, Map<number, FiredWill>>();
  /** The sessions that have a connection, by attachment number. */
  readonly attached = new Map<number, Session>();
  /** The clients whose wills are deferred after an orderly stop, by {@link nameOf}. */
  readonly deferredWills = new Map<string, Client>();
  /** A shared scratch buffer for encoding values. Each use overwrites the previous one. */
  readonly value = new ByteWriter(1024);
  readonly reader = new ByteReader();
  /** The total number of sessions, and the number and size of their queued messages. */
  count = 0;
  messages = 0;
  bytes = 0;
  private readonly hashKeys: HashKeys;
  private readonly onFilter: FilterSink;
  private readonly stored: StoredClients | undefined;
  private readonly want = new Want();
  private dirty: Session[] = [];
  /** The number of sessions that were loaded since the cache was last trimmed. */
  private loaded = 0;
  /** The key spans whose tenants must be reloaded from storage. */
  private stale: Boundary[] = [];

  /** `stored` is given only on a node without a cluster. */
  constructor(journal: QueueJournal, hashKeys: HashKeys, onFilter: FilterSink, stored?: StoredClients) {
    this.journal = journal;
    this.tallies = new Tallies(journal);
    this.hashKeys = hashKeys;
    this.onFilter = onFilter;
    this.stored = stored;
  }

  private tenantStateOf(tenant: string): TenantState {
    let tenantState = this.tenantStates.get(tenant);
    if (tenantState === undefined)
      this.tenantStates.set(
        tenant,
        (tenantState = new TenantState(tenant, new InboxKeys().ofTenant(tenant))),
      );
    return tenantState;
  }

  // -- Sessions ------------------------------------------------------------------------------------------------

  attachedIn(range: RangeMeta, attachment: number): Session | undefined {
    const session = this.attached.get(attachment);
    return session !== undefined && range.holds(session) ? session : undefined;
  }

  /** Records that a session has got the connection `session.attachment`. */
  addAttached(session: Session): void {
    this.attached.set(session.attachment, session);
    this.tallies.of(session).attached++;
  }

  removeAttached(session: Session): void {
    if (this.attached.delete(session.attachment)) this.tallies.of(session).attached--;
  }

  load(tenant: string, clientId: string, reader: KvReader): Session | undefined {
    const tenantState = this.tenantStates.get(tenant);
    if (tenantState === undefined) return undefined;
    return (
      tenantState.byClient.get(clientId) ??
      this.read(tenantState, clientId, true, reader) ??
      (tenantState.byInstance > 0 ? this.read(tenantState, clientId, false, reader) : undefined)
    );
  }

  private read(
    { tenant }: TenantState,
    clientId: string,
    isByClient: boolean,
    reader: KvReader,
  ): Session | undefined {
    const record = reader.get(this.keys.session({ tenant, clientId, isByClient }));
    return record && this.cache(this.sessionOf(tenant, clientId, isByClient, record));
  }

  private sessionOf(tenant: string, clientId: string, isByClient: boolean, record: Uint8Array): Session {
    const session = new Session(tenant, clientId).read(this.reader.over(record));
    session.isByClient = isByClient;
    return this.journal.restore(session);
  }

  private cache(session: Session): Session {
    this.tenantStateOf(session.tenant).byClient.set(session.clientId, session);
    this.loaded++;
    return session;
  }

  create(tenant: string, clientId: string, range: RangeMeta): Session {
    const session = new Session(tenant, clientId);
    session.instance = range.nextNumber();
    session.isByClient = range.version >= SPLIT_VERSION;
    this.countSession(session, 1);
    return this.cache(session);
  }

  /** Deletes a session's record and removes its subscriptions from the index. Its other entries stay in storage. */
  remove(session: Session, writer: KvWriter): void {
    const tenantState = this.tenantStateOf(session.tenant);
    // All replicas must delete the same entries in the same steps, whatever their journals hold.
    this.journal.writeTail(session, writer);
    this.removeAttached(session);
    for (const subscription of this.subscriptions(session, writer)) this.unsubscribed(session, subscription);
    writer.remove(this.keys.session(session));
    tenantState.byClient.delete(session.clientId);
    this.countSession(session, -1);
    this.tallies.ended(session);
    session.hasEnded = true;
    if (tenantState.isEmpty) this.tenantStates.delete(session.tenant);
  }

  private countSession(session: Session, sign: 1 | -1): void {
    const { tenant, clientId, isByClient, queueMessages, queueBytes } = session;
    const tally = this.tallies.of(session);
    tally.sessions += sign;
    tally.messages += sign * queueMessages;
    tally.bytes += sign * queueBytes;
    const tenantState = this.tenantStateOf(tenant);
    this.add(tenantState, sign, sign * queueMessages, sign * queueBytes);
    tenantState.queueLengths.set(clientId, sign > 0 ? queueMessages : 0);
    if (!isByClient) tenantState.byInstance += sign;
    if (sign > 0) this.stored?.add(clientId);
    else this.stored?.remove(clientId);
  }

  /** Adds to the number and size of a session's queued messages. The amounts may be negative. */
  countQueued(session: Session, messages: number, bytes: number): void {
    session.queueMessages += messages;
    session.queueBytes += bytes;
    assert(session.queueMessages >= 0 && session.queueBytes >= 0, 'the totals of a queue are never negative');
    const tenantState = this.tenantStateOf(session.tenant);
    this.add(tenantState, 0, messages, bytes);
    const tally = this.tallies.of(session);
    tally.messages += messages;
    tally.bytes += bytes;
    tenantState.queueLengths.set(session.clientId, session.queueMessages);
  }

  /** Prepares a direct change to the keys of a session's queue. */
  writeThrough(session: Session, writer: KvWriter): void {
    this.journal.writeTail(session, writer);
    this.touch(session);
  }

  private add(tenantState: TenantState, count: number, messages: number, bytes: number): void {
    tenantState.count += count;
    tenantState.messages += messages;
    tenantState.bytes += bytes;
    this.count += count;
    this.messages += messages;
    this.bytes += bytes;
  }

  /** Marks a session to be written at the end of the transaction. */
  touch(session: Session): void {
    if (session.isDirty) return;
    session.isDirty = true;
    this.dirty.push(session);
  }

  /** Returns the first `countMax` sessions of a tenant whose records lie in `span`. */
  someOf(tenant: string, span: Boundary, countMax: number, writer: KvWriter): Session[] {
    // Write pending records first. Replicas end their transactions at different points, but must all scan the same
    // entries.
    this.finish(writer);
    const records = this.keys.ofKind(tenant, KIND.SESSION);
    const clients = this.keys.ofKind(tenant, KIND.CLIENTS);
    const oldRecords = overlap(span, records) ? entriesIn(writer, records, countMax) : [];
    const ids = oldRecords.map(([key]) => readUtf8(key, records.start.length));
    if (ids.length < countMax && overlap(span, clients))
      for (const [clientId] of recordsByClient(writer, intersection(span, clients)))
        if (ids.push(clientId) === countMax) break;
    return ids.map(clientId => this.load(tenant, clientId, writer)!);
  }

  // -- Deadlines -----------------------------------------------------------------------------------------------

  putDue(key: Uint8Array, value: Uint8Array, writer: KvWriter): void {
    writer.put(key, value);
    this.tenantStateOf(tenantOf(key)).addDue(key);
  }

  removeDue(key: Uint8Array, writer: KvWriter): void {
    writer.remove(key);
    const tenantState = this.tenantStates.get(tenantOf(key));
    tenantState?.removeDue(key);
    if (tenantState?.isEmpty) this.tenantStates.delete(tenantState.tenant);
  }

  // -- Subscriptions -------------------------------------------------------------------------------------------

  /** Reads all subscriptions of a session from storage. */
  subscriptions(session: Session, reader: KvReader): Subscription[] {
    const prefix = this.keys.data(session).u8(DATA.FILTER).copy();
    const out: Subscription[] = [];
    reader.scan(
      prefix,
      prefixEnd(prefix),
      (key, value) => out.push(this.subscriptionOf(key, prefix.length, value)) > 0,
    );
    return out;
  }

  private subscriptionOf(key: Uint8Array, filterAt: number, value: Uint8Array): Subscription {
    const view = this.reader.over(value);
    return { filter: readUtf8(key, filterAt), options: view.u8(), subscriptionId: view.u32() };
  }

  subscribed(session: Session, subscription: Subscription): void {
    const { tenant, clientId } = session;
    this.tallies.of(session).subscriptions++;
    const tenantState = this.tenantStateOf(tenant);
    tenantState.subscribers ??= new Subscribers(tenant, this.hashKeys, this.want, this.onFilter);
    tenantState.subscribers.add(clientId, subscription);
  }

  unsubscribed(session: Session, subscription: Subscription): void {
    const { tenant, clientId } = session;
    this.tallies.of(session).subscriptions--;
    const tenantState = this.tenantStateOf(tenant);
    tenantState.subscribers?.remove(clientId, subscription);
    if (tenantState.subscribers?.isEmpty) tenantState.subscribers = undefined;
  }

  subscribersOf(tenant: string): Subscribers | undefined {
    return this.tenantStates.get(tenant)?.subscribers;
  }

  announcePlacement({ tenant, phase }: Placement): void {
    const wants = phase === PHASE.HERE ? WANTS.STORED : 0;
    this.onFilter(tenant, Object.assign(new Want(), { filter: PLACEMENT_FILTER, wants }));
  }

  // -- Wills that are being published --------------------------------------------------------------------------

  addFiredWill(will: FiredWill): void {
    const name = nameOf(will.tenant, will.clientId);
    const wills = this.firedWills.get(name);
    if (wills !== undefined) {
      wills.set(will.instance, will);
      return;
    }
    this.firedWills.set(name, new Map([[will.instance, will]]));
    this.stored?.add(will.clientId);
  }

  dropFiredWill({ tenant, clientId, instance }: FiredWill): void {
    const name = nameOf(tenant, clientId);
    const wills = this.firedWills.get(name);
    if (!wills?.delete(instance) || wills.size > 0) return;
    this.firedWills.delete(name);
    this.stored?.remove(clientId);
  }

  // -- Writing and reloading -----------------------------------------------------------------------------------

  /** Writes the records of the changed sessions at the end of a transaction. */
  finish(writer: KvWriter): void {
    const { dirty } = this;
    for (const session of dirty) {
      session.isDirty = false;
      if (session.hasEnded) continue;
      session.write(this.value.reset());
      writer.put(this.keys.session(session), this.value.view());
    }
    if (dirty.length > 0) this.dirty = [];
    if (this.loaded > DETACHED_MAX) this.trim();
  }

  /** Evicts detached sessions from memory. They are read from storage again when needed. */
  private trim(): void {
    this.loaded = 0;
    for (const { byClient } of this.tenantStates.values())
      for (const [clientId, session] of byClient) if (!session.isAttached) byClient.delete(clientId);
  }

  /**
   * Invalidates the cached state for a span of keys. The next `refresh` reloads it, so that start-up reads the entries
   * only once however many ranges open.
   */
  invalidate(boundary: Boundary): void {
    this.dirty = this.dirty.filter(session => !contains(boundary, this.keys.session(session)));
    // The `StoredClients` filter that other threads read can only be rebuilt as a whole.
    this.stored?.clear();
    this.stale.push(this.stored === undefined ? boundary : ALL);
  }

  /**
   * Reloads invalidated tenants, and must be called before any other use. Pass `writer` inside a transaction, in which
   * other ranges may have changed sessions.
   */
  refresh(reader: KvReader, writer?: KvWriter): void {
    if (this.stale.length === 0) return;
    if (writer !== undefined) this.finish(writer);
    const stale = this.stale.splice(0);
    const isStale = (span: Boundary) => stale.some(one => overlap(one, span));
    this.forget(isStale);
    for (let { start } = ALL; ; ) {
      const [first] = entriesIn(reader, { start, end: ALL.end }, 1);
      if (first === undefined) return;
      const tenant = tenantOf(first[0]);
      const span = this.keys.ofTenant(tenant);
      if (isStale(span)) {
        if (first[0][kindAt(first[0])] !== KIND.CLIENTS) this.readByInstance(tenant, reader);
        this.readByClient(tenant, reader);
      }
      start = span.end;
    }
  }

  private forget(isStale: (span: Boundary) => boolean): void {
    const { tenantStates, attached, deferredWills, firedWills } = this;
    for (const tenantState of tenantStates.values()) {
      if (!isStale(tenantState.span)) continue;
      this.add(tenantState, -tenantState.count, -tenantState.messages, -tenantState.bytes);
      tenantStates.delete(tenantState.tenant);
    }
    for (const [attachment, { tenant }] of attached)
      if (!tenantStates.has(tenant)) attached.delete(attachment);
    for (const [name, { tenant }] of deferredWills) if (!tenantStates.has(tenant)) deferredWills.delete(name);
    for (const [name, wills] of firedWills)
      for (const { tenant } of wills.values())
        if (isStale(this.keys.ofTenant(tenant))) firedWills.delete(name);
  }

  private readByClient(tenant: string, reader: KvReader): void {
    // Subscription entries sort before their session's record, and some may belong to sessions that have ended.
    const filters: { clientId: string; instance: number; subscription: Subscription }[] = [];
    walkClients(reader, this.keys.ofKind(tenant, KIND.CLIENTS), (key, at, value) => {
      const dataAt = at + 1 + NUMBER_BYTES;
      if (key[at] === KIND.SESSION) {
        const session = this.register(this.sessionOf(tenant, clientOf(key, at), true, value));
        for (const { clientId, instance, subscription } of filters.splice(0))
          if (instance === session.instance && clientId === session.clientId)
            this.subscribed(session, subscription);
      } else if (key[at] !== KIND.DATA) this.registerOther(tenant, key, at, value);
      else if (key[dataAt] === DATA.FILTER) {
        const subscription = this.subscriptionOf(key, dataAt + 1, value);
        filters.push({ clientId: clientOf(key, at), instance: readOrdered53(key, at + 1), subscription });
      }
      return true;
    });
  }

  private readByInstance(tenant: string, reader: KvReader): void {
    const start = this.keys.ofKind(tenant, KIND.DATA).end;
    const at = kindAt(start);
    const found: Session[] = [];
    reader.scan(start, this.keys.ofKind(tenant, KIND.CLIENTS).start, (key, value) => {
      if (key[at] === KIND.SESSION)
        found.push(this.register(this.sessionOf(tenant, readUtf8(key, at + 1), false, value)));
      else this.registerOther(tenant, key, at, value);
      return true;
    });
    for (const session of found)
      for (const subscription of this.subscriptions(session, reader)) this.subscribed(session, subscription);
  }

  private register(session: Session): Session {
    this.countSession(session, 1);
    if (session.isAttached) this.attached.set(session.attachment, this.cache(session));
    if (session.isWillDeferred) this.deferredWills.set(nameOf(session.tenant, session.clientId), session);
    return session;
  }

  /** Loads a deadline or fired-will entry. `at` is the offset of the entry's kind in its key. */
  private registerOther(tenant: string, key: Uint8Array, at: number, value: Uint8Array): void {
    const kind = key[at];
    if (kind === KIND.EXPIRY || kind === KIND.WILL_DUE || kind === KIND.GARBAGE)
      this.tenantStateOf(tenant).addDue(key);
    if (kind !== KIND.FIRED_WILL) return;
    const clientId = this.reader.over(value).text();
    this.addFiredWill({
      tenant,
      clientId,
      instance: readOrdered53(key, at + 1),
      isByClient: at > kindAt(key),
    });
  }
}

/** Joins a tenant and a client id into a map key. Neither of them can contain U+0000. */
export function nameOf(tenant: string, clientId: string): string {
  return `${tenant}\0${clientId}`;
}
