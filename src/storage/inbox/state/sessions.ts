import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import type { ClientCounters } from '../../../common/contract/stored-clients.js';
import type { StoredSubscription } from '../../../common/contract/subscription.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import { isOrderedKey } from '../../../common/topic/topic.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { prefixEnd, tenantOf } from '../../kv/keys.js';
import { type Boundary, entriesIn, intersection, overlap } from '../../kv/kv.js';
import {
  type Client,
  DATA,
  DUE_BYTES,
  InboxKeys,
  KIND,
  nameOf,
  type SessionAddress,
} from '../format/keys.js';
import { readSubscriptionValue } from '../format/values.js';
import type { ApplyListener } from './apply-listener.js';
import { ClientSample } from './client-sample.js';
import { recordsByClient } from './client-walk.js';
import { DelayedMessages } from './delayed-messages.js';
import { GatewayCounts } from './gateway-counts.js';
import { GroupMessages } from './group-messages.js';
import type { QueueJournal } from './journal.js';
import type { QueueWatcher } from './queue-watcher.js';
import type { RangeMeta } from './range-meta.js';
import { type EntryVisitor, SessionLoader } from './session-loader.js';
import { NOT_GROWN, SessionRecord } from './session-record.js';
import { Subscribers } from './subscribers.js';
import { Tallies } from './tallies.js';
import { TenantState } from './tenant-state.js';
import { UndeletedEntries } from './undeleted-entries.js';

/** Detached sessions are evicted from memory after this many sessions have been loaded. */
const DETACHED_MAX = 50_000; // @tiny 1 4

/** A will that has fired and is being published. Its client id cannot attach until the will has been published. */
export interface FiredWill extends SessionAddress {
  /** The time at which the will was due. Only the memory keeps it, and no command depends on it. */
  readonly dueMs?: number | undefined;
}

/**
 * Caches the sessions of all ranges of a store, writes changed records once per transaction, and keeps totals. It
 * may hold part of a range that is arriving or leaving (session-loader.ts), so every user keeps to a range's boundary.
 */
export class Sessions {
  readonly keys = new InboxKeys();
  readonly journal: QueueJournal;
  readonly tallies: Tallies;
  readonly loader: SessionLoader;
  readonly sample = new ClientSample();
  readonly groupMessages = new GroupMessages();
  readonly delayed = new DelayedMessages();
  readonly undeleted = new UndeletedEntries();
  readonly tenantStates = new Map<string, TenantState>();
  /** The wills that are being published, by {@link nameOf} and then by instance. */
  readonly firedWills = new Map<string, Map<number, FiredWill>>();
  /** The sessions that have a connection, by attachment number. */
  readonly attached = new Map<number, SessionRecord>();
  readonly gateways = new GatewayCounts();
  /** The attached sessions that have reached the queue limits. No command reads it, because replicas differ in it. */
  readonly backlogged = new Set<SessionRecord>();
  /** The clients whose wills are deferred after an orderly stop, by {@link nameOf}. */
  readonly deferredWills = new Map<string, Client>();
  /** The store's service. It is undefined while the store opens, which loads ranges but applies no command. */
  listener: ApplyListener | undefined;
  /** Undefined while no topic is followed. */
  watcher: QueueWatcher | undefined;
  /** Is told of each subscription that has entered the index (`by` is 1) or has left it (-1), or has changed (0). */
  onSubscription: ((client: Client, filter: string, by: number) => void) | undefined;
  /** A shared scratch buffer for encoding values. Each use overwrites the previous one. */
  readonly value = new ByteWriter(1024);
  private readonly reader = new ByteReader();
  /** The total number of sessions, and of their queued messages. */
  count = 0;
  messages = 0;
  private readonly hashKeys: HashKeys;
  private readonly stored: ClientCounters | undefined;
  private dirty: SessionRecord[] = [];
  /** The number of sessions that were loaded since the cache was last trimmed. */
  private loaded = 0;

