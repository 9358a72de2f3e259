import type { ByteWriter } from '../../../common/base/bytes.js';
import { UNSERVED, UNSERVED_CLIENTS } from '../../../common/base/metrics.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import type { ConnectionStamp } from '../../../common/contract/fence.js';
import {
  type AttachReply,
  NOT_ATTACHED,
  type Owned,
  readAttachReply,
  readOwned,
  WILL,
  writeAttach,
  writeDetach,
  writeOwnerRequest,
  writeWill,
} from '../../../common/contract/inbox.js';
import {
  isOwnedBy,
  isVerified,
  LOCAL,
  NOBODY,
  type Owner,
  overriding,
} from '../../../common/contract/owner.js';
import type { IdClaim, Ownership } from '../../../common/contract/session-dict.js';
import { OPTION, type StoredSubscription } from '../../../common/contract/subscription.js';
import { type StoredWill, writeStoredWill } from '../../../common/contract/will.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import { parseFilter } from '../../../common/topic/topic.js';
import { type ConnectPacket, REASON, SESSION_EXPIRY_NEVER, type WillMessage } from '../../codec/codec.js';
import { AMOUNT } from '../../tenants/tenants.js';
import { decideFilters, UNDECIDED, whenDecided } from '../auth/async-acl.js';
import { admitWill, type WillHandshake } from '../auth/will-admission.js';
import type { Connection } from '../connection/connection.js';
import { queuesQos0 } from '../delivery/qos0-paths.js';
import { ReadAcl } from '../delivery/read-acl.js';
import { REPLY_TIMEOUT_MS } from '../dispatch/egress.js';
import { NONE } from '../message/receivers.js';
import { quotaReached } from '../message/tenant.js';
import { callback } from '../peers/caller.js';
import { STORE_LOSS } from '../peers/store-loss.js';
import { stateOfTenant } from '../retained/tenant-state.js';
import type { Filter } from '../routing/local-routes.js';
import { BridgeSession } from '../session/bridge-session.js';
import type { Claimant, ClaimOutcome, Holder } from '../session/client-ids.js';
import { DirectSession } from '../session/direct-session.js';
import { restoreReceived } from '../session/publish-in.js';
import { Session } from '../session/session.js';
import type { ShardSessions } from '../session/sessions.js';
import { Will } from '../session/will.js';
import { attach } from '../subscriptions/attach.js';
import { restrict, suspend } from '../subscriptions/restrict.js';
import { addShardRoute } from '../subscriptions/subscription-change.js';
import type { WorkWaiter } from '../thread/work-limit.js';
import { stampOf } from './connection-stamp.js';
import { clampExpiry } from './disconnect.js';
import { endSession } from './session-end.js';

interface RestoredSubscription extends StoredSubscription {
  readonly parsed: Filter;
}

/** The part of a CONNECT handshake that receives the result of a `SessionOpener`. */
export interface OpeningHandshake extends WillHandshake {
  /** The cluster time at which the CONNECT arrived. */
  readonly connectedMs: number;
  /** Takes the session when its routes are in effect. `pendingPubrels` lists the sequence numbers whose PUBREL must be resent. */
  onSessionReady(session: Session, present: boolean, pendingPubrels: readonly number[]): void;
  /** The user for whom the session is opened. */
  readonly owner: Owner;
  /** Refuses a client whose id belongs to another user. Only operators see that user's name. */
  refuseOtherUser(ownerName: string | undefined): void;
  /** Returns whether it has refused the client. */
  refuseIfShortOfMemory(): boolean;
}

type State = 'checking-will' | 'queued' | 'claiming' | 'contesting' | 'attaching' | 'restoring' | 'abandoned';

/**
 * Opens the session of an authenticated client. The object is garbage after CONNACK.
 *
 * The opener passes through the states below in order, and skips those that it does not need. If the connection ends in
 * any of them, `abandon` moves it to `abandoned`. A refusal closes the connection, so it has the same effect.
 *
 * | state | waits for | `abandon` | when the wait ends after that |
 * | --- | --- | --- | --- |
 * | `checking-will` | the authorizer | has nothing to undo | nothing happens |
 * | `queued` | a slot in the limit of openings | has nothing to undo | the slot stays unused |
 * | `claiming` | the client id, whose older connection must end first | marks the connection as closing | the id is released |
 * | `contesting` | the store or the next tick, because another user holds the id; it may then claim again | has nothing to undo | nothing happens |
 * | `attaching` | the store, which attaches the stored session | marks the connection as closing | the session is detached, and then the id is released |
 * | `restoring` | the rights and routes of the stored subscriptions | ends the session, which releases the id | nothing happens |
 *
 * While a connection is marked as closing, a newer one with its client id waits (session/closing.ts).
 */
