import { ByteReader } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import { type Addressee, InsertReader, isToBeDrawn, writeAddressees } from '../../contract/inbox-messages.js';
import { isMovedOutInAny } from '../../kv/coprocessor/placements.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { type Boundary, onlyKey } from '../../kv/kv.js';
import type {
  CommandEncoder,
  Outputs,
  RangeProposer,
  RangeRequest,
} from '../../kv/propose/range-proposer.js';
import type { InboxCoprocessor } from '../inbox.js';
import { INBOX_COMMAND, INSERTED } from '../state/commands.js';
import {
  bytesOf,
  type DeliveredSet,
  hasNoReceivers,
  join,
  NO_RECEIVERS,
  readDeliveredSet,
  unserved,
} from '../state/delivered-set.js';
import { withMembers } from '../state/insertion.js';
import { InboxKeys } from '../state/keys.js';
import { type Stamp, writeStamp } from '../state/publisher-dedup.js';
import type { Sessions } from '../state/sessions.js';
import type { RoutedInsert } from './delivery.js';
import { InsertTotal } from './insert-total.js';

/** A request on behalf of a connection, for all ranges of its tenant. */
type TenantRequest = Pick<RoutedInsert, 'request' | 'tenant' | 'tenantSpan' | 'stamp'>;

interface OpenInsert extends RoutedInsert {
  /**
   * The clients that got the message while the tenant was in one range or in another group. Only the publisher's
   * session records them.
   */
  readonly delivered: DeliveredSet;
  readonly total: InsertTotal;
}

const EMPTY_COMMAND: CommandEncoder = () => undefined;

/**
 * Delivers the messages of a tenant that spans several ranges below range version 7, where nodes of 0.2.0 take part and
 * every store has a replica of every range. delivery.ts takes its place from then on.
 *
 * 1. Each range of the tenant queues the message for its subscribers. A range refuses the message if it knows a later
 *    connection of the publisher, and skips the clients that already have a QoS 2 message or a will.
 * 2. The local replicas are now as recent as the message, so this node chooses the members of shared groups and
 *    addresses the message to them by name.
 * 3. The publisher's session marks a QoS 2 message as received.
 *
 * A QoS 2 release takes the same path: first all ranges, and then the publisher's session.
 */
export class ReplicatedDelivery {
  private readonly proposer: RangeProposer<InboxCoprocessor>;
  private readonly engine: KvReader;
  /** Returns the up-to-date sessions, or undefined while a range has no local replica. */
  private readonly sessions: () => Sessions | undefined;
  private readonly keys = new InboxKeys();
  private readonly reader = new ByteReader();
  private readonly insertion = new InsertReader();
  /** The number of requests in flight, by attachment. */
  private readonly open = new Map<number, number>();

  constructor(
    proposer: RangeProposer<InboxCoprocessor>,
    engine: KvReader,
    sessions: () => Sessions | undefined,
  ) {
    this.proposer = proposer;
    this.engine = engine;
    this.sessions = sessions;
  }

  hasOpen(attachment: number): boolean {
    return this.open.has(attachment);
  }

  /** Calls `run` behind the last step of every message that was sent so far, which takes two empty rounds. */
  afterOpen(request: RangeRequest, span: Boundary, run: () => void): void {
    const { proposer } = this;
    proposer.scatter(request, span, EMPTY_COMMAND, () => proposer.scatter(request, span, EMPTY_COMMAND, run));
  }

  private count(request: RangeRequest, attachment: number): void {
    const { open } = this;
    open.set(attachment, (open.get(attachment) ?? 0) + 1);
    request.onEnd = () => {
      if (open.get(attachment) === 1) open.delete(attachment);
      else open.set(attachment, open.get(attachment)! - 1);
    };
  }

  private end(request: RangeRequest, status: number): void {
    this.proposer.finish(request, Uint8Array.of(status));
  }

  /**
   * Returns true if the publisher's session shows a later connection. The ranges' own records lack any connection that
   * was made before they split.
   */
  private isSuperseded(stamp: Stamp | undefined): boolean {
    const session = stamp && this.sessions()?.load(stamp.tenant, stamp.clientId, this.engine);
    return session !== undefined && session.lastAttachment > stamp!.lastAttachment;
  }

  /**
   * Also checks every range's publisher records for a later connection, because the session's replica may be behind.
   */
  private isSupersededAnywhere(stamp: Stamp | undefined): boolean {
    if (stamp === undefined) return false;
    return (
      this.isSuperseded(stamp) ||
      this.proposer.coprocessors.some(one => one.publishers.knowsLater(stamp, this.engine))
    );
  }

