import { ByteReader, ByteWriter } from '../base/bytes.js';
import { readUtf8 } from '../base/short-text.js';
import { WANTS, Want } from '../contract/interest.js';
import { PHASE, RESIDENCE_FILTER, type Residence } from '../contract/residence.js';
import type { StoredClients } from '../contract/stored-clients.js';
import type { Subscription } from '../contract/subscription.js';
import { DueIndex } from '../kv/due-index.js';
import type { KvReader, KvWriter } from '../kv/engine.js';
import {
  kindAt,
  localKey,
  prefixEnd,
  rawText,
  readOrdered53,
  SERVICE,
  tenantKey,
  tenantOf,
} from '../kv/keys.js';
import { type Boundary, wholeService } from '../kv/kv.js';
import { Residences } from '../kv/residences.js';
import type { HashKeys } from '../topic/hash.js';
import { DATA, InboxKeys, KIND } from './inbox-keys.js';
import { Session } from './session.js';
import { type FilterSink, Subscribers } from './subscribers.js';

const KIND_BOOK = 0x6e;
/** Sessions that nobody has and that are kept in memory. */
const DETACHED_MAX = 50_000;

/** A will whose session has ended, or that is due: it is being published, and nobody has the client id before it is. */
export interface LeftWill {
  readonly tenant: string;
  readonly clientId: string;
  readonly instance: number;
}

/** The sessions of the range: found, made, and written back once per transaction; and what all of them hold together. */
export class Sessions {
  readonly keys = new InboxKeys();
  readonly expiry = new DueIndex(SERVICE.SESSIONS, KIND.EXPIRY);
  readonly wills = new DueIndex(SERVICE.SESSIONS, KIND.WILL_DUE);
  readonly garbage = new DueIndex(SERVICE.SESSIONS, KIND.GARBAGE);
  readonly residences: Residences;
  /** By client, then instance. */
  readonly leftWills = new Map<string, Map<number, LeftWill>>();
  /** With a connection, by attachment. */
  readonly attached = new Map<number, Session>();
  /** Whose wills wait for clients that an orderly stop has sent away, by instance. */
  readonly putOff = new Map<number, Pick<Session, 'tenant' | 'clientId'>>();
  /** Scratch of whoever makes an entry; each use overwrites the one before. */
  readonly value = new ByteWriter(1024);
  readonly reader = new ByteReader();
  /** How many there are, and what waits for them. */
  count = 0;
  messages = 0;
  bytes = 0;
  private readonly rangeId: number;
  private readonly hashKeys: HashKeys;
  private readonly onFilter: FilterSink;
  private readonly stored: StoredClients | undefined;
  private readonly want = new Want();
  private readonly byName = new Map<string, Session>();
  private readonly subscribers = new Map<string, Subscribers>();
  private dirty: Session[] = [];
  private cachedMax = DETACHED_MAX;
  private lastNumber = 0;
  private isBookDirty = false;

  constructor(rangeId: number, hashKeys: HashKeys, onFilter: FilterSink, stored?: StoredClients) {
    this.rangeId = rangeId;
    this.residences = new Residences(SERVICE.SESSIONS, rangeId);
    this.hashKeys = hashKeys;
    this.onFilter = onFilter;
    this.stored = stored;
  }

  /** Names a session or an attachment; never used again. */
  nextNumber(): number {
    this.isBookDirty = true;
    return ++this.lastNumber;
  }

  /** The last that was named so. */
  get newest(): number {
    return this.lastNumber;
  }

  // -- Sessions ------------------------------------------------------------------------------------------------

  load(tenant: string, clientId: string, reader: KvReader): Session | undefined {
    const cached = this.byName.get(nameOf(tenant, clientId));
    if (cached !== undefined) return cached;
    const value = reader.get(this.keys.session(tenant, clientId));
    if (value === undefined) return undefined;
    const session = new Session(tenant, clientId).read(this.reader.over(value));
    this.keep(session);
    return session;
  }

  private keep(session: Session): void {
    this.byName.set(nameOf(session.tenant, session.clientId), session);
  }

  create(tenant: string, clientId: string): Session {
    const session = new Session(tenant, clientId);
    session.instance = this.nextNumber();
    this.keep(session);
    this.count++;
    this.stored?.add(clientId);
    return session;
  }

  /** Removes its record and its subscriptions from memory; the rest of its entries stay. */
  remove(session: Session, writer: KvWriter): void {
    const { tenant, clientId } = session;
    this.attached.delete(session.attachment);
    for (const subscription of this.subscriptions(session, writer)) this.unsubscribed(session, subscription);
    writer.remove(this.keys.session(tenant, clientId));
    this.byName.delete(nameOf(tenant, clientId));
    this.count--;
    this.stored?.remove(clientId);
    this.messages -= session.queueMessages;
    this.bytes -= session.queueBytes;
    session.isOver = true;
  }

  /** Has the session written at the end of the transaction. */
  touch(session: Session): void {
    if (session.isDirty) return;
    session.isDirty = true;
    this.dirty.push(session);
  }

  // -- Subscriptions -------------------------------------------------------------------------------------------

  /** All of a session. */
  subscriptions({ tenant, instance }: Session, reader: KvReader): Subscription[] {
    const prefix = this.keys.data(tenant, instance).u8(DATA.FILTER).copy();
    const out: Subscription[] = [];
    reader.scan(prefix, prefixEnd(prefix), (key, value) => {
      const view = this.reader.over(value);
      out.push({ filter: readUtf8(key, prefix.length), options: view.u8(), subscriptionId: view.u32() });
      return true;
    });
    return out;
  }

