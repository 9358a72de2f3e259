/**
 * Hooks that a site may replace without changing the broker. Each has a default, so a broker needs no plugin.
 *
 * | hook | question | default | built in |
 * | --- | --- | --- | --- |
 * | `Authenticator` | who is this client, and to which tenant does it belong? | {@link acceptAll} | password file, SCRAM-SHA-256 |
 * | `Authorizer` | may this client publish or subscribe there? | {@link permitAll} | ACL file |
 * | `TenantProvider` | which limits, features and quotas does this tenant have? | those of the node | settings stored in the cluster |
 * | `Balancer` | should another server have this client? | no | |
 * | `intercept` | shall this message be routed, and in which form? | as it is | |
 * | `Observer` | none: it is notified of what clients do | none | |
 *
 * The built-in logins and rights are the component `auth`, which implements the first two hooks.
 *
 * Hooks run inside the mqtt worker threads, one instance in each, opened by `auth/io/open-auth.ts`. Plugins import this file
 * as `shoalmq/plugin`, so its exports are a public interface.
 *
 * - **A wrong response is a refusal.** `guard.ts` checks everything that a plugin's hook returns or throws. Only a
 *   well-formed `accept` admits a client, and only `true` grants a right.
 * - **Authentication may be asynchronous** (it can return a promise), since it happens once per connection and the
 *   connection waits for it under `limits.connectTimeoutMs`. A rejected promise refuses the client with 0x83
 *   (implementation specific error); it never stops the shard.
 * - **Authorisation is synchronous**, because it runs on the data path. Callers cache answers per session until
 *   `version` changes, so an implementation must raise `version` when its rules change. A response that depends on
 *   anything but the arguments and the rules must come from `decide`, which may be asynchronous: it is called every
 *   time, and the client's next packets wait for it.
 * - **Permissions and users may change while clients are connected.** Within a second after either `version` has
 *   changed, each client that may be affected (`changedFor`) is checked again. A client for which `isKnown` is false is
 *   disconnected. A subscription that has become wider than the permissions delivers only the permitted topics. The
 *   same holds for the stored subscriptions of a client that resumes its session, perhaps as another user.
 * - **Enhanced authentication** (MQTT 5, 4.12): for a request with `authMethod` the authenticator may answer
 *   `continue`. The connection then sends AUTH 0x18 with `data`, and passes the client's AUTH data with the same
 *   `exchange` to `continue()`, for at most {@link EXCHANGE_STEPS_MAX} rounds. An exchange that the client abandons is
 *   simply forgotten, so it must hold nothing that needs closing.
 * - **Re-authentication** (AUTH 0x19) is an ordinary request whose `established` is the connection's identity. A
 *   refusal closes the connection. An acceptance must name the same tenant and user, which the connection checks,
 *   because session, subscriptions and quota belong to them.
 * - **An unknown method** is refused with 0x8C [MQTT-4.12.0-1].
 *
 * Tenants have separate topics, sessions, retained messages and client ids. A client can never see another tenant's
 * traffic, whatever the authorizer says. Without a plugin, a name of the form `tenant/user` that a password, a
 * certificate or a key has proved belongs to that tenant, and every other user to {@link DEFAULT_TENANT}.
 */

import { acceptLogin, DEFAULT_TENANT } from './login-name.js';

export { DEFAULT_TENANT };

/** Rounds of AUTH packets before an exchange is given up with 0x87. */
export const EXCHANGE_STEPS_MAX = 8;

/** Reason codes that refusals use (MQTT 5, 2.4); the connection translates them for MQTT 3. */
export const REFUSE = {
  IMPLEMENTATION_SPECIFIC_ERROR: 0x83,
  BAD_USER_NAME_OR_PASSWORD: 0x86,
  NOT_AUTHORIZED: 0x87,
  SERVER_UNAVAILABLE: 0x88,
  SERVER_BUSY: 0x89,
  BAD_AUTHENTICATION_METHOD: 0x8c,
} as const;

/** A client certificate that the listener has verified. From a pre-shared key or a trusted proxy, it has only the name. */
export interface CertificateInfo {
  /** Subject common name; empty when there is none. */
  readonly commonName: string;
  readonly fingerprint256: string;
  readonly serialNumber: string;
}

