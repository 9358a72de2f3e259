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
import { type Client, DATA, InboxKeys, KIND, NUMBER_BYTES, type SessionAddress } from './keys.js';
import type { RangeMeta } from './range-meta.js';
import { Session } from './session.js';
import { type FilterSink, Subscribers } from './subscribers.js';
import { TenantState } from './tenant-state.js';

/** Sessions that nobody has and that are kept in memory. */
const DETACHED_MAX = 50_000;
const ALL = wholeService(SERVICE.SESSIONS);

/** A will whose session has ended, or that is due: it is being published, and nobody has the client id before it is. */
export type LeftWill = SessionAddress;

/**
 * The sessions of all ranges of a store: found, made, and written back once per transaction; and what they hold together.
 * What it says of a range that is not here means nothing, and is read anew when that has come.
 */
export class Sessions {
  readonly keys = new InboxKeys();
  readonly tenantStates = new Map<string, TenantState>();
  /** By {@link nameOf}, then instance. */
  readonly leftWills = new Map<string, Map<number, LeftWill>>();
  /** With a connection, by attachment. */
  readonly attached = new Map<number, Session>();
  /** Whose wills wait for clients that an orderly stop has sent away, by {@link nameOf}. */
  readonly putOff = new Map<string, Client>();
  /** Scratch of whoever makes an entry; each use overwrites the one before. */
  readonly value = new ByteWriter(1024);
  readonly reader = new ByteReader();
  /** How many there are, and what waits for them. */
  count = 0;
  messages = 0;
  bytes = 0;
  private readonly hashKeys: HashKeys;
  private readonly onFilter: FilterSink;
  private readonly stored: StoredClients | undefined;
  private readonly want = new Want();
  private dirty: Session[] = [];
  /** Taken into memory since that was last trimmed. */
  private kept = 0;
  /** Tenants with keys in these are to be read anew. */
  private doubtful: Boundary[] = [];

  /** `stored`: left out in a cluster. */
  constructor(hashKeys: HashKeys, onFilter: FilterSink, stored?: StoredClients) {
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
    return record && this.keep(this.sessionOf(tenant, clientId, isByClient, record));
  }

  private sessionOf(tenant: string, clientId: string, isByClient: boolean, record: Uint8Array): Session {
    const session = new Session(tenant, clientId).read(this.reader.over(record));
    session.isByClient = isByClient;
    return session;
  }

  private keep(session: Session): Session {
    this.tenantStateOf(session.tenant).byClient.set(session.clientId, session);
    this.kept++;
    return session;
  }

  create(tenant: string, clientId: string, range: RangeMeta): Session {
    const session = new Session(tenant, clientId);
    session.instance = range.nextNumber();
    session.isByClient = range.level >= SPLIT_VERSION;
    this.countSession(session, 1);
    return this.keep(session);
  }

  /** Removes its record and its subscriptions from memory; the rest of its entries stay. */
  remove(session: Session, writer: KvWriter): void {
    const tenantState = this.tenantStateOf(session.tenant);
    this.attached.delete(session.attachment);
    for (const subscription of this.subscriptions(session, writer)) this.unsubscribed(session, subscription);
    writer.remove(this.keys.session(session));
    tenantState.byClient.delete(session.clientId);
    this.countSession(session, -1);
    session.isOver = true;
    if (tenantState.isEmpty) this.tenantStates.delete(session.tenant);
  }

  private countSession(
    { tenant, clientId, isByClient, queueMessages, queueBytes }: Session,
    sign: 1 | -1,
  ): void {
    const tenantState = this.tenantStateOf(tenant);
    this.add(tenantState, sign, sign * queueMessages, sign * queueBytes);
    if (!isByClient) tenantState.byInstance += sign;
    if (sign > 0) this.stored?.add(clientId);
    else this.stored?.remove(clientId);
  }

