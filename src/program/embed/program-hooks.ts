import { randomUUID } from 'node:crypto';
import type { EventEmitter } from 'node:events';
import type { Access } from '../../broker/auth/auth.js';
import type { Auth } from '../../broker/auth/io/open-auth.js';
import type { PermitIssuer } from '../../broker/auth/permits.js';
import type { RestoredIdentity } from '../../broker/auth/saved-login.js';
import type { Shard } from '../../broker/mqtt/shard.js';
import { checkedVerdict } from '../../common/plugin/guard.js';
import {
  type Action,
  type AuthDecision,
  type Authenticator,
  type Authorizer,
  type AuthRequest,
  DEFAULT_TENANT,
  type Identity,
  type Observer,
  permitAll,
  REFUSE,
  refuse,
} from '../../common/plugin/plugin.js';
import type { Embedder } from '../node/threads/mqtt-worker.js';
import type { BrokerEvents, BrokerOptions, ClientInfo, QoS } from './broker.js';
import { StoredSenders } from './stored-senders.js';

/** The program's own clients are recognized by having this very object as their attributes. */
const PROGRAM = {};

/** An exchange of the configured authenticator, with the CONNECT that began it. */
interface Exchange {
  readonly inner: object;
  readonly request: AuthRequest;
}

/** Layers the program's callbacks over the configured hooks. The program's events replace any configured observer. */
export class ProgramHooks implements Embedder {
  shard: Shard | undefined;
  /** The secret user name with which the program's own clients connect. */
  readonly secretUserName = randomUUID();
  events: EventEmitter<BrokerEvents> | undefined;
  private readonly options: BrokerOptions;
  private readonly infos = new WeakMap<object, ClientInfo>();
  private readonly senders = new StoredSenders();
  /** The clients whose disconnection was reported to the program, which may therefore have forgotten them. */
  private readonly reportedGone = new WeakSet<ClientInfo>();

  constructor(options: BrokerOptions) {
    this.options = options;
  }

  opened(shard: Shard): void {
    this.shard = shard;
  }

  hooks(configured: Auth): Auth {
    const { login, rights } = configured.hasOwnHook;
    const over = ({ authenticator, authorizer, logins, ...flags }: Access): Access => ({
      dropsDeniedWills: flags.dropsDeniedWills === true,
      hasOnlyStoredRules: flags.hasOnlyStoredRules === true,
      ...(logins && !this.options.authenticate && { logins }),
      authenticator: this.authenticatorOver(authenticator),
      authorizer: this.authorizerOver(authorizer),
    });
    const byListener = new Map([...configured.byListener].map(([name, access]) => [name, over(access)]));
    return {
      ...configured,
      ...over(configured),
      byListener,
      hasOwnHook: { login: login || this.options.authenticate !== undefined, rights },
      observer: this.observer,
      issuePermit: this.options.authorize && this.issuePermit,
    };
  }

  /** Returns the public description of a client, or undefined for the program's own clients. */
  infoOf({ attributes, clientId }: Identity): ClientInfo | undefined {
    const info = this.infos.get(attributes);
    if (info === undefined || info.id === clientId) return info;
    const named = { ...info, id: clientId };
    this.infos.set(attributes, named);
    return named;
  }

  // -- authentication --------------------------------------------------------------------------------------------

  private authenticatorOver(configured: Authenticator): Authenticator {
    const { authenticate } = this.options;
    const sendRequest = (request: AuthRequest) =>
      authenticate === undefined ? configured.authenticate(request) : this.request(authenticate, request);
    return {
      authenticate: request => {
        if (request.userName === this.secretUserName)
          return { kind: 'accept', tenant: DEFAULT_TENANT, user: '', attributes: PROGRAM };
        return this.known(sendRequest(request), request);
      },
      continue: (exchange, data) => {
        const { inner, request } = exchange as Exchange;
        return this.known(configured.continue(inner, data), request);
      },
      get version() {
        return configured.version ?? 0;
      },
      isKnown: identity => identity.attributes === PROGRAM || (configured.isKnown?.(identity) ?? true),
    };
  }

  private async request(
    authenticate: NonNullable<BrokerOptions['authenticate']>,
    request: AuthRequest,
  ): Promise<AuthDecision> {
    const { userName: user = '', password } = request;
    let isIn = false;
    try {
      isIn = await checkedVerdict(authenticate(infoFrom(request), password && Buffer.from(password)));
    } catch {
      // A throw is a refusal, and so is a response other than true or false.
    }
    if (!isIn) return refuse(REFUSE.NOT_AUTHORIZED, 'the authenticate function refused this client');
    return { kind: 'accept', tenant: DEFAULT_TENANT, user };
  }