  /** Sends a command to all ranges in `span` on behalf of a connection, and calls `done` if none of them refuses. */
  private step(
    { request, tenant, stamp }: TenantRequest,
    span: Boundary,
    write: CommandEncoder,
    done: (outputs: Outputs) => void,
  ): void {
    const unlessSuperseded: CommandEncoder = (writer, scope, range) =>
      this.isSuperseded(stamp) || write(writer, scope, range);
    this.proposer.scatter(request, span, unlessSuperseded, outputs => {
      const refusal = outputs.find(output => output !== undefined && output[0] !== STATUS.OK);
      if (refusal !== undefined) return this.end(request, refusal[0] ?? STATUS.GONE);
      if (!outputs.includes(undefined)) return done(outputs);
      // A lost output may have been a refusal.
      if (this.sessions() === undefined || this.isSupersededAnywhere(stamp))
        this.end(request, STATUS.UNAVAILABLE);
      else if (isMovedOutInAny(this.proposer.coprocessors, tenant)) this.end(request, STATUS.NO_QUORUM);
      else done(outputs);
    });
  }

  private mark(from: TenantRequest, packetId: number, isReceived: boolean, done: () => void): void {
    const { tenant, clientId } = from.stamp!;
    const write: CommandEncoder = writer =>
      writeStamp(writer.u8(INBOX_COMMAND.MARK), from.stamp).u16(packetId).u8(Number(isReceived));
    this.step(from, onlyKey(this.keys.client(tenant, clientId)), write, done);
  }

  release(from: TenantRequest, attachment: number, packetId: number): void {
    this.count(from.request, attachment);
    const write: CommandEncoder = writer =>
      writeStamp(writer.u8(INBOX_COMMAND.RELEASE_PART), from.stamp).u16(packetId);
    this.step(from, from.tenantSpan, write, () =>
      this.mark(from, packetId, false, () => this.end(from.request, STATUS.OK)),
    );
  }

  private bodyOf({ request, bodyAt }: RoutedInsert): InsertReader {
    return this.insertion.over(this.reader.over(request.command, bodyAt)).readRest();
  }

  insert(routed: RoutedInsert): void {
    const { request, tenant, stamp, chunk } = routed;
    const { source, packetId, isForAll, addressees, will } = this.bodyOf(routed);
    if (isMovedOutInAny(this.proposer.coprocessors, tenant)) return this.end(request, STATUS.NO_QUORUM);
    if (stamp !== undefined) this.count(request, source);
    const isMarked = stamp !== undefined && packetId !== 0;
    const delivered = isMarked
      ? readDeliveredSet(this.engine.get(this.keys.received({ ...stamp, isByClient: true }, packetId)))
      : NO_RECEIVERS;
    const insert: OpenInsert = { ...routed, delivered, total: new InsertTotal() };
    const answer = () => this.proposer.finish(request, insert.total.reply());
    const last = isMarked && chunk.to === '' ? () => this.mark(routed, packetId, true, answer) : answer;
    if (chunk.from !== '' || addressees.length === 0) this.deliver(insert, isForAll, [], last);
    // One round suffices if no member must be chosen. A second round could put a retained message behind a newer one.
    else if (!isMarked && will === 0 && !addressees.some(isToBeDrawn))
      this.deliver(insert, isForAll, addressees, last);
    else this.deliver(insert, isForAll, [], () => this.deliverNamed(insert, last));
  }

  private deliver(
    insert: OpenInsert,
    isForAll: boolean,
    targets: readonly Addressee[],
    done: () => void,
  ): void {
    const { request, stamp, chunk, delivered, bodyAt, total } = insert;
    const { messageAt, messageEnd, will } = this.bodyOf(insert);
    const write: CommandEncoder = (writer, { start, end }) => {
      writeStamp(writer.u8(INBOX_COMMAND.INSERT_PART).blob(start).blob(end), stamp);
      writer.text(chunk.from).text(chunk.to);
      writer.raw(request.command, bodyAt, messageAt - 1).u8(Number(isForAll));
      writer.raw(request.command, messageAt, messageEnd);
      writeAddressees(writer, targets, will, !hasNoReceivers(delivered));
      if (!hasNoReceivers(delivered)) writer.raw(bytesOf(delivered));
    };
    this.step(insert, insert.tenantSpan, write, outputs => {
      for (const output of outputs) total.add(new ByteReader(output ?? INSERTED, 1));
      done();
    });
  }

  private deliverNamed(insert: OpenInsert, done: () => void): void {
    const { request, tenant, stamp } = insert;
    const { engine } = this;
    const sessions = this.sessions();
    if (sessions === undefined) return this.end(request, STATUS.UNAVAILABLE);
    const body = this.bodyOf(insert);
    const { packetId, will, addressees } = body;
    const deliveredSets = this.proposer.coprocessors.map(({ publishers, meta }) =>
      stamp === undefined
        ? readDeliveredSet(meta.wills.get(will, engine))
        : publishers.noteOf(stamp, packetId, engine).delivered,
    );
    const left = unserved(deliveredSets.reduce(join, insert.delivered), addressees);
    if (left.length === 0) done();
    else this.deliver(insert, false, withMembers(left, sessions.subscribersOf(tenant), body), done);
  }
}