export class SessionOpener implements Claimant, WorkWaiter {
  private state: State = 'checking-will';
  private readonly sessions: ShardSessions;
  private readonly handshake: OpeningHandshake;
  private readonly connection: Connection;
  private packet: ConnectPacket;
  private readonly identity: Identity;
  private readonly stamp: ConnectionStamp | null;
  private readonly owner: Owner;
  /** True once the store has named this client's user as the owner, so that no other user's connection keeps the id. */
  private ownsStoredSession = false;
  /** The will with its deduplication id if the inbox stores it, otherwise null. */
  private will: Will | null = null;
  /** The slot in the limit of openings. It is held from the claim until `restoring`, or until the id is released. */
  private ticket = 0;
  /** The tenant's persistent sessions as they were reported when INBOX_ATTACH was sent. */
  private sessionsBefore = 0;
  /** The subscriptions that were restored from the stored session. */
  private readonly stored: RestoredSubscription[] = [];
  /** The restored subscriptions that the authorizer no longer allows. */
  private refused: readonly RestoredSubscription[] = NONE;
  /** The new session, which is null before `restoring`. */
  private session: Session | null = null;

  constructor(
    sessions: ShardSessions,
    handshake: OpeningHandshake,
    packet: ConnectPacket,
    identity: Identity,
  ) {
    this.sessions = sessions;
    this.handshake = handshake;
    this.connection = handshake.connection;
    this.packet = packet;
    this.identity = identity;
    this.owner = handshake.owner;
    const { cluster, dispatcher } = this.sessions;
    const needsStamp = cluster !== null || this.packet.will?.retain === true;
    this.stamp = needsStamp ? stampOf(identity, handshake.connectedMs, dispatcher.deduplicationIds) : null;
  }

  /** True while the client waits for a slot or for another thread, which has time-outs of its own. */
  get isWaiting(): boolean {
    const { state } = this;
    return state === 'queued' || state === 'claiming' || state === 'contesting' || state === 'attaching';
  }

  open(): void {
    const { will } = this.packet;
    if (will === null) this.claimInTurn();
    else
      admitWill(this.sessions, this.handshake, this.identity, will, admitted =>
        this.onWillAdmitted(admitted),
      );
  }

  private onWillAdmitted(will: WillMessage | null): void {
    if (this.state === 'abandoned') return;
    if (will !== this.packet.will) this.packet = { ...this.packet, will };
    this.claimInTurn();
  }

  private claimInTurn(): void {
    const { openings } = this.sessions.io.workLimits;
    if (!openings.isReached || !this.needsStore) return this.claimId();
    this.state = 'queued';
    // A client that has given up must not take over its own next connection.
    this.connection.watchForClose();
    openings.wait(this.identity.tenant, this);
  }

  onSlot(): void {
    if (this.state === 'queued' && !this.handshake.refuseIfShortOfMemory()) this.claimId();
  }

  private get needsStore(): boolean {
    return this.expirySeconds > 0 || this.sessions.stored?.mayHave(this.identity.clientId) !== false;
  }

  private claimId(): void {
    const { sessions } = this;
    this.state = 'claiming';
    this.ticket = sessions.io.workLimits.openings.begin();
    const ownership: IdClaim = this.ownership;
    ownership.owner = this.ownsStoredSession ? overriding(this.owner) : this.owner;
    if (queuesQos0(this.handshake) && !this.packet.cleanStart && this.expirySeconds > 0)
      ownership.queuesQos0 = true;
    sessions.clientIds.claim(ownership, this);
  }

  onClaimed(outcome: ClaimOutcome): void {
    if (outcome === false) this.onSuperseded();
    else if (outcome !== true) this.onHeld(outcome);
    else if (this.state === 'abandoned') this.releaseClaim();
    else this.attachInbox();
  }

  /**
   * Handles a claim that has met another user's. That user may be about to be refused by the store, or may have been
   * admitted while the store had no quorum, so the owner of a stored session goes first.
   */
  private onHeld(holder: Holder): void {
    const { sessions, identity } = this;
    sessions.io.workLimits.openings.end(this.ticket);
    if (this.state === 'abandoned') return sessions.releaseClientId(this.ownership);
    sessions.clientIds.release(this.ownership);
    this.state = 'contesting';
    if (this.owner === NOBODY || sessions.stored?.mayHave(identity.clientId) === false)
      return this.contest(holder, false);
    const call = callback(
      (status, body) => this.contest(holder, status === STATUS.OK && isOwnedBy(body.text(), this.owner)),
      () => this.contest(holder, false),
    );
    writeOwnerRequest(sessions.router.caller.begin(OP.INBOX_OWNER, call), identity.tenant, identity.clientId);
    sessions.router.caller.send(this.store);
  }

