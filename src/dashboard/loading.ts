import { useEffect, useRef, useState } from 'preact/hooks';
import {
  type InputOf,
  type ItemOf,
  type ListName,
  type ResultOf,
  type RouteName,
  requestOf,
} from '../api/calls.js';
import type { Page } from '../clients/clients.js';
import { messageOf, type RequestError, request, stream, withQuery } from './requests.js';

export const REFRESH_MS = 3_000;

export interface Loaded<T> {
  /** The latest answer. It stays while a refresh fails, so that the page does not go blank. */
  readonly data?: T | undefined;
  readonly error?: RequestError | undefined;
  reload(): void;
}

/** Loads `path` unless it is undefined, and again `refreshMs` after each answer while the page is visible. */
export function useLoad<T>(path: string | undefined, refreshMs = REFRESH_MS): Loaded<T> {
  return useLoadWith(path, refreshMs, signal => request<T>('GET', path!, undefined, signal));
}

function useLoadWith<T>(
  key: string | undefined,
  refreshMs: number,
  fetchData: (signal: AbortSignal) => Promise<T>,
): Loaded<T> {
  const [state, setState] = useState<{ key?: string; data?: T | undefined; error?: RequestError }>({});
  const [round, setRound] = useState(0);
  useEffect(() => {
    if (key === undefined) return;
    const ended = new AbortController();
    const { signal } = ended;
    let timer: number | undefined;
    const refresh = () => {
      if (!document.hidden) return void load();
      document.addEventListener('visibilitychange', refresh, { once: true, signal });
    };
    const load = async () => {
      try {
        const data = await fetchData(signal);
        if (!signal.aborted) setState({ key, data });
      } catch (failure) {
        const error = failure as RequestError;
        const isGone = error.status === 404;
        if (!signal.aborted)
          setState(old => ({ key, error, data: old.key === key && !isGone ? old.data : undefined }));
      }
      if (!signal.aborted && refreshMs < Number.POSITIVE_INFINITY)
        timer = window.setTimeout(refresh, refreshMs);
    };
    void load();
    return () => {
      ended.abort();
      clearTimeout(timer);
    };
  }, [key, round]);
  const { data, error } = state.key === key ? state : { data: undefined, error: undefined };
  return { data, error, reload: () => setRound(count => count + 1) };
}

export interface Paged<T> extends Loaded<Page<T>> {
  /** The number of the page, from 1. */
  readonly number: number;
  readonly next: (() => void) | undefined;
  readonly previous: (() => void) | undefined;
}

/** Loads one page of a list at a time. A search that finds little takes several requests for a page. */
export function usePages<T>(path: string, limit: number, refreshMs = REFRESH_MS): Paged<T> {
  const [trail, setTrail] = useState({ path, cursors: [] as string[] });
  const cursors = trail.path === path ? trail.cursors : [];
  const loaded = useLoadWith(withQuery(path, { cursor: cursors.at(-1) }), refreshMs, async signal => {
    let page: Page<T> = { items: [], missing: [], cursor: cursors.at(-1) };
    do {
      const query = { cursor: page.cursor, limit: limit - page.items.length };
      const more = await request<Page<T>>('GET', withQuery(path, query), undefined, signal);
      page = { ...more, items: [...page.items, ...more.items] };
    } while (page.cursor !== undefined && page.items.length < limit);
    return page;
  });
  const cursor = loaded.data?.cursor;
  return {
    ...loaded,
    number: cursors.length + 1,
    next: cursor === undefined ? undefined : () => setTrail({ path, cursors: [...cursors, cursor] }),
    previous: cursors.length === 0 ? undefined : () => setTrail({ path, cursors: cursors.slice(0, -1) }),
  };
}

export interface Streaming {
  readonly state: 'starting' | 'running' | 'ended';
  readonly error?: string;
  restart(): void;
  stop(): void;
}

/** A stream's items are rendered this often at most. */
const RENDER_MS = 200;

/** Streams `path` unless it is undefined, and passes the items to `onItems` in batches. */
export function useStream<T>(path: string | undefined, onItems: (items: readonly T[]) => void): Streaming {
  const [status, setStatus] = useState<Pick<Streaming, 'state' | 'error'>>({ state: 'ended' });
  const [round, setRound] = useState(0);
  const current = useRef<AbortController | undefined>(undefined);
  useEffect(() => {
    if (path === undefined) return setStatus({ state: 'ended' });
    const ended = new AbortController();
    current.current = ended;
    const read = async () => {
      setStatus({ state: 'starting' });
      for await (const items of stream<T>(path, ended.signal)) {
        setStatus({ state: 'running' });
        onItems(items);
        await new Promise(resolve => setTimeout(resolve, RENDER_MS));
        if (ended.signal.aborted) return;
      }
      setStatus({ state: 'ended' });
    };
    read().catch(error => ended.signal.aborted || setStatus({ state: 'ended', error: messageOf(error) }));
    return () => ended.abort();
  }, [path, round]);
  const stop = () => {
    current.current?.abort();
    setStatus({ state: 'ended' });
  };
  return { ...status, restart: () => setRound(count => count + 1), stop };
}

/** Loads a route with the types of the API's table, unless `input` is undefined. */
export function useCall<Name extends RouteName & `GET ${string}`>(
  name: Name,
  input: InputOf<Name> | undefined,
  refreshMs?: number,
): Loaded<ResultOf<Name>> {
  return useLoad(input === undefined ? undefined : requestOf(name, input).path, refreshMs);
}

/** Loads a list with the types of the API's table, in pages of `limit` items. */
export function useList<Name extends ListName>(
  name: Name,
  input: InputOf<Name>,
  limit: number,
  refreshMs?: number,
): Paged<ItemOf<Name>> {
  return usePages(requestOf(name, input).path, limit, refreshMs);
}

/** Follows a stream with the types of the API's table, unless `input` is undefined. */
export function useFollow<Name extends RouteName>(
  name: Name,
  input: InputOf<Name> | undefined,
  onItems: (items: readonly ResultOf<Name>[]) => void,
): Streaming {
  return useStream(input === undefined ? undefined : requestOf(name, input).path, onItems);
}
