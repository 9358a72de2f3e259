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
import { isAwayInAny } from '../../kv/coprocessor/placements.js';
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
  isNobody,
  join,
  NOBODY,
  readDeliveredSet,
  unserved,
} from '../state/delivered-set.js';
import { withMembers } from '../state/insertion.js';
import { type Client, InboxKeys } from '../state/keys.js';
import { type Incarnation, type Stamp, writeStamp } from '../state/publisher-dedup.js';
import type { Session } from '../state/session.js';
import type { Sessions } from '../state/sessions.js';
import { type Chunk, EVERYBODY } from '../state/subscriber-chunks.js';

const ALL = wholeService(SERVICE.SESSIONS);
/** Attachments that are asked for at once. */
const BLOCK = 1024;
const NOTHING: CommandEncoder = () => undefined;

interface Ground {
  readonly engine: KvReader;
  readonly nowMs: () => number;
}

/** An INSERT for a tenant in several ranges. */
interface Delivery {
  readonly rangeRequest: RangeRequest;
  readonly tenant: string;
  readonly stamp: Stamp | undefined;
  readonly share: Chunk;
  /** Whom it has reached while the tenant lay in one range, or in another group: only its publisher's session knows. */
  readonly reached: DeliveredSet;
  /** Where the request's body begins in the command. */
  readonly bodyAt: number;
  /** What ranges have said so far. */
  readonly said: Uint8Array[];
}

/**
 * Which ranges a command is for, where there are several. Most are about one client, or a tenant that lies in one range.
 *
 * A message for a tenant that lies in several goes to all of them, since only a range knows in time who subscribes in it:
 *
 * 1. All put it into the queues of their subscribers. They refuse it if they know a later connection of its publisher, and pass
 *    over those whom a QoS 2 message or a will has reached before (state/publisher-dedup.ts, state/delivered-set.ts).
 * 2. The replicas here are as new as the message now, so members of shared groups are drawn here, and get it by name.
 * 3. The publisher's session notes a QoS 2 message as received. Until then a node takes it for new when it is sent again.
 *
 * A release goes the same way: first all ranges, then the session.
 */
export class RangeRouter {
  private readonly proposer: RangeProposer<InboxCoprocessor>;
  private readonly sessions: Sessions;
  private readonly ground: Ground;
  private readonly keys = new InboxKeys();
  private readonly reader = new ByteReader();
  private readonly insertion = new InsertReader();
  private readonly scratch = new ByteWriter(256);
  /** Attachments that the first range has given to this store. */
  private readonly blocks: { next: number; readonly last: number }[] = [];
  /** RangeRequests to several ranges that are under way, by attachment. */
  private readonly open = new Map<number, number>();

  constructor(proposer: RangeProposer<InboxCoprocessor>, sessions: Sessions, ground: Ground) {
    this.proposer = proposer;
    this.sessions = sessions;
    this.ground = ground;
  }

  /** Undefined while not all ranges are here. */
  get whole(): Sessions | undefined {
    if (!this.proposer.isWhole) return undefined;
    this.sessions.refresh(this.ground.engine);
    return this.sessions;
  }

  holderOf({ tenant, clientId }: Client): InboxCoprocessor | undefined {
    return this.proposer.holderOf(this.keys.client(tenant, clientId));
  }

