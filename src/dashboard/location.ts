import { useEffect, useLayoutEffect, useState } from 'preact/hooks';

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
  useEffect(() => {
    const update = ({ oldURL }: HashChangeEvent) => {
      if (hasUnsavedEdits && !confirm('Leave this page, and discard your edits?'))
        history.pushState(null, '', oldURL);
      else setPlace(currentPlace());
    };
    addEventListener('hashchange', update);
    setPlace(currentPlace());
    return () => removeEventListener('hashchange', update);
  }, []);
  return place;
}