  /** So much more waits for it. */
  countQueued(session: Session, messages: number, bytes: number): void {
    session.queueMessages += messages;
    session.queueBytes += bytes;
    assert(session.queueMessages >= 0 && session.queueBytes >= 0, 'what leaves a queue was counted in');
    this.add(this.tenantStateOf(session.tenant), 0, messages, bytes);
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

  /** Has the session written at the end of the transaction. */
  touch(session: Session): void {
    if (session.isDirty) return;
    session.isDirty = true;
    this.dirty.push(session);
  }

  /** The first of a tenant whose records are in `span`. */
  someOf(tenant: string, span: Boundary, countMax: number, writer: KvWriter): Session[] {
    // Replicas differ in where their transactions end.
    this.finish(writer);
    const records = this.keys.ofKind(tenant, KIND.SESSION);
    const clients = this.keys.ofKind(tenant, KIND.CLIENTS);
    const former = overlap(span, records) ? entriesIn(writer, records, countMax) : [];
    const ids = former.map(([key]) => readUtf8(key, records.start.length));
    if (ids.length < countMax && overlap(span, clients))
      for (const [clientId] of recordsByClient(writer, intersection(span, clients)))
        if (ids.push(clientId) === countMax) break;
    return ids.map(clientId => this.load(tenant, clientId, writer)!);
  }

  // -- What is due ---------------------------------------------------------------------------------------------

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

  /** All of a session. */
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

  subscribed({ tenant, clientId }: Session, subscription: Subscription): void {
    const tenantState = this.tenantStateOf(tenant);
    tenantState.subscribers ??= new Subscribers(tenant, this.hashKeys, this.want, this.onFilter);
    tenantState.subscribers.add(clientId, subscription);
  }

  unsubscribed({ tenant, clientId }: Session, subscription: Subscription): void {
    const tenantState = this.tenantStateOf(tenant);
    tenantState.subscribers?.remove(clientId, subscription);
    if (tenantState.subscribers?.isEmpty) tenantState.subscribers = undefined;
  }

  subscribersOf(tenant: string): Subscribers | undefined {
    return this.tenantStates.get(tenant)?.subscribers;
  }

  tellPlacement({ tenant, phase }: Placement): void {
    const wants = phase === PHASE.HERE ? WANTS.STORED : 0;
    this.onFilter(tenant, Object.assign(new Want(), { filter: PLACEMENT_FILTER, wants }));
  }

  // -- Wills that are being published --------------------------------------------------------------------------

  addLeftWill(will: LeftWill): void {
    const name = nameOf(will.tenant, will.clientId);
    const wills = this.leftWills.get(name);
    if (wills !== undefined) {
      wills.set(will.instance, will);
      return;
    }
    this.leftWills.set(name, new Map([[will.instance, will]]));
    this.stored?.add(will.clientId);
  }

  dropLeftWill({ tenant, clientId, instance }: LeftWill): void {
    const name = nameOf(tenant, clientId);
    const wills = this.leftWills.get(name);
    if (!wills?.delete(instance) || wills.size > 0) return;
    this.leftWills.delete(name);
    this.stored?.remove(clientId);
  }

  // -- Memory and entries --------------------------------------------------------------------------------------

  /** Writes what changed. */
  finish(writer: KvWriter): void {
    const { dirty } = this;
    for (const session of dirty) {
      session.isDirty = false;
      if (session.isOver) continue;
      session.write(this.value.reset());
      writer.put(this.keys.session(session), this.value.view());
    }
    if (dirty.length > 0) this.dirty = [];
    if (this.kept > DETACHED_MAX) this.trim();
  }

  /** Forgets sessions without a connection; what is not here is read again. */
  private trim(): void {
    this.kept = 0;
    for (const { byClient } of this.tenantStates.values())
      for (const [clientId, session] of byClient) if (!session.isAttached) byClient.delete(clientId);
  }

  /** Of these keys only the entries count. They are read by the next `refresh`: once, though many ranges open at a start. */
  distrust(boundary: Boundary): void {
    this.dirty = this.dirty.filter(session => !contains(boundary, this.keys.session(session)));
    // What other threads see can only be noted anew as a whole.
    this.stored?.clear();
    this.doubtful.push(this.stored === undefined ? boundary : ALL);
  }

  /** Has to come before any use. `writer`: within a transaction, where other ranges may have changed sessions. */
  refresh(reader: KvReader, writer?: KvWriter): void {
    if (this.doubtful.length === 0) return;
    if (writer !== undefined) this.finish(writer);
    const doubtful = this.doubtful.splice(0);
    const isDoubtful = (span: Boundary) => doubtful.some(one => overlap(one, span));
    this.forget(isDoubtful);
    for (let { start } = ALL; ; ) {
      const [first] = entriesIn(reader, { start, end: ALL.end }, 1);
      if (first === undefined) return;
      const tenant = tenantOf(first[0]);
      const span = this.keys.ofTenant(tenant);
      if (isDoubtful(span)) {
        if (first[0][kindAt(first[0])] !== KIND.CLIENTS) this.readByInstance(tenant, reader);
        this.readByClient(tenant, reader);
      }
      start = span.end;
    }
  }

  private forget(isDoubtful: (span: Boundary) => boolean): void {
    const { tenantStates, attached, putOff, leftWills } = this;
    for (const tenantState of tenantStates.values()) {
      if (!isDoubtful(tenantState.span)) continue;
      this.add(tenantState, -tenantState.count, -tenantState.messages, -tenantState.bytes);
      tenantStates.delete(tenantState.tenant);
    }
    for (const [attachment, { tenant }] of attached)
      if (!tenantStates.has(tenant)) attached.delete(attachment);
    for (const [name, { tenant }] of putOff) if (!tenantStates.has(tenant)) putOff.delete(name);
    for (const [name, wills] of leftWills)
      for (const { tenant } of wills.values())
        if (isDoubtful(this.keys.ofTenant(tenant))) leftWills.delete(name);
  }

  private readByClient(tenant: string, reader: KvReader): void {
    // They come before the record, among them those of sessions that have ended.
    const filters: { clientId: string; instance: number; subscription: Subscription }[] = [];
    walkClients(reader, this.keys.ofKind(tenant, KIND.CLIENTS), (key, at, value) => {
      const dataAt = at + 1 + NUMBER_BYTES;
      if (key[at] === KIND.SESSION) {
        const session = this.take(this.sessionOf(tenant, clientOf(key, at), true, value));
        for (const { clientId, instance, subscription } of filters.splice(0))
          if (instance === session.instance && clientId === session.clientId)
            this.subscribed(session, subscription);
      } else if (key[at] !== KIND.DATA) this.takeOther(tenant, key, at, value);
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
        found.push(this.take(this.sessionOf(tenant, readUtf8(key, at + 1), false, value)));
      else this.takeOther(tenant, key, at, value);
      return true;
    });
    for (const session of found)
      for (const subscription of this.subscriptions(session, reader)) this.subscribed(session, subscription);
  }

  private take(session: Session): Session {
    this.countSession(session, 1);
    if (session.isAttached) this.attached.set(session.attachment, this.keep(session));
    if (session.isWillPutOff) this.putOff.set(nameOf(session.tenant, session.clientId), session);
    return session;
  }

  /** `at`: where the kind is. */
  private takeOther(tenant: string, key: Uint8Array, at: number, value: Uint8Array): void {
    const kind = key[at];
    if (kind === KIND.EXPIRY || kind === KIND.WILL_DUE || kind === KIND.GARBAGE)
      this.tenantStateOf(tenant).addDue(key);
    if (kind !== KIND.LEFT_WILL) return;
    const clientId = this.reader.over(value).text();
    this.addLeftWill({
      tenant,
      clientId,
      instance: readOrdered53(key, at + 1),
      isByClient: at > kindAt(key),
    });
  }
}

/** U+0000 is in no tenant and no client id. */
export function nameOf(tenant: string, clientId: string): string {
  return `${tenant}\0${clientId}`;
}
