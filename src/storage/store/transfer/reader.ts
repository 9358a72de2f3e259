import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { entryBytes } from '../../../common/contract/queue-entry.js';
import type { StoredSubscription } from '../../../common/contract/subscription.js';
import type { DeliveredSet } from '../../inbox/format/delivered-set.js';
import type { QueuedEntry, SessionExport, WillExport } from '../../inbox/format/import-commands.js';
import {
  DATA,
  InboxKeys,
  KIND,
  PENDING_PUBREL_FROM,
  packetIdOf,
  type SessionAddress,
} from '../../inbox/format/keys.js';
import { foldNotes, type Note, readProgress } from '../../inbox/format/progress.js';
import { readSubscriptionValue } from '../../inbox/format/values.js';
import { recordsByClient } from '../../inbox/state/client-walk.js';
import type { ExpiryLimits } from '../../inbox/state/expiry-limits.js';
import type { FrozenTails } from '../../inbox/state/journal.js';
import { SessionRecord } from '../../inbox/state/session-record.js';
import type { FrozenTail } from '../../inbox/state/tail.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { beginScanStep } from '../../kv/engine/scan-time.js';
import {
  compareKeys,
  copyOf,
  KIND_TOPIC,
  kindAt,
  prefixEnd,
  readOrdered53,
  SERVICE,
  tenantKey,
  tenantOf,
} from '../../kv/keys.js';
import { type Boundary, intersection, overlap, wholeService } from '../../kv/kv.js';
import { readStored } from '../../kv/map/map-codec.js';
import { movedValueOf } from '../../retain/setter.js';
import type { Notes } from './notes.js';

/** Describes the parts of the storage layout that differ between releases. */
export interface StateLayout {
  readonly sessions: number;
  readonly retained: number;
  readSession(record: ByteReader, limitSeconds: number): StoredSession;
}

/** The fields of a session's record, without its subscriptions, queue and will message. */
export interface StoredSession
  extends Pick<
    SessionExport,
    'expirySeconds' | 'detachedAtMs' | 'nextSeq' | 'sentSeq' | 'queueLimits' | 'owner'
  > {
  readonly instance: number;
  readonly isAttached: boolean;
  readonly hasWill: boolean;
  readonly willDelaySeconds: number;
  /** The time at which the will fires, or 0 if its delay starts only when the client can reconnect. */
  readonly willDueMs: number;
}

/** The layout of storage version 3, which this release writes. */
export const CURRENT_LAYOUT: StateLayout = {
  sessions: SERVICE.SESSIONS,
  retained: SERVICE.RETAINED,
  readSession: (record, limitSeconds) => {
    const session = new SessionRecord('', '').read(record);
    if (session.isWillDeferred) session.willDueMs = 0;
    session.expirySeconds = session.expiryUnder(limitSeconds);
    return session;
  },
};

/**
 * A queue is exported in parts of about this size, each of which becomes one import command. A Reference counts as its
 * Message, so the parts are the same whichever entries carry the bodies.
 */
const QUEUE_BYTES_MAX = 256 * 1024;
const PAGE_BYTES = 256 * 1024;
const SEQ_BYTES = 7;
const SYS = Buffer.from('$SYS/');

/** Limits a `StoredState` to some keys of one service. */
export interface StatePart {
  readonly span: Boundary;
  /** The changes to the queues that have no keys yet. */
  readonly tails?: FrozenTails | undefined;
  /** The notes of all ranges. Without them, a half-delivered QoS 2 message is exported as if it had not arrived. */
  readonly notes?: Notes | undefined;
  readonly expiryLimits?: ExpiryLimits;
  /** With a clock, each read is also bounded in time. */
  readonly clock?: MonotonicClock;
}

/**
 * A client's unreleased QoS 2 messages by packet id, each with its delivered set, or undefined if all receivers have
 * it.
 */
type Marks = Map<number, Note | undefined>;
type Entry = readonly [key: Uint8Array, value: Uint8Array];

/**
 * Iterates over the sessions and retained messages in a store, holding at most one page or one part of a queue in
 * memory. The data must not change meanwhile, so the engine is a snapshot or a store that is not in use.
 */
