import { useContext, useEffect, useRef, useState } from 'preact/hooks';
import type { InputOf, ItemOf, ListName, Pages, ResultOf, RouteName } from '../api/calls.js';
import { BehindDialogs, waitsForEditing } from './editing.js';
import { type RequestError, read, readList } from './requests.js';

export const REFRESH_MS = 3_000;
/** The refresh interval of data that is loaded only once, because it is costly or hardly changes. */
export const NEVER = Number.POSITIVE_INFINITY;

export interface Loaded<T> {
  /** The latest response. It stays while a refresh fails, so that the page does not go blank. */
  readonly data?: T | undefined;
  /** The time of the latest response. */
  readonly atMs?: number | undefined;
  readonly error?: RequestError | undefined;
  reload(): void;
}

/** Calls a route unless `input` is undefined, and again `refreshMs` after each response while the page is visible and has no open dialog. */
export function useLoad<Name extends RouteName>(
  name: Name,
  input: InputOf<Name> | undefined,
  refreshMs = REFRESH_MS,
): Loaded<ResultOf<Name>> {
  const key = input === undefined ? undefined : JSON.stringify([name, input]);
  return useLoadWith(key, refreshMs, signal => read(name, input!, signal));
}

/** Like `useLoad`, for data that takes several requests. It is loaded anew when `key` changes. */
export function useLoadWith<T>(
  key: string | undefined,
  refreshMs: number,
  fetchData: (signal: AbortSignal) => Promise<T>,
): Loaded<T> {
  const [state, setState] = useState<Omit<Loaded<T>, 'reload'> & { key?: string }>({});
  const [round, setRound] = useState(0);
  const isBehindDialogs = useContext(BehindDialogs);
  const shownKey = useRef<string | undefined>(undefined);
  shownKey.current = state.data === undefined ? undefined : state.key;
  useEffect(() => {
    if (key === undefined) return;
    const ended = new AbortController();
    const { signal } = ended;
    let timer: number | undefined;
    const isHeld = () => isBehindDialogs && shownKey.current === key && waitsForEditing(load, signal);
    const load = async (): Promise<void> => {
      try {
        const data = await fetchData(signal);
        if (isHeld()) return;
        if (!signal.aborted) setState({ key, data, atMs: Date.now() });
      } catch (failure) {
        const error = failure as RequestError;
        const isGone = error.status === 404;
        if (isGone && isHeld()) return;
        if (!signal.aborted) setState(old => ({ ...(old.key === key && !isGone && old), key, error }));
      }
      if (!signal.aborted && refreshMs < NEVER)
        timer = window.setTimeout(() => whenVisible(load, signal), refreshMs);
    };
    void load();
    return () => {
      ended.abort();
      clearTimeout(timer);
    };
  }, [key, round]);
  return { ...(state.key === key && state), reload: () => setRound(count => count + 1) };
}

/** Runs a function now, or as soon as the hidden page is shown again. */
export function whenVisible(run: () => unknown, signal: AbortSignal): void {
  if (document.hidden) document.addEventListener('visibilitychange', run, { once: true, signal });
  else run();
}

export interface Paged<T, Page extends Pages<T> = Pages<T>> extends Loaded<Page> {
  /** The number of items on the earlier pages. */
  readonly skipped: number;
  readonly next: (() => void) | undefined;
  readonly previous: (() => void) | undefined;
}

/** Loads one page of a list at a time. The browser's history keeps the place, so Back and a reload return to it. */
export function usePages<Name extends ListName>(
  name: Name,
  input: InputOf<Name>,
  limit: number,
  refreshMs = REFRESH_MS,
): Paged<ItemOf<Name>> {
  return usePagesWith(JSON.stringify([name, input]), limit, refreshMs, (cursor, signal) =>
    readList(name, { ...input, limit, cursor }, signal),
  );
}

/** Like `usePages`, for a list whose pages have further fields. It begins anew when `list` changes. */
export function usePagesWith<Page extends Pages<unknown>>(
  list: string,
  limit: number,
  refreshMs: number,
  readPage: (cursor: string | undefined, signal: AbortSignal) => Promise<Page>,
): Paged<Page['items'][number], Page> {
  const [trail, setTrail] = useState<{ list: string; cursors: readonly string[] } | undefined>(undefined);
  const cursors: readonly string[] = trail?.list === list ? trail.cursors : (history.state?.[list] ?? []);
  // A link within the page makes a new entry in the history, which must have the place too.
  useEffect(() => {
    if (String(history.state?.[list] ?? []) !== String(cursors))
      history.replaceState({ ...history.state, [list]: cursors }, '');
    if (trail?.list !== list) setTrail({ list, cursors });
  });
  const loaded = useLoadWith(list + (cursors.at(-1) ?? ''), refreshMs, signal =>
    readPage(cursors.at(-1), signal),
  );
  const cursor = loaded.data?.cursor;
  // A page whose last item has been deleted gives way to the previous one. A search may also end with an empty page.
  const filledCursor = useRef<string | undefined>(undefined);
  useEffect(() => {
    if (loaded.data?.items.length) filledCursor.current = cursors.at(-1);
    else if (loaded.data && !cursor && cursors.length > 0 && filledCursor.current === cursors.at(-1))
      setTrail({ list, cursors: cursors.slice(0, -1) });
  }, [loaded.data]);
  return {
    ...loaded,
    skipped: cursors.length * limit,
    next: cursor === undefined ? undefined : () => setTrail({ list, cursors: [...cursors, cursor] }),
    previous: cursors.length === 0 ? undefined : () => setTrail({ list, cursors: cursors.slice(0, -1) }),
  };
}
