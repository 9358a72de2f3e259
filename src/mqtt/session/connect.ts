import {
  AUTH_RESULT,
  AUTH_RESULTS,
  CONNECT_REFUSAL,
  CONNECT_REFUSALS,
  CONNECTS,
  TRANSPORT_INDEX,
} from '../../base/metrics.js';
import { isValidMqttUtf8 } from '../../base/utf8.js';
import { OP, STATUS } from '../../contract/contract.js';
import {
  type Attached,
  NOT_ATTACHED,
  readAttached,
  WILL,
  writeAttach,
  writeDetach,
  writeWill,
} from '../../contract/inbox.js';
import { writeMessage } from '../../contract/message.js';
import { type Ownership, writeOwnership } from '../../contract/session-dict.js';
import type { Subscription as StoredSubscription } from '../../contract/subscription.js';
import {
  type AuthDecision,
  type AuthRequest,
  EXCHANGE_STEPS_MAX,
  type Identity,
} from '../../plugin/plugin.js';
import { checkTopicName, isReserved, parseFilter } from '../../topic/topic.js';
import { decide, decideFilters, whenDecided } from '../auth/async-acl.js';
import { narrow } from '../auth/recheck.js';
import { type Connack, encodeConnack, encodeUnsupportedVersion } from '../codec/encoder.js';
import {
  type AuthPacket,
  CONNACK,
  type ConnectPacket,
  pointsElsewhere,
  REASON,
  type UnsupportedVersionPacket,
  type WillMessage,
} from '../codec/packet.js';
import type { ClientName } from '../connection/client-log.js';
import type { Connection } from '../connection/connection.js';
import { callback } from '../peers/caller.js';
import { type Filter, wantsOf } from '../routing/local-routes.js';
import { clampExpiry } from './disconnect.js';
import { InboxConsumer } from './inbox-consumer.js';
import { refusalKind } from './refusal-kind.js';
import { Session } from './session.js';
import { addShardRoute, attach, drop } from './subscribe.js';
import { keptWill, type Will } from './will.js';

type Accepted = Extract<AuthDecision, { kind: 'accept' }>;

interface Stored extends StoredSubscription {
  readonly parsed: Filter;
}

/**
 * From CONNECT to CONNACK: checks, authentication, the claim on the client id (which ends an older connection with
 * it, on whatever shard), the stored session, its routes. Each step calls the next; after `abandon` none does.
 */
export class Connect {
  private readonly connection: Connection;
  private packet: ConnectPacket | null = null;
  /** If it is stored. */
  private will: Will | null = null;
  private clientId = '';
  private accepted: Accepted | null = null;
  private exchange: object | null = null;
  private steps = 0;
  private over = false;
  /** The client id is ours, or will be. */
  private claimed = false;
  /** A step has asked another thread, and its answer has not come. */
  private waits = false;
  /** Subscriptions that the session has from earlier. */
  private readonly stored: Stored[] = [];
  /** Those of them that the authorizer decides against now. */
  private refused: readonly Stored[] = [];
  /** Made, but not yet told to the client. */
  private session: Session | null = null;

  constructor(connection: Connection) {
    this.connection = connection;
  }

  /** As far as it is known. */
  get client(): ClientName {
    const clientId = this.clientId || this.packet?.clientId;
    return { clientId, user: this.accepted?.user ?? this.packet?.userName ?? undefined };
  }

  begin(packet: ConnectPacket | UnsupportedVersionPacket): void {
    const { connection } = this;
    const { shard } = connection;
    if (packet.kind === 'unsupported-version') {
      connection.sendPacket(CONNACK, encodeUnsupportedVersion(packet.protocolLevel));
      shard.counters.values[CONNECT_REFUSALS + CONNECT_REFUSAL.PROTOCOL]! += 1;
      const fields = { reasonCode: REASON.unsupportedProtocolVersion, level: packet.protocolLevel };
      shard.clientLog.turnedAway(connection, fields, 'a client is refused: its protocol is not served');
      return connection.close();
    }
    this.packet = packet;
    connection.version = packet.version;
    connection.packetBytesMax = packet.packetBytesMax;
    connection.wantsProblems = packet.requestProblemInformation;
    // 3.2.2.2 has a code for a limit that the server was given, and MQTT 3 one for a server that is unavailable.
    if (!connection.remote.admitted)
      return this.refuse(REASON.quotaExceeded, 'the broker has as many connections as it may have');
    if (shard.elsewhere > 0) return this.refuse(shard.elsewhere, 'this node takes no new clients now');
    if (!shard.takeConnect())
      return this.refuse(REASON.connectionRateExceeded, 'too many clients connect at once');
    const refusal = this.check(packet);
    if (refusal !== null) return this.refuse(refusal[0], refusal[1]);
    this.clientId = packet.clientId === '' ? shard.assignClientId() : packet.clientId;
    this.decide(() => shard.authenticator.authenticate(this.authRequest(packet)));
  }

