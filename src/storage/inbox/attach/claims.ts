import { BoundedWait } from '../../../common/base/bounded-wait.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { STATUS } from '../../../common/contract/contract.js';
import { isNewer, SKEW_MS } from '../../../common/contract/fence.js';
import {
  type AttachRequest,
  NOT_ATTACHED,
  readAttach,
  readOwnerRequest,
  WILL,
  writeAttach,
  writeAttached,
} from '../../../common/contract/inbox.js';
import { NOBODY } from '../../../common/contract/owner.js';
import type { StoredSubscription } from '../../../common/contract/subscription.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { onlyKey } from '../../kv/kv.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { RangeReads, ReadRequest, ReadResponse, ServedRead } from '../../kv/propose/range-reads.js';
import type { RangeFilters } from '../announce/range-filters.js';
import { type Client, InboxKeys, nameOf } from '../format/keys.js';
import { READ } from '../format/read-kinds.js';
import {
  ATTACH,
  readAttachDone,
  readClaim,
  readSuperseded,
  SEEN_ALL,
  writeClaim,
} from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Attachments, GatewayConnection } from '../push/attachments.js';
import type { Sessions } from '../state/sessions.js';
import type { AttachmentNumbers } from './attachment-numbers.js';
import { ClientLookups } from './client-lookups.js';
import { MissedCleanStarts } from './missed-clean-starts.js';

export interface ClaimsContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly numbers: AttachmentNumbers;
  readonly reads: RangeReads;
  readonly attachments: Attachments;
  readonly rangeFilters: RangeFilters;
  readonly engine: KvReader;
  store(): number;
  sessions(): Sessions;
  nowMs(): number;
  monotonicMs(): number;
  reply(peer: number, callId: number, body: Uint8Array): void;
  /** Detaches a session whose connection is gone. `will` is one of WILL. */
  detachOrphan(connection: GatewayConnection, will: number): void;
}

/**
 * Unless it is known to be the newer one, a superseded ATTACH older than this is not retried. Its client may have given
 * up, and a retry would end the newer session.
 */
const SUPERSEDED_RETRY_MS = 1000;
/** A replica holds a READ.WILL_PUBLISHED until the gateway has repeated it. */
const PARKED_MS = 2000;

/**
 * Handles INBOX_ATTACH and INBOX_OWNER. A connection that asks for no session costs no command unless its client has something stored,
 * which `ClientLookups` finds out.
 */
export class Claims {
  /** True while the sessions of an older release are migrated. A client that came before its session would replace it. */
  refusesSessions = false;
  private readonly context: ClaimsContext;
  private readonly lookups: ClientLookups;
  private readonly missed: MissedCleanStarts;
  private lastClaim = 0;
  /** The number of times that each thread has died. */
  private readonly deaths = new Map<number, number>();
  private readonly parked = new BoundedWait<{ name: string; read: ServedRead; dueMs: number }>(
    () => undefined,
  );
  private readonly keys = new InboxKeys();
  private readonly command = new ByteWriter(256);

  constructor(context: ClaimsContext) {
    this.context = context;
    this.lookups = new ClientLookups(context);
    this.missed = new MissedCleanStarts(this.lookups, (request, newest) =>
      this.endEarlierSession(request, newest),
    );
    context.reads.serve(READ.WILL_PUBLISHED, read => {
      const { tenant, clientId } = readAttach(new ByteReader(read.body));
      this.parked.push({ name: nameOf(tenant, clientId), read, dueMs: context.monotonicMs() + PARKED_MS });
    });
    context.reads.serve(READ.OWNER, ({ body, respond }) => {
      const { tenant, clientId } = readOwnerRequest(new ByteReader(body));
      const owner = context.sessions().load(tenant, clientId, context.engine)?.owner ?? NOBODY;
      respond(new ByteWriter(32).u8(STATUS.OK).text(owner).view());
    });
  }

