import { ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { DELAYED_ADDRESS, readDelayedDeletion } from '../../../common/contract/delayed.js';
import { readAttachment, readPass } from '../../../common/contract/inbox.js';
import { InsertReader } from '../../../common/contract/inbox-messages.js';
import { STEP_END } from '../../kv/coprocessor/import-progress.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf, SERVICE } from '../../kv/keys.js';
import { type Boundary, contains, onlyKey, wholeService } from '../../kv/kv.js';
import type { DueJob, DueWork } from '../../kv/propose/due-work.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type Outputs, type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { RangeReads } from '../../kv/propose/range-reads.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { type CommandKind, INBOX_COMMAND } from '../format/commands.js';
import { clientOfStep, readPin } from '../format/import-commands.js';
import type { Client } from '../format/keys.js';
import { InboxKeys, nameOf } from '../format/keys.js';
import type { Chunk, Stamp } from '../format/message-commands.js';
import { EVERYBODY, readChunk } from '../format/message-commands.js';
import { readWillDone } from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Attachments, GatewayConnection } from '../push/attachments.js';
import type { Sessions } from '../state/sessions.js';
import { Delivery, type DeliveryContext } from './delivery.js';
import { sweepPublishers } from './note-sweep.js';
import { KeyCommand, PublisherLines } from './publisher-lines.js';
import { PART_PEER, type SplitInserts } from './split-inserts.js';

const ALL = wholeService(SERVICE.SESSIONS);
/** The commands of a connection that must not overtake its messages. */
const IN_ORDER: ReadonlySet<number> = new Set([
  INBOX_COMMAND.SUBSCRIBE,
  INBOX_COMMAND.UNSUBSCRIBE,
  INBOX_COMMAND.DETACH,
]);

interface RouterContext {
  readonly engine: KvReader;
  readonly reads: RangeReads;
  readonly nowMs: () => number;
  readonly attachments: Pick<Attachments, 'get'>;
  /** Returns true if this store does the background work of a replica's range. */
  readonly sweeps: (replica: Replica) => boolean;
  readonly monotonicMs: () => number;
  /** Answers a command of which nothing has been queued. */
  readonly refuse: (
    caller: number,
    callId: number,
    kind: CommandKind,
    body: ByteReader,
    isFull: boolean,
  ) => void;
  /** Returns true for a command that must not time out. */
  readonly waits: (caller: number, callId: number, kind: CommandKind, body: ByteReader) => boolean;
  readonly splitInserts: SplitInserts;
}

/**
 * Routes inbox commands when the service has several ranges. Most commands concern one client, or a tenant within one
 * range, and are forwarded unchanged. So is a plain message whose receivers lie in one range.
 *
 * A message for a tenant that spans several ranges goes to those that overlap its spans (delivery.ts). Some of its steps
 * wait for a reply, so the publisher's later messages, subscriptions and DETACH pass through a line that keeps their
 * order (publisher-lines.ts). Acknowledgements and PUBREL need no order among those, and a PUBREL must not fall behind
 * the BEGIN of the next message with its packet id, so they never wait.
 */
export class RangeRouter {
  private readonly proposer: RangeProposer<InboxCoprocessor>;
  private readonly sessions: Sessions;
  private readonly context: RouterContext;
  private readonly keys = new InboxKeys();
  private readonly reader = new ByteReader();
  private readonly insertion = new InsertReader();
  private readonly lines = new PublisherLines();
  /** The connections whose further messages are refused, because they have detached or are about to be closed. */
  private readonly closed = new WeakSet<GatewayConnection>();
  /** False until `onRefused` has closed a connection, so that a healthy store looks nothing up. */
  private hasRefused = false;
  private readonly deliveryContext: DeliveryContext;

  constructor(proposer: RangeProposer<InboxCoprocessor>, sessions: Sessions, context: RouterContext) {
    this.proposer = proposer;
    this.sessions = sessions;
    this.context = context;
    this.deliveryContext = {
      proposer,
      reads: context.reads,
      directory: proposer.directory,
      monotonicMs: context.monotonicMs,
      refuse: (request, isFull) => this.refuse(request, isFull),
      waits: ({ caller, callId, command }) =>
        context.waits(caller, callId, command[0] as CommandKind, new ByteReader(command, 1)),
      close: attachment => this.close(attachment),
    };
  }

  /** True if commands must be routed even with a single range, because earlier ones are in their publishers' lines. */
  get hasLines(): boolean {
    return !this.lines.isEmpty;
  }