  /** What the packet asks that may not be; null when nothing. */
  private check(packet: ConnectPacket): readonly [number, string] | null {
    const { limits, features, topicLimits } = this.connection.shard;
    const served =
      packet.version === 5 ? features.mqtt5 : packet.version === 4 ? features.mqtt311 : features.mqtt31;
    if (!served) return [REASON.unsupportedProtocolVersion, 'this version of MQTT is switched off here'];
    if (packet.clientId === '' && packet.version !== 5 && (packet.version === 3 || !packet.cleanStart))
      return [
        REASON.clientIdentifierNotValid,
        'an empty client identifier needs a clean session [MQTT-3.1.3-8]',
      ];
    if (Buffer.byteLength(packet.clientId) > limits.clientIdBytesMax)
      return [REASON.clientIdentifierNotValid, 'the client identifier is too long'];
    const { will } = packet;
    if (will === null) return null;
    const topic = checkTopicName(will.topic, topicLimits);
    if (topic.kind === 'invalid') return [REASON.topicNameInvalid, 'the will topic is not valid'];
    if (will.qos > limits.qosMax)
      return [REASON.qosNotSupported, 'the QoS of the will is not served [MQTT-3.2.2-12]'];
    if (will.retain && !features.retain)
      return [REASON.retainNotSupported, 'retained messages are not served [MQTT-3.2.2-13]'];
    if (will.payload.length > limits.willBytesMax) return [REASON.quotaExceeded, 'the will is too large'];
    if (will.payloadFormat === 1 && !isText(will.payload))
      return [REASON.payloadFormatInvalid, 'the will is not the UTF-8 that it is said to be'];
    return null;
  }

  // -- authentication ----------------------------------------------------------------------------------------

  private authRequest(packet: ConnectPacket): AuthRequest {
    const { remote } = this.connection;
    return {
      clientId: packet.clientId,
      userName: packet.userName ?? undefined,
      password: packet.password ?? undefined,
      protocolVersion: packet.version,
      transport: remote.transport,
      remoteAddress: remote.remoteAddress,
      remotePort: remote.remotePort,
      certificate: remote.certificate,
      userProperties: packet.userProperties,
      authMethod: packet.authenticationMethod ?? undefined,
      authData: packet.authenticationData ?? undefined,
      established: undefined,
    };
  }

  private decide(ask: () => AuthDecision | Promise<AuthDecision>): void {
    const { shard } = this.connection;
    try {
      const decision = ask();
      if (!(decision instanceof Promise)) return this.onDecision(decision);
      decision.then(
        answer => {
          this.onDecision(answer);
          shard.endTurn();
        },
        error => {
          this.onPluginFailure(error);
          shard.endTurn();
        },
      );
    } catch (error) {
      this.onPluginFailure(error);
    }
  }

  private onPluginFailure(error: unknown): void {
    const { shard } = this.connection;
    shard.counters.values[AUTH_RESULTS + AUTH_RESULT.FAILED]! += 1;
    shard.log.error({ err: error }, 'the authenticator failed');
    this.refuse(REASON.implementationSpecificError, 'authentication is not possible now');
  }

  private onDecision(decision: AuthDecision): void {
    if (this.over) return;
    const { connection, packet } = this;
    const { counters } = connection.shard;
    if (decision.kind === 'refuse') {
      const result = decision.reasonCode === REASON.serverBusy ? AUTH_RESULT.BUSY : AUTH_RESULT.REFUSED;
      counters.values[AUTH_RESULTS + result]! += 1;
      return this.refuse(decision.reasonCode, decision.reason);
    }
    if (decision.kind === 'continue') {
      if (++this.steps > EXCHANGE_STEPS_MAX)
        return this.refuse(REASON.notAuthorized, 'authentication takes too many steps');
      this.exchange = decision.exchange;
      const authenticationMethod = packet!.authenticationMethod!;
      const authenticationData = Buffer.from(decision.data);
      const reasonCode = REASON.continueAuthentication;
      connection.sendAuth({ reasonCode, authenticationMethod, authenticationData });
      return connection.releaseConnecting();
    }
    counters.values[AUTH_RESULTS + AUTH_RESULT.ACCEPTED]! += 1;
    this.accepted = decision;
    this.claim(decision);
  }

