import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { readUtf8 } from '../../base/short-text.js';
import { Message, readMessage } from '../../contract/message.js';
import type { Subscription } from '../../contract/subscription.js';
import { recordsByClient } from '../../inbox/state/client-walk.js';
import { type DeliveredSet, join, NOBODY, readDeliveredSet } from '../../inbox/state/delivered-set.js';
import type { FormerSession, FormerWill, QueuedEntry } from '../../inbox/state/import.js';
import { DATA, InboxKeys, KIND, type SessionAddress } from '../../inbox/state/keys.js';
import { reachesIn } from '../../inbox/state/publisher-dedup.js';
import { Session } from '../../inbox/state/session.js';
import type { KvReader } from '../../kv/engine/engine.js';
import {
  copyOf,
  KIND_TOPIC,
  kindAt,
  prefixEnd,
  readOrdered53,
  SERVICE,
  tenantKey,
  tenantOf,
} from '../../kv/keys.js';
import { wholeService } from '../../kv/kv.js';
import { readStored } from '../../kv/map/map-codec.js';

/** How a release has laid out what it stores, where that differs from others. */
export interface StateLayout {
  readonly sessions: number;
  readonly retained: number;
  readSession(record: ByteReader): StoredSession;
}

/** The record of a session, without what lies beside it. */
export interface StoredSession
  extends Pick<FormerSession, 'expirySeconds' | 'detachedAtMs' | 'nextSeq' | 'sentSeq'> {
  readonly instance: number;
  readonly isAttached: boolean;
  readonly hasWill: boolean;
  readonly willDelaySeconds: number;
  /** 0: its time begins when somebody can come back. */
  readonly willDueMs: number;
}

/** Storage version 3. */
export const CURRENT_LAYOUT: StateLayout = {
  sessions: SERVICE.SESSIONS,
  retained: SERVICE.RETAINED,
  readSession: record => {
    const session = new Session('', '').read(record);
    if (session.isWillPutOff) session.willDueMs = 0;
    return session;
  },
};

/** Of one command. */
const QUEUE_BYTES_MAX = 256 * 1024;
const PAGE_BYTES = 256 * 1024;
const SEQ_BYTES = 7;
const SYS = Buffer.from('$SYS/');

/** A tenant that stands still on its way to another group, and the ids of the ranges here. */
interface Leaving {
  readonly tenant: string;
  readonly ranges: readonly number[];
}

/** QoS 2 messages of a client by packet id, with those who have them unless all have. */
type Marks = Map<number, DeliveredSet | undefined>;
type Entry = readonly [key: Uint8Array, value: Uint8Array];

/**
 * Sessions and retained messages as a store has them, one after the other and without more of them in memory than a page or
 * a part of a queue. Nothing may be written to the reader meanwhile: it is a snapshot, or a store that nobody uses.
 */
export class StoredState {
  private readonly engine: KvReader;
  private readonly layout: StateLayout;
  private readonly reader = new ByteReader();
  private readonly keys: InboxKeys;
  private readonly leaving: Leaving | undefined;

  /** `leaving`: nothing of other tenants. */
  constructor(engine: KvReader, layout: StateLayout, leaving?: Leaving) {
    this.engine = engine;
    this.layout = layout;
    this.keys = new InboxKeys(layout.sessions);
    this.leaving = leaving;
  }

  /** Of which something is stored, in the order of their bytes. */
  *tenants(service: number, after = ''): Generator<string> {
    if (this.leaving !== undefined) return yield this.leaving.tenant;
    const { start, end } = wholeService(service);
    for (let from = after === '' ? start : behind(start, after); ; ) {
      let tenant: string | undefined;
      this.engine.scan(from, end, key => {
        if (kindAt(key) > 0) tenant = tenantOf(key);
        return false;
      });
      if (tenant === undefined) return;
      yield tenant;
      from = behind(start, tenant);
    }
  }