  subscribed({ tenant, clientId }: Session, subscription: Subscription): void {
    let subscribers = this.subscribers.get(tenant);
    if (subscribers === undefined) {
      subscribers = new Subscribers(tenant, this.hashKeys, this.want, this.onFilter);
      this.subscribers.set(tenant, subscribers);
    }
    subscribers.add(clientId, subscription);
  }

  unsubscribed({ tenant, clientId }: Session, subscription: Subscription): void {
    const subscribers = this.subscribers.get(tenant);
    subscribers?.remove(clientId, subscription);
    if (subscribers?.isEmpty) this.subscribers.delete(tenant);
  }

  subscribersOf(tenant: string): Subscribers | undefined {
    return this.subscribers.get(tenant);
  }

  /** Says all filters as if they were new. */
  tellFilters(): void {
    for (const subscribers of this.subscribers.values()) subscribers.tellAll();
    for (const residence of this.residences.since(0)) this.tellResidence(residence);
  }

  reside(residence: Residence, writer: KvWriter): void {
    this.residences.set(residence, writer);
    this.tellResidence(residence);
  }

  private tellResidence({ tenant, phase }: Residence): void {
    const wants = phase === PHASE.HERE ? WANTS.STORED : 0;
    this.onFilter(tenant, Object.assign(new Want(), { filter: RESIDENCE_FILTER, wants }));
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

  // -- The range as a whole ------------------------------------------------------------------------------------

  /** Writes what changed. */
  finish(writer: KvWriter): void {
    const { dirty } = this;
    for (const session of dirty) {
      session.isDirty = false;
      if (session.isOver) continue;
      session.write(this.value.reset());
      writer.put(this.keys.session(session.tenant, session.clientId), this.value.view());
    }
    if (dirty.length > 0) this.dirty = [];
    this.trim();
    if (!this.isBookDirty) return;
    this.isBookDirty = false;
    writer.put(this.bookKey(), this.value.reset().u53(this.lastNumber).view());
  }

  /** Forgets sessions without a connection when there are too many; what is not here is read again. */
  private trim(): void {
    const { byName } = this;
    if (byName.size <= this.cachedMax) return;
    for (const [name, session] of byName) {
      if (!session.isAttached) byName.delete(name);
    }
    // What is left is attached and stays; wait until as many again have come.
    this.cachedMax = Math.max(DETACHED_MAX, byName.size + DETACHED_MAX);
  }

  private bookKey(): Uint8Array {
    return localKey(new ByteWriter(16), SERVICE.SESSIONS, this.rangeId, KIND_BOOK).view();
  }

  /** Builds memory from the entries: all sessions with their subscriptions, and the wills that are being published. */
  reset(boundary: Boundary, reader: KvReader): void {
    this.clear(boundary);
    this.residences.reset(reader);
    const book = reader.get(this.bookKey());
    this.lastNumber = book === undefined ? 0 : this.reader.over(book).u53();
    for (let tenant = this.tenantBehind('', reader); tenant !== undefined; ) {
      for (const session of this.storedSessions(tenant, reader)) this.take(session, reader);
      const wills = tenantKey(new ByteWriter(64), SERVICE.SESSIONS, tenant, KIND.LEFT_WILL).copy();
      reader.scan(wills, prefixEnd(wills), (key, value) => {
        const instance = readOrdered53(key, wills.length);
        this.addLeftWill({ tenant: tenant!, clientId: this.reader.over(value).text(), instance });
        return true;
      });
      tenant = this.tenantBehind(`${tenant}\u0001`, reader);
    }
  }

  private clear(boundary: Boundary): void {
    for (const index of [this.expiry, this.wills, this.garbage]) index.reset(boundary);
    this.stored?.clear();
    this.byName.clear();
    this.attached.clear();
    this.leftWills.clear();
    this.putOff.clear();
    this.subscribers.clear();
    this.dirty = [];
    this.isBookDirty = false;
    this.count = this.messages = this.bytes = 0;
  }

  private take(session: Session, reader: KvReader): void {
    this.count++;
    this.stored?.add(session.clientId);
    this.messages += session.queueMessages;
    this.bytes += session.queueBytes;
    if (session.isAttached) {
      this.attached.set(session.attachment, session);
      this.keep(session);
    }
    if (session.isWillPutOff) this.putOff.set(session.instance, session);
    for (const subscription of this.subscriptions(session, reader)) this.subscribed(session, subscription);
  }

  private storedSessions(tenant: string, reader: KvReader, countMax = Number.POSITIVE_INFINITY): Session[] {
    const sessions: Session[] = [];
    const prefix = tenantKey(new ByteWriter(64), SERVICE.SESSIONS, tenant, KIND.SESSION).copy();
    reader.scan(prefix, prefixEnd(prefix), (key, value) => {
      sessions.push(new Session(tenant, readUtf8(key, prefix.length)).read(this.reader.over(value)));
      return sessions.length < countMax;
    });
    return sessions;
  }

  /** Of a tenant, as memory has them where it does. */
  someOf(tenant: string, countMax: number, reader: KvReader): Session[] {
    return this.storedSessions(tenant, reader, countMax).map(
      ({ clientId }) => this.load(tenant, clientId, reader)!,
    );
  }

  /** The first tenant at or behind `from`. */
  private tenantBehind(from: string, reader: KvReader): string | undefined {
    const { start, end } = wholeService(SERVICE.SESSIONS);
    let tenant: string | undefined;
    reader.scan(rawText(new ByteWriter(64).raw(start), from).view(), end, key => {
      if (kindAt(key) > 0) tenant = tenantOf(key);
      return false;
    });
    return tenant;
  }
}

/** U+0000 is in no tenant and no client id. */
export function nameOf(tenant: string, clientId: string): string {
  return `${tenant}\0${clientId}`;
}