  onAuth(packet: AuthPacket): void {
    const { connection } = this;
    const { shard } = connection;
    const method = this.packet!.authenticationMethod;
    const { exchange } = this;
    if (
      exchange === null ||
      packet.reasonCode !== REASON.continueAuthentication ||
      packet.authenticationMethod !== method
    )
      return this.refuse(
        REASON.protocolError,
        'AUTH does not continue an exchange [MQTT-4.12.0-3], [MQTT-4.12.0-5]',
      );
    this.exchange = null;
    connection.holdConnecting();
    this.decide(() => shard.authenticator.continue(exchange, packet.authenticationData ?? undefined));
  }

  // -- the session -------------------------------------------------------------------------------------------

  private claim(accepted: Accepted): void {
    const { connection, packet } = this;
    const { shard } = connection;
    const identity = this.identity(accepted);
    whenDecided(shard, this.mayLeave(identity, packet!.will), isAllowed => {
      if (isAllowed) this.claimId(identity);
      else this.refuse(REASON.notAuthorized, 'the will may not be published there');
    });
  }

  private claimId(identity: Identity): void {
    const { shard } = this.connection;
    if (this.over) return;
    this.claimed = this.waits = true;
    const call = callback(
      status => (status === STATUS.OK ? this.attachInbox(identity) : this.onSuperseded()),
      () => {
        this.waits = false;
        this.refuse(REASON.serverUnavailable, 'the session directory is gone');
      },
    );
    const writer = shard.caller.begin(OP.DICT_CLAIM, call);
    writeOwnership(writer, this.ownership);
    const { will } = this.packet!;
    // The inbox knows the will of a session that persists; another node is to know the others.
    if (will !== null && this.expirySeconds === 0 && shard.router.egress !== null)
      writeMessage(writer, keptWill(will));
    shard.caller.send(shard.links.main);
  }

  /** Another connection has claimed the client id before this one had it. */
  private onSuperseded(): void {
    this.waits = false;
    if (this.over) this.letGo();
    else this.connection.takenOver();
  }

  private get ownership(): Ownership {
    const { tenant } = this.accepted!;
    return { tenant, clientId: this.clientId, connection: this.connection.id };
  }

  /** That the client asks for, as far as it may. */
  private get expirySeconds(): number {
    const { sessionExpirySecondsMax } = this.connection.shard.limits;
    return clampExpiry(this.packet!.sessionExpirySeconds, sessionExpirySecondsMax);
  }

  private mayLeave(identity: Identity, will: WillMessage | null): boolean | Promise<boolean> {
    if (will === null) return true;
    const { shard } = this.connection;
    const { topic, qos, retain } = will;
    if (isReserved(topic) || !shard.authorizer.mayPublish(identity, topic, qos, retain)) return false;
    return decide(shard, identity, 'publish', topic, qos);
  }

  private identity(accepted: Accepted): Identity {
    const { tenant, user, attributes } = accepted;
    return { tenant, user, clientId: this.clientId, attributes: attributes ?? NO_ATTRIBUTES };
  }

  private attachInbox(identity: Identity): void {
    const { connection, packet } = this;
    const { shard } = connection;
    if (this.over) return this.letGo();
    const { store } = shard.router.tenant(identity.tenant);
    const { will, cleanStart } = packet!;
    const expiry = this.expirySeconds;
    if (expiry === 0 && shard.stored?.mayHave(this.clientId) === false)
      return this.onAttached(identity, store, NOT_ATTACHED);
    const call = callback(
      (status, body) => {
        if (status === STATUS.OK) this.onAttached(identity, store, readAttached(body));
        else this.onStoreLost('the session cannot be stored now');
      },
      () => this.onStoreLost('the session store was restarted'),
    );
    // The inbox needs the will only where it may have to outlive this thread.
    const hasWill = will !== null && expiry > 0;
    if (hasWill) this.will = { ...will, number: shard.router.wills.next() };
    const nowMs = shard.wallMs();
    const writer = shard.caller.begin(OP.INBOX_ATTACH, call);
    writeAttach(writer, {
      ...{ tenant: identity.tenant, clientId: this.clientId, cleanStart, expirySeconds: expiry, nowMs },
      hasWill,
    });
    if (hasWill) writeWill(writer, will.delaySeconds, keptWill(this.will!));
    shard.caller.send(store);
  }

