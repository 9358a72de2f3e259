import { readUtf8 } from '../../../common/base/short-text.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { compareKeys, copyOf, kindAt, prefixEnd, readOrdered53, tenantOf } from '../../kv/keys.js';
import { type Boundary, entriesIn, intersection, onlyKey, overlap } from '../../kv/kv.js';
import { DATA, InboxKeys, KIND, NUMBER_BYTES } from '../format/keys.js';
import { clientOf, walkClients } from './client-walk.js';
import type { QueueJournal } from './journal.js';
import { OfflineTotals } from './offline-totals.js';
import type { SessionRecord } from './session-record.js';

/** The totals of some sessions. `messages` and `bytes` are those of their queues. */
export class Tally {
  sessions = 0;
  attached = 0;
  subscriptions = 0;
  messages = 0;
  bytes = 0;
  /** The parts of `bytes` by which the queues of connected clients, and all other queues, have grown. */
  grownConnectedBytes = 0;
  grownOtherBytes = 0;
  /** The part of `bytes` that is dead letters. */
  letterBytes = 0;
  /** The broker's own part of `sessions` and of `subscriptions`. */
  ownSessions = 0;
  ownSubscriptions = 0;
  /** The part of `ownSessions` that only holds dead letters. */
  letterSessions = 0;
  /** The queues of offline clients. It is undefined until one of them holds a message, and `add` leaves it out. */
  offline: OfflineTotals | undefined;

  addSession({ isOwn, holdsLetters }: SessionRecord, sign: 1 | -1): void {
    this.sessions += sign;
    if (isOwn) this.ownSessions += sign;
    if (holdsLetters) this.letterSessions += sign;
  }

  addSubscriptions(session: SessionRecord, count: number): void {
    this.subscriptions += count;
    if (session.isOwn) this.ownSubscriptions += count;
  }

  /** Adds to the queue of a session, if that is an offline client's. The amounts may be negative. */
  addOffline(session: SessionRecord, messages: number, bytes: number): void {
    if (session.isAttached || messages === 0 || session.isOwn) return;
    (this.offline ??= new OfflineTotals()).add(session.detachedAtMs, messages, bytes);
  }

  /** Adds the bytes of a session that do not count against its tenant's quota, or subtracts them. */
  addUncounted(session: SessionRecord, sign: 1 | -1, isAttached = session.isAttached): void {
    if (session.holdsLetters) this.letterBytes += sign * session.queueBytes;
    else if (session.grownBytes === 0) return;
    else if (isAttached && !session.isOwn) this.grownConnectedBytes += sign * session.grownBytes;
    else this.grownOtherBytes += sign * session.grownBytes;
  }

  add(other: Tally): this {
    this.sessions += other.sessions;
    this.attached += other.attached;
    this.subscriptions += other.subscriptions;
    this.messages += other.messages;
    this.bytes += other.bytes;
    this.grownConnectedBytes += other.grownConnectedBytes;
    this.grownOtherBytes += other.grownOtherBytes;
    this.letterBytes += other.letterBytes;
    this.ownSessions += other.ownSessions;
    this.ownSubscriptions += other.ownSubscriptions;
    this.letterSessions += other.letterSessions;
    return this;
  }
}

/** A count in progress. `byTenant` has the totals of the sessions before `rest`, which has yet to be read. */
interface Count {
  readonly boundary: Boundary;
  readonly byTenant: Map<string, Tally>;
  rest: Boundary;
}

function countOf(boundary: Boundary): Count {
  return { boundary, byTenant: new Map(), rest: boundary };
}

/** The totals of one range. Each session is in exactly one range, so a sum over all leaders counts it once. */
export class RangeTally {
  /** While the range is being counted, this keeps the totals from before. */
  byTenant = new Map<string, Tally>();
  count: Count | undefined;

  get isExact(): boolean {
    return this.count === undefined;
  }

  get total(): Tally {
    const total = new Tally();
    for (const tally of this.byTenant.values()) total.add(tally);
    return total;
  }
}

/** One turn counts about this many entries. */
const STEP_ENTRIES = 1_000; // @tiny 2 16

/**
 * Keeps the tallies of a store's ranges. Commands update the tally of their range. A range that has been loaded, split
 * or merged is counted again, in steps. Meanwhile commands update only the sessions that the count has passed.
 */
export class Tallies {
  /** The tally of the range whose command is being applied. Changes at other times only load or forget sessions. */
  current: RangeTally | undefined;
  private readonly journal: QueueJournal;
  private readonly counting = new Set<RangeTally>();
  private readonly keys = new InboxKeys();
  /** Absorbs the changes that must not be counted. */
  private readonly ignored = new Tally();

  constructor(journal: QueueJournal) {
    this.journal = journal;
  }

  /** Returns the tally to which the caller adds a change of `session`. */
  of(session: SessionRecord): Tally {
    const { current } = this;
    if (current === undefined) return this.ignored;
    const { count } = current;
    if (count === undefined) return tallyIn(current.byTenant, session.tenant);
    const isPassed = compareKeys(this.keys.session(session), count.rest.start) < 0;
    return isPassed ? tallyIn(count.byTenant, session.tenant) : this.ignored;
  }