  route(rangeRequest: RangeRequest): void {
    const { proposer } = this;
    const { command } = rangeRequest;
    const body = this.reader.over(command, 1);
    if (proposer.countIn(ALL) === 1) return proposer.pass(rangeRequest, ALL.start);
    switch (command[0]) {
      case INBOX_COMMAND.INSERT:
        return this.insert(rangeRequest, EVERYBODY, body.position);
      case INBOX_COMMAND.INSERT_SHARE:
        return this.insert(rangeRequest, { from: body.text(), to: body.text() }, body.position);
      case INBOX_COMMAND.ATTACH:
        return this.attach(rangeRequest, this.clientAt(command, 1 + OWNER_BYTES));
      case INBOX_COMMAND.DETACH:
      case INBOX_COMMAND.SUBSCRIBE:
      case INBOX_COMMAND.UNSUBSCRIBE:
      case INBOX_COMMAND.ACKED:
      case INBOX_COMMAND.RECEIVED:
      case INBOX_COMMAND.RELEASED:
        return this.ofConnection(rangeRequest, body);
      case INBOX_COMMAND.WILL_DONE:
        return proposer.pass(rangeRequest, this.clientAt(command, 1));
      case INBOX_COMMAND.ADD:
      case INBOX_COMMAND.ADD_QUEUED: {
        const key = this.clientAt(command, STEP_END);
        return proposer.ask(rangeRequest, ALL, (writer, _, range) =>
          writer.raw(command, 0, contains(range, key) ? command.length : STEP_END),
        );
      }
      default:
        proposer.ask(rangeRequest, ALL, writer => writer.raw(command));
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
    return (this.whole ?? this.sessions).attached.get(attachment);
  }

  private end(rangeRequest: RangeRequest, status: number): void {
    this.proposer.finish(rangeRequest, Uint8Array.of(status));
  }

  /**
   * What a range is taken to have said, where the replica here was given the state behind the command instead. It may have been a
   * refusal, unless the connection has its session even now: none gets that back. `body`: of the request.
   */
  presume(kind: number, body: ByteReader): ByteReader {
    const status = kind === INBOX_COMMAND.DETACH ? STATUS.OK : this.presumeStatus(kind, body);
    return new ByteReader(
      kind === INBOX_COMMAND.INSERT && status === STATUS.OK ? INSERTED : Uint8Array.of(status),
    );
  }

  private presumeStatus(kind: number, body: ByteReader): number {
    const attached = this.whole?.attached;
    if (attached === undefined) return STATUS.UNAVAILABLE;
    if (kind !== INBOX_COMMAND.INSERT) return attached.has(body.u53()) ? STATUS.OK : STATUS.GONE;
    const { tenant, source } = this.insertion.over(body);
    if (source !== 0 && !attached.has(source)) return STATUS.GONE;
    return isAwayInAny(this.proposer.coprocessors, tenant) ? STATUS.NO_QUORUM : STATUS.OK;
  }

  // -- Connections ---------------------------------------------------------------------------------------------

  private attach(rangeRequest: RangeRequest, key: Uint8Array): void {
    const { proposer, blocks } = this;
    const block = blocks.at(-1);
    if (block === undefined) {
      const ask: CommandEncoder = writer => writer.u8(INBOX_COMMAND.NUMBERS).u32(BLOCK);
      return proposer.ask(rangeRequest, onlyKey(ALL.start), ask, ([output]) => {
        const last = output && new ByteReader(output).u53();
        if (last !== undefined) blocks.push({ next: last - BLOCK + 1, last });
        this.attach(rangeRequest, key);
      });
    }
    const attachment = block.next++;
    if (attachment === block.last) blocks.pop();
    const write: CommandEncoder = writer =>
      writer.u8(INBOX_COMMAND.ATTACH_AS).u53(attachment).raw(rangeRequest.command, 1);
    proposer.ask(rangeRequest, onlyKey(key), write, ([output]) => proposer.finish(rangeRequest, output));
  }

  private ofConnection(rangeRequest: RangeRequest, body: ByteReader): void {
    const { proposer } = this;
    const [kind] = rangeRequest.command;
    const session = this.attachedAs(body.u53());
    if (session === undefined) {
      if (kind !== INBOX_COMMAND.DETACH && kind !== INBOX_COMMAND.ACKED)
        return this.end(rangeRequest, STATUS.GONE);
      // The replica here may be behind, and nobody would say these again.
      return this.tell(rangeRequest, ALL);
    }
    const span = this.spanOf(session.tenant);
    if (kind === INBOX_COMMAND.RELEASED && proposer.countIn(span) > 1)
      this.release(rangeRequest, session, body.u16());
    else if (kind === INBOX_COMMAND.DETACH && this.open.has(session.attachment))
      // Two rounds later it is behind the last step of all that the client has sent.
      proposer.ask(rangeRequest, span, NOTHING, () =>
        proposer.ask(rangeRequest, span, NOTHING, () => this.tell(rangeRequest, span)),
      );
    else proposer.pass(rangeRequest, this.keys.client(session.tenant, session.clientId));
  }

  /** It is done if one of them does it. */
  private tell(rangeRequest: RangeRequest, span: Boundary): void {
    const done = (outputs: Outputs) =>
      this.end(rangeRequest, outputs.every(output => output?.[0] === STATUS.GONE) ? STATUS.GONE : STATUS.OK);
    this.proposer.ask(rangeRequest, span, writer => writer.raw(rangeRequest.command), done);
  }

  // -- Tenants in several ranges -------------------------------------------------------------------------------

  private stampOf(
    rangeRequest: RangeRequest,
    { tenant, clientId, instance, attachment, lastAttachment }: Session,
  ): Stamp {
    const { open } = this;
    open.set(attachment, (open.get(attachment) ?? 0) + 1);
    rangeRequest.onEnd = () => {
      if (open.get(attachment) === 1) open.delete(attachment);
      else open.set(attachment, open.get(attachment)! - 1);
    };
    return { tenant, clientId, instance, lastAttachment, nowMs: this.ground.nowMs() };
  }

  /** Ranges have no note of a later connection that came while they were one. */
  private isOutrun(stamp: Stamp | undefined): boolean {
    const session = stamp && this.whole?.load(stamp.tenant, stamp.clientId, this.ground.engine);
    return session !== undefined && session.lastAttachment > stamp!.lastAttachment;
  }

  /** The replica with its session may be behind the others. */
  private isOutrunAnywhere(stamp: Stamp | undefined): boolean {
    if (stamp === undefined) return false;
    const { engine } = this.ground;
    return (
      this.isOutrun(stamp) || this.proposer.coprocessors.some(one => one.publishers.knowsLater(stamp, engine))
    );
  }

  /** Asks all ranges of `span` in the name of a connection; `done` is called if none refuses. */
  private step(
    { rangeRequest, tenant, stamp }: Pick<Delivery, 'rangeRequest' | 'tenant' | 'stamp'>,
    span: Boundary,
    write: CommandEncoder,
    done: (outputs: Outputs) => void,
  ): void {
    const unlessOutrun: CommandEncoder = (writer, scope, range) =>
      this.isOutrun(stamp) || write(writer, scope, range);
    this.proposer.ask(rangeRequest, span, unlessOutrun, outputs => {
      const refusal = outputs.find(output => output !== undefined && output[0] !== STATUS.OK);
      if (refusal !== undefined) return this.end(rangeRequest, refusal[0] ?? STATUS.GONE);
      if (!outputs.includes(undefined)) return done(outputs);
      // What was lost may have been a refusal.
      if (this.whole === undefined || this.isOutrunAnywhere(stamp))
        this.end(rangeRequest, STATUS.UNAVAILABLE);
      else if (isAwayInAny(this.proposer.coprocessors, tenant)) this.end(rangeRequest, STATUS.NO_QUORUM);
      else done(outputs);
    });
  }

  private mark(
    rangeRequest: RangeRequest,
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
    this.step({ rangeRequest, tenant, stamp }, onlyKey(this.keys.client(tenant, clientId)), write, done);
  }

  private release(rangeRequest: RangeRequest, session: Session, packetId: number): void {
    const { tenant } = session;
    const stamp = this.stampOf(rangeRequest, session);
    const write: CommandEncoder = writer =>
      writeStamp(writer.u8(INBOX_COMMAND.RELEASE_PART), stamp).u16(packetId);
    this.step({ rangeRequest, tenant, stamp }, this.spanOf(tenant), write, () =>
      this.mark(rangeRequest, stamp, packetId, false, () => this.end(rangeRequest, STATUS.OK)),
    );
  }

  private requestOf({ command }: RangeRequest, bodyAt: number): InsertReader {
    return this.insertion.over(this.reader.over(command, bodyAt));
  }

  private insert(rangeRequest: RangeRequest, share: Chunk, bodyAt: number): void {
    const request = this.requestOf(rangeRequest, bodyAt);
    const { tenant, source, packetId, isForAll } = request;
    const span = this.spanOf(tenant);
    if (this.proposer.countIn(span) === 1) return this.proposer.pass(rangeRequest, span.start);
    const session = source === 0 ? undefined : this.attachedAs(source);
    if (source !== 0 && session === undefined) return this.end(rangeRequest, STATUS.GONE);
    if (isAwayInAny(this.proposer.coprocessors, tenant)) return this.end(rangeRequest, STATUS.NO_QUORUM);
    const stamp = session && this.stampOf(rangeRequest, session);
    const isMarked = stamp !== undefined && packetId !== 0;
    const reached = isMarked
      ? readDeliveredSet(this.ground.engine.get(this.keys.received(session!, packetId)))
      : NOBODY;
    const delivery: Delivery = { rangeRequest, tenant, stamp, share, reached, bodyAt, said: [] };
    const answer = () => this.proposer.finish(rangeRequest, this.sumOf(delivery.said));
    const last =
      isMarked && share.to === '' ? () => this.mark(rangeRequest, stamp, packetId, true, answer) : answer;
    const { addressees, will } = request.readRest();
    if (share.from !== '' || addressees.length === 0) this.deliver(delivery, isForAll, [], last);
    // Nothing has to be found out, and a retained message must not fall behind a newer one.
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
    const { rangeRequest, tenant, stamp, share, reached, bodyAt, said } = delivery;
    const { messageAt, messageEnd, will } = this.requestOf(rangeRequest, bodyAt).readRest();
    const write: CommandEncoder = (writer, { start, end }) => {
      writeStamp(writer.u8(INBOX_COMMAND.INSERT_PART).blob(start).blob(end), stamp);
      writer
        .text(share.from)
        .text(share.to)
        .raw(rangeRequest.command, bodyAt, messageAt - 1);
      writer.u8(isForAll ? 1 : 0).raw(rangeRequest.command, messageAt, messageEnd);
      writeAddressees(writer, targets, will, !isNobody(reached));
      if (!isNobody(reached)) writer.raw(bytesOf(reached));
    };
    this.step(delivery, this.spanOf(tenant), write, outputs => {
      for (const output of outputs) said.push(output ?? INSERTED);
      done();
    });
  }

  private deliverNamed(delivery: Delivery, done: () => void): void {
    const { rangeRequest, tenant, stamp, bodyAt } = delivery;
    const { whole } = this;
    if (whole === undefined) return this.end(rangeRequest, STATUS.UNAVAILABLE);
    const request = this.requestOf(rangeRequest, bodyAt).readRest();
    const { packetId, will, addressees } = request;
    const { engine } = this.ground;
    const reaches = this.proposer.coprocessors.map(({ publishers, own }) =>
      stamp === undefined
        ? readDeliveredSet(own.wills.get(will, engine))
        : publishers.reachOf(stamp, packetId, engine),
    );
    const left = unserved(reaches.reduce(join, delivery.reached), addressees);
    if (left.length === 0) done();
    else this.deliver(delivery, false, withMembers(left, whole.subscribersOf(tenant), request), done);
  }

  /** Valid until the next call. */
  private sumOf(said: readonly Uint8Array[]): Uint8Array {
    const all = said.map(output => readInserted(this.reader.over(output, 1)));
    writeInserted(this.scratch.reset().u8(STATUS.OK), {
      receivers: all.reduce((sum, { receivers }) => sum + receivers, 0),
      dropped: all.reduce((sum, { dropped }) => sum + dropped, 0),
      named: all.some(({ dropped }) => dropped > 0) ? all.flatMap(({ named }) => named) : [],
    });
    return this.scratch.view();
  }

  /** Has ranges forget publishers; about once a second, at one store, while all ranges are there. */
  sweep(): void {
    const { engine, nowMs } = this.ground;
    const isOver = (incarnation: Incarnation) =>
      this.holderOf(incarnation)!.own.newest >= incarnation.instance &&
      this.sessions.load(incarnation.tenant, incarnation.clientId, engine)?.instance !== incarnation.instance;
    for (const { publishers, own } of this.proposer.coprocessors) {
      const command = this.scratch.reset().u8(INBOX_COMMAND.FORGET);
      publishers.sweep(engine, nowMs(), isOver, command);
      if (command.length > 1) this.proposer.order(own.boundary.start, command.copy());
    }
  }
}