  /** Whether a session or a retained message of the tenant is there, and not only what waits to be deleted. */
  has(service: number, tenant: string): boolean {
    const found =
      service === this.layout.sessions ? this.recordsOf(tenant) : this.entriesOf(service, tenant, KIND_TOPIC);
    return found.next().done !== true;
  }

  /** Of sessions. */
  private *recordsOf(tenant: string): Generator<readonly [Omit<SessionAddress, 'instance'>, Uint8Array]> {
    for (const [key, value] of this.entriesOf(this.layout.sessions, tenant, KIND.SESSION))
      yield [{ tenant, clientId: readUtf8(key, kindAt(key) + 1), isByClient: false }, value];
    for (const [clientId, value] of recordsByClient(this.engine, this.keys.ofKind(tenant, KIND.CLIENTS)))
      yield [{ tenant, clientId, isByClient: true }, value];
  }

  private entriesOf(service: number, tenant: string, kind: number): Generator<Entry> {
    const prefix = tenantKey(new ByteWriter(64), service, tenant, kind).copy();
    return this.entries(prefix, prefixEnd(prefix));
  }

  /** In pages, so that nothing is held while they are worked through. */
  private *entries(start: Uint8Array, end: Uint8Array): Generator<Entry> {
    for (let from = start; ; ) {
      const page: Entry[] = [];
      let bytes = 0;
      let isWhole = true;
      this.engine.scan(from, end, (key, value) => {
        page.push([copyOf(key), copyOf(value)]);
        bytes += key.length + value.length;
        isWhole = bytes < PAGE_BYTES;
        return isWhole;
      });
      yield* page;
      if (isWhole) return;
      from = Buffer.concat([page.at(-1)![0], Uint8Array.of(0)]);
    }
  }

  /** What the node has of the cluster's map. */
  *entriesOfMap(): Generator<{ readonly key: string; readonly value: Uint8Array }> {
    const { start, end } = wholeService(SERVICE.MAP);
    for (const [key, bytes] of this.entries(start, end)) {
      const stored = readStored(bytes);
      if (stored !== undefined) yield { key: readUtf8(key, 1), value: stored.value };
    }
  }

  *retained(): Generator<{ readonly tenant: string; readonly message: Uint8Array }> {
    const message = new Message();
    const { retained } = this.layout;
    for (const tenant of this.tenants(retained))
      for (const [, value] of this.entriesOf(retained, tenant, KIND_TOPIC)) {
        const { topic } = readMessage(this.reader.over(value), message);
        // What a node says of itself it says anew.
        if (Buffer.compare(topic.subarray(0, SYS.length), SYS) !== 0) yield { tenant, message: value };
      }
  }

  /**
   * Each with the first part of its queue, and then the rest of that, which is read before the next. `nowMs`: when those are
   * taken to have been left that were connected.
   */
  *sessions(
    nowMs: number,
  ): Generator<{ readonly session: FormerSession; readonly more: Iterable<readonly QueuedEntry[]> }> {
    const { sessions } = this.layout;
    for (const tenant of this.tenants(sessions))
      for (const [whose, value] of this.recordsOf(tenant)) yield this.sessionOf(whose, value, nowMs);
  }

  private sessionOf(
    { tenant, clientId, isByClient }: Omit<SessionAddress, 'instance'>,
    value: Uint8Array,
    nowMs: number,
  ) {
    const stored = this.layout.readSession(this.reader.over(value));
    const { instance, expirySeconds, detachedAtMs, nextSeq, sentSeq, isAttached, hasWill } = stored;
    const backend = { tenant, clientId, isByClient, instance };
    const { next, marks, ...data } = this.dataOf(backend);
    const session: FormerSession = {
      ...{ tenant, clientId, expirySeconds, nextSeq, ...data },
      received: [...marks.keys()].filter(packetId => marks.get(packetId) === undefined),
      ...(this.leaving && { begun: this.begunBy(backend, marks, this.leaving) }),
      // Of one that was connected when the node went nobody knows what it has got.
      detachedAtMs: isAttached ? nowMs : detachedAtMs,
      sentSeq: isAttached ? nextSeq - 1 : sentSeq,
      will: hasWill ? this.willOf(backend, stored) : undefined,
    };
    return { session, more: next === undefined ? [] : this.queueFrom(next) };
  }

