import { type ByteReader, type ByteWriter, NO_BYTES } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import { INSERT_RESULT } from '../../contract/inbox.js';
import { type Addressee, InsertOutcome, InsertReader, isToBeDrawn } from '../../contract/inbox-messages.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { type Boundary, contains, intersection, overlap } from '../../kv/kv.js';
import { COPIES_VERSION } from '../../kv/replicated/records.js';
import {
  bytesOf,
  type DeliveredSet,
  hasServed,
  join,
  memberName,
  NO_RECEIVERS,
  readDeliveredSet,
  unserved,
} from './delivered-set.js';
import { type PublisherDedup, readStamp } from './publisher-dedup.js';
import type { Queue } from './queue.js';
import type { RangeMeta } from './range-meta.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';
import { type Chunk, EVERYBODY } from './subscriber-chunks.js';
import type { Subscribers } from './subscribers.js';

/** Puts a message into the queue of every matching session that has not received it before (delivered-set.ts). */
export class Insertion {
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly publishers: PublisherDedup;
  private readonly queue: Queue;
  private readonly request = new InsertReader();
  private readonly outcome = new InsertOutcome();

  constructor(sessions: Sessions, meta: RangeMeta, publishers: PublisherDedup, queue: Queue) {
    this.sessions = sessions;
    this.meta = meta;
    this.publishers = publishers;
    this.queue = queue;
  }

  /**
   * Applies an INSERT for the subscribers within `chunk`. The first chunk of a message also serves its addressees, and
   * the last one marks its QoS 2 packet id as received.
   */
  insert(input: ByteReader, writer: KvWriter, output: ByteWriter, chunk = EVERYBODY): void {
    const { source, tenant, packetId, will } = this.request.over(input).readRest(this.meta.hasOnceVersion);
    const outcome = this.outcome.begin(output);
    const session = source === 0 ? undefined : this.sessions.attachedIn(this.meta, source);
    if (source !== 0 && session === undefined) return outcome.end(STATUS.GONE);
    if (this.meta.placements.isMovedOut(tenant)) return outcome.end(STATUS.NO_QUORUM);
    if (session !== undefined && packetId !== 0) this.insertAndMark(session, chunk, writer);
    else if (will === 0) this.deliver(tenant, chunk, NO_RECEIVERS, writer);
    else {
      const delivered = readDeliveredSet(this.meta.wills.get(will, writer));
      this.noteWill(
        delivered,
        this.deliveredOf(chunk, this.deliver(tenant, chunk, delivered, writer)),
        writer,
      );
    }
    outcome.end(STATUS.OK);
  }

  private insertAndMark(session: Session, chunk: Chunk, writer: KvWriter): void {
    const { keys } = this.sessions;
    const { packetId } = this.request;
    const mark = writer.get(keys.received(session, packetId));
    if (mark?.length === 0) return;
    const delivered = join(readDeliveredSet(mark), this.publishers.deliveredOf(session, packetId, writer));
    const served = this.deliver(session.tenant, chunk, delivered, writer);
    const note = chunk.to === '' ? NO_BYTES : bytesOf(join(delivered, this.deliveredOf(chunk, served)));
    writer.put(keys.received(session, packetId), note);
  }

  /** Queues the message for its subscribers and addressees, and returns the addressees that were served. */
  private deliver(
    tenant: string,
    chunk: Chunk,
    delivered: DeliveredSet,
    writer: KvWriter,
  ): readonly Addressee[] {
    const { request } = this;
    if (request.isForAll) this.toSubscribers(tenant, chunk, this.clientFilter(tenant, delivered), writer);
    if (chunk.from !== '' || request.addressees.length === 0) return NONE;
    const served = withMembers(
      unserved(delivered, request.addressees),
      this.sessions.subscribersOf(tenant),
      request,
    );
    this.toAddressees(tenant, served, writer);
    return served;
  }