/** The credentials and connection details from a CONNECT or, for re-authentication, from an AUTH. */
export interface AuthRequest {
  /** As sent; empty when the broker is to assign one. */
  readonly clientId: string;
  readonly userName: string | undefined;
  readonly password: Uint8Array | undefined;
  /** 3 is MQTT 3.1, 4 is 3.1.1, 5 is 5. */
  readonly protocolVersion: number;
  /** A Unix socket counts as `tcp`, and has an empty `remoteAddress`. */
  readonly transport: 'tcp' | 'tls' | 'ws' | 'wss';
  /** The name of the listener through which the client has come. */
  readonly listener?: string;
  readonly remoteAddress: string;
  readonly remotePort: number;
  readonly certificate: CertificateInfo | undefined;
  readonly userProperties: readonly (readonly [string, string])[];
  readonly authMethod: string | undefined;
  readonly authData: Uint8Array | undefined;
  /** Set when a connected client re-authenticates. */
  readonly established: Identity | undefined;
}

/** The authenticated identity of a connection. */
export interface Identity {
  readonly tenant: string;
  /** Empty for an anonymous client. */
  readonly user: string;
  readonly clientId: string;
  /** Data that the authenticator passes to the authorizer. */
  readonly attributes: Readonly<Record<string, string>>;
  /** The result of the login, if a chain is configured. */
  readonly grant?: Grant;
}

/** An access rule from a token, a login server or the cluster's store. */
export interface TopicRule {
  readonly permission: 'allow' | 'deny';
  readonly action: Action | 'all';
  /** A filter with placeholders. A rule without one matches everything. */
  readonly topic?: string;
  readonly qos?: readonly number[];
  readonly retain?: boolean;
}

/** The conditions that a built-in source attaches to a login. */
export interface Terms {
  /** The connection ends at this time, unless the client has authenticated again. */
  readonly expiresAtMs?: number | undefined;
  /** True if no access rule applies to the client. */
  readonly isSuperuser?: boolean;
  /** These rules are tried before all others. */
  readonly rules?: readonly TopicRule[] | undefined;
}

export interface Grant extends Terms {
  /** The name of the source that admitted the client, such as `auth.login[0] (jwt)`. */
  readonly link: string;
  /** Identifies the source by its settings, so that a reload can tell whether it still exists. */
  readonly source: string;
  /** True if the login named no tenant, and the client has joined that of its listener. */
  readonly hasListenerTenant?: boolean;
  /** This object stays the same when the client authenticates again. */
  readonly peer: { readonly remoteAddress: string; readonly commonName: string };
}

export type AuthDecision =
  | {
      readonly kind: 'accept';
      readonly tenant: string;
      /** Sessions belong to this user, so it must stay the same when the client's password or token changes. */
      readonly user: string;
      /** True if the client has not proved that it is `user`. Any other client may then take over its session. */
      readonly isUnverified?: boolean;
      readonly attributes?: Readonly<Record<string, string>>;
      /** Sent in CONNACK when the client asked for it [MQTT-3.1.2-28]. */
      readonly responseInformation?: string;
      /** The final data of an enhanced exchange, sent in CONNACK or AUTH 0x00. */
      readonly data?: Uint8Array;
      /** Built-in sources set `terms`, from which the chain makes `grant`. Both are ignored in a plugin's decision. */
      readonly terms?: Terms;
      readonly grant?: Grant;
    }
  | { readonly kind: 'continue'; readonly data: Uint8Array; readonly exchange: object }
  | {
      readonly kind: 'refuse';
      readonly reasonCode: number;
      /** Goes to the log and, where the client asked for problem information, into the reason string. */
      readonly reason: string;
      /** Is shown to operators, and never to the client. */
      readonly detail?: string | undefined;
      /** True if the next source of `auth.login` shall decide instead. See {@link pass}. */
      readonly passes?: boolean;
    };

export interface Authenticator {
  authenticate(request: AuthRequest): AuthDecision | Promise<AuthDecision>;
  /** The client's response to an earlier `continue`; `exchange` is the object from that decision. */
  continue(exchange: object, data: Uint8Array | undefined): AuthDecision | Promise<AuthDecision>;
  /** Changes whenever a connected user may have been removed. If it is left out, clients are never checked again. */
  readonly version?: number;
  /** Returns whether the user of a connected client still exists. */
  isKnown?(identity: Identity): boolean;
}

