import { useEffect, useState } from 'preact/hooks';
import { type Query, withQuery } from './requests.js';

/** The page that the address names, as in `#/client?id=lamp`. Every view can therefore be bookmarked and shared. */
export interface Place {
  readonly page: string;
  readonly params: Readonly<Record<string, string | undefined>>;
}

export function linkTo(page: string, params?: Query): string {
  return withQuery(`#/${page}`, params);
}

export function goTo(page: string, params?: Query): void {
  location.hash = linkTo(page, params);
}

function currentPlace(): Place {
  const [, page = '', query = ''] = /^#\/([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { page, params: Object.fromEntries(new URLSearchParams(query)) };
}

export function usePlace(): Place {
  const [place, setPlace] = useState(currentPlace);
  useEffect(() => {
    const update = () => setPlace(currentPlace());
    addEventListener('hashchange', update);
    update();
    return () => removeEventListener('hashchange', update);
  }, []);
  return place;
}
