import type { Config } from '../../../broker/config/config.js';
import { RecordsError } from '../../../broker/records/records.js';
import { isIpv4, parseAddress, rangeAround } from '../../../common/base/address.js';
import type { Env } from '../../../common/base/env.js';
import { type Refusal, refusal } from '../../control/response.js';
import type { ApiRequest, Caller, Reply } from '../../control/route.js';
import { type ApiKey, type ApiKeys, callerOf } from '../../ops/access/keys.js';
import { hashOf, isSecret, newSecret } from '../../ops/access/secrets.js';
import { type ExpiringMap, expiringMap } from './expiring-map.js';

export const LINK_SECONDS = 15 * 60;
export const SESSION_SECONDS = 12 * 3_600;
export const CSRF_HEADER = 'x-csrf-token';
export const FAILURES_MAX = 10;
export const FAILURE_WINDOW_SECONDS = 60;

/** A key's newest link or session replaces its oldest beyond this number, so that no key can displace those of others. */
export const LOGINS_PER_KEY_MAX = 100;
const LOGINS_MAX = 100_000;
/** One machine can use all addresses of an IPv6 network of this size. */
const IPV6_NETWORK_BITS = 64;

const TOKEN_LOGIN: Login = {
  kind: 'token',
  caller: { name: 'admin.token', role: 'administrator', tenant: undefined },
};

const REVOKED = unauthorized('the API key has been deleted or changed');
const SIGN_ON_ENDED = unauthorized('the session has ended: sign on again');

/** The proof of a login: by the node's token, by an API key, or by single sign-on (sign-on.ts). */
export type Login =
  | { readonly kind: 'token'; readonly caller: Caller }
  | KeyLogin
  | { readonly kind: 'person'; readonly caller: Caller; readonly isValid: () => boolean };

interface KeyLogin {
  readonly kind: 'key';
  readonly caller: Caller;
  readonly secretHash: string;
}

export type Denial = Refusal & Pick<Reply, 'headers'>;

type Headers = ApiRequest['headers'];

export interface GateOptions {
  readonly env: Pick<Env, 'clock' | 'log'>;
  readonly token: string;
  readonly keys: ApiKeys;
  readonly isTls: boolean;
  /** Returns the present value of `auth.staleRecords`. */
  readonly staleRecords: () => Config['auth']['staleRecords'];
}

/**
 * Authenticates requests by the node's token, an API key or the cookie of a dashboard session.
 *
 * Sessions and one-time login links are kept in this node's memory, so they work without a majority and end with the
 * process. They also end when their key is deleted or changed.
 *
 * A session needs its cookie and its CSRF token. Scripts cannot read the cookie. Other sites cannot read the token, and
 * neither can servers on other ports of the same host, to which browsers send the cookie too.
 */
export class Gate {
  private readonly options: GateOptions;
  private readonly tokenHash: string;
  /** The cookie's name is random, because browsers share cookies between the nodes on one host. */
  private readonly cookieName = `shoalmq-${newSecret().slice(0, 8)}`;
  /** Links and sessions are found by the hashes of their secrets. */
  private readonly links: ExpiringMap<Login>;
  private readonly sessions: ExpiringMap<Login & { readonly csrfHash: string }>;
  /** The hashes of each key's latest links and sessions, oldest first. */
  private readonly hashesByKey: ExpiringMap<string[]>;
  /** The failed logins of each source, in all and for each existing key. */
  private readonly failures: ExpiringMap<{ count: number; readonly byKey: Map<string, number> }>;

  constructor(options: GateOptions) {
    const { clock } = options.env;
    this.options = options;
    this.tokenHash = hashOf(options.token);
    this.links = expiringMap(clock, LINK_SECONDS * 1_000, LOGINS_MAX);
    this.sessions = expiringMap(clock, SESSION_SECONDS * 1_000, LOGINS_MAX);
    this.hashesByKey = expiringMap(clock, SESSION_SECONDS * 1_000, LOGINS_MAX);
    this.failures = expiringMap(clock, FAILURE_WINDOW_SECONDS * 1_000, LOGINS_MAX);
  }

