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
  history.replaceState(history.state, '', linkWith(params));
  dispatchEvent(new HashChangeEvent('hashchange', { oldURL }));
}

function currentPlace(): Place {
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
    addEventListener('hashchange', update);
    return () => removeEventListener('hashchange', update);
  }, []);
  return place;
}