export class StoredState {
  readonly engine: KvReader;
  private readonly layout: StateLayout;
  private readonly reader = new ByteReader();
  /** Gathers one page of `entries`, which then takes a single copy of it. */
  private readonly page = new ByteWriter();
  private readonly keys: InboxKeys;
  private readonly part: StatePart | undefined;

  constructor(engine: KvReader, layout: StateLayout, part?: StatePart) {
    this.engine = engine;
    this.layout = layout;
    this.keys = new InboxKeys(layout.sessions);
    this.part = part;
  }

  /** Yields the tenants that have stored entries, in byte order. */
  *tenants(service: number): Generator<string> {
    const all = wholeService(service);
    const { start, end } = this.part?.span ?? all;
    for (let from = start; compareKeys(from, end) < 0;) {
      let tenant: string | undefined;
      this.engine.scan(from, end, key => {
        if (kindAt(key) > 0) tenant = tenantOf(key);
        return false;
      });
      if (tenant === undefined) return;
      yield tenant;
      from = behind(all.start, tenant);
    }
  }

  /** Returns true if the tenant has a session or a retained message. Entries that await deletion do not count. */
  has(service: number, tenant: string): boolean {
    const found =
      service === this.layout.sessions ? this.recordsOf(tenant) : this.entriesOf(service, tenant, KIND_TOPIC);
    return found.next().done !== true;
  }

  /** Yields the address and the record of each session of a tenant, in both key layouts. */
  private *recordsOf(tenant: string): Generator<readonly [Omit<SessionAddress, 'instance'>, Uint8Array]> {
    for (const [key, value] of this.entriesOf(this.layout.sessions, tenant, KIND.SESSION))
      yield [{ tenant, clientId: readUtf8(key, kindAt(key) + 1), isByClient: false }, value];
    const clients = this.within(this.keys.ofKind(tenant, KIND.CLIENTS));
    if (clients === undefined) return;
    for (const [clientId, value] of recordsByClient(this.engine, clients))
      yield [{ tenant, clientId, isByClient: true }, value];
  }

  private *entriesOf(service: number, tenant: string, kind: number): Generator<Entry> {
    const prefix = tenantKey(new ByteWriter(64), service, tenant, kind).copy();
    const span = this.within({ start: prefix, end: prefixEnd(prefix) });
    if (span !== undefined) yield* this.entries(span.start, span.end);
  }

  /** Returns the keys of `span` that this state covers, or undefined if there are none. */
  private within(span: Boundary): Boundary | undefined {
    const own = this.part?.span ?? span;
    return overlap(own, span) ? intersection(own, span) : undefined;
  }

  /**
   * Yields copies of the entries in a span. It reads in pages, so no engine cursor stays open while the caller works.
   */
  private *entries(start: Uint8Array, end: Uint8Array): Generator<Entry> {
    for (let from = start; ;) {
      const page = this.page.reset();
      const hasTime = this.part?.clock && beginScanStep(this.part.clock);
      let isLast = true;
      this.engine.scan(from, end, (key, value) => {
        isLast = page.blob(key).blob(value).length < PAGE_BYTES && hasTime?.() !== false;
        return isLast;
      });
      const copy = new ByteReader(page.take());
      while (copy.remaining > 0) {
        from = copy.blob();
        yield [from, copy.blob()];
      }
      if (isLast) return;
      from = Buffer.concat([from, Uint8Array.of(0)]);
    }
  }

  /** Yields the entries of the cluster's map that this node stores. */
  *entriesOfMap(): Generator<{ readonly key: string; readonly value: Uint8Array }> {
    const { start, end } = this.part?.span ?? wholeService(SERVICE.MAP);
    for (const [key, bytes] of this.entries(start, end)) {
      const stored = readStored(bytes);
      if (stored !== undefined) yield { key: readUtf8(key, 1), value: stored.value };
    }
  }