  /** `body` need only be valid during the call. */
  attach(peer: number, callId: number, body: ByteReader): void {
    const bytes = body.bytes.subarray(body.position, body.end);
    const request = readAttach(body);
    const wantsSession = request.expirySeconds > 0 || request.hasWill;
    if (wantsSession && this.refusesSessions) return this.context.reply(peer, callId, NO_QUORUM);
    if (wantsSession) return this.claim(peer, callId, request, bytes);
    const kept = Buffer.from(bytes);
    const deaths = this.deaths.get(peer);
    this.lookups.request(request, (newest, hasResponse) => {
      if (this.deaths.get(peer) !== deaths) return;
      if (!hasResponse && request.cleanStart && this.knowsRanges) this.missed.add(request);
      if (newest === undefined) return this.context.reply(peer, callId, NOT_ATTACHED_REPLY);
      this.context.attachments.heard(request, newest);
      this.claim(peer, callId, request, kept);
    });
  }

  private get knowsRanges(): boolean {
    return this.context.proposer.directory.version > 0;
  }

  /** Handles INBOX_OWNER. */
  findOwner(peer: number, callId: number, body: ByteReader): void {
    if (!this.knowsRanges) return this.context.reply(peer, callId, NO_QUORUM);
    const kept = Buffer.from(body.bytes.subarray(body.position, body.end));
    const read = { kind: READ.OWNER, body: kept, timeoutMs: TIMINGS.claimWaitMs };
    this.request(peer, readOwnerRequest(body), read, response =>
      this.context.reply(peer, callId, response?.body ?? NO_QUORUM),
    );
  }

  /**
   * Applies a missed Clean Start. It is dated back, so that it ends only a session that is certainly older. It keeps its
   * owner, so it ends no session of another user.
   */
  private endEarlierSession(request: AttachRequest, newest: number): void {
    const body = new ByteWriter(64);
    writeAttach(body, { ...request, nowMs: request.nowMs - 2 * SKEW_MS });
    this.claim(NO_CALLER, 0, request, body.view(), newest);
  }

  /** Asks the client's range, and calls `done` unless the thread `peer` has died by then. */
  private request(
    peer: number,
    { tenant, clientId }: Client,
    request: Omit<ReadRequest, 'span'>,
    done: (response: ReadResponse | undefined) => void,
  ): void {
    const deaths = this.deaths.get(peer);
    this.context.reads.request(
      { ...request, span: onlyKey(this.keys.client(tenant, clientId)) },
      response => {
        if (this.deaths.get(peer) === deaths) done(response);
      },
    );
  }

  private claim(
    peer: number,
    callId: number,
    client: Client,
    body: Uint8Array,
    newest = this.context.attachments.newestFor(client),
  ): void {
    const { proposer, numbers, store } = this.context;
    this.lastClaim = (this.lastClaim + 1) >>> 0;
    const id = { store: store(), storeIncarnation: proposer.incarnation, claim: this.lastClaim };
    const command = writeClaim(this.command.reset(), id, newest).raw(body);
    numbers.route(new RangeRequest(peer, callId, command.copy()));
  }

  /** Handles the result of an ATTACH. `command` is positioned behind its kind. */
  applied(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    const { context } = this;
    const { id, seen } = readClaim(command);
    const body = command.bytes.subarray(command.position, command.end);
    if (output === undefined) {
      // A range returns the output again for the same claim.
      const again = writeClaim(this.command.reset(), id, seen).raw(body);
      return context.numbers.route(new RangeRequest(peer, callId, again.copy()));
    }

    const request = readAttach(command);
    const outcome = output.u8();
    if (outcome === ATTACH.DONE) return this.attached(peer, callId, request, output);
    if (peer === NO_CALLER) return;
    if (outcome === ATTACH.SUPERSEDED) return this.superseded(peer, callId, request, body, output);
    const kept = Buffer.from(body);
    this.request(peer, request, { kind: READ.WILL_PUBLISHED, body: kept }, response =>
      response === undefined
        ? context.reply(peer, callId, UNAVAILABLE)
        : this.claim(peer, callId, request, kept),
    );
  }