  route(routed: RangeRequest): void {
    const { proposer } = this;
    const { command } = routed;
    const body = this.reader.over(command, 1);
    if (proposer.countIn(ALL) === 1 && !this.hasLines) return proposer.forward(routed, ALL.start);
    switch (command[0]) {
      case INBOX_COMMAND.INSERT:
        return this.insert(routed, EVERYBODY, body.position);
      case INBOX_COMMAND.INSERT_CHUNK:
        return this.insert(routed, readChunk(body), body.position);
      case INBOX_COMMAND.DETACH:
      case INBOX_COMMAND.SUBSCRIBE:
      case INBOX_COMMAND.UNSUBSCRIBE:
      case INBOX_COMMAND.ACKED:
      case INBOX_COMMAND.RECEIVED:
      case INBOX_COMMAND.RELEASED:
        return this.routeByAttachment(routed, body);
      case INBOX_COMMAND.WILL_DONE:
        return proposer.forward(routed, this.keyOf(readWillDone(body)));
      case INBOX_COMMAND.PASS:
        return proposer.forward(routed, this.keyOf(readPass(body)));
      case INBOX_COMMAND.DELAYED_DELETE:
        return proposer.forward(routed, this.keys.client(readDelayedDeletion(body).tenant, DELAYED_ADDRESS));
      case INBOX_COMMAND.ADD:
      case INBOX_COMMAND.ADD_DELAYED:
      case INBOX_COMMAND.ADD_QUEUED: {
        const key = this.keyOf(clientOfStep(command));
        return proposer.scatter(routed, ALL, (writer, _, range) =>
          writer.raw(command, 0, contains(range, key) ? command.length : STEP_END),
        );
      }
      case INBOX_COMMAND.PIN:
        return proposer.scatter(routed, this.spanOf(readPin(body).tenant), writer => writer.raw(command));
      default:
        proposer.scatter(routed, ALL, writer => writer.raw(command));
    }
  }

  private keyOf({ tenant, clientId }: Client): Uint8Array {
    return copyOf(this.keys.client(tenant, clientId));
  }

  private spanOf(tenant: string): Boundary {
    return this.sessions.tenantStates.get(tenant)?.span ?? this.keys.ofTenant(tenant);
  }

  private end(routed: RangeRequest, status: Status): void {
    this.proposer.finish(routed, Uint8Array.of(status));
  }

  // -- Connections ---------------------------------------------------------------------------------------------

  private routeByAttachment(routed: RangeRequest, body: ByteReader): void {
    const { proposer } = this;
    const [kind] = routed.command;
    const session = this.context.attachments.get(readAttachment(body));
    if (session === undefined) {
      if (kind !== INBOX_COMMAND.DETACH && kind !== INBOX_COMMAND.ACKED) return this.end(routed, STATUS.GONE);
      // The connection has attached through another store, and nobody retries a DETACH or an ACKED.
      return this.broadcast(routed);
    }
    if (IN_ORDER.has(kind!) && this.sendInOrder(routed, session)) return;
    proposer.forward(routed, this.keys.client(session.tenant, session.clientId));
  }

  /** Sends a command behind its connection's messages. Returns false if forwarding it keeps that order anyway. */
  private sendInOrder(routed: RangeRequest, connection: GatewayConnection): boolean {
    const { tenant, clientId, attachment } = connection;
    const name = nameOf(tenant, clientId);
    const isDetach = routed.command[0] === INBOX_COMMAND.DETACH;
    const isSplit = this.proposer.countIn(this.spanOf(tenant)) > 1;
    const known = this.lines.find(name);
    if (!isSplit && (isDetach ? known === undefined : !known?.hasWaiting)) return false;
    if (isDetach) this.closed.add(connection);
    const key = onlyKey(this.keys.client(tenant, clientId));
    const line = this.lines.open(name);
    line.add(new KeyCommand(routed, attachment, isDetach, () => this.sendTo(routed, key)));
    line.advance();
    return true;
  }

  /** Sends a command unchanged to the range of `key`. Unlike a forwarded one, it is not routed again after a split. */
  private sendTo(routed: RangeRequest, key: Boundary): void {
    const done = ([output]: Outputs) => this.proposer.finish(routed, output);
    this.proposer.scatter(routed, key, writer => writer.raw(routed.command), done);
  }

  /** Sends a command unchanged to all ranges. It succeeds unless all of them answer GONE. */
  private broadcast(routed: RangeRequest): void {
    const done = (outputs: Outputs) =>
      this.end(routed, outputs.every(output => output?.[0] === STATUS.GONE) ? STATUS.GONE : STATUS.OK);
    this.proposer.scatter(routed, ALL, writer => writer.raw(routed.command), done);
  }

  // -- Messages ------------------------------------------------------------------------------------------------

  private stampOf({ tenant, clientId, instance, lastAttachment }: GatewayConnection): Stamp {
    return { tenant, clientId, instance, lastAttachment, nowMs: this.context.nowMs() };
  }