  /** Drops the tally of a tenant whose last session in the current range has ended. */
  ended({ tenant }: SessionRecord): void {
    const byTenant = this.current?.count?.byTenant ?? this.current?.byTenant;
    if (byTenant?.get(tenant)?.sessions === 0) byTenant.delete(tenant);
  }

  /** Restarts a count that may have passed a session whose keys have now moved ahead of it. */
  rekeyed(): void {
    const { current } = this;
    if (current?.count !== undefined) current.count = countOf(current.count.boundary);
  }

  recount(range: RangeTally, boundary: Boundary): void {
    // A failed transaction may have interrupted a command.
    this.current = undefined;
    range.count = countOf(boundary);
    this.counting.add(range);
  }

  get hasWork(): boolean {
    return this.counting.size > 0;
  }

  /** Continues the counts. Call it between transactions. */
  step(reader: KvReader): void {
    let left = STEP_ENTRIES;
    for (const range of this.counting) {
      const count = range.count!;
      for (;;) {
        const [first] =
          compareKeys(count.rest.start, count.rest.end) < 0 ? entriesIn(reader, count.rest, 1) : [];
        if (first === undefined) break;
        if (left <= 0) return;
        left -= this.countTenant(tenantOf(first[0]), count, left, reader);
      }
      range.byTenant = count.byTenant;
      range.count = undefined;
      this.counting.delete(range);
    }
  }

  /** Counts the next sessions of a tenant, advances the count past them, and returns the number of entries read. */
  private countTenant(tenant: string, count: Count, entriesMax: number, reader: KvReader): number {
    const { keys } = this;
    const { rest, byTenant } = count;
    const found: SessionRecord[] = [];
    let entries = 1;
    let next: Uint8Array | undefined;
    const [records, clients] = [keys.ofKind(tenant, KIND.SESSION), keys.ofKind(tenant, KIND.CLIENTS)];
    if (overlap(records, rest)) {
      const { start, end } = intersection(records, rest);
      reader.scan(start, end, (key, value) => {
        found.push(this.journal.readSession(tenant, readUtf8(key, kindAt(key) + 1), false, value));
        if (++entries > entriesMax) next = onlyKey(key).end;
        return next === undefined;
      });
    }
    for (const session of found) add(byTenant, session, this.countFilters(session, reader));
    if (next === undefined && overlap(clients, rest)) {
      const budget = { left: entriesMax - entries };
      next = this.countClients(intersection(clients, rest), byTenant, budget, reader);
      entries = entriesMax - budget.left;
    }
    count.rest = { start: next ?? keys.ofTenant(tenant).end, end: rest.end };
    return entries;
  }

  /** Counts whole clients, and returns the key of the first one that the budget has left out, if there is one. */
  private countClients(
    span: Boundary,
    byTenant: Map<string, Tally>,
    budget: { left: number },
    reader: KvReader,
  ): Uint8Array | undefined {
    const tenant = tenantOf(span.start);
    // Subscription entries sort before their session's record, and some may belong to sessions that have ended.
    const filters = new Map<number, number>();
    let client: string | undefined;
    let next: Uint8Array | undefined;
    walkClients(reader, span, (key, at, value) => {
      const clientId = clientOf(key, at);
      if (clientId !== client && client !== undefined && budget.left <= 0) next = copyOf(key, 0, at - 1);
      if (next !== undefined) return false;
      if (clientId !== client) filters.clear();
      client = clientId;
      budget.left--;
      if (key[at] === KIND.SESSION) {
        const session = this.journal.readSession(tenant, clientId, true, value);
        add(byTenant, session, filters.get(session.instance) ?? 0);
      } else if (key[at] === KIND.DATA && key[at + 1 + NUMBER_BYTES] === DATA.FILTER) {
        const instance = readOrdered53(key, at + 1);
        filters.set(instance, (filters.get(instance) ?? 0) + 1);
      }
      return true;
    });
    return next;
  }

  private countFilters(session: SessionRecord, reader: KvReader): number {
    const filters = copyOf(this.keys.data(session).u8(DATA.FILTER).view());
    let count = 0;
    reader.scan(filters, prefixEnd(filters), () => ++count > 0);
    return count;
  }
}

function add(byTenant: Map<string, Tally>, session: SessionRecord, subscriptions: number): void {
  const tally = tallyIn(byTenant, session.tenant);
  tally.addSession(session, 1);
  if (session.isAttached) tally.attached++;
  tally.addSubscriptions(session, subscriptions);
  tally.messages += session.queueMessages;
  tally.bytes += session.queueBytes;
  tally.addUncounted(session, 1);
  tally.addOffline(session, session.queueMessages, session.queueBytes);
}

function tallyIn(byTenant: Map<string, Tally>, tenant: string): Tally {
  let tally = byTenant.get(tenant);
  if (tally === undefined) byTenant.set(tenant, (tally = new Tally()));
  return tally;
}
