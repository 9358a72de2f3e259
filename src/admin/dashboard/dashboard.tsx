/**
 * Component `dashboard` is the operator's web page, written with Preact. It runs in the browser and reaches the node only
 * through the HTTP API, so it can do nothing that the caller's API key cannot. The types of its calls come from the table
 * of routes. node/bundle.js builds it, and api/dashboard-routes.ts serves it.
 *
 * | files | contents |
 * | --- | --- |
 * | dashboard.tsx, shell.tsx, menu.ts | the start and the login; the frame around a page; the table of pages |
 * | pages/ | one file for each page, and some for the parts of large pages |
 * | widgets/ | tables, forms, charts and payloads, which the pages share |
 * | values/ | JSON, bytes, units and the tree of live topics. These files need no browser, and have unit tests |
 * | requests.ts, loading.ts, tracing.ts | calls of the API; hooks that load, refresh and page; the hook that follows a trace |
 * | live.ts | renders live data a few times a second, whatever its rate |
 * | editing.ts | holds back a page's refreshes while a dialog is open |
 * | archive-search.ts | the conditions of a search in the archive, and its requests |
 * | location.ts | the page and its parameters, kept in the address after `#` |
 * | sign-on.ts | the way to the provider of single sign-on, and back |
 * | session.ts | the caller, the chosen tenant and the state of health |
 *
 * Invariants
 * - Client ids, topics and payloads are rendered as text nodes, never as markup. `Name` and `Payload` also make control
 *   characters visible, so that one name cannot pass for another.
 * - The parameter `tenant` of the address is the operator's choice, and every link keeps it. A link to an item names
 *   the item's tenant in another parameter. A dialog names the tenant that it will change.
 * - The address has all conditions of a page, with dates in UTC, and the page of each list. Fields, links, charts and exports
 *   are derived from it.
 * - Each change reloads all data of the page. Data that is not refreshed every few seconds says when it was read.
 * - Data that could not be refreshed is marked as old, and the state of health is then red.
 * - A payload is downloaded under a type and a name that no browser renders.
 * - Nothing is loaded from another origin, and the content security policy forbids inline scripts and styles.
 * - A page that is hidden asks the node for nothing, except for a trace that runs.
 * - Every list that grows has a bound, and every empty list says what to do next.
 */
import 'temporal-polyfill/global';
import { render, type VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Caller } from '../control/route.js';
import { LoginPage } from './pages/login.js';
import { currentCaller, logIn, messageOf, onSessionEnded, onSessionReplaced } from './requests.js';
import { Shell } from './shell.js';
import { beginSignOn, finishSignOn, isBackFromProvider, SIGN_ON_LINK } from './sign-on.js';

const LOGIN_LINK = /^#login=(.+)$/;

interface Start {
  readonly caller?: Caller | undefined;
  readonly error?: string;
}

/** Logs in as the address says, and otherwise resumes the session of an earlier visit. */
async function start(): Promise<Start> {
  const code = LOGIN_LINK.exec(location.hash)?.[1];
  try {
    if (code !== undefined) {
      history.replaceState(null, '', '#/');
      return { caller: await logIn({ code }) };
    }
    if (isBackFromProvider()) return { caller: await finishSignOn() };
    if (!SIGN_ON_LINK.test(location.hash)) return { caller: await currentCaller() };
    await beginSignOn();
    return {};
  } catch (error) {
    return { caller: await currentCaller(), error: messageOf(error) };
  }
}

function Dashboard({ first }: { readonly first: Start }): VNode {
  const [{ caller, error }, setState] = useState(first);
  useEffect(() => onSessionEnded(() => setState({})), []);
  if (caller === undefined) return <LoginPage error={error} onLogin={one => setState({ caller: one })} />;
  return <Shell caller={caller} />;
}

// A link that is pasted into an open dashboard changes only the part after `#`.
addEventListener('hashchange', () => {
  if (LOGIN_LINK.test(location.hash) || SIGN_ON_LINK.test(location.hash)) location.reload();
});
onSessionReplaced(() => location.reload());
render(<Dashboard first={await start()} />, document.getElementById('app')!);
