/**
 * Single sign-on for operators, by the code flow of OpenID Connect.
 *
 * 1. The dashboard begins a flow. It keeps the flow's secret, and sends the browser to the provider.
 * 2. The provider sends the browser back to the dashboard, with a code in the query.
 * 3. The dashboard logs in with the secret and that query. The node redeems the code, and applies the rules.
 *
 * The state, the nonce and the PKCE verifier are hashes of the secret, which includes the flow's start time.
 * A response is therefore useless in another browser, and a node keeps nothing about an unfinished flow:
 * strangers cannot fill its memory, and a flow may end on another node or after a restart.
 *
 * No account and no token is stored, so a sign-on needs no majority, and a backup holds nothing of it.
 */

import type { OidcSettings } from '../../../broker/config/oidc.js';
import type { Env } from '../../../common/base/env.js';
import { ok, type Response, refusal } from '../../control/response.js';
import { hashOf, newSecret } from '../../ops/access/secrets.js';
import { type Claims, comparedValues, missingClaims, nameOf, rightsOf } from '../sign-on-rules.js';
import { type ExpiringMap, expiringMap } from './expiring-map.js';
import type { Denial, Login } from './gate.js';
import type { IdentityProvider } from './identity-provider.js';
import { reasonOf } from './provider-failure.js';

export const FLOW_SECONDS = 10 * 60;
/** The provider's description and the client's secret are read again after this time. */
export const DISCOVERY_SECONDS = 60;
/** At most this many calls wait for the provider, so that a silent one does not use up the port's connections. */
export const WAITING_MAX = 32;

const FINISHED_MAX = 10_000;
/** Strangers can cause failures, so each reason is logged once a minute, and only so many are. */
const LOGGED_MAX = 20;
const LOG_WINDOW_MS = 60_000;

const OFF = refusal(404, 'single sign-on is not set up on this node; admin.oidc.issuer switches it on');

export class SignOn {
  private readonly env: Pick<Env, 'clock' | 'log'>;
  private readonly configured: () => OidcSettings;
  /** The provider, under the version of the settings for which it was discovered. */
  private readonly providers: ExpiringMap<Promise<IdentityProvider>>;
  /** The hashes of finished flows. They stop a replay even if the provider takes a code twice. */
  private readonly finished: ExpiringMap<true>;
  private logged = { untilMs: 0, reasons: new Set<string>() };
  private waiting = 0;

  /** `configured` returns the present value of `admin.oidc`, which a reload changes in place. */
  constructor(env: Pick<Env, 'clock' | 'log'>, configured: () => OidcSettings) {
    this.env = env;
    this.configured = configured;
    this.providers = expiringMap(env.clock, DISCOVERY_SECONDS * 1_000, 1);
    this.finished = expiringMap(env.clock, 2 * FLOW_SECONDS * 1_000, FINISHED_MAX);
  }

  /** The address at which a sign-on begins and ends, or undefined if single sign-on is off. */
  get publicUrl(): string | undefined {
    const { issuer, publicUrl } = this.configured();
    return issuer === undefined ? undefined : publicUrl;
  }

  /** Returns the secret of a new flow, and the address of the provider's login page. */
  async begin(address: string, prompt?: 'login'): Promise<Response<{ flow: string; url: string }>> {
    if (this.publicUrl === undefined) return OFF;
    const flow = `${Math.floor(this.env.clock.wallMs())}.${newSecret()}`;
    return this.withProvider(address, async provider =>
      ok({ flow, url: await provider.loginUrl(flow, prompt) }),
    );
  }

  /** Ends a flow with the query that the provider has given to the browser. */
  async finish(flow: string, query: string, address: string): Promise<Login | Denial> {
    if (this.publicUrl === undefined) return OFF;
    const isRecent = Math.abs(this.env.clock.wallMs() - Number.parseInt(flow, 10)) < FLOW_SECONDS * 1_000;
    if (!isRecent) return this.fail(401, address, 'the sign-on has taken too long; begin it again');
    const settings = structuredClone(this.configured());
    return this.withProvider(address, provider =>
      provider.redeem(flow, query).then(
        claims => {
          if (this.finished.get(hashOf(flow)))
            return this.fail(401, address, 'the sign-on was used already; begin it again');
          this.finished.set(hashOf(flow), true);
          return this.admit(settings, claims, address);
        },
        error => this.fail(401, address, `the provider has not confirmed the sign-on: ${reasonOf(error)}`),
      ),
    );
  }

  /** The login ends when the settings change, because other rules might not grant it. */
  private admit(settings: OidcSettings, claims: Claims, address: string): Login | Denial {
    const { clock, log } = this.env;
    const name = nameOf(claims);
    const person = { issuer: settings.issuer!, subject: String(claims.sub) };
    const rights = rightsOf(settings.rules, claims);
    if (typeof rights === 'string') {
      const details = {
        why: rights,
        missingClaims: missingClaims(settings.rules, claims),
        claims: comparedValues(settings.rules, claims),
      };
      log.info({ audit: true, caller: name, ...person, address, status: 403, ...details }, 'audit: Log in');
      return refusal(403, `you are signed on as ${name}, but have no rights here: ${rights}`);
    }
    const version = versionOf(settings);
    const endMs = clock.monotonicMs() + settings.sessionSeconds * 1_000;
    const isValid = () => clock.monotonicMs() < endMs && versionOf(this.configured()) === version;
    return { kind: 'person', caller: { name, ...rights, person }, isValid };
  }

  private async withProvider<T>(
    address: string,
    use: (provider: IdentityProvider) => Promise<T>,
  ): Promise<T | Denial> {
    if (this.waiting >= WAITING_MAX)
      return this.fail(429, address, 'too many sign-ons are waiting for the provider; try again');
    const version = versionOf(this.configured());
    let provider = this.providers.get(version);
    if (provider === undefined) {
      provider = discover(structuredClone(this.configured()));
      this.providers.set(version, provider);
    }
    this.waiting++;
    try {
      return await use(await provider);
    } catch (error) {
      this.providers.delete(version);
      const remedy = 'API keys and "shoalmq dashboard" still work';
      return this.fail(503, address, `the provider cannot be used: ${reasonOf(error)}. ${remedy}`);
    } finally {
      this.waiting--;
    }
  }

  private fail(status: number, address: string, reason: string): Denial {
    const nowMs = this.env.clock.monotonicMs();
    if (nowMs >= this.logged.untilMs) this.logged = { untilMs: nowMs + LOG_WINDOW_MS, reasons: new Set() };
    const { reasons } = this.logged;
    if (reasons.size < LOGGED_MAX && !reasons.has(reason)) {
      reasons.add(reason);
      this.env.log.warn({ address, why: reason }, 'a single sign-on failed');
    }
    return refusal(status, reason);
  }
}

async function discover(settings: OidcSettings): Promise<IdentityProvider> {
  return (await import('./identity-provider.js')).IdentityProvider.discover(settings);
}

function versionOf(settings: OidcSettings): string {
  return hashOf(JSON.stringify(settings));
}
