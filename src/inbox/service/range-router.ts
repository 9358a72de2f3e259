import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import {
  type Addressee,
  InsertReader,
  isToBeDrawn,
  readInserted,
  writeAddressees,
  writeInserted,
} from '../../contract/inbox-messages.js';
import { STEP_END } from '../../kv/coprocessor/import-progress.js';
import { isMovedOutInAny } from '../../kv/coprocessor/placements.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf, SERVICE } from '../../kv/keys.js';
import { type Boundary, contains, onlyKey, wholeService } from '../../kv/kv.js';
import type {
  CommandEncoder,
  Outputs,
  RangeProposer,
  RangeRequest,
} from '../../kv/propose/range-proposer.js';
import type { InboxCoprocessor } from '../inbox.js';
import { INBOX_COMMAND, INSERTED, OWNER_BYTES } from '../state/commands.js';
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
import { type Client, InboxKeys } from '../state/keys.js';
import { type SessionInstance, type Stamp, writeStamp } from '../state/publisher-dedup.js';
import type { Session } from '../state/session.js';
import type { Sessions } from '../state/sessions.js';
import { type Chunk, EVERYBODY } from '../state/subscriber-chunks.js';

const ALL = wholeService(SERVICE.SESSIONS);
/** The number of attachment numbers that one NUMBERS command reserves. */
const ATTACHMENT_BLOCK = 1024;
const EMPTY_COMMAND: CommandEncoder = () => undefined;

interface RouterContext {
  readonly engine: KvReader;
  readonly nowMs: () => number;
}

/** The progress of an INSERT for a tenant that spans several ranges. */
interface Delivery {
  readonly routed: RangeRequest;
  readonly tenant: string;
  readonly stamp: Stamp | undefined;
  readonly chunk: Chunk;
  /**
   * The clients that got the message while the tenant was in one range or in another group. Only the publisher's
   * session records them.
   */
  readonly delivered: DeliveredSet;
  /** The offset of the request's body in the command. */
  readonly bodyAt: number;
  /** The outputs that the ranges have returned so far. */
  readonly collected: Uint8Array[];
}

/**
 * Routes inbox commands when the service has several ranges. Most commands concern one client, or a tenant within one
 * range.
 *
 * A message for a tenant that spans several ranges goes to all of them, because only a range knows its current
 * subscribers.
 *
 * 1. Each range queues the message for its subscribers. A range refuses the message if it knows a later connection of
 *    the publisher, and skips the clients that already have a QoS 2 message or a will (inbox/state/publisher-dedup.ts,
 *    inbox/state/delivered-set.ts).
 * 2. The local replicas are now as recent as the message, so this node chooses the members of shared groups and
 *    addresses the message to them by name.
 * 3. The publisher's session marks a QoS 2 message as received. Until then, a node treats a retransmission as a new
 *    message.
 *
 * A QoS 2 release takes the same path: first all ranges, and then the publisher's session.
 */
export class RangeRouter {
  private readonly proposer: RangeProposer<InboxCoprocessor>;
  private readonly sessions: Sessions;
  private readonly context: RouterContext;
  private readonly keys = new InboxKeys();
  private readonly reader = new ByteReader();
  private readonly insertion = new InsertReader();
  private readonly scratch = new ByteWriter(256);
  /** The blocks of attachment numbers that the first range has reserved for this store. */
  private readonly blocks: { next: number; readonly last: number }[] = [];
  /** The number of multi-range requests in flight, by attachment. */
  private readonly open = new Map<number, number>();

  constructor(proposer: RangeProposer<InboxCoprocessor>, sessions: Sessions, context: RouterContext) {
    this.proposer = proposer;
    this.sessions = sessions;
    this.context = context;
  }

  /** Returns the up-to-date sessions, or undefined while a range has no local replica. */
  get loadedSessions(): Sessions | undefined {
    if (!this.proposer.hasAllRanges) return undefined;
    this.sessions.refresh(this.context.engine);
    return this.sessions;
  }

  coprocessorFor({ tenant, clientId }: Client): InboxCoprocessor | undefined {
    return this.proposer.coprocessorFor(this.keys.client(tenant, clientId));
  }

