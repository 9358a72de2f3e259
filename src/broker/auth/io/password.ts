import { createHash, createHmac, randomBytes } from 'node:crypto';
import { bufferOf } from '../../../common/base/bytes.js';
import type { Clock } from '../../../common/base/env.js';
import { acceptLogin, joinLogin } from '../../../common/plugin/login-name.js';
import {
  type AuthDecision,
  type Authenticator,
  type AuthRequest,
  DEFAULT_TENANT,
  type Identity,
  REFUSE,
  refuse,
  unknownMethod,
} from '../../../common/plugin/plugin.js';
import { type Credentials, SCRAM_METHOD, type ScramKeys } from '../credentials.js';
import { type QueuedRequest, WAITER, type Waiter } from '../semaphore.js';
import { isPasswordOfSync } from './password-hash.js';
import { PasswordVerifier, type VerifierOptions } from './password-verifier.js';
import { prepared } from './prepared.js';
import { Rehashes } from './rehashes.js';
import { parseClientFirst, SCRAM_ITERATIONS, ScramExchange } from './scram.js';

/**
 * Authenticates users against a password file, or against one thread's copy of the stored users.
 * A node gives it a `check` that hashes on other threads.
 *
 * - An unknown user takes the same time as a wrong password, and gets the same refusal. SCRAM gives it a salt derived
 *   from its name, which is the same in every thread.
 * - A client without user name and password is identified by its verified certificate, if it has one. Otherwise it is
 *   anonymous, and is accepted only if `anonymous` is true.
 * - A login holds until the hash or the SCRAM keys that it has matched are removed or replaced. With `keepsPasswords`, it
 *   also holds if its password matches the new hash (rehashes.ts).
 */
export interface PasswordOptions extends VerifierOptions {
  readonly anonymous: boolean;
  /** True if each login keeps its password in memory for as long as its client is connected. */
  readonly keepsPasswords?: boolean;
}

const WRONG = refuse(REFUSE.BAD_USER_NAME_OR_PASSWORD, 'bad user name or password');
const NOT_PROVED = refuse(REFUSE.NOT_AUTHORIZED, 'the exchange does not prove the password');

/** The key of a login's {@link Proof} among its attributes. A symbol is copied with them, but is never saved or shown. */
const PROOF = Symbol('proof');

/** The secret that a login has matched. The fields are private, because plugins see the identity. */
class Proof {
  readonly #secret: string | ScramKeys;
  /** The bytes of the password as Latin-1 text, if it is kept. */
  readonly #password: string | undefined;

  constructor(secret: string | ScramKeys, password?: string) {
    this.#secret = secret;
    this.#password = password;
  }