export interface Authorizer {
  /** Changes whenever a response given earlier may have become wrong. */
  readonly version: number;
  mayPublish(identity: Identity, topic: string, qos: number, retain: boolean): boolean;
  /**
   * Returns true only if every topic that the filter can match may be read, because deliveries are then not checked one
   * by one. `filter` has no `$share/group/` prefix. For a subscription that is wider than the permissions, this is
   * called with each topic as the filter, and with the subscription's QoS.
   */
  maySubscribe(identity: Identity, filter: string, qos: number): boolean;
  /**
   * Names the rule that refuses an action, for operators. The action is a subscription unless one is given. The text
   * follows the word "because".
   */
  explain?(identity: Identity, filter: string, action?: Action, qos?: number, retain?: boolean): string;
  /**
   * If true, a subscription that is wider than the permissions is granted and delivers the permitted topics. Otherwise
   * it is refused.
   */
  readonly takesWider?: boolean;
  /**
   * Returns whether answers for this client may have changed since version `since`. If it is left out, they are assumed
   * to have.
   */
  changedFor?(identity: Identity, since: number): boolean;
  /**
   * Called for each PUBLISH, for a will at CONNECT and again when it is due, and for each filter of a SUBSCRIBE. It is
   * also called for the filters of a session that is resumed or whose rights have changed, and then for the topic of a
   * queued message that none of them matches. `mayPublish` or `maySubscribe` must allow the action as well. A throw or
   * a rejected promise is a refusal.
   */
  decide?(
    identity: Identity,
    action: Action,
    topic: string,
    qos: number,
    retain?: boolean,
  ): boolean | Promise<boolean>;
  /**
   * Lets a built-in authorizer replace `decide` for a subscription that the client already has. It asks only what it
   * has not asked for this connection, and returns false only if the subscription may deliver no topic at all.
   */
  confirm?(identity: Identity, filter: string, qos: number): boolean | Promise<boolean>;
  /** Lets a built-in authorizer say that `mayPublish` allows every topic of a filter. False leaves that open. */
  mayPublishAll?(identity: Identity, filter: string, qos: number, retain: boolean): boolean;
  /** Lets a built-in authorizer name a `deny` rule that matches a filter with its prefix `$share/` or `$queue/`. */
  denialOfGroup?(identity: Identity, filter: string, qos: number): string | undefined;
  /** Lets a built-in authorizer replace `maySubscribe` for one topic of a subscription that is too wide. */
  mayReceive?(identity: Identity, topic: string, filter: string, qos: number): boolean;
  /**
   * Lets a built-in authorizer say until which monotonic time its last `decide`, if that returned true at once, holds
   * for an equal question.
   */
  decidedUntilMs?(): number;
  /**
   * Lets a built-in authorizer forget what `decide` has said about filters other than the client's `count` present
   * ones. It is called before each SUBSCRIBE.
   */
  prune?(identity: Identity, count: number, filters: () => Iterable<string>): void;
}

/** The failure of a server that a built-in source depends on. The action is refused, but no right is taken to be lost. */
export class UnavailableError extends Error {
  override readonly name = 'UnavailableError';
}

export type Action = 'publish' | 'subscribe';

/**
 * Is notified of events in order, in the middle of the broker's work. Its methods must be quick and must not keep the
 * payload.
 */
export interface Observer {
  /** Called when the session is open, just before CONNACK is sent. */
  connected?(identity: Identity): void;
  /** Called when the connection has ended, whichever side closed it. */
  disconnected?(identity: Identity, reason: DisconnectReason): void;
  /** Called after SUBACK with the granted filters, including any `$share/group/` prefix. */
  subscribed?(identity: Identity, filters: readonly string[]): void;
  unsubscribed?(identity: Identity, filters: readonly string[]): void;
  /** Called for each accepted message. `payload` is valid during the call only. */
  published?(identity: Identity, topic: string, payload: Uint8Array, qos: number, retain: boolean): void;
  /** Called for each message that the broker refuses from a client, or does not deliver to one. */
  dropped?(drop: Drop): void;
}

export interface DisconnectReason {
  /** `takeover` means that another connection took the client id. */
  readonly by: 'client' | 'server' | 'network' | 'takeover';
  /** The MQTT 5 reason code, whatever the client's version. It is undefined if there is none. */
  readonly reasonCode: number | undefined;
  readonly reason: string;
}

export interface Drop {
  readonly tenant: string;
  /** The receiver or, if the drop concerns no single receiver, the publisher. It is undefined for the broker itself. */
  readonly clientId: string | undefined;
  readonly topic: string;
  /** The name that the event `dropped` has for the reason, such as `queue_full`, or `no_receiver`. */
  readonly reason: string;
  /** Consecutive messages to one topic may be reported together. */
  readonly count: number;
}