  /** With `takesSetters`, each status is followed by the connection that has set it (retain/setter.ts). */
  *retained(takesSetters = false): Generator<{ readonly tenant: string; readonly message: Uint8Array }> {
    const message = new Message();
    const { retained } = this.layout;
    for (const tenant of this.tenants(retained))
      for (const [, value] of this.entriesOf(retained, tenant, KIND_TOPIC)) {
        const { topic } = readMessage(this.reader.over(value), message);
        // Skip `$SYS/` messages, because each node publishes its own again.
        if (Buffer.compare(topic.subarray(0, SYS.length), SYS) !== 0)
          yield {
            tenant,
            message: takesSetters ? movedValueOf(value) : value.subarray(0, this.reader.position),
          };
      }
  }

  /**
   * Yields each session with the first part of its queue. The caller must read `more`, the rest of the queue, before
   * the next session. Sessions that were attached get `nowMs` as their detach time. With `takesFiredWills`, a will that
   * is being published is exported as a due one.
   */
  *sessions(
    nowMs: number,
    takesFiredWills = false,
  ): Generator<{ readonly session: SessionExport; readonly more: Iterable<readonly QueuedEntry[]> }> {
    const { sessions } = this.layout;
    for (const tenant of this.tenants(sessions))
      for (const [address, value] of this.recordsOf(tenant))
        yield this.sessionOf(address, value, nowMs, takesFiredWills);
  }

  *delayed(): Generator<{ readonly tenant: string; readonly delayed: Uint8Array }> {
    for (const tenant of this.tenants(this.layout.sessions)) {
      const span = this.within(this.keys.allDelayed(tenant));
      if (span !== undefined)
        for (const [, delayed] of this.entries(span.start, span.end)) yield { tenant, delayed };
    }
  }

  private sessionOf(
    { tenant, clientId, isByClient }: Omit<SessionAddress, 'instance'>,
    value: Uint8Array,
    nowMs: number,
    takesFiredWills: boolean,
  ) {
    const stored = this.layout.readSession(this.reader.over(value), this.part?.expiryLimits?.of(tenant) ?? 0);
    const { instance, expirySeconds, detachedAtMs, sentSeq, isAttached, hasWill } = stored;
    const address = { tenant, clientId, isByClient, instance };
    const tail = this.part?.tails?.get(tenant)?.get(clientId);
    const { nextSeq } = tail ?? stored;
    const { firstQueued, marks, ...data } = this.dataOf(address, tail);
    const more = inParts(this.queueOf(firstQueued, tail));
    const firedWill = takesFiredWills && !isAttached ? this.firedWillOf(address, detachedAtMs) : undefined;
    const session: SessionExport = {
      tenant,
      clientId,
      expirySeconds,
      nextSeq,
      queueLimits: stored.queueLimits,
      owner: stored.owner,
      ...data,
      queue: more.next().value ?? [],
      received: [...marks.keys()].filter(packetId => marks.get(packetId) === undefined),
      ...(this.part?.notes && { partlyDelivered: this.partlyDeliveredOf(address, marks, this.part.notes) }),
      // If the client was connected, any of its queued messages may have been sent already.
      detachedAtMs: isAttached ? nowMs : detachedAtMs,
      sentSeq: isAttached ? nextSeq - 1 : sentSeq,
      will: hasWill ? this.willOf(address, stored) : firedWill,
    };
    return { session, more };
  }

  private partlyDeliveredOf(
    address: SessionAddress,
    marks: Marks,
    collected: Notes,
  ): Map<number, DeliveredSet> {
    const partlyDelivered = new Map<number, DeliveredSet>();
    const notes = new Map<number, Note[]>([...marks.keys()].map(packetId => [packetId, []]));
    for (const note of collected.of(address))
      notes.set(note.packetId, [...(notes.get(note.packetId) ?? []), note]);
    for (const [packetId, all] of notes) {
      const mark = marks.get(packetId);
      const delivered = marks.has(packetId) && mark === undefined ? undefined : foldNotes(mark, all);
      if (delivered !== undefined) partlyDelivered.set(packetId, delivered);
    }
    return partlyDelivered;
  }