  /** Nothing is attached, or nobody knows. */
  private onStoreLost(why: string): void {
    if (this.over) return this.letGo();
    this.waits = false;
    this.refuse(REASON.serverUnavailable, why);
  }

  private onAttached(identity: Identity, store: number, attached: Attached): void {
    const { connection, packet } = this;
    const { shard } = connection;
    const { attachment, sessionPresent: present, subscriptions, received, sentSeq, owed } = attached;
    for (const stored of subscriptions) {
      const filter = parseFilter(stored.filter, shard.topicLimits);
      if (filter.kind !== 'invalid') this.stored.push({ ...stored, parsed: filter });
    }

    const tenant = shard.router.tenant(identity.tenant);
    const session = new Session(shard, connection, tenant, identity, packet!.receiveMax);
    session.expirySeconds = this.expirySeconds;
    session.will = this.will ?? packet!.will;
    session.authMethod = packet!.authenticationMethod;
    session.restoreReceived(received);
    if (attachment !== 0)
      session.inboxConsumer = new InboxConsumer(session, store, attachment, sentSeq, session.windowMax);
    if (this.over) return this.detachAgain(store, attachment, present);
    this.waits = false;
    this.session = session;
    const requests = this.stored.map(({ filter, options }) => ({ filter, qos: options & 3 }));
    whenDecided(shard, decideFilters(shard, identity, requests), decided => {
      if (this.over) return;
      this.refused = this.stored.filter((_, i) => decided[i] === false);
      this.addStored(session, present, owed);
    });
  }

  private addStored(session: Session, present: boolean, owed: readonly number[]): void {
    const change = session.router.routes.change(session.tenant, () => {
      if (this.over) return;
      this.accept(session, present, owed);
    });
    for (const { parsed, options } of this.stored)
      addShardRoute(change, parsed, true, wantsOf(session.inboxConsumer !== null, options & 3));
    change.commit();
  }

  /** Until CONNACK the session is in no index, so that nothing is delivered before it [MQTT-3.2.0-1]. */
  private attachStored(session: Session): void {
    for (const { filter, parsed, options, subscriptionId } of this.stored)
      attach(session, filter, parsed, options, subscriptionId);
    if (!session.shard.permitsAll) narrow(session); // rules may have changed, and the user
    for (const { filter } of this.refused) drop(session, filter);
  }

  /**
   * The client went while its inbox was attached. If it had a session, a will that it had left there is gone by that, so this
   * one stands for it.
   */
  private detachAgain(store: number, attachment: number, wasPresent: boolean): void {
    if (attachment === 0) return this.letGo();
    const { shard } = this.connection;
    const expiry = this.expirySeconds;
    const letGo = () => this.letGo();
    const call = callback(letGo, letGo);
    const detached = { attachment, expirySeconds: expiry, nowMs: shard.wallMs() };
    const writer = shard.caller.begin(OP.INBOX_DETACH, call);
    writeDetach(writer, { ...detached, will: wasPresent ? WILL.KEEP : WILL.DISCARD, sentSeq: 0 });
    shard.caller.send(store);
  }

  private letGo(): void {
    this.connection.shard.letGo(this.ownership);
  }

