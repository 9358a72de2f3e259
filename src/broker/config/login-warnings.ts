/**
 * Finds the settings with which listeners admit other clients than the operator seems to want. None stops a
 * start.
 */
import { admitsOtherSpellings } from '../auth/chain/sql-template.js';
import { authOf, type ListenerSettings, listenersOf } from './listeners.js';
import type { Config } from './schema.js';
import { isLoopback } from './security.js';
import { type CheckedChain, withChains } from './stored-chains.js';

export interface LoginWarning {
  readonly what: string;
  readonly remedy: string;
}

/** `stored` is the stored chain of logins, if the node uses one. */
export function loginWarnings(configured: Config, stored?: CheckedChain<'login'>): LoginWarning[] {
  if (!configured.services.mqtt.enabled) return [];
  const config = withChains(configured, { login: stored });
  const { requireLogins, anonymous } = config.auth;
  const warnings: LoginWarning[] = [];
  const open = listenersOf(config).filter(listener => {
    const auth = authOf(config, listener);
    return auth.loginSection === 'auth' && auth.anonymous && !isLocalException(listener);
  });
  if (open.length > 0 && (requireLogins || (stored !== undefined && !stored.anonymous))) {
    const keys = new Set(
      open.map(({ name, auth }) => `${auth.anonymous ? `listeners.${name}.` : ''}auth.anonymous`),
    );
    warnings.push({
      what: `Although ${requireLogins ? 'auth.requireLogins is set' : 'the stored chain requires logins'}, these listeners admit every client that sends no user name: ${open.map(({ name }) => name).join(', ')}.`,
      remedy: `Remove ${[...keys].join(' and ')} from the configuration${requireLogins ? '' : ', and set auth.requireLogins instead'}.`,
    });
  }
  if (stored?.anonymous && anonymous !== true)
    warnings.push({
      what: `The stored chain allows clients without a user name, but ${requireLogins ? 'auth.requireLogins' : 'auth.anonymous: false'} refuses them.`,
      remedy: 'Store the chain without anonymous, or replace that key with auth.anonymous: true.',
    });
  const sources = listenersOf(config).flatMap(listener => authOf(config, listener).login);
  if (sources.some(source => source.kind === 'postgres' && admitsOtherSpellings(source.query)))
    warnings.push({
      what: 'A query of logins ignores the letter case of names, so a user can escape its ban and its rules by another spelling.',
      remedy: 'Let the query also select the stored name as the column username.',
    });
  return warnings;
}

/** A listener may admit the anonymous clients of its own machine on purpose. */
export function isLocalException(listener: ListenerSettings): boolean {
  return listener.auth.anonymous === true && (listener.kind === 'unix' || isLoopback(listener.host));
}
