import { readUtf8 } from '../../../common/base/short-text.js';
import type { StoredSubscription } from '../../../common/contract/subscription.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { KeySpans } from '../../kv/key-spans.js';
import { compareKeys, copyOf, kindAt, readOrdered53, SERVICE, tenantOf } from '../../kv/keys.js';
import {
  type Boundary,
  entriesIn,
  intersection,
  overlap,
  type StoreCache,
  wholeService,
} from '../../kv/kv.js';
import { type Client, DATA, InboxKeys, KIND, NUMBER_BYTES } from '../format/keys.js';
import { readSubscriptionValue, readWillValue } from '../format/values.js';
import { clientOf, walkClients } from './client-walk.js';
import type { SessionRecord } from './session-record.js';
import type { FiredWill, Sessions } from './sessions.js';

/** One turn loads or forgets about this many entries. */
const SLICE_ENTRIES = 1_000; // @tiny 2 16
const ALL = wholeService(SERVICE.SESSIONS);

/** Receives the stored entries from which `Sessions` builds its state in memory. */
export interface EntryVisitor {
  session(session: SessionRecord, subscriptions: readonly StoredSubscription[]): void;
  deadline(key: Uint8Array): void;
  firedWill(will: FiredWill): void;
  /** Receives the client of each message that was returned to a shared group. */
  returner(client: Client): void;
  delayedTotals(tenant: string, value: Uint8Array): void;
}

/**
 * Fills `Sessions` from the keys of the store's ranges, and empties it again. A range that arrives in a snapshot is
 * read in slices before it opens, and one that leaves is forgotten in slices before its keys are deleted, so a move does
 * not stall the other ranges. Forgetting reads the same keys as loading, and undoes what each of them did.
 *
 * A start and a failed transaction read their ranges at once.
 */
export class SessionLoader implements StoreCache {
  private readonly sessions: Sessions;
  private readonly onCleared: () => void;
  private loaded = new KeySpans();
  /** The ranges that have been opened, and that the next `refresh` must read. */
  private needed: Boundary[] = [];
  private readonly keys = new InboxKeys();

  /** `onCleared` is called when everything has been dropped from memory. */
  constructor(sessions: Sessions, onCleared: () => void) {
    this.sessions = sessions;
    this.onCleared = onCleared;
  }

  has(key: Uint8Array): boolean {
    return this.loaded.has(key);
  }

  /** Asks the next `refresh` to read a range, unless it is in memory already. */
  need(boundary: Boundary): void {
    this.needed.push(boundary);
  }

  refresh(reader: KvReader): void {
    if (this.needed.length === 0) return;
    for (const boundary of this.needed.splice(0)) this.read(boundary, reader, Number.POSITIVE_INFINITY);
  }

  load(span: Boundary, writer: KvWriter): boolean {
    return !overlap(span, ALL) || this.read(span, writer, SLICE_ENTRIES);
  }

  private read(span: Boundary, reader: KvReader, entriesMax: number): boolean {
    const budget = { left: entriesMax };
    for (let gap = this.loaded.firstGapIn(span); gap !== undefined; gap = this.loaded.firstGapIn(span)) {
      if (budget.left <= 0) return false;
      this.loaded.add({ start: gap.start, end: this.walk(gap, reader, budget, this.sessions.loading) });
    }
    return true;
  }

  release(span: Boundary, writer: KvWriter): boolean {
    if (!overlap(span, ALL)) return true;
    this.refresh(writer);
    // The records in memory must equal the stored ones.
    this.sessions.finish(writer);
    const budget = { left: SLICE_ENTRIES };
    for (let part = this.loaded.firstIn(span); part !== undefined; part = this.loaded.firstIn(span)) {
      if (budget.left <= 0) return false;
      this.loaded.remove({
        start: part.start,
        end: this.walk(part, writer, budget, this.sessions.forgetting),
      });
    }
    return true;
  }

  failed(kept: readonly Boundary[]): void {
    this.needed = kept.filter(boundary => overlap(boundary, ALL));
    const untouched = new KeySpans();
    for (const boundary of this.needed) untouched.add(boundary);
    if (this.loaded.all.every(span => untouched.firstGapIn(span) === undefined)) return;
    this.loaded = new KeySpans();
    this.sessions.clear();
    this.onCleared();
  }