  /** Repeats or refuses an ATTACH that has met another connection's, by the rule of contract/fence.ts. */
  private superseded(
    peer: number,
    callId: number,
    request: AttachRequest,
    body: Uint8Array,
    output: ByteReader,
  ): void {
    const { context } = this;
    const { newest, connectedMs: otherMs = request.nowMs } = readSuperseded(output);
    context.attachments.heard(request, newest);
    const isLate = context.nowMs() - request.nowMs > SUPERSEDED_RETRY_MS;
    // A time in the future shows that the cluster's time has gone back, which must not lock the client out.
    if (isNewer(otherMs, context.nowMs()) && !isLate) this.claim(peer, callId, request, body, SEEN_ALL);
    else if (isNewer(otherMs, request.nowMs)) context.reply(peer, callId, GONE);
    else if (isLate && !isNewer(request.nowMs, otherMs)) context.reply(peer, callId, UNAVAILABLE);
    else this.claim(peer, callId, request, body);
  }

  private attached(
    peer: number,
    callId: number,
    { tenant, clientId, expirySeconds }: Client & { expirySeconds: number },
    output: ByteReader,
  ): void {
    const { context } = this;
    const { attached, instance, lastAttachment, reply } = readAttachDone(output);
    const { attachment, sessionPresent, subscriptions } = attached;
    if (attachment === 0) {
      if (peer !== NO_CALLER) context.reply(peer, callId, reply);
      return;
    }
    const connection = { tenant, clientId, attachment, expirySeconds, instance, lastAttachment };
    const mustWait = subscriptions.length > 0;
    if (peer !== NO_CALLER && !mustWait) context.reply(peer, callId, reply);
    context.attachments.add(peer, connection);
    // The client was refused after a time-out, or has lost its thread, and will try again. This ATTACH discarded any will
    // of an existing session, so the new will waits in its place.
    if (peer === NO_CALLER) context.detachOrphan(connection, sessionPresent ? WILL.DEFER : WILL.DISCARD);
    else if (mustWait) this.resume(peer, callId, connection, subscriptions, reply);
  }

  /** Replies once a session's subscriptions are in effect. The client relies on them, even if it missed a SUBACK. */
  private resume(
    peer: number,
    callId: number,
    connection: GatewayConnection,
    subscriptions: readonly StoredSubscription[],
    reply: Uint8Array,
  ): void {
    const { context } = this;
    context.rangeFilters.barriers.whenInEffect(peer, connection, subscriptions, isInEffect => {
      const isOwner = context.attachments.get(connection.attachment) !== undefined;
      context.reply(peer, callId, isOwner && isInEffect ? reply : UNAVAILABLE);
      if (isOwner && !isInEffect) context.detachOrphan(connection, WILL.DEFER);
    });
  }

  peerLost(peer: number): void {
    this.deaths.set(peer, (this.deaths.get(peer) ?? 0) + 1);
  }

  /** Sends the lookups, and answers the gateways whose clients have waited for their wills. Call it after each turn. */
  turned({ firedWills }: Sessions): void {
    this.missed.turned();
    this.lookups.flush();
    if (this.parked.length === 0) return;
    for (const { read } of this.parked.take(({ name }) => !firedWills.has(name))) read.respond();
    this.parked.refuseOverdue(this.context.monotonicMs());
  }
}

const GONE = Uint8Array.of(STATUS.GONE);
const NO_QUORUM = Uint8Array.of(STATUS.NO_QUORUM);
const UNAVAILABLE = Uint8Array.of(STATUS.UNAVAILABLE);
const NOT_ATTACHED_REPLY = (() => {
  const writer = new ByteWriter(64).u8(STATUS.OK);
  writeAttached(writer, NOT_ATTACHED);
  return writer.copy();
})();