/** A tenant's settings, with the keys that the API has for them (docs/tenants.md). */
export interface TenantSettings {
  readonly quotas?: Readonly<Record<string, number>>;
  readonly limits?: Readonly<Record<string, number | string>>;
  readonly features?: Readonly<Record<string, boolean>>;
}

/** Gives tenants their settings. A setting that is stored in the cluster takes precedence. */
export interface TenantProvider {
  /**
   * Called for a tenant's first client on this thread, and again within two seconds after `version` has changed. It
   * must answer alike on all threads and nodes. While it throws or its response is invalid, the tenant's new clients are
   * refused.
   */
  settingsOf(tenant: string): TenantSettings | undefined;
  readonly version?: number;
}

export interface Redirection {
  /** `host:port`, or several separated by spaces. Only MQTT 5 clients learn it. */
  readonly serverReference: string;
  /** True sends "server moved" (0x9D) instead of "use another server" (0x9C). */
  readonly isPermanent?: boolean;
}

/** Sends clients to other servers. */
export interface Balancer {
  /**
   * Called after each login, and for every connected client within two seconds after `version` has changed. The client
   * stays if the hook returns undefined or fails.
   */
  redirect(identity: Identity): Redirection | undefined;
  readonly version?: number;
}

/** A client's message or will that the client may publish. `payload` is a copy, which the hook may keep. */
export interface InterceptedMessage {
  readonly topic: string;
  readonly payload: Buffer;
  readonly qos: number;
  readonly retain: boolean;
  readonly isWill: boolean;
}

/** A member that is left out stays as it is. */
export interface Interception {
  /** Refuses the message. The text is shown in traces, and never to the client. */
  readonly refuse?: string | undefined;
  /** The client must be allowed to publish to this topic too. */
  readonly topic?: string | undefined;
  readonly payload?: string | Uint8Array | undefined;
}

/** The object that a plugin module exports as `hooks`. Every member is optional. */
export interface Hooks {
  readonly authenticator?: Authenticator;
  readonly authorizer?: Authorizer;
  readonly observer?: Observer;
  readonly tenants?: TenantProvider;
  readonly balancer?: Balancer;
  /**
   * Changes or refuses a message before it is routed, or returns undefined to leave it alone. It is synchronous, so
   * messages keep their order. It gets a will at CONNECT, and no message of the API or of the broker itself.
   */
  intercept?(identity: Identity, message: InterceptedMessage): Interception | undefined;
  /** Called once when the thread stops. */
  close?(): void | Promise<void>;
}

/**
 * Accepts every client. One with a certificate logs in as its common name, which may be `tenant/user`, or anonymously if
 * it has none. Any other joins the default tenant under the user name that it gave, which owns no session.
 */
export const acceptAll: Authenticator = {
  authenticate(request) {
    if (request.authMethod !== undefined) return unknownMethod(request.authMethod);
    if (request.certificate) return acceptLogin(request.certificate.commonName);
    return { kind: 'accept', tenant: DEFAULT_TENANT, user: request.userName ?? '', isUnverified: true };
  },
  continue() {
    return refuse(REFUSE.NOT_AUTHORIZED, 'no exchange is in progress');
  },
};

/** Accepts only clients with a verified certificate, under its common name. */
export const acceptCertificates: Authenticator = {
  authenticate(request) {
    if (request.certificate?.commonName) return acceptAll.authenticate(request);
    return refuse(REFUSE.NOT_AUTHORIZED, 'no client certificate with a common name');
  },
  continue: acceptAll.continue,
};

/** Lets everybody publish and subscribe everywhere within their tenant. */
export const permitAll: Authorizer = {
  version: 0,
  mayPublish: () => true,
  maySubscribe: () => true,
};

export function refuse(reasonCode: number, reason: string): AuthDecision {
  return { kind: 'refuse', reasonCode, reason };
}

/** Leaves a client to the next source of `auth.login`, and refuses it if there is none. `why` goes to the log. */
export function pass(why: string): AuthDecision {
  const reason = 'bad user name or password';
  return { kind: 'refuse', reasonCode: REFUSE.BAD_USER_NAME_OR_PASSWORD, reason, detail: why, passes: true };
}

export function unknownMethod(method: string): AuthDecision {
  return refuse(
    REFUSE.BAD_AUTHENTICATION_METHOD,
    `authentication method ${JSON.stringify(method.slice(0, 64))} is not supported`,
  );
}