  /** Visits whole clients from the start of `span` until the budget is spent, and returns the key at which it stopped. */
  private walk(
    span: Boundary,
    reader: KvReader,
    budget: { left: number },
    visitor: EntryVisitor,
  ): Uint8Array {
    let { start } = span;
    while (budget.left > 0 && compareKeys(start, span.end) < 0) {
      const [first] = entriesIn(reader, { start, end: span.end }, 1);
      if (first === undefined) return span.end;
      const tenant = tenantOf(first[0]);
      const clients = this.keys.ofKind(tenant, KIND.CLIENTS);
      if (compareKeys(first[0], clients.start) < 0)
        budget.left -= this.walkByInstance(tenant, reader, visitor);
      const rest = { start, end: span.end };
      const next =
        overlap(clients, rest) && this.walkByClient(intersection(clients, rest), reader, budget, visitor);
      start = next || this.keys.ofTenant(tenant).end;
    }
    return compareKeys(start, span.end) < 0 ? start : span.end;
  }

  /** Returns the key of the first client that the budget has left out, if there is one. */
  private walkByClient(
    span: Boundary,
    reader: KvReader,
    budget: { left: number },
    visitor: EntryVisitor,
  ): Uint8Array | undefined {
    const { sessions } = this;
    const tenant = tenantOf(span.start);
    // Subscription entries sort before their session's record, and some may belong to sessions that have ended.
    let filters: { readonly instance: number; readonly subscription: StoredSubscription }[] = [];
    let client: string | undefined;
    let next: Uint8Array | undefined;
    walkClients(reader, span, (key, at, value) => {
      const clientId = clientOf(key, at);
      if (clientId !== client) {
        if (client !== undefined && budget.left <= 0) next = copyOf(key, 0, at - 1);
        client = clientId;
        filters = [];
      }
      if (next !== undefined) return false;
      budget.left--;
      const dataAt = at + 1 + NUMBER_BYTES;
      if (key[at] === KIND.SESSION) {
        const session = sessions.sessionOf(tenant, clientId, true, value);
        const own = filters.filter(({ instance }) => instance === session.instance);
        visitor.session(
          session,
          own.map(({ subscription }) => subscription),
        );
      } else if (key[at] === KIND.RETURNED) visitor.returner({ tenant, clientId });
      else if (key[at] === KIND.DELAYED_TOTALS) visitor.delayedTotals(tenant, value);
      else if (key[at] !== KIND.DATA) this.visitOther(tenant, key, at, value, visitor);
      else if (key[dataAt] === DATA.FILTER) {
        const subscription = readSubscriptionValue(readUtf8(key, dataAt + 1), value);
        filters.push({ instance: readOrdered53(key, at + 1), subscription });
      }
      return true;
    });
    return next;
  }

  /** Visits a tenant's entries in the old layout, which no boundary divides, and returns the number of sessions. */
  private walkByInstance(tenant: string, reader: KvReader, visitor: EntryVisitor): number {
    const { keys, sessions } = this;
    const start = keys.ofKind(tenant, KIND.DATA).end;
    const at = kindAt(start);
    const found: SessionRecord[] = [];
    reader.scan(start, keys.ofKind(tenant, KIND.CLIENTS).start, (key, value) => {
      if (key[at] === KIND.SESSION)
        found.push(sessions.sessionOf(tenant, readUtf8(key, at + 1), false, value));
      else this.visitOther(tenant, key, at, value, visitor);
      return true;
    });
    for (const session of found) visitor.session(session, sessions.subscriptions(session, reader));
    return found.length;
  }

  /** Visits a deadline or a fired will. `at` is the offset of the entry's kind in its key. */
  private visitOther(
    tenant: string,
    key: Uint8Array,
    at: number,
    value: Uint8Array,
    visitor: EntryVisitor,
  ): void {
    const kind = key[at];
    if (kind === KIND.EXPIRY || kind === KIND.WILL_DUE || kind === KIND.GARBAGE) visitor.deadline(key);
    if (kind !== KIND.FIRED_WILL) return;
    const { clientId } = readWillValue(value);
    visitor.firedWill({
      tenant,
      clientId,
      instance: readOrdered53(key, at + 1),
      isByClient: at > kindAt(key),
    });
  }
}