  route(routed: RangeRequest): void {
    const { proposer } = this;
    const { command } = routed;
    const body = this.reader.over(command, 1);
    if (proposer.countIn(ALL) === 1) return proposer.forward(routed, ALL.start);
    switch (command[0]) {
      case INBOX_COMMAND.INSERT:
        return this.insert(routed, EVERYBODY, body.position);
      case INBOX_COMMAND.INSERT_CHUNK:
        return this.insert(routed, { from: body.text(), to: body.text() }, body.position);
      case INBOX_COMMAND.ATTACH:
        return this.attach(routed, this.clientAt(command, 1 + OWNER_BYTES));
      case INBOX_COMMAND.DETACH:
      case INBOX_COMMAND.SUBSCRIBE:
      case INBOX_COMMAND.UNSUBSCRIBE:
      case INBOX_COMMAND.ACKED:
      case INBOX_COMMAND.RECEIVED:
      case INBOX_COMMAND.RELEASED:
        return this.routeByAttachment(routed, body);
      case INBOX_COMMAND.WILL_DONE:
        return proposer.forward(routed, this.clientAt(command, 1));
      case INBOX_COMMAND.ADD:
      case INBOX_COMMAND.ADD_QUEUED: {
        const key = this.clientAt(command, STEP_END);
        return proposer.scatter(routed, ALL, (writer, _, range) =>
          writer.raw(command, 0, contains(range, key) ? command.length : STEP_END),
        );
      }
      default:
        proposer.scatter(routed, ALL, writer => writer.raw(command));
    }
  }

  private clientAt(command: Uint8Array, at: number): Uint8Array {
    const names = this.reader.over(command, at);
    return copyOf(this.keys.client(names.text(), names.text()));
  }

  private spanOf(tenant: string): Boundary {
    return this.sessions.tenantStates.get(tenant)?.span ?? this.keys.ofTenant(tenant);
  }

  private attachedAs(attachment: number): Session | undefined {
    return (this.loadedSessions ?? this.sessions).attached.get(attachment);
  }

  private end(routed: RangeRequest, status: number): void {
    this.proposer.finish(routed, Uint8Array.of(status));
  }

  /**
   * Infers a command's output when this replica caught up by snapshot and never applied the command. The range may have
   * refused the command, unless the connection still owns its session: a lost session is never regained. `body` is the
   * request's body.
   */
  inferOutput(kind: number, body: ByteReader): ByteReader {
    const status = kind === INBOX_COMMAND.DETACH ? STATUS.OK : this.inferStatus(kind, body);
    return new ByteReader(
      kind === INBOX_COMMAND.INSERT && status === STATUS.OK ? INSERTED : Uint8Array.of(status),
    );
  }

  private inferStatus(kind: number, body: ByteReader): number {
    const attached = this.loadedSessions?.attached;
    if (attached === undefined) return STATUS.UNAVAILABLE;
    if (kind !== INBOX_COMMAND.INSERT) return attached.has(body.u53()) ? STATUS.OK : STATUS.GONE;
    const { tenant, source } = this.insertion.over(body);
    if (source !== 0 && !attached.has(source)) return STATUS.GONE;
    return isMovedOutInAny(this.proposer.coprocessors, tenant) ? STATUS.NO_QUORUM : STATUS.OK;
  }

  // -- Connections ---------------------------------------------------------------------------------------------

  private attach(routed: RangeRequest, key: Uint8Array): void {
    const { proposer, blocks } = this;
    const block = blocks.at(-1);
    if (block === undefined) {
      const ask: CommandEncoder = writer => writer.u8(INBOX_COMMAND.NUMBERS).u32(ATTACHMENT_BLOCK);
      return proposer.scatter(routed, onlyKey(ALL.start), ask, ([output]) => {
        const last = output && new ByteReader(output).u53();
        if (last !== undefined) blocks.push({ next: last - ATTACHMENT_BLOCK + 1, last });
        this.attach(routed, key);
      });
    }
    const attachment = block.next++;
    if (attachment === block.last) blocks.pop();
    const write: CommandEncoder = writer =>
      writer.u8(INBOX_COMMAND.ATTACH_AS).u53(attachment).raw(routed.command, 1);
    proposer.scatter(routed, onlyKey(key), write, ([output]) => proposer.finish(routed, output));
  }

  private routeByAttachment(routed: RangeRequest, body: ByteReader): void {
    const { proposer } = this;
    const [kind] = routed.command;
    const session = this.attachedAs(body.u53());
    if (session === undefined) {
      if (kind !== INBOX_COMMAND.DETACH && kind !== INBOX_COMMAND.ACKED) return this.end(routed, STATUS.GONE);
      // The local replica may be behind, and nobody retries a DETACH or an ACKED, so send the command to all ranges.
      return this.broadcast(routed, ALL);
    }
    const span = this.spanOf(session.tenant);
    if (kind === INBOX_COMMAND.RELEASED && proposer.countIn(span) > 1)
      this.release(routed, session, body.u16());
    else if (kind === INBOX_COMMAND.DETACH && this.open.has(session.attachment))
      // Two empty rounds put the DETACH behind the last step of every message that the client has sent.
      proposer.scatter(routed, span, EMPTY_COMMAND, () =>
        proposer.scatter(routed, span, EMPTY_COMMAND, () => this.broadcast(routed, span)),
      );
    else proposer.forward(routed, this.keys.client(session.tenant, session.clientId));
  }