  holdsFor(login: string, { hash, scram }: Credentials, rehashes: Rehashes): boolean {
    if (typeof this.#secret !== 'string') return isSameScram(this.#secret, scram);
    if (this.#secret === hash) return true;
    if (hash === undefined || this.#password === undefined) return false;
    return rehashes.mayMatch({ login, oldHash: this.#secret, hash }, this.#password);
  }
}

export class PasswordAuthenticator implements Authenticator {
  version = 0;
  private readonly options: PasswordOptions;
  private readonly verifier: PasswordVerifier;
  private readonly rehashes: Rehashes;
  private readonly secret = randomBytes(32);
  private users = new Map<string, Credentials>();
  /** The logins that have SCRAM keys, by their SASLprep form. */
  private scramLogins = new Map<string, string>();
  /**
   * The hash that unknown users are verified against, so that they take as long as known ones. Undefined if no user has
   * a hash.
   */
  private decoyHash: string | undefined;
  private decoyKeys: ScramKeys | undefined;
  private revokesLogins = true;

  constructor(users: ReadonlyMap<string, Credentials>, options: PasswordOptions, clock: Clock) {
    this.options = options;
    this.verifier = new PasswordVerifier(options, clock);
    this.rehashes = new Rehashes(options.check ?? isPasswordOfSync, clock, () => this.version++);
    this.replace(users);
  }

  /** Takes the users of a changed file. Unless `revokesLogins`, they decide only on new clients. */
  replace(users: ReadonlyMap<string, Credentials>, revokesLogins = true): void {
    this.revokesLogins = revokesLogins;
    this.users = new Map();
    this.version += 1;
    this.decoyHash = undefined;
    this.decoyKeys = undefined;
    this.scramLogins = new Map();
    for (const [login, credentials] of users) this.set(login, credentials);
    if (revokesLogins) this.rehashes.keepOnly(users);
  }

  /** Replaces the credentials of one login, or deletes them if `credentials` is undefined. */
  set(login: string, credentials: Credentials | undefined): void {
    const previous = this.users.get(login);
    // A new user ends no login, so the connected clients need not be checked.
    if (previous !== undefined) this.version += 1;
    if (previous?.scram && this.scramLogins.get(prepared(login)) === login)
      this.scramLogins.delete(prepared(login));
    if (credentials === undefined) return void this.users.delete(login);
    this.users.set(login, credentials);
    this.decoyHash ??= credentials.hash;
    this.decoyKeys ??= credentials.scram;
    if (credentials.scram) this.scramLogins.set(prepared(login), login);
  }

  /** See `UserList`. */
  get logins(): ReadonlyMap<string, unknown> | undefined {
    return this.revokesLogins ? this.users : undefined;
  }

  /** Returns whether the request names one of these users, for a password or for SCRAM. */
  hasUser({ authMethod, authData, userName }: AuthRequest): boolean {
    if (authMethod === undefined) return userName !== undefined && this.users.has(userName);
    const first = authMethod === SCRAM_METHOD ? parseClientFirst(authData) : undefined;
    return first !== undefined && this.users.has(this.scramLoginOf(first.login));
  }

  authenticate(request: QueuedRequest): AuthDecision | Promise<AuthDecision> {
    const { authMethod, userName, password, certificate } = request;
    if (authMethod !== undefined) {
      return authMethod === SCRAM_METHOD ? this.beginScram(request.authData) : unknownMethod(authMethod);
    }
    if (userName === undefined && password === undefined) {
      if (certificate?.commonName)
        return { ...acceptLogin(certificate.commonName), attributes: BY_CERTIFICATE };
      if (this.options.anonymous) return { kind: 'accept', tenant: DEFAULT_TENANT, user: '' };
      return refuse(REFUSE.NOT_AUTHORIZED, 'anonymous clients are not let in');
    }
    if (!userName || password === undefined) return WRONG;
    return this.checkPassword(userName, password, request[WAITER]);
  }

  isKnown({ tenant, user, attributes }: Identity): boolean {
    const needsNoPassword = user === '' || attributes.proof === BY_CERTIFICATE.proof;
    if (needsNoPassword || !this.revokesLogins) return true;
    const login = joinLogin(tenant, user);
    const credentials = this.users.get(login);
    // A login that was saved with a will has no proof, and holds for as long as its user exists.
    const { [PROOF]: proof }: { readonly [PROOF]?: Proof } = attributes;
    return credentials !== undefined && (proof?.holdsFor(login, credentials, this.rehashes) ?? true);
  }

  continue(exchange: object, data: Uint8Array | undefined): AuthDecision {
    if (!(exchange instanceof ScramExchange)) return NOT_PROVED;
    const final = exchange.finish(data);
    const { login, keys } = exchange;
    if (!final || !isSameScram(keys, this.users.get(login)?.scram)) return NOT_PROVED;
    return { ...acceptProved(login, new Proof(keys)), data: final };
  }

  private checkPassword(
    login: string,
    password: Uint8Array,
    waiter: Waiter | undefined,
  ): AuthDecision | Promise<AuthDecision> {
    const hash = this.users.get(login)?.hash;
    const against = hash ?? this.decoyHash;
    if (against === undefined) return WRONG;
    const kept = this.options.keepsPasswords ? bufferOf(password).toString('latin1') : undefined;
    // The user may get another password, or be deleted, while the hash is computed.
    const decide = (isRight: boolean) =>
      isRight && this.users.get(login)?.hash === hash ? acceptProved(login, new Proof(against, kept)) : WRONG;
    return this.verifier.verify(
      { login, password, hash: against, isDecoy: hash === undefined, waiter },
      decide,
    );
  }

  private beginScram(data: Uint8Array | undefined): AuthDecision {
    const first = parseClientFirst(data);
    if (!first) return refuse(REFUSE.NOT_AUTHORIZED, 'the first SCRAM message is malformed');
    // The name is resolved only once, because it may stand for another user by the time of the proof.
    const login = this.scramLoginOf(first.login);
    const keys = this.users.get(login)?.scram ?? this.madeUpKeys(first.login);
    const exchange = new ScramExchange({ ...first, login }, keys);
    return { kind: 'continue', data: exchange.serverFirst, exchange };
  }

  /** Returns the login in the file that equals `login`, either exactly or after SASLprep (RFC 5802, 5.1). */
  private scramLoginOf(login: string): string {
    return this.users.get(login)?.scram ? login : (this.scramLogins.get(prepared(login)) ?? login);
  }

  /**
   * Returns keys for an unknown user, which no password matches. The salt is stable as long as the file's first SCRAM
   * entry is.
   */
  private madeUpKeys(login: string): ScramKeys {
    const seed = this.decoyKeys?.serverKey ?? this.secret;
    const salt = createHmac('sha256', seed).update(login).digest();
    const unknowable = createHash('sha256').update(randomBytes(32)).digest();
    return {
      iterations: this.decoyKeys?.iterations ?? SCRAM_ITERATIONS,
      salt: salt.subarray(0, this.decoyKeys?.salt.length ?? 16),
      storedKey: unknowable,
      serverKey: unknowable,
    };
  }
}

function acceptProved(login: string, proof: Proof): AuthDecision & { kind: 'accept' } {
  const attributes: object = { [PROOF]: proof };
  return { ...acceptLogin(login), attributes: attributes as Identity['attributes'] };
}

function isSameScram(keys: ScramKeys, other: ScramKeys | undefined): boolean {
  return other?.storedKey.equals(keys.storedKey) === true;
}

/** Marks clients that a certificate authenticated, because they need not be in the password file. */
const BY_CERTIFICATE = { proof: 'certificate' };