  private begunBy(backend: SessionAddress, marks: Marks, { ranges }: Leaving): Map<number, DeliveredSet> {
    const begun = new Map<number, DeliveredSet>();
    const add = (packetId: number, reach: DeliveredSet) =>
      begun.set(packetId, join(begun.get(packetId) ?? NOBODY, reach));
    for (const range of ranges)
      for (const { packetId, reach } of reachesIn(range, backend, this.engine)) add(packetId, reach);
    for (const [packetId, reach] of marks)
      if (reach === undefined) begun.delete(packetId);
      else add(packetId, reach);
    return begun;
  }

  private willOf(
    backend: SessionAddress,
    { willDelaySeconds, willDueMs }: StoredSession,
  ): FormerWill | undefined {
    const value = this.engine.get(this.keys.ofInstance(backend, KIND.WILL));
    if (value === undefined) return undefined;
    return { delaySeconds: willDelaySeconds, dueMs: willDueMs, value: copyOf(value) };
  }

  /** What lies under a session, with the first part of its queue; `next`: where that goes on. */
  private dataOf(backend: SessionAddress) {
    const { start, end } = this.keys.allData(backend);
    const subscriptions: Subscription[] = [];
    const marks: Marks = new Map();
    const owed: number[] = [];
    const queue: QueuedEntry[] = [];
    let bytes = 0;
    let next: Uint8Array | undefined;
    const at = start.length + 1;
    const visit = (key: Uint8Array, value: Uint8Array): boolean => {
      const kind = key[at - 1];
      if (kind === DATA.FILTER) {
        const view = this.reader.over(value);
        subscriptions.push({ filter: readUtf8(key, at), options: view.u8(), subscriptionId: view.u32() });
      } else if (kind === DATA.RECEIVED)
        marks.set((key[at]! << 8) | key[at + 1]!, value.length === 0 ? undefined : readDeliveredSet(value));
      else if (kind === DATA.OWED) owed.push(readOrdered53(key, at));
      else if (kind === DATA.QUEUED && bytes > QUEUE_BYTES_MAX) next = copyOf(key);
      else if (kind === DATA.QUEUED) {
        queue.push({ seq: readOrdered53(key, at), value: copyOf(value) });
        bytes += value.length;
      }
      return next === undefined;
    };
    this.engine.scan(start, end, visit);
    if (next !== undefined) this.engine.scan(endOfQueue(next), end, visit);
    return { subscriptions, marks, owed, queue, next };
  }

  /** The rest of a queue in parts, each for one command. */
  private *queueFrom(start: Uint8Array): Generator<QueuedEntry[]> {
    let part: QueuedEntry[] = [];
    let bytes = 0;
    for (const [key, value] of this.entries(start, endOfQueue(start))) {
      part.push({ seq: readOrdered53(key, key.length - SEQ_BYTES), value });
      bytes += value.length;
      if (bytes <= QUEUE_BYTES_MAX) continue;
      yield part;
      part = [];
      bytes = 0;
    }
    if (part.length > 0) yield part;
  }
}

/** Behind all keys of the tenant. */
function behind(serviceStart: Uint8Array, tenant: string): Uint8Array {
  return Buffer.concat([serviceStart, Buffer.from(`${tenant}\u0001`)]);
}

/** Behind all messages of the queue that `key` is of. */
function endOfQueue(key: Uint8Array): Uint8Array {
  return prefixEnd(key.subarray(0, key.length - SEQ_BYTES));
}