  /** `stored` is given only to the stores of a node without a cluster. */
  constructor(journal: QueueJournal, hashKeys: HashKeys, stored?: ClientCounters) {
    this.journal = journal;
    this.tallies = new Tallies(journal);
    this.hashKeys = hashKeys;
    this.loader = new SessionLoader(this, () => this.listener?.reset());
    this.stored = stored;
    stored?.clear();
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

  attachedIn(range: RangeMeta, attachment: number): SessionRecord | undefined {
    const session = this.attached.get(attachment);
    return session !== undefined && range.holds(session) ? session : undefined;
  }

  /** Records that a session has got the connection `session.attachment`. */
  addAttached(session: SessionRecord): void {
    assert(session.isAttached && !session.hasEnded, 'an attached session has a number and has not ended');
    this.index(session);
    this.countAttached(session, 1);
    this.groupMessages.track(session);
  }

  removeAttached(session: SessionRecord): void {
    if (this.unindex(session.attachment)) this.countAttached(session, -1);
  }

  private index(session: SessionRecord): void {
    this.unindex(session.attachment);
    this.attached.set(session.attachment, session);
    this.gateways.add(session, 1);
  }

  private unindex(attachment: number): boolean {
    const session = this.attached.get(attachment);
    if (session === undefined) return false;
    this.gateways.add(session, -1);
    return this.attached.delete(attachment);
  }

  private countAttached(session: SessionRecord, sign: 1 | -1): void {
    const tally = this.tallies.of(session);
    tally.attached += sign;
    tally.addUncounted(session, -1, sign < 0);
    tally.addUncounted(session, 1, sign > 0);
  }

  /** Call it with -1 before, and with 1 after, a change of whether or since when a session is detached. */
  countOffline(session: SessionRecord, sign: 1 | -1): void {
    const { queueMessages, queueBytes } = session;
    if (queueMessages > 0)
      this.tallies.of(session).addOffline(session, sign * queueMessages, sign * queueBytes);
  }

  load(tenant: string, clientId: string, reader: KvReader): SessionRecord | undefined {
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
  ): SessionRecord | undefined {
    const key = this.keys.session({ tenant, clientId, isByClient });
    const record = this.loader.has(key) ? reader.get(key) : undefined;
    return record && this.cache(this.sessionOf(tenant, clientId, isByClient, record));
  }

  sessionOf(tenant: string, clientId: string, isByClient: boolean, record: Uint8Array): SessionRecord {
    const session = new SessionRecord(tenant, clientId).read(this.reader.over(record));
    session.isByClient = isByClient;
    return this.journal.restore(session);
  }

  private cache(session: SessionRecord): SessionRecord {
    this.tenantStateOf(session.tenant).cache(session);
    this.loaded++;
    return session;
  }

  create(tenant: string, clientId: string, range: RangeMeta): SessionRecord {
    const session = new SessionRecord(tenant, clientId);
    session.instance = range.nextNumber();
    session.isByClient = !range.earlyRules?.keysByInstance;
    this.countSession(session, 1);
    return this.cache(session);
  }

  /** Deletes a session's record and removes its subscriptions from the index. Its other entries stay in storage. */
  remove(session: SessionRecord, writer: KvWriter): void {
    assert(!session.hasEnded, 'a session ends once');
    // All replicas must delete the same entries in the same steps, whatever their journals hold.
    this.journal.writeTail(session, writer);
    this.removeAttached(session);
    for (const subscription of this.subscriptions(session, writer)) this.unsubscribed(session, subscription);
    writer.remove(this.keys.session(session));
    this.drop(session);
    this.tallies.ended(session);
    session.hasEnded = true;
  }

  private drop(session: SessionRecord): void {
    const tenantState = this.tenantStateOf(session.tenant);
    tenantState.evict(session.clientId);
    this.countSession(session, -1);
    this.groupMessages.untrack(session);
    if (tenantState.isEmpty) this.tenantStates.delete(session.tenant);
  }

  private countSession(session: SessionRecord, sign: 1 | -1): void {
    const { tenant, clientId, isByClient, queueMessages, queueBytes } = session;
    const tally = this.tallies.of(session);
    tally.addSession(session, sign);
    tally.messages += sign * queueMessages;
    tally.bytes += sign * queueBytes;
    tally.addUncounted(session, sign, false);
    tally.addOffline(session, sign * queueMessages, sign * queueBytes);
    const tenantState = this.tenantStateOf(tenant);
    tenantState.count += sign;
    assert(tenantState.count >= 0, 'a session is counted before it is dropped');
    this.count += sign;
    this.messages += sign * queueMessages;
    if (sign > 0) this.sample.add(session);
    else this.sample.remove(session);
    tenantState.queueLengths.set(clientId, sign > 0 ? queueMessages : 0);
    if (!isByClient) tenantState.byInstance += sign;
    if (sign > 0) this.stored?.add(clientId);
    else this.stored?.remove(clientId);
  }

  /** Adds to the number and size of a session's queued messages. The amounts may be negative. */
  countQueued(session: SessionRecord, messages: number, bytes: number): void {
    const tally = this.tallies.of(session);
    const hasUncounted = session.grownFromBytes !== NOT_GROWN || session.holdsLetters;
    if (hasUncounted) tally.addUncounted(session, -1);
    session.queueMessages += messages;
    session.queueBytes += bytes;
    if (hasUncounted) tally.addUncounted(session, 1);
    assert(session.queueMessages >= 0 && session.queueBytes >= 0, 'the totals of a queue are never negative');
    this.messages += messages;
    tally.messages += messages;
    tally.bytes += bytes;
    tally.addOffline(session, messages, bytes);
    if (!session.isResized) this.tenantStateOf(session.tenant).queueLengths.noteResized(session);
  }

  /** Sets `SessionRecord.grownFromBytes`. */
  markGrowth(session: SessionRecord, fromBytes: number): void {
    const tally = this.tallies.of(session);
    tally.addUncounted(session, -1);
    session.grownFromBytes = fromBytes;
    tally.addUncounted(session, 1);
    this.touch(session);
  }

  /** Prepares a direct change to the keys of a session's queue. */
  writeThrough(session: SessionRecord, writer: KvWriter): void {
    this.journal.writeTail(session, writer);
    this.touch(session);
  }

  /** Marks a session to be written at the end of the transaction. */
  touch(session: SessionRecord): void {
    if (session.isDirty) return;
    session.isDirty = true;
    this.dirty.push(session);
  }

  /** Returns the first `countMax` sessions of a tenant whose records lie in `span`. */
  someOf(tenant: string, span: Boundary, countMax: number, writer: KvWriter): SessionRecord[] {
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
    this.dropDue(key);
  }

  private dropDue(key: Uint8Array): void {
    const tenantState = this.tenantStates.get(tenantOf(key));
    tenantState?.removeDue(key);
    if (isGarbage(key)) this.undeleted.delete(key);
    if (tenantState?.isEmpty) this.tenantStates.delete(tenantState.tenant);
  }

  // -- Subscriptions -------------------------------------------------------------------------------------------

  /** Reads all subscriptions of a session from storage. */
  subscriptions(session: SessionRecord, reader: KvReader): StoredSubscription[] {
    const prefix = this.keys.data(session).u8(DATA.FILTER).copy();
    const out: StoredSubscription[] = [];
    reader.scan(
      prefix,
      prefixEnd(prefix),
      (key, value) => out.push(readSubscriptionValue(readUtf8(key, prefix.length), value)) > 0,
    );
    return out;
  }

  subscribed(session: SessionRecord, subscription: StoredSubscription): void {
    const { tenant, clientId } = session;
    session.declinesRetained = undefined;
    this.tallies.of(session).addSubscriptions(session, 1);
    const tenantState = this.tenantStateOf(tenant);
    tenantState.subscribers ??= new Subscribers(this.hashKeys);
    tenantState.subscribers.add(clientId, subscription);
    this.onSubscription?.(session, subscription.filter, 1);
  }

  unsubscribed(session: SessionRecord, subscription: StoredSubscription): void {
    const { tenant, clientId } = session;
    session.declinesRetained = undefined;
    this.tallies.of(session).addSubscriptions(session, -1);
    const tenantState = this.tenantStateOf(tenant);
    tenantState.subscribers?.remove(clientId, subscription);
    this.onSubscription?.(session, subscription.filter, -1);
    if (tenantState.subscribers?.isEmpty) tenantState.subscribers = undefined;
  }

  /** Changes the options of a subscription, whose filter stays announced. */
  resubscribed({ tenant, clientId }: SessionRecord, old: StoredSubscription, now: StoredSubscription): void {
    const subscribers = this.subscribersOf(tenant);
    subscribers?.remove(clientId, old);
    subscribers?.add(clientId, now);
    if (isOrderedKey(now.filter)) this.onSubscription?.({ tenant, clientId }, now.filter, 0);
  }

  subscribersOf(tenant: string): Subscribers | undefined {
    return this.tenantStates.get(tenant)?.subscribers;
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
      assert(session.isCached, 'a changed session stays in memory until it is written');
      session.write(this.value.reset());
      writer.put(this.keys.session(session), this.value.view());
    }
    if (dirty.length > 0) this.dirty = [];
    this.delayed.finish(writer);
    if (this.loaded > DETACHED_MAX) this.trim();
  }