  /** Sends a command unchanged to all ranges in `span`. It succeeds unless all of them answer GONE. */
  private broadcast(routed: RangeRequest, span: Boundary): void {
    const done = (outputs: Outputs) =>
      this.end(routed, outputs.every(output => output?.[0] === STATUS.GONE) ? STATUS.GONE : STATUS.OK);
    this.proposer.scatter(routed, span, writer => writer.raw(routed.command), done);
  }

  // -- Tenants in several ranges -------------------------------------------------------------------------------

  private stampOf(
    routed: RangeRequest,
    { tenant, clientId, instance, attachment, lastAttachment }: Session,
  ): Stamp {
    const { open } = this;
    open.set(attachment, (open.get(attachment) ?? 0) + 1);
    routed.onEnd = () => {
      if (open.get(attachment) === 1) open.delete(attachment);
      else open.set(attachment, open.get(attachment)! - 1);
    };
    return { tenant, clientId, instance, lastAttachment, nowMs: this.context.nowMs() };
  }

  /**
   * Returns true if the publisher's session shows a later connection. The ranges' own records lack any connection that
   * was made before they split.
   */
  private isSuperseded(stamp: Stamp | undefined): boolean {
    const session = stamp && this.loadedSessions?.load(stamp.tenant, stamp.clientId, this.context.engine);
    return session !== undefined && session.lastAttachment > stamp!.lastAttachment;
  }

  /**
   * Also checks every range's publisher records for a later connection, because the session's replica may be behind.
   */
  private isSupersededAnywhere(stamp: Stamp | undefined): boolean {
    if (stamp === undefined) return false;
    const { engine } = this.context;
    return (
      this.isSuperseded(stamp) ||
      this.proposer.coprocessors.some(one => one.publishers.knowsLater(stamp, engine))
    );
  }

  /** Sends a command to all ranges in `span` on behalf of a connection, and calls `done` if none of them refuses. */
  private step(
    { routed, tenant, stamp }: Pick<Delivery, 'routed' | 'tenant' | 'stamp'>,
    span: Boundary,
    write: CommandEncoder,
    done: (outputs: Outputs) => void,
  ): void {
    const unlessSuperseded: CommandEncoder = (writer, scope, range) =>
      this.isSuperseded(stamp) || write(writer, scope, range);
    this.proposer.scatter(routed, span, unlessSuperseded, outputs => {
      const refusal = outputs.find(output => output !== undefined && output[0] !== STATUS.OK);
      if (refusal !== undefined) return this.end(routed, refusal[0] ?? STATUS.GONE);
      if (!outputs.includes(undefined)) return done(outputs);
      // A lost output may have been a refusal.
      if (this.loadedSessions === undefined || this.isSupersededAnywhere(stamp))
        this.end(routed, STATUS.UNAVAILABLE);
      else if (isMovedOutInAny(this.proposer.coprocessors, tenant)) this.end(routed, STATUS.NO_QUORUM);
      else done(outputs);
    });
  }

  private mark(
    routed: RangeRequest,
    stamp: Stamp,
    packetId: number,
    isReceived: boolean,
    done: () => void,
  ): void {
    const { tenant, clientId } = stamp;
    const write: CommandEncoder = writer =>
      writeStamp(writer.u8(INBOX_COMMAND.MARK), stamp)
        .u16(packetId)
        .u8(isReceived ? 1 : 0);
    this.step({ routed, tenant, stamp }, onlyKey(this.keys.client(tenant, clientId)), write, done);
  }

  private release(routed: RangeRequest, session: Session, packetId: number): void {
    const { tenant } = session;
    const stamp = this.stampOf(routed, session);
    const write: CommandEncoder = writer =>
      writeStamp(writer.u8(INBOX_COMMAND.RELEASE_PART), stamp).u16(packetId);
    this.step({ routed, tenant, stamp }, this.spanOf(tenant), write, () =>
      this.mark(routed, stamp, packetId, false, () => this.end(routed, STATUS.OK)),
    );
  }

  private requestOf({ command }: RangeRequest, bodyAt: number): InsertReader {
    return this.insertion.over(this.reader.over(command, bodyAt));
  }