  /**
   * Applies an INSERT_PART, which serves some clients of a tenant that spans several ranges
   * (inbox/service/range-router.ts).
   */
  insertPart(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { publishers, meta, sessions } = this;
    const scope = { start: input.blob(), end: input.blob() };
    const stamp = readStamp(input);
    const chunk = { from: input.text(), to: input.text() };
    const { tenant, packetId, isForAll, will, addressees } = this.request
      .over(input)
      .readRest(meta.hasOnceVersion);
    const outcome = this.outcome.begin(output);
    if (stamp !== undefined && !publishers.admits(stamp, writer)) return outcome.end(STATUS.GONE);
    if (meta.placements.isMovedOut(tenant)) return outcome.end(STATUS.NO_QUORUM);
    const isMarked = stamp !== undefined && packetId !== 0;
    const delivered = isMarked
      ? join(publishers.deliveredOf(stamp, packetId, writer), readDeliveredSet(input.raw(input.remaining)))
      : readDeliveredSet(will === 0 ? undefined : meta.wills.get(will, writer));
    if (isForAll) this.toSubscribers(tenant, chunk, this.clientFilter(tenant, delivered, scope), writer);
    const served = addressees.filter(
      one => contains(scope, sessions.keys.client(tenant, one.clientId)) && !hasServed(delivered, one),
    );
    this.toAddressees(tenant, served, writer);
    if (isMarked) publishers.addDelivered(stamp, packetId, this.deliveredOf(chunk, served, scope), writer);
    else if (will !== 0) this.noteWill(delivered, this.deliveredOf(chunk, served, scope), writer);
    outcome.end(STATUS.OK);
  }

  /**
   * Returns a predicate for the clients that are in `scope` and do not have the message, or undefined if all qualify.
   */
  private clientFilter(tenant: string, { spans }: DeliveredSet, scope?: Boundary): ClientFilter {
    if (scope === undefined && spans.length === 0) return undefined;
    return clientId => {
      const key = this.sessions.keys.client(tenant, clientId);
      return (scope === undefined || contains(scope, key)) && !spans.some(span => contains(span, key));
    };
  }

  private toSubscribers(tenant: string, chunk: Chunk, clientFilter: ClientFilter, writer: KvWriter): void {
    const { request } = this;
    const hasCopies = this.meta.version >= COPIES_VERSION;
    const matched = this.sessions.subscribersOf(tenant)?.match(request, chunk, hasCopies, clientFilter);
    for (const wanted of matched ?? NONE) {
      const result = this.queue.enqueue(tenant, wanted, request, writer);
      if (result !== INSERT_RESULT.GONE) this.outcome.add(wanted.clientId, result);
    }
  }

  private toAddressees(tenant: string, all: readonly Addressee[], writer: KvWriter): void {
    for (const one of all) {
      const isShared = one.group !== '' && this.meta.version >= COPIES_VERSION;
      this.outcome.add(one.clientId, this.queue.enqueue(tenant, one, this.request, writer, isShared));
    }
  }

  /** Returns the set of clients to which the current request has delivered the message. */
  private deliveredOf({ from, to }: Chunk, served: readonly Addressee[], within?: Boundary): DeliveredSet {
    const { tenant, isForAll } = this.request;
    const { keys } = this.sessions;
    const scope = within ?? keys.ofTenant(tenant);
    const start = from === '' ? scope.start : copyOf(keys.client(tenant, from));
    const span = { start, end: to === '' ? scope.end : copyOf(keys.client(tenant, to)) };
    const spans = isForAll && overlap(span, scope) ? [intersection(span, scope)] : [];
    return { spans, named: served.map(memberName) };
  }

  private noteWill(before: DeliveredSet, now: DeliveredSet, writer: KvWriter): void {
    const { will, message } = this.request;
    this.meta.wills.put(will, message.publishedAtMs, bytesOf(join(before, now)), writer);
  }
}

/**
 * Chooses a member for each shared group among the addressees. If a group has no member, the client id stays empty and
 * the range reports GONE for it.
 */
export function withMembers(
  all: readonly Addressee[],
  subscribers: Subscribers | undefined,
  { message: { qos, retain } }: InsertReader,
): Addressee[] {
  return all.map(one =>
    isToBeDrawn(one) ? { ...one, qos, ...subscribers?.pick(one.group, one.draw, qos, retain) } : one,
  );
}

type ClientFilter = ((clientId: string) => boolean) | undefined;

const NONE: readonly never[] = [];