  private contest(holder: Holder, ownsStoredSession: boolean): void {
    const { sessions, handshake } = this;
    if (this.state !== 'contesting') return;
    this.ownsStoredSession = ownsStoredSession;
    if (ownsStoredSession) this.claimInTurn();
    else if (holder.isOpen) this.refuseOtherUser(holder.owner);
    else if (sessions.turns.clusterMs() - handshake.connectedMs >= TIMINGS.refuseAfterMs)
      handshake.refuse(
        REASON.serverUnavailable,
        'another user is opening or ending a session with this client id',
      );
    else
      sessions.turns.atNextTick(() => {
        if (this.state === 'contesting') this.claimInTurn();
      });
  }

  private refuseOtherUser(owner: Owner): void {
    this.handshake.refuseOtherUser(this.sessions.owners.storedNameOf(owner, this.identity));
  }

  private get store(): number {
    const { router } = this.sessions;
    return router.stores.forClient(router.tenant(this.identity.tenant), this.identity.clientId);
  }

  onClaimLost(): void {
    this.refuseAndRelease(REASON.serverUnavailable, 'the session directory is unavailable');
  }

  /** Refuses the client, unless it has already left, and releases its client id. No request may be pending. */
  private refuseAndRelease(reasonCode: number, reason: string): void {
    this.handshake.refuse(reasonCode, reason);
    this.releaseClaim();
  }

  /** The inbox stores the will of a persistent session. Any other will goes with the claim, to be backed up on another node. */
  writeWill(writer: ByteWriter): void {
    const { will } = this.packet;
    if (will === null || this.expirySeconds > 0) return;
    writeStoredWill(writer, this.storedFormOf(new Will(will)));
  }

  private storedFormOf(will: Will): StoredWill {
    const origin = this.sessions.willRights.originOf(this.connection, this.identity, this.packet.will!);
    return { ...will.toStored(), origin, stamp: this.stamp };
  }

  /** Handles a claim or an attachment that failed because the client has a newer connection. */
  private onSuperseded(): void {
    if (this.state !== 'abandoned') this.connection.takenOver();
    this.releaseClaim();
  }

  private get ownership(): Ownership {
    const { tenant, clientId } = this.identity;
    return {
      tenant,
      clientId,
      connection: this.connection.id,
      connectedMs: this.sessions.cluster === null ? 0 : this.stamp!.connectedMs,
    };
  }

  /** Returns the session expiry that the client requested, capped at the configured maximum. */
  private get expirySeconds(): number {
    const { policy } = this.connection;
    if (!policy.rules.expires) return SESSION_EXPIRY_NEVER;
    return clampExpiry(this.packet.sessionExpirySeconds, policy.limits.sessionExpirySecondsMax);
  }

  private attachInbox(): void {
    const { connection, identity, sessions } = this;
    this.state = 'attaching';
    // The claim has ended any older connection of the client, which therefore does not count against the quota.
    if (!sessions.tenants.admit(connection, sessions.tenants.accountOf(identity.tenant)))
      return this.refuseAndRelease(REASON.quotaExceeded, quotaReached('connections'));
    if (this.needsStore) this.requestAttach(this.owner);
    else this.onAttached(this.store, NOT_ATTACHED);
  }

  private requestAttach(owner: Owner, endsAbandoned = false): void {
    const { connection, identity, sessions, store } = this;
    const { will, cleanStart } = this.packet;
    const expiry = this.expirySeconds;
    const call = callback(
      (status, body) => {
        if (status === STATUS.OK) this.onAttached(store, readAttachReply(body));
        else if (status === STATUS.GONE) this.onSuperseded();
        else if (status === STATUS.OWNED) this.onOwned(readOwned(body));
        else this.onRefused(status);
      },
      reason => this.onStoreLost(reason),
    );
    // The inbox needs the will only if the session may outlive this thread.
    const hasWill = will !== null && expiry > 0;
    if (hasWill) this.will = new Will(will, sessions.dispatcher.deduplicationIds.next());
    this.sessionsBefore = this.connection.account?.ofOthers(AMOUNT.PERSISTENT_SESSIONS) ?? 0;
    const nowMs = sessions.cluster === null ? sessions.turns.clusterMs() : this.stamp!.connectedMs;
    const ofListener = connection.policy.listener?.own.limits;
    const writer = sessions.router.caller.begin(OP.INBOX_ATTACH, call);
    writeAttach(writer, {
      tenant: identity.tenant,
      clientId: identity.clientId,
      cleanStart,
      // The store does not know the limit of a listener, and would keep the session for as long as the node allows.
      followsLimit: connection.version < 5 && expiry > 0 && ofListener?.sessionExpirySecondsMax === undefined,
      expirySeconds: expiry,
      nowMs,
      hasWill,
      owner: sessions.owners.withListOf(owner, identity),
      endsAbandoned,
    });
    if (hasWill) writeWill(writer, will.delaySeconds, this.storedFormOf(this.will!));
    sessions.router.caller.send(store);
  }

