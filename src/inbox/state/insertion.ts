import { type ByteReader, type ByteWriter, NO_BYTES } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import { INSERT_RESULT } from '../../contract/inbox.js';
import { type Addressee, InsertOutcome, InsertReader, isToBeDrawn } from '../../contract/inbox-messages.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { type Boundary, contains, intersection, overlap } from '../../kv/kv.js';
import {
  bytesOf,
  type DeliveredSet,
  hasServed,
  join,
  memberName,
  NOBODY,
  readDeliveredSet,
  unserved,
} from './delivered-set.js';
import { type Publishers, readStamp } from './publisher-dedup.js';
import type { Queue } from './queue.js';
import type { RangeMeta } from './range-meta.js';
import type { Session } from './session.js';
import type { Sessions } from './sessions.js';
import { type Chunk, EVERYBODY } from './subscriber-chunks.js';
import type { Subscribers } from './subscribers.js';

/** Into whose queues a message goes: all who want it, but not those whom it has reached before (delivered-set.ts). */
export class Insertion {
  private readonly sessions: Sessions;
  private readonly own: RangeMeta;
  private readonly publishers: Publishers;
  private readonly queue: Queue;
  private readonly request = new InsertReader();
  private readonly outcome = new InsertOutcome();

  constructor(sessions: Sessions, own: RangeMeta, publishers: Publishers, queue: Queue) {
    this.sessions = sessions;
    this.own = own;
    this.publishers = publishers;
    this.queue = queue;
  }

  /** `share`: of those whose subscriptions match, only these. The first has the addressees as well, the last the mark. */
  insert(input: ByteReader, writer: KvWriter, output: ByteWriter, share = EVERYBODY): void {
    const { source, tenant, packetId, will } = this.request.over(input).readRest(this.own.hasOnceLevel);
    const outcome = this.outcome.begin(output);
    const session = source === 0 ? undefined : this.sessions.attachedIn(this.own, source);
    if (source !== 0 && session === undefined) return outcome.end(STATUS.GONE);
    if (this.own.placements.isMovedOut(tenant)) return outcome.end(STATUS.NO_QUORUM);
    if (session !== undefined && packetId !== 0) this.insertAndMark(session, share, writer);
    else if (will === 0) this.deliver(tenant, share, NOBODY, writer);
    else {
      const reached = readDeliveredSet(this.own.wills.get(will, writer));
      this.noteWill(reached, this.reachOf(share, this.deliver(tenant, share, reached, writer)), writer);
    }
    outcome.end(STATUS.OK);
  }

  private insertAndMark(session: Session, share: Chunk, writer: KvWriter): void {
    const { keys } = this.sessions;
    const { packetId } = this.request;
    const mark = writer.get(keys.received(session, packetId));
    if (mark?.length === 0) return;
    const reached = join(readDeliveredSet(mark), this.publishers.reachOf(session, packetId, writer));
    const served = this.deliver(session.tenant, share, reached, writer);
    const note = share.to === '' ? NO_BYTES : bytesOf(join(reached, this.reachOf(share, served)));
    writer.put(keys.received(session, packetId), note);
  }

  /** Gives the addressees that were served. */
  private deliver(
    tenant: string,
    share: Chunk,
    reached: DeliveredSet,
    writer: KvWriter,
  ): readonly Addressee[] {
    const { request } = this;
    if (request.isForAll) this.toSubscribers(tenant, share, this.among(tenant, reached), writer);
    if (share.from !== '' || request.addressees.length === 0) return NONE;
    const served = withMembers(
      unserved(reached, request.addressees),
      this.sessions.subscribersOf(tenant),
      request,
    );
    this.toAddressees(tenant, served, writer);
    return served;
  }

  /** For some clients of a tenant that lies in several ranges (service/range-router.ts). */
  insertPart(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { publishers, own, sessions } = this;
    const scope = { start: input.blob(), end: input.blob() };
    const stamp = readStamp(input);
    const share = { from: input.text(), to: input.text() };
    const { tenant, packetId, isForAll, will, addressees } = this.request
      .over(input)
      .readRest(own.hasOnceLevel);
    const outcome = this.outcome.begin(output);
    if (stamp !== undefined && !publishers.admits(stamp, writer)) return outcome.end(STATUS.GONE);
    if (own.placements.isMovedOut(tenant)) return outcome.end(STATUS.NO_QUORUM);
    const isMarked = stamp !== undefined && packetId !== 0;
    const reached = isMarked
      ? join(publishers.reachOf(stamp, packetId, writer), readDeliveredSet(input.raw(input.remaining)))
      : readDeliveredSet(will === 0 ? undefined : own.wills.get(will, writer));
    if (isForAll) this.toSubscribers(tenant, share, this.among(tenant, reached, scope), writer);
    const served = addressees.filter(
      one => contains(scope, sessions.keys.client(tenant, one.clientId)) && !hasServed(reached, one),
    );
    this.toAddressees(tenant, served, writer);
    if (isMarked) publishers.reach(stamp, packetId, this.reachOf(share, served, scope), writer);
    else if (will !== 0) this.noteWill(reached, this.reachOf(share, served, scope), writer);
    outcome.end(STATUS.OK);
  }

  /** Which clients of a share are meant; undefined for all. */
  private among(tenant: string, { spans }: DeliveredSet, scope?: Boundary): Among {
    if (scope === undefined && spans.length === 0) return undefined;
    return clientId => {
      const key = this.sessions.keys.client(tenant, clientId);
      return (scope === undefined || contains(scope, key)) && !spans.some(span => contains(span, key));
    };
  }

  private toSubscribers(tenant: string, share: Chunk, among: Among, writer: KvWriter): void {
    const { request } = this;
    for (const wanted of this.sessions.subscribersOf(tenant)?.match(request, share, among) ?? NONE) {
      const result = this.queue.enqueue(tenant, wanted, request, writer);
      if (result !== INSERT_RESULT.GONE) this.outcome.add(wanted.clientId, result);
    }
  }

  private toAddressees(tenant: string, all: readonly Addressee[], writer: KvWriter): void {
    for (const one of all)
      this.outcome.add(one.clientId, this.queue.enqueue(tenant, one, this.request, writer));
  }

  /** Of the request at hand. */
  private reachOf({ from, to }: Chunk, served: readonly Addressee[], within?: Boundary): DeliveredSet {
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
    this.own.wills.put(will, message.publishedAtMs, bytesOf(join(before, now)), writer);
  }
}

/** Draws those that are to be drawn. Where a group has no member the name stays empty: a range says that it is gone. */
export function withMembers(
  all: readonly Addressee[],
  subscribers: Subscribers | undefined,
  { message: { qos, retain } }: InsertReader,
): Addressee[] {
  return all.map(one =>
    isToBeDrawn(one) ? { ...one, qos, ...subscribers?.pick(one.group, one.draw, qos, retain) } : one,
  );
}

type Among = ((clientId: string) => boolean) | undefined;

const NONE: readonly never[] = [];