  /** Evicts detached sessions from memory. They are read from storage again when needed. */
  private trim(): void {
    this.loaded = 0;
    for (const tenantState of this.tenantStates.values()) {
      tenantState.queueLengths.catchUp();
      for (const [clientId, session] of tenantState.byClient)
        if (!session.isAttached) tenantState.evict(clientId);
    }
  }

  /** Reads the ranges that have been opened since the last call. It must be called before any other use. */
  refresh(reader: KvReader): void {
    this.loader.refresh(reader);
  }

  readonly loading: EntryVisitor = {
    session: (session, subscriptions) => {
      this.countSession(session, 1);
      if (session.isAttached) this.index(this.cache(session));
      this.groupMessages.track(session);
      if (session.isWillDeferred) this.deferredWills.set(nameOf(session.tenant, session.clientId), session);
      for (const subscription of subscriptions) this.subscribed(session, subscription);
    },
    deadline: key => {
      this.tenantStateOf(tenantOf(key)).addDue(key);
      if (isGarbage(key)) this.undeleted.addUnknown(key);
    },
    firedWill: will => this.addFiredWill(will),
    returner: client => this.groupMessages.addReturner(client),
    delayedTotals: (tenant, value) => this.delayed.load(tenant, value),
  };

  readonly forgetting: EntryVisitor = {
    session: (session, subscriptions) => {
      this.unindex(session.attachment);
      this.deferredWills.delete(nameOf(session.tenant, session.clientId));
      for (const subscription of subscriptions) this.unsubscribed(session, subscription);
      // The record lacks the changes of a tail that the journal has discarded.
      session.queueMessages = this.tenantStateOf(session.tenant).queueLengths.of(session.clientId);
      this.drop(session);
    },
    deadline: key => this.dropDue(key),
    firedWill: will => this.dropFiredWill(will),
    returner: ({ tenant, clientId }) => this.groupMessages.returners.delete(nameOf(tenant, clientId)),
    delayedTotals: tenant => this.delayed.totals.delete(tenant),
  };

  /** Drops everything from memory. */
  clear(): void {
    for (const all of [this.tenantStates, this.firedWills, this.attached, this.deferredWills]) all.clear();
    this.gateways.clear();
    this.backlogged.clear();
    this.sample.clear();
    this.undeleted.clear();
    this.groupMessages.clear();
    this.delayed.forget();
    this.stored?.clear();
    this.dirty = [];
    this.count = this.messages = 0;
  }
}

function isGarbage(deadline: Uint8Array): boolean {
  return deadline[deadline.length - DUE_BYTES] === KIND.GARBAGE;
}
