/** The browser's part of single sign-on, which api/io/sign-on.ts describes. */
import type { Caller } from '../control/route.js';
import { call, logIn, RequestError } from './requests.js';

/** An address with this fragment begins a sign-on. The rest of it is the page to show afterwards. */
export const SIGN_ON_LINK = /^#sign-on(\/.*)?$/;

/** The flow is shared by all tabs, because a provider may continue a login in a new one. */
const PENDING = 'shoalmq.sign-on';
const ASKS_FOR_LOGIN = 'shoalmq.sign-on-prompt';

/** Lets the next sign-on choose an account. That holds only once, in case the provider rejects the parameter. */
export function forgetAccount(): void {
  localStorage.setItem(ASKS_FOR_LOGIN, 'true');
}

/** The link leads to the public address, because only that origin can read the flow when the browser returns. */
export function signOnLink(publicUrl: string): string {
  return `${publicUrl}#sign-on${location.hash.startsWith('#/') ? location.hash.slice(1) : ''}`;
}

/** Sends the browser to the provider. */
export async function beginSignOn(): Promise<void> {
  const page = `#${SIGN_ON_LINK.exec(location.hash)![1] ?? '/'}`;
  history.replaceState(null, '', page);
  const prompt = localStorage.getItem(ASKS_FOR_LOGIN) === null ? undefined : 'login';
  const { flow, url } = await call('POST /api/v1/sign-on', { prompt });
  localStorage.removeItem(ASKS_FOR_LOGIN);
  localStorage.setItem(PENDING, JSON.stringify({ flow, page }));
  location.assign(url);
}

export function isBackFromProvider(): boolean {
  const query = new URLSearchParams(location.search);
  return query.has('state') && (query.has('code') || query.has('error'));
}

/** Logs in with the provider's response, and removes that from the address. */
export async function finishSignOn(): Promise<Caller> {
  const { flow, page = '#/' } = JSON.parse(localStorage.getItem(PENDING) ?? '{}');
  const query = location.search;
  localStorage.removeItem(PENDING);
  history.replaceState(null, '', location.pathname + page);
  if (flow === undefined) throw new Error('this sign-on was used already, or was begun in another browser');
  return logIn({ flow, query }).catch(error => {
    const isRefused = error instanceof RequestError && error.status === 403;
    if (isRefused || new URLSearchParams(query).get('error') === 'access_denied') forgetAccount();
    throw error;
  });
}