  private insert(routed: RangeRequest, chunk: Chunk, bodyAt: number): void {
    const request = this.requestOf(routed, bodyAt);
    const { tenant, source, packetId, isForAll } = request;
    const span = this.spanOf(tenant);
    if (this.proposer.countIn(span) === 1) return this.proposer.forward(routed, span.start);
    const session = source === 0 ? undefined : this.attachedAs(source);
    if (source !== 0 && session === undefined) return this.end(routed, STATUS.GONE);
    if (isMovedOutInAny(this.proposer.coprocessors, tenant)) return this.end(routed, STATUS.NO_QUORUM);
    const stamp = session && this.stampOf(routed, session);
    const isMarked = stamp !== undefined && packetId !== 0;
    const delivered = isMarked
      ? readDeliveredSet(this.context.engine.get(this.keys.received(session!, packetId)))
      : NO_RECEIVERS;
    const delivery: Delivery = { routed, tenant, stamp, chunk, delivered, bodyAt, collected: [] };
    const answer = () => this.proposer.finish(routed, this.sumOf(delivery.collected));
    const last =
      isMarked && chunk.to === '' ? () => this.mark(routed, stamp, packetId, true, answer) : answer;
    const { addressees, will } = request.readRest();
    if (chunk.from !== '' || addressees.length === 0) this.deliver(delivery, isForAll, [], last);
    // One round suffices if no member must be chosen. A second round could put a retained message behind a newer one.
    else if (!isMarked && will === 0 && !addressees.some(isToBeDrawn))
      this.deliver(delivery, isForAll, addressees, last);
    else this.deliver(delivery, isForAll, [], () => this.deliverNamed(delivery, last));
  }

  private deliver(
    delivery: Delivery,
    isForAll: boolean,
    targets: readonly Addressee[],
    done: () => void,
  ): void {
    const { routed, tenant, stamp, chunk, delivered, bodyAt, collected } = delivery;
    const { messageAt, messageEnd, will } = this.requestOf(routed, bodyAt).readRest();
    const write: CommandEncoder = (writer, { start, end }) => {
      writeStamp(writer.u8(INBOX_COMMAND.INSERT_PART).blob(start).blob(end), stamp);
      writer
        .text(chunk.from)
        .text(chunk.to)
        .raw(routed.command, bodyAt, messageAt - 1);
      writer.u8(isForAll ? 1 : 0).raw(routed.command, messageAt, messageEnd);
      writeAddressees(writer, targets, will, !hasNoReceivers(delivered));
      if (!hasNoReceivers(delivered)) writer.raw(bytesOf(delivered));
    };
    this.step(delivery, this.spanOf(tenant), write, outputs => {
      for (const output of outputs) collected.push(output ?? INSERTED);
      done();
    });
  }

  private deliverNamed(delivery: Delivery, done: () => void): void {
    const { routed, tenant, stamp, bodyAt } = delivery;
    const { loadedSessions } = this;
    if (loadedSessions === undefined) return this.end(routed, STATUS.UNAVAILABLE);
    const request = this.requestOf(routed, bodyAt).readRest();
    const { packetId, will, addressees } = request;
    const { engine } = this.context;
    const deliveredSets = this.proposer.coprocessors.map(({ publishers, meta }) =>
      stamp === undefined
        ? readDeliveredSet(meta.wills.get(will, engine))
        : publishers.deliveredOf(stamp, packetId, engine),
    );
    const left = unserved(deliveredSets.reduce(join, delivery.delivered), addressees);
    if (left.length === 0) done();
    else
      this.deliver(delivery, false, withMembers(left, loadedSessions.subscribersOf(tenant), request), done);
  }

  /** Sums the INSERT outputs of several ranges into one. The result is valid until the next call. */
  private sumOf(collected: readonly Uint8Array[]): Uint8Array {
    const all = collected.map(output => readInserted(this.reader.over(output, 1)));
    writeInserted(this.scratch.reset().u8(STATUS.OK), {
      receivers: all.reduce((sum, { receivers }) => sum + receivers, 0),
      dropped: all.reduce((sum, { dropped }) => sum + dropped, 0),
      named: all.some(({ dropped }) => dropped > 0) ? all.flatMap(({ named }) => named) : [],
    });
    return this.scratch.view();
  }

  /** Proposes to delete obsolete publisher records. One store calls it about once a second, while it has all ranges. */
  sweep(): void {
    const { engine, nowMs } = this.context;
    const hasEnded = (publisher: SessionInstance) =>
      this.coprocessorFor(publisher)!.meta.newest >= publisher.instance &&
      this.sessions.load(publisher.tenant, publisher.clientId, engine)?.instance !== publisher.instance;
    for (const { publishers, meta } of this.proposer.coprocessors) {
      const command = this.scratch.reset().u8(INBOX_COMMAND.FORGET);
      publishers.sweep(engine, nowMs(), hasEnded, command);
      if (command.length > 1) this.proposer.submitTo(meta.boundary.start, command.copy());
    }
  }
}