  private accept(session: Session, present: boolean, owed: readonly number[]): void {
    const { connection, packet } = this;
    const { shard } = connection;
    this.over = true;
    connection.connect = null;
    connection.session = session;
    session.tenant.sessions.set(session.clientId, session);
    this.attachStored(session);
    const { version } = connection;
    if (version === 5 && packet!.topicAliasMax > 0 && shard.limits.topicAliasMax > 0) {
      connection.aliases = new Map();
      connection.aliasMax = Math.min(packet!.topicAliasMax, shard.limits.topicAliasMax);
    }
    const { keepAliveSecondsMax, keepAliveSecondsDefault } = shard.limits;
    const asked = packet!.keepAliveSeconds;
    const longest = keepAliveSecondsMax === 65_535 ? KEEP_ALIVE_NEVER : keepAliveSecondsMax;
    // Only MQTT 5 clients can be told of another one [MQTT-3.1.2-21], [MQTT-3.2.2-22].
    const agreed =
      version === 5
        ? Math.min(asked || keepAliveSecondsDefault || KEEP_ALIVE_NEVER, longest)
        : asked || KEEP_ALIVE_NEVER;
    connection.silenceMsMax = agreed === KEEP_ALIVE_NEVER ? 0 : agreed * 1500; // [MQTT-3.1.2-22]
    shard.counters.values[CONNECTS + 4 * (version - 3) + TRANSPORT_INDEX[connection.remote.transport]]! += 1;
    connection.heardMs = shard.monotonicMs();
    shard.sessionOpened(session);
    shard.clientLog.comesOrGoes(connection, 'a client is connected');
    shard.observer?.connected?.(session.identity);
    const connack = encodeConnack(version, this.connack(session, present, agreed), connection.packetBytesMax);
    if (connack === null) return connection.close('drop-will'); // larger than the client takes [MQTT-3.1.2-24]
    connection.sendPacket(CONNACK, connack);
    session.inboxConsumer?.start(owed);
    connection.releaseConnecting();
    // Its tenant was placed elsewhere while it connected.
    if (session.inboxConsumer !== null && session.inboxConsumer.store !== session.tenant.store)
      session.onStoreLost();
    shard.endTurn();
  }

  private connack(session: Session, present: boolean, keepAlive: number): Connack {
    const { limits, features } = this.connection.shard;
    const packet = this.packet!;
    const { accepted } = this;
    const said = packet.sessionExpirySeconds;
    const unless = (available: boolean) => (available ? undefined : false);
    return {
      reasonCode: REASON.success,
      sessionPresent: present,
      sessionExpirySeconds: session.expirySeconds === said ? undefined : session.expirySeconds,
      receiveMax: limits.inflightInboundMax === 65_535 ? undefined : limits.inflightInboundMax,
      qosMax: limits.qosMax === 2 ? undefined : limits.qosMax === 1 ? 1 : 0,
      packetBytesMax: limits.packetBytesMax,
      assignedClientId: packet.clientId === '' ? this.clientId : undefined,
      topicAliasMax: limits.topicAliasMax === 0 ? undefined : limits.topicAliasMax,
      retainAvailable: unless(features.retain),
      wildcardSubscriptionAvailable: unless(features.wildcards),
      subscriptionIdsAvailable: unless(features.subscriptionIdentifiers),
      sharedSubscriptionAvailable: unless(features.sharedSubscriptions),
      serverKeepAliveSeconds:
        keepAlive !== (packet.keepAliveSeconds || KEEP_ALIVE_NEVER) ? keepAlive : undefined,
      responseInformation: packet.requestResponseInformation ? accepted!.responseInformation : undefined,
      authenticationMethod: packet.authenticationMethod ?? undefined,
      authenticationData: accepted!.data === undefined ? undefined : Buffer.from(accepted!.data),
    };
  }

  // -- the end -----------------------------------------------------------------------------------------------

  /** CONNACK with the reason, then the end [MQTT-3.1.4-6]. */
  refuse(reasonCode: number, reason: string, clause?: string): void {
    if (this.over) return;
    const { connection } = this;
    const { shard } = connection;
    shard.clientLog.turnedAway(connection, { reasonCode, clause }, `a client is refused: ${reason}`);
    shard.counters.values[CONNECT_REFUSALS + refusalKind(reasonCode)]! += 1;
    const reasonString = connection.wantsProblems ? reason : undefined;
    const serverReference = pointsElsewhere(reasonCode) ? shard.serverReference : undefined;
    const connack = { reasonCode, sessionPresent: false, reasonString, serverReference };
    connection.sendPacket(CONNACK, encodeConnack(connection.version, connack, connection.packetBytesMax));
    connection.close();
  }

  /** The connection ended first. What is under way lets go of the client id when its answer has come. */
  abandon(): void {
    this.over = true;
    const { shard, id } = this.connection;
    const { session } = this;
    if (session !== null) {
      this.attachStored(session);
      shard.depart(session, 'drop-will');
    } else if (this.claimed) {
      shard.closingSessions.begin(id);
      if (!this.waits) this.letGo();
    }
  }
}

const NO_ATTRIBUTES = {};

/** Above every keep-alive that can be said (16 bits). Seconds. */
const KEEP_ALIVE_NEVER = 65_536;

function isText(bytes: Buffer): boolean {
  return isValidMqttUtf8(bytes, 0, bytes.length) || Buffer.from(bytes.toString('utf8')).equals(bytes);
}