  /** Returns the will of a detached session that has fired, and has not been published yet. */
  private firedWillOf(address: SessionAddress, detachedAtMs: number): WillExport | undefined {
    const value = this.engine.get(this.keys.ofInstance(address, KIND.FIRED_WILL));
    return value && { delaySeconds: 0, dueMs: detachedAtMs, value: copyOf(value) };
  }

  private willOf(
    address: SessionAddress,
    { willDelaySeconds, willDueMs }: StoredSession,
  ): WillExport | undefined {
    const value = this.engine.get(this.keys.ofInstance(address, KIND.WILL));
    if (value === undefined) return undefined;
    return { delaySeconds: willDelaySeconds, dueMs: willDueMs, value: copyOf(value) };
  }

  /**
   * Reads a session's data entries without its queue. The result does not depend on which of them are in the tail, because
   * every export for a move must give the same records.
   */
  private dataOf(address: SessionAddress, tail: FrozenTail | undefined) {
    const { start, end } = this.keys.allData(address);
    const subscriptions: StoredSubscription[] = [];
    const received: [packetId: number, note: Note | undefined][] = [];
    const pendingPubrels: number[] = [];
    let firstQueued: Uint8Array | undefined;
    const at = start.length + 1;
    const visit = (key: Uint8Array, value: Uint8Array): boolean => {
      const kind = key[at - 1];
      if (kind === DATA.FILTER) subscriptions.push(readSubscriptionValue(readUtf8(key, at), value));
      else if (kind === DATA.RECEIVED)
        received.push([packetIdOf(key), value.length === 0 ? undefined : readProgress(copyOf(value))]);
      else if (kind === DATA.PENDING_PUBREL) pendingPubrels.push(readOrdered53(key, at));
      else if (kind === DATA.QUEUED) firstQueued = copyOf(key);
      return kind !== DATA.QUEUED;
    };
    this.engine.scan(start, end, visit);
    if (firstQueued !== undefined) this.engine.scan(endOfQueue(firstQueued), end, visit);
    for (const receipt of tail?.receipts ?? []) {
      if (receipt < PENDING_PUBREL_FROM) received.push([receipt, undefined]);
      else pendingPubrels.push(receipt - PENDING_PUBREL_FROM);
    }
    pendingPubrels.sort((one, other) => one - other);
    const marks: Marks = new Map(received.sort(([one], [other]) => one - other));
    return { subscriptions, marks, pendingPubrels, firstQueued };
  }

  /** Yields the messages of a queue: first those with keys, and then those of its tail. */
  private *queueOf(firstKey: Uint8Array | undefined, tail: FrozenTail | undefined): Generator<QueuedEntry> {
    for (const [key, value] of firstKey === undefined ? [] : this.entries(firstKey, endOfQueue(firstKey))) {
      const seq = readOrdered53(key, key.length - SEQ_BYTES);
      if (!tail?.removed?.has(seq)) yield { seq, value };
    }
    if (tail === undefined) return;
    const firstSeq = tail.nextSeq - tail.appended.length;
    for (const [at, value] of tail.appended.entries())
      if (value !== undefined) yield { seq: firstSeq + at, value };
  }
}

/** Cuts a queue into parts, each of which fits one import command. */
function* inParts(queue: Iterable<QueuedEntry>): Generator<QueuedEntry[], undefined> {
  let part: QueuedEntry[] = [];
  let bytes = 0;
  for (const entry of queue) {
    part.push(entry);
    bytes += entryBytes(entry.value);
    if (bytes <= QUEUE_BYTES_MAX) continue;
    yield part;
    part = [];
    bytes = 0;
  }
  if (part.length > 0) yield part;
}

/** Returns the first key after all keys of a tenant. */
export function behind(serviceStart: Uint8Array, tenant: string): Uint8Array {
  return Buffer.concat([serviceStart, Buffer.from(`${tenant}\u0001`)]);
}

/** Returns the first key after all messages of the queue to which `key` belongs. */
function endOfQueue(key: Uint8Array): Uint8Array {
  return prefixEnd(key.subarray(0, key.length - SEQ_BYTES));
}
