import { type CryptoKey, createLocalJWKSet, errors, type JWSHeaderParameters } from 'jose';
import type { Env } from '../../../common/base/env.js';
import { within } from '../../../common/base/io/timeout.js';
import { type Failure, OutsideServer } from '../../../common/base/outside-server.js';
import { UnavailableError } from '../../../common/plugin/plugin.js';
import type { JwtSettings } from '../chain/settings.js';
import type { HttpClient } from './http-client.js';
import type { RequestLimits } from './request-queue.js';

/** One request for logins is under way at a time, and one probe. */
export const KEY_SET_LIMITS: RequestLimits = { timeoutMs: 5_000, connectionsMax: 2, queueMax: 0 };

/** Neither an unknown key id nor a failure leads to another request sooner than this. */
const COOLDOWN_MS = 5_000;
/** A login waits no longer than this for a provider whose last request has failed. */
const OUTAGE_WAIT_MS = 500;
/** Some web application firewalls refuse a request without a user agent. */
const HEADERS = { accept: 'application/json, application/jwk-set+json', 'user-agent': 'shoalmq' };

type Keys = (header: JWSHeaderParameters) => Promise<CryptoKey>;

/**
 * One thread's copy of a provider's JSON Web Key Set. A login that finds the copy due, or does not find its key in it,
 * waits for a new one, so a withdrawn key is refused after `jwksRefreshSeconds` even on an idle node. While the provider
 * fails, the copy serves for `jwksStaleSeconds` more.
 */
export class KeySet {
  readonly server = new OutsideServer(() =>
    this.download().then(
      () => undefined,
      error => this.failureOf(error),
    ),
  );
  private readonly name: string;
  private readonly client: HttpClient;
  private readonly path: string;
  private readonly refreshMs: number;
  private readonly staleMs: number;
  private readonly env: Env;
  private keys: Keys = createLocalJWKSet({ keys: [] });
  private fetchedMs = Number.NEGATIVE_INFINITY;
  private attemptedMs = Number.NEGATIVE_INFINITY;
  /** The reason why the last request has failed, if it has. */
  private failure: string | undefined;
  private underWay: Promise<void> | undefined;

  constructor(name: string, client: HttpClient, settings: JwtSettings, env: Env) {
    const { pathname, search } = new URL(settings.jwksUrl!);
    this.name = name;
    this.client = client;
    this.path = pathname + search;
    this.refreshMs = settings.jwksRefreshSeconds * 1_000;
    this.staleMs = settings.jwksStaleSeconds * 1_000;
    this.env = env;
  }

  /** @throws UnavailableError if the provider may have a key that the copy lacks, and otherwise the errors of jose. */
  async keyFor(header: JWSHeaderParameters): Promise<CryptoKey> {
    const isDue = this.msSince(this.fetchedMs) >= this.refreshMs;
    if (isDue) await this.refresh();
    let key = await this.find(header);
    if (key === undefined && !isDue && this.msSince(this.attemptedMs) >= COOLDOWN_MS) {
      await this.refresh();
      key = await this.find(header);
    }
    if (key !== undefined) return key;
    throw this.failure === undefined
      ? new errors.JWKSNoMatchingKey()
      : new UnavailableError(`the key set cannot be fetched: ${this.failure}`);
  }

  private async find(header: JWSHeaderParameters): Promise<CryptoKey | undefined> {
    if (this.failure !== undefined && !this.hasUsableCopy) return undefined;
    try {
      return await this.keys(header);
    } catch (error) {
      if (error instanceof errors.JWKSNoMatchingKey) return undefined;
      throw error;
    }
  }

  private async refresh(): Promise<void> {
    const isFailing = this.failure !== undefined;
    if (isFailing && this.msSince(this.attemptedMs) < COOLDOWN_MS) return;
    this.underWay ??= this.fetch();
    await (isFailing ? within(OUTAGE_WAIT_MS, this.underWay) : this.underWay);
  }

  private async fetch(): Promise<void> {
    const { name, env } = this;
    try {
      this.keys = await this.download();
      this.server.count();
      this.fetchedMs = env.clock.monotonicMs();
      if (this.failure !== undefined) env.log.info({ link: name }, 'a key set can be fetched again');
      this.failure = undefined;
    } catch (error) {
      const reason = (error as UnavailableError).message;
      if (this.failure === undefined) env.log.warn({ link: name, reason }, 'a key set cannot be fetched');
      this.failure = reason;
      this.server.count(this.failureOf(error as UnavailableError));
    }
    this.attemptedMs = env.clock.monotonicMs();
    this.underWay = undefined;
  }

  /** @throws UnavailableError. */
  private async download(): Promise<Keys> {
    const request = { method: 'GET', path: this.path, headers: HEADERS, body: undefined };
    const { status, text } = await this.client.send(request);
    if (status !== 200) throw new UnavailableError(`the server answers with status ${status}`);
    try {
      return createLocalJWKSet(JSON.parse(text));
    } catch {
      throw new UnavailableError('the answer is not a key set');
    }
  }

  private get hasUsableCopy(): boolean {
    return this.msSince(this.fetchedMs) < this.refreshMs + this.staleMs;
  }

  /** A probe sends the same request as a login, so it shows the end of any failure. */
  private failureOf({ message }: UnavailableError): Failure {
    return { reason: message, isUnreachable: true, isMild: this.hasUsableCopy };
  }

  private msSince(timeMs: number): number {
    return this.env.clock.monotonicMs() - timeMs;
  }
}