  /** Handles an INBOX_ATTACH that has met the stored session of another user. That of a deleted user is resumed at any age. */
  private onOwned({ owner, isAbandoned }: Owned): void {
    const { sessions } = this;
    if (this.state === 'attaching') {
      // The client of a local listener may have got a login.
      const isFree =
        owner === LOCAL ? this.connection.access.isLocal : sessions.owners.isDeleted(owner, this.identity);
      if (isFree) return this.requestAttach(overriding(this.owner));
      if (isAbandoned && isVerified(this.owner)) return this.requestAttach(this.owner, true);
    }
    this.refuseOtherUser(owner);
    sessions.io.workLimits.openings.end(this.ticket);
    sessions.releaseClientId({ ...this.ownership, isRefused: true });
  }

  private onRefused(status: Status): void {
    const reason = 'the session cannot be stored now';
    const { sessions } = this;
    sessions.io.counters.values[UNSERVED_CLIENTS + UNSERVED.REFUSED]! += 1;
    if (status === STATUS.NO_QUORUM)
      stateOfTenant(sessions.router.tenant(this.identity.tenant)).noQuorumMs = sessions.turns.monotonicMs();
    this.onStoreLost(status === STATUS.NO_QUORUM ? `${reason}: ${STORE_LOSS.NO_QUORUM}` : reason);
  }

  /** Refuses the client after INBOX_ATTACH has failed or its outcome has become unknown. */
  private onStoreLost(reason: string): void {
    this.refuseAndRelease(REASON.serverUnavailable, reason);
  }

  private onAttached(store: number, attached: AttachReply): void {
    const { connection, packet, identity } = this;
    const { sessions } = this;
    const { attachment, sessionPresent: present, subscriptions, pendingPubrels } = attached;
    for (const stored of subscriptions) {
      const filter = parseFilter(stored.filter, sessions.io.topicLimits);
      if (filter.kind !== 'invalid') this.stored.push({ ...stored, parsed: filter });
    }

    const tenant = sessions.router.tenant(identity.tenant);
    const { bridge } = connection.socket;
    const Kind =
      bridge === undefined ? Session : bridge.receiver === undefined ? BridgeSession : DirectSession;
    const inbox = attachment === 0 ? null : { store, reply: attached };
    const session = new Kind(sessions, connection, tenant, identity, packet.receiveMax, inbox);
    session.expirySeconds = this.expirySeconds;
    session.will = this.will ?? (packet.will && new Will(packet.will));
    session.stamp = this.stamp;
    if (session.will?.retain) sessions.statuses.onRetainedWill(session.tenant, session.will.topic);
    session.authMethod = packet.authenticationMethod;
    session.isRemoteBridge = packet.isRemoteBridge;
    session.hasAssignedId = packet.clientId === '';
    restoreReceived(session, attached);
    // The rules, the user or the listener may have changed since the messages were queued.
    const { permitsAll } = connection.access;
    if (present && !permitsAll) session.readAcl = new ReadAcl(session, attached.nextSeq);
    session.mayHaveOrphans = (present && permitsAll) || this.stored.length < subscriptions.length;
    // Only the store knows whether the session is new, so one above the quota is created and ended again.
    const needsCapacity = attachment !== 0 && !present && connection.policy.rules.hasQuotas;
    if (needsCapacity && this.state === 'attaching' && !this.admitNewSession()) {
      this.handshake.refuse(REASON.quotaExceeded, quotaReached('persistentSessions'));
      return this.undoAttach(store, attachment, false, 0);
    }
    if (this.state === 'abandoned') return this.undoAttach(store, attachment, present, this.expirySeconds);
    if (attached.hasQueueLimits || connection.policy.queueLimits !== undefined) session.queue.storeLimits();
    this.restore(session, present, pendingPubrels);
  }