  /**
   * Authenticates a request by its session, or else by its Authorization header. A valid session comes first, because
   * the header may belong to the login of a proxy.
   */
  authenticate(headers: Headers, address: string): Login | Denial {
    const { authorization } = headers;
    if (typeof authorization !== 'string' || this.hasSession(headers)) return this.bySession(headers);
    const [, scheme = '', given = ''] = /^(\w+) +(\S+)$/.exec(authorization) ?? [];
    if (scheme.toLowerCase() === 'basic') {
      const [, name, secret] = /^([^:]*):(.*)$/s.exec(Buffer.from(given, 'base64').toString()) ?? [];
      if (name !== undefined) return this.byKey(name, secret!, address);
    }
    if (scheme.toLowerCase() === 'bearer' && isSecret(this.tokenHash, given)) return TOKEN_LOGIN;
    return this.fail(address, '', 'the token is wrong; it is in the file admin.token in the data directory');
  }

  /**
   * Checks an API key. Its secret may be weak if it comes from a file, so even the right one is refused after too many
   * failures. Each key has its own count, so that one misconfigured program does not lock out its neighbours. The
   * status of a refusal depends only on the count of the source, so that it does not tell which keys exist.
   */
  byKey(name: string, secret: string, address: string): Login | Denial {
    const key = this.options.keys.get(name);
    const failures = this.failures.size === 0 ? undefined : this.failures.get(sourceOf(address));
    const isBlocked = (failures?.byKey.get(name) ?? 0) >= FAILURES_MAX;
    if (key === undefined || isBlocked || !isSecret(key.secretHash, secret))
      return this.fail(address, key?.name ?? '', 'the API key or its secret is wrong');
    return { kind: 'key', caller: callerOf(key), secretHash: key.secretHash };
  }

  /** Redeems the code of a login link. */
  byLink(code: string, address: string): Login | Denial {
    const login = this.links.get(hashOf(code));
    this.links.delete(hashOf(code));
    if (login !== undefined && this.isValid(login)) return login;
    return this.fail(
      address,
      '',
      'the login link was used already or has expired; "shoalmq dashboard" makes a new one',
    );
  }

  /** Returns whether a request has both the cookie and the CSRF token of a valid session. */
  hasSession(headers: Headers): boolean {
    return headers[CSRF_HEADER] !== undefined && !('status' in this.bySession(headers));
  }

  private bySession(headers: Headers): Login | Denial {
    const session = this.sessions.get(this.sessionHash(headers));
    if (session === undefined || !this.isValid(session))
      return unauthorized(
        'log in with an API key, or with the token in the file admin.token in the data directory',
      );
    if (isSecret(session.csrfHash, String(headers[CSRF_HEADER]))) return session;
    return unauthorized("the header X-CSRF-Token does not have the session's token: log in again");
  }

  /** Returns false if the login's key has been deleted or changed since, or if a person's sign-on has ended. */
  isValid(login: Login): boolean {
    if (login.kind === 'person') return login.isValid();
    return login.kind === 'token' || isLoginOf(this.options.keys.get(login.caller.name), login);
  }

  /**
   * Checks a login again just before its request runs, and resolves to undefined if it holds. A stored key is read from
   * the cluster if the request changes something, or if the node's copy may be old.
   */
  async confirm(login: Login, isChange: boolean): Promise<Denial | undefined> {
    if (login.kind === 'person') return login.isValid() ? undefined : SIGN_ON_ENDED;
    const { keys } = this.options;
    const { name } = login.caller;
    if (login.kind === 'key' && !keys.ofFile.has(name) && !this.trustsCopy(isChange))
      try {
        return isLoginOf(await keys.getLatest(name), login) ? undefined : REVOKED;
      } catch (error) {
        if (!(error instanceof RecordsError)) throw error;
        if (!this.trustsCopy(isChange))
          return refusal(503, `the API key cannot be checked, so nothing was done: ${error.message}`);
      }
    return this.isValid(login) ? undefined : REVOKED;
  }

  private trustsCopy(isChange: boolean): boolean {
    const { state } = this.options.keys;
    if (state !== 'stale') return state === 'current' && !isChange;
    const staleRecords = this.options.staleRecords();
    return staleRecords === 'use' || (staleRecords === 'auto' && !isChange);
  }

