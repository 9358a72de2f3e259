import { useLayoutEffect, useState } from 'preact/hooks';

export type Params = Readonly<Record<string, string | undefined>>;

/** The page that the address names, as in `#/client?id=lamp`. Every view can therefore be bookmarked and shared. */
export interface Place {
  readonly page: string;
  readonly params: Params;
}

/** Returns the address of a page. Parameters that are undefined or empty are left out. */
export function linkTo(page: string, params: Params = {}): string {
  const given = Object.entries(params).filter((entry): entry is [string, string] => Boolean(entry[1]));
  return given.length === 0 ? `#/${page}` : `#/${page}?${new URLSearchParams(given)}`;
}

/** Opens a page, and keeps the chosen tenant unless `params` names it. */
export function goTo(page: string, params?: Params): void {
  location.hash = linkTo(page, { tenant: currentPlace().params.tenant, ...params });
}

/** Returns the present address with some other parameters. */
export function linkWith(params: Params): string {
  const place = currentPlace();
  return linkTo(place.page, { ...place.params, ...params });
}

/** Changes some parameters of the address. Back undoes that, unless it `isTyping`. */
export function refine(params: Params, isTyping = false): void {
  const oldURL = location.href;
  if (!isTyping) return location.assign(linkWith(params));
  history.replaceState(null, '', linkWith(params));
  dispatchEvent(new HashChangeEvent('hashchange', { oldURL }));
}

/** Changes parameters that only say which page of a list is shown. That adds nothing to the history, and keeps all edits. */
export function turnPage(params: Params): void {
  history.replaceState(null, '', linkWith(params));
  dispatchEvent(new Event('pageturn'));
}

/** A page can have several lists, and a cursor fits only the conditions of its list. The name is therefore a hash of those. */
function pageParamOf(list: string): string {
  const hash = [...list].reduce((sum, one) => (Math.imul(sum, 31) + one.codePointAt(0)!) >>> 0, 0);
  return `page-${hash.toString(36)}`;
}

/** Returns the cursors that lead to the page of a list that the address names. No cursor has a dot. */
export function cursorsOf(list: string): string[] {
  return currentPlace().params[pageParamOf(list)]?.split('.') ?? [];
}

/** The address has the parameters `fixed` only together with a cursor. */
export function setCursors(list: string, cursors: readonly string[], fixed: Params): void {
  const others = Object.entries(fixed).map(([name, value]) => [name, cursors.length > 0 ? value : undefined]);
  turnPage({ ...Object.fromEntries(others), [pageParamOf(list)]: cursors.join('.') });
}

export function currentPlace(): Place {
  const [, page = '', query = ''] = /^#\/([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  const given = [...new URLSearchParams(query)].filter(([, value]) => value !== '');
  return { page, params: Object.fromEntries(given) };
}

let hasUnsavedEdits = false;

/** Asks before the operator leaves a page whose form has edits. */
export function useUnsavedEdits(hasEdits: boolean): void {
  useLayoutEffect(() => {
    if (!hasEdits) return;
    const ask = (event: Event) => event.preventDefault();
    hasUnsavedEdits = true;
    addEventListener('beforeunload', ask);
    return () => {
      hasUnsavedEdits = false;
      removeEventListener('beforeunload', ask);
    };
  }, [hasEdits]);
}

export function usePlace(): Place {
  const [place, setPlace] = useState(currentPlace);
  useLayoutEffect(() => {
    const update = ({ oldURL }: HashChangeEvent) => {
      if (hasUnsavedEdits && !confirm('Leave this page, and discard your edits?'))
        history.pushState(null, '', oldURL);
      else setPlace(currentPlace());
    };
    const ended = new AbortController();
    addEventListener('hashchange', update, { signal: ended.signal });
    addEventListener('pageturn', () => setPlace(old => ({ ...old })), { signal: ended.signal });
    return () => ended.abort();
  }, []);
  return place;
}