  /**
   * Queues a message at once if one range has all its receivers, and no step or earlier command must precede it. The
   * command omits the spans, so after a split it goes to all ranges of the tenant. Returns false if it must be routed.
   */
  forwardPlain(peer: number, callId: number, insert: InsertReader): boolean {
    const { proposer, lines } = this;
    const { subscribers } = insert.spans;
    if (subscribers.length !== 1 || !insert.isPlain) return false;
    const span = subscribers[0]!;
    if (proposer.countIn(span) !== 1 || proposer.isFullFor(span)) return false;
    if (!lines.isEmpty && lines.find(nameOf(insert.tenant, insert.publisher))?.hasWaiting) return false;
    proposer.forward(new RangeRequest(peer, callId, NO_BYTES), span.start, command =>
      insert.copyPlain(command.u8(INBOX_COMMAND.INSERT)),
    );
    return true;
  }

  private insert(request: RangeRequest, chunk: Chunk, bodyAt: number): void {
    const { proposer, lines } = this;
    const body = this.insertion.over(this.reader.over(request.command, bodyAt));
    const { tenant, source } = body;
    const tenantSpan = this.spanOf(tenant);
    const isInOneRange = proposer.countIn(tenantSpan) === 1;
    if (isInOneRange && lines.isEmpty) return proposer.forward(request, tenantSpan.start);
    if (body.hasSources && (!isInOneRange || this.hasWaitingSource(body)))
      return this.routeBySource(request, bodyAt);
    const session = source === 0 ? undefined : this.context.attachments.get(source);
    if (source !== 0 && (session === undefined || this.closed.has(session)))
      return this.end(request, STATUS.GONE);
    const name = nameOf(tenant, session?.clientId ?? body.publisher);
    const known = lines.find(name);
    const isHeld = known?.holdsBack(request) === true;
    if (isInOneRange && !isHeld) return proposer.forward(request, tenantSpan.start);
    const insert = { request, bodyAt, chunk, tenant, tenantSpan, stamp: session && this.stampOf(session) };
    const { spans, deduplicationId } = body.readRest();
    // The wills that sweepers publish name no publisher, and need no order among themselves.
    const isUnordered = deduplicationId !== 0 && body.publisher === '';
    // A rerouted message that precedes the waiting ones is plain, and passes through another line at once.
    const isAhead = known?.hasWaiting && !isHeld;
    const line = lines.open(isUnordered || isAhead ? `${deduplicationId}` : name);
    new Delivery(this.deliveryContext, line, insert, body, spans).start(body, spans, lines.isFull);
  }

  /** A message may still wait in its publisher's line after the tenant's ranges have merged. */
  private hasWaitingSource(insert: InsertReader): boolean {
    return this.someSource(
      insert,
      ({ tenant, clientId }) => this.lines.find(nameOf(tenant, clientId))?.hasWaiting === true,
    );
  }

  private someSource(insert: InsertReader, test: (source: GatewayConnection) => boolean): boolean {
    return insert.listSources().some(({ source }) => {
      const connection = this.context.attachments.get(source);
      return connection !== undefined && test(connection);
    });
  }

  /** Each persistent publisher of a tenant that spans several ranges needs its own line and its own `Stamp`. */
  private routeBySource({ caller, callId, command, isRerouted }: RangeRequest, bodyAt: number): void {
    const kind = command.subarray(0, bodyAt);
    this.context.splitInserts.split(caller, callId, new ByteReader(command, bodyAt), (partId, body) => {
      const part = new RangeRequest(PART_PEER, partId, Buffer.concat([kind, body]));
      part.isRerouted = isRerouted;
      this.route(part);
    });
  }

  /** Closes the connection of a refused QoS 2 message, whose repeat the messages that are on their way would overtake. */
  onRefused({ bytes, position, end }: ByteReader): void {
    for (const { source, packetId } of new InsertReader()
      .over(new ByteReader(bytes, position, end))
      .listSources()) {
      if (packetId === 0) continue;
      this.hasRefused = true;
      this.close(source);
    }
  }

  /** Returns true if any message of a request is from a connection that has been closed. */
  followsRefusal(insert: InsertReader): boolean {
    return this.hasRefused && this.someSource(insert, source => this.closed.has(source));
  }

  private close(attachment: number): void {
    const session = this.context.attachments.get(attachment);
    if (session !== undefined) this.closed.add(session);
  }

  private refuse(request: RangeRequest, isFull: boolean): void {
    const { caller, callId, command } = request;
    request.mustApply = false;
    request.caller = NO_CALLER;
    this.context.refuse(caller, callId, command[0] as CommandKind, new ByteReader(command, 1), isFull);
    request.end();
  }

  /** Stops reporting results to a thread that is gone. */
  forget(caller: number): void {
    this.lines.forget(caller);
  }

  /** Proposes to delete obsolete publisher entries of the swept ranges. Call it about once a second. */
  sweep(dueWork: DueWork): void {
    const { proposer, context } = this;
    for (const replica of proposer.directory.replicas) {
      const job: DueJob = step =>
        proposer.directory.replicas.includes(replica) &&
        context.sweeps(replica) &&
        sweepPublishers({ ...context, proposer }, replica.state!.coprocessor as InboxCoprocessor, step);
      if (context.sweeps(replica)) dueWork.add('cleanup', replica, job);
    }
  }
}