  private fail(address: string, key: string, reason: string): Denial {
    const source = sourceOf(address);
    let failures = this.failures.get(source);
    if (failures === undefined) this.failures.set(source, (failures = { count: 0, byKey: new Map() }));
    const ofKey = (failures.byKey.get(key) ?? 0) + 1;
    failures.byKey.set(key, ofKey);
    const { log } = this.options.env;
    const fields = { address, ...(key !== '' && { key }) };
    if (ofKey === 1) log.warn({ ...fields, why: reason }, 'a login to the API failed');
    if (ofKey === FAILURES_MAX)
      log.warn(fields, 'logins to the API keep failing, and are refused for a minute');
    if (++failures.count <= FAILURES_MAX) return unauthorized(reason);
    const headers = { 'Retry-After': String(FAILURE_WINDOW_SECONDS) };
    return {
      ...refusal(429, 'too many logins from this address have failed: try again in a minute'),
      headers,
    };
  }

  // -- Links and sessions --------------------------------------------------------------------------------------

  /** Returns the path of a link that logs in once. The code is in the fragment, which reaches no log and no Referer. */
  newLink(login: Login = TOKEN_LOGIN): string {
    const code = newSecret();
    this.links.set(this.register(login, code), login);
    return `/#login=${code}`;
  }

  /** Opens a session, and returns its Set-Cookie header and its CSRF token. */
  openSession(login: Login, headers: Headers): { readonly cookie: string; readonly csrfToken: string } {
    const [id, csrfToken] = [newSecret(), newSecret()];
    this.sessions.set(this.register(login, id), { ...login, csrfHash: hashOf(csrfToken) });
    return { cookie: this.cookie(id, SESSION_SECONDS, headers), csrfToken };
  }

  /** Counts a new link or session against the limit of its key or person, and returns the hash of its secret. */
  private register({ caller }: Login, secret: string): string {
    // People may be able to choose their names, and must not end each other's sessions.
    const owner = caller.person === undefined ? caller.name : JSON.stringify(caller.person);
    const hashes = [...(this.hashesByKey.get(owner) ?? []), hashOf(secret)];
    for (const oldest of hashes.splice(0, hashes.length - LOGINS_PER_KEY_MAX)) {
      this.links.delete(oldest);
      this.sessions.delete(oldest);
    }
    this.hashesByKey.set(owner, hashes);
    return hashes.at(-1)!;
  }

  /** Ends the request's session, and returns the Set-Cookie header that removes its cookie. */
  closeSession(headers: Headers): string {
    this.sessions.delete(this.sessionHash(headers));
    return this.cookie('', 0, headers);
  }

  /**
   * The browser's Origin shows whether a proxy has ended TLS. The path is `/` also behind a prefix, because proxies
   * rewrite it from there.
   */
  private cookie(value: string, seconds: number, { origin }: Headers): string {
    const secure = this.options.isTls || String(origin).startsWith('https://') ? '; Secure' : '';
    return `${this.cookieName}=${value}; Max-Age=${seconds}; Path=/; HttpOnly; SameSite=Strict${secure}`;
  }

  private sessionHash({ cookie }: Headers): string {
    const start = `${this.cookieName}=`;
    const own = String(cookie)
      .split(/; */)
      .find(one => one.startsWith(start));
    return hashOf(own?.slice(start.length) ?? '');
  }
}

function isLoginOf(key: ApiKey | undefined, { caller, secretHash }: KeyLogin): boolean {
  return (
    key !== undefined &&
    key.secretHash === secretHash &&
    key.role === caller.role &&
    key.tenant === caller.tenant
  );
}

/**
 * The challenge does not offer Basic. A browser would open its own dialog, and then add the key to the requests that
 * other sites cause.
 */
function unauthorized(reason: string): Denial {
  return { ...refusal(401, reason), headers: { 'WWW-Authenticate': 'Bearer' } };
}

function sourceOf(address: string): string {
  const bits = parseAddress(address) ?? 0n;
  return String(isIpv4(bits) ? bits : rangeAround(bits, IPV6_NETWORK_BITS).first);
}
