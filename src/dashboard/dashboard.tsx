/**
 * Component `dashboard` is the operator's web page, written with Preact. It runs in the browser and reaches the node only
 * through the HTTP API, so it can do nothing that the caller's API key cannot. From other components it imports
 * only types and the tenants' table of settings. node/bundle.js builds it, and api/dashboard-routes.ts serves it.
 *
 * | files | contents |
 * | --- | --- |
 * | dashboard.tsx, shell.tsx | the start and the login; the navigation and the table of pages |
 * | pages/ | one file for each page |
 * | widgets/ | tables, forms, charts and payloads, which the pages share |
 * | requests.ts, loading.ts | calls of the API; hooks that load, refresh, page and stream |
 * | location.ts | the page and its parameters, kept in the address after `#` |
 * | session.ts | the caller, and the tenant that the pages show |
 * | format.ts | numbers, sizes and times for people |
 *
 * Invariants
 * - Client ids, topics and payloads are rendered as text nodes, never as markup. `Name` and `Payload` also make control
 *   characters visible, so that one name cannot pass for another.
 * - Nothing is loaded from another origin, and the content security policy forbids inline scripts and styles.
 * - A page that is hidden asks the node for nothing, except for a trace that runs.
 * - Every list that grows has a bound, and every empty list says what to do next.
 */
import { render, type VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Caller } from '../control/route.js';
import { LoginPage } from './pages/login.js';
import { currentCaller, logIn, messageOf, onLoggedOut } from './requests.js';
import { Shell } from './shell.js';

const LOGIN_LINK = /^#login=(.+)$/;

interface Start {
  readonly caller?: Caller | undefined;
  readonly error?: string;
}

/** Logs in with the link in the address, if there is one, and otherwise resumes the session of an earlier visit. */
async function start(): Promise<Start> {
  const code = LOGIN_LINK.exec(location.hash)?.[1];
  if (code === undefined) return { caller: await currentCaller() };
  history.replaceState(null, '', '#/');
  try {
    return { caller: await logIn({ code }) };
  } catch (error) {
    return { caller: await currentCaller(), error: messageOf(error) };
  }
}

function Dashboard({ first }: { readonly first: Start }): VNode {
  const [caller, setCaller] = useState(first.caller);
  useEffect(() => onLoggedOut(() => setCaller(undefined)), []);
  if (caller === undefined) return <LoginPage error={first.error} onLogin={setCaller} />;
  return <Shell caller={caller} />;
}

// A link that is pasted into an open dashboard changes only the part after `#`.
addEventListener('hashchange', () => LOGIN_LINK.test(location.hash) && location.reload());
render(<Dashboard first={await start()} />, document.getElementById('app')!);