  /** Records an accepted client's `ClientInfo` under the attributes object that its identity will have. */
  private async known(
    response: AuthDecision | Promise<AuthDecision>,
    request: AuthRequest,
  ): Promise<AuthDecision> {
    const decision = await response;
    if (decision.kind === 'continue')
      return { ...decision, exchange: { inner: decision.exchange, request } satisfies Exchange };
    if (decision.kind === 'refuse') return decision;
    const attributes = { ...decision.attributes };
    this.infos.set(attributes, infoFrom(request));
    return { ...decision, attributes };
  }

  // -- authorization ---------------------------------------------------------------------------------------------

  /** The permit allows nothing. It only names the client, in place of a plugin's digest. */
  private readonly issuePermit: PermitIssuer = identity => {
    const info = this.infoOf(identity);
    const digest = info === undefined ? '' : this.senders.add(info);
    return { digest, usersVersion: undefined, rulesVersion: undefined };
  };

  /** Returns the client of a stored will or a delayed message, if the program is sure to know it still. */
  private senderOf({ permit }: RestoredIdentity): ClientInfo | undefined {
    const info = permit && this.senders.get(permit.digest);
    return info === undefined || this.reportedGone.has(info) ? undefined : info;
  }

  private authorizerOver(configured: Authorizer): Authorizer {
    const { authorize } = this.options;
    if (authorize === undefined && configured === permitAll) return permitAll;
    const isProgram = ({ attributes }: Identity) => attributes === PROGRAM;
    const withProgram = (
      response: boolean | Promise<boolean> | undefined,
      identity: Identity,
      action: Action,
      topic: string,
    ) => {
      const info = authorize && (this.infoOf(identity) ?? this.senderOf(identity));
      if (info === undefined) return response ?? true;
      const request = (isAllowed: boolean) => isAllowed && checkedVerdict(authorize!(info, action, topic));
      return response instanceof Promise ? response.then(request) : request(response ?? true);
    };
    return {
      get version() {
        return configured.version;
      },
      takesWider: configured.takesWider === true,
      mayPublish: (identity, ...message) =>
        isProgram(identity) || configured.mayPublish(identity, ...message),
      maySubscribe: (identity, ...filter) =>
        isProgram(identity) || configured.maySubscribe(identity, ...filter),
      changedFor: (identity, since) =>
        !isProgram(identity) && (configured.changedFor?.(identity, since) ?? true),
      decide: (identity, action, topic, qos, retain) =>
        isProgram(identity) ||
        withProgram(configured.decide?.(identity, action, topic, qos, retain), identity, action, topic),
      confirm: (identity, filter, qos) =>
        isProgram(identity) ||
        withProgram(
          configured.confirm?.(identity, filter, qos) ??
            configured.decide?.(identity, 'subscribe', filter, qos),
          identity,
          'subscribe',
          filter,
        ),
      denialOfGroup: (identity, ...filter) =>
        isProgram(identity) ? undefined : configured.denialOfGroup?.(identity, ...filter),
      ...(configured.mayReceive && { mayReceive: configured.mayReceive.bind(configured) }),
      ...(configured.prune && { prune: configured.prune.bind(configured) }),
      ...(configured.explain && authorize === undefined && { explain: configured.explain.bind(configured) }),
    };
  }

  // -- events ----------------------------------------------------------------------------------------------------

  private get observer(): Observer {
    const emitter =
      (event: 'connect' | 'disconnect' | 'subscribe' | 'unsubscribe') =>
      (identity: Identity, ...filters: [] | [readonly string[]]) => {
        const info = this.infoOf(identity);
        if (info !== undefined) queueMicrotask(() => this.events?.emit(event, info, ...(filters as [])));
      };
    return {
      connected: emitter('connect'),
      disconnected: identity => {
        const info = this.infoOf(identity);
        if (info !== undefined && this.events?.listenerCount('disconnect')) this.reportedGone.add(info);
        emitter('disconnect')(identity);
      },
      subscribed: emitter('subscribe'),
      unsubscribed: emitter('unsubscribe'),
      published: (identity, topic, payload, qos, retain) => {
        if (!this.events?.listenerCount('publish')) return;
        const info = this.infoOf(identity);
        if (info === undefined) return;
        const message = { topic, payload: Buffer.from(payload), qos: qos as QoS, retain };
        queueMicrotask(() => this.events?.emit('publish', info, message));
      },
    };
  }
}

function infoFrom({
  clientId: id,
  userName: username,
  protocolVersion,
  transport,
  remoteAddress,
}: AuthRequest): ClientInfo {
  return { id, username, protocolVersion, transport, remoteAddress };
}