  /** Checks the rights of the stored subscriptions and adds their routes, before the handshake gets the session. */
  private restore(session: Session, present: boolean, pendingPubrels: readonly number[]): void {
    const { sessions, handshake, connection, identity } = this;
    sessions.io.workLimits.openings.end(this.ticket);
    this.state = 'restoring';
    this.session = session;
    // The store may report the loss of the session while the CONNACK still waits for rights and routes.
    if (session.storedQueue !== null) sessions.inboxQueues.add(session.storedQueue);
    if (this.stored.length === 0) return handshake.onSessionReady(session, present, pendingPubrels);
    const requests = this.stored.map(({ filter, options }) => ({ filter, qos: options & OPTION.QOS }));
    whenDecided(sessions.turns, decideFilters(connection, identity, requests, 'existing'), decided => {
      if (this.state === 'abandoned') return;
      // A stored subscription must not be dropped because a server is down.
      const open = requests[decided.lastIndexOf(null)];
      if (open !== undefined) {
        const detail = connection.access.authorizer.explain?.(
          identity,
          open.filter,
          'subscribe',
          open.qos,
          false,
        );
        return handshake.refuse(REASON.serverUnavailable, UNDECIDED, undefined, detail);
      }
      this.refused = this.stored.filter((_, i) => decided[i] === false);
      this.addStored(session, present, pendingPubrels);
    });
  }

  /** A report that has risen since INBOX_ATTACH was sent may already count the new session. */
  private admitNewSession(): boolean {
    const account = this.connection.account!;
    const reported = account.ofOthers(AMOUNT.PERSISTENT_SESSIONS);
    const others = reported > this.sessionsBefore ? reported - 1 : reported;
    return account.admitStored(AMOUNT.PERSISTENT_SESSIONS, others);
  }

  private addStored(session: Session, present: boolean, pendingPubrels: readonly number[]): void {
    const change = session.router.routes.change(session.tenant, () => {
      if (this.state === 'restoring') this.handshake.onSessionReady(session, present, pendingPubrels);
    });
    for (const { parsed, options } of this.stored) addShardRoute(change, session, parsed, true, options);
    change.commit();
  }

  /**
   * Indexes the restored subscriptions. This waits for CONNACK, so that nothing is delivered before it [MQTT-3.2.0-1].
   */
  attachStored(session: Session): void {
    for (const stored of this.stored) {
      const { filter, parsed, options, subscriptionId } = stored;
      const subscription = attach(session, filter, parsed, options, subscriptionId);
      if (this.refused.includes(stored)) suspend(session, subscription);
      else if (session.readAcl !== null) restrict(session, subscription, true);
    }
  }

  /**
   * Detaches again, because the client was refused or left while INBOX_ATTACH was in progress. If a session was present,
   * attaching has discarded its earlier will, so the new will takes its place.
   */
  private undoAttach(store: number, attachment: number, wasPresent: boolean, expiry: number): void {
    if (attachment === 0) return this.releaseClaim();
    const { sessions } = this;
    const keep = this.hasWaited ? WILL.DEFER : WILL.KEEP;
    const releaseClaim = () => this.releaseClaim();
    const call = callback(releaseClaim, releaseClaim);
    const writer = sessions.router.caller.begin(OP.INBOX_DETACH, call);
    writeDetach(writer, {
      attachment,
      expirySeconds: expiry,
      nowMs: sessions.turns.clusterMs(),
      will: wasPresent ? keep : WILL.DISCARD,
      sentSeq: 0,
    });
    sessions.router.caller.send(store);
  }

  /** True if the broker has kept the CONNECT waiting, so that a client which has given up is probably alive. */
  private get hasWaited(): boolean {
    return this.sessions.turns.clusterMs() - this.handshake.connectedMs >= REPLY_TIMEOUT_MS;
  }

  /**
   * Releases the client id of a connection that got no session. Its claim has cancelled any will that a lost node had
   * left, so a retained will waits in that one's place. Otherwise a device that dies now would stay "online".
   */
  private releaseClaim(): void {
    const { will, clientId } = this.packet;
    const hasStatus = will?.retain === true && clientId !== '';
    this.sessions.io.workLimits.openings.end(this.ticket);
    this.sessions.releaseClientId({ ...this.ownership, defersWill: hasStatus && this.hasWaited });
  }

  /** Undoes the steps taken, because the connection has ended. The comment of the class has a table of the cases. */
  abandon(): void {
    const { state } = this;
    this.state = 'abandoned';
    if (state === 'claiming' || state === 'attaching') this.sessions.closing.begin(this.connection.id);
    else if (state === 'restoring') {
      this.attachStored(this.session!);
      // Only a session that was present waits for its routes. Its new will takes the place of the earlier one.
      endSession(this.session!, this.stored.length > 0 ? 'defer-will' : 'drop-will');
    }
  }
}
