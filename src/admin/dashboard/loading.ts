import { useContext, useEffect, useRef, useState } from 'preact/hooks';
import type { InputOf, ItemOf, ListName, Pages, ResultOf, RouteName } from '../api/calls.js';
import { BehindDialogs, waitsForEditing } from './editing.js';
import { cursorsOf, type Params, setCursors } from './location.js';
import { onChange, type RequestError, read, readList } from './requests.js';
import { useSession } from './session.js';

export const REFRESH_MS = 3_000;
/** The refresh interval of data that only `reloadPage` loads again, because it is costly or hardly changes. */
export const NEVER = Number.POSITIVE_INFINITY;
/** The refresh interval of data that cannot change, such as the messages of a past time. */
export const FIXED = Number.MAX_VALUE;

/** The refresh interval of data whose cost grows with the cluster. Reading it takes a twentieth of the time at most. */
export const PACED = (tookMs: number) => Math.max(REFRESH_MS, 20 * tookMs);

type Refresh = number | typeof PACED;

const reloads = new Set<() => void>();

/** Loads all data of the page again, as soon as no dialog is open. That follows each of the page's own changes. */
export function reloadPage(): void {
  if (!waitsForEditing(reloadPage, new AbortController().signal)) for (const reload of reloads) reload();
}
onChange(reloadPage);

export interface Loaded<T> {
  /** The latest response. It stays while a refresh fails, so that the page does not go blank. */
  readonly data?: T | undefined;
  /** True if the data does not grow old, because it is refreshed every few seconds or cannot change. */
  readonly isCurrent?: boolean;
  /** The time of the latest response. */
  readonly atMs?: number | undefined;
  readonly error?: RequestError | undefined;
  reload(): void;
}

/** Calls a route unless `input` is undefined, and again `refreshMs` after each response while the page is visible and has no open dialog. */
export function useLoad<Name extends RouteName>(
  name: Name,
  input: InputOf<Name> | undefined,
  refreshMs: Refresh = REFRESH_MS,
): Loaded<ResultOf<Name>> {
  const key = input === undefined ? undefined : JSON.stringify([name, input]);
  return useLoadWith(key, refreshMs, signal => read(name, input!, signal));
}

/**
 * Like `useLoad`, for data that takes several requests. It is loaded anew when `key` changes. `fetchData` can `show` a part
 * of its data early. It `isRepeated` if the data of this key is on display already.
 */
export function useLoadWith<T>(
  key: string | undefined,
  refreshMs: Refresh,
  fetchData: (signal: AbortSignal, progress: { isRepeated: boolean; show(part: T): void }) => Promise<T>,
): Loaded<T> {
  const [state, setState] = useState<Omit<Loaded<T>, 'reload'> & { key?: string }>({});
  const [round, setRound] = useState(0);
  const reload = () => setRound(count => count + 1);
  const isBehindDialogs = useContext(BehindDialogs);
  const shownKey = useRef<string | undefined>(undefined);
  shownKey.current = state.data === undefined ? undefined : state.key;
  useEffect(() => {
    if (key === undefined) return;
    const ended = new AbortController();
    const { signal } = ended;
    let timer: number | undefined;
    const isHeld = () => isBehindDialogs && shownKey.current === key && waitsForEditing(load, signal);
    const show = (data: T) => void (signal.aborted || setState({ key, data, atMs: Date.now() }));
    const load = async (): Promise<void> => {
      const beganMs = performance.now();
      try {
        const data = await fetchData(signal, { isRepeated: shownKey.current === key, show });
        if (isHeld()) return;
        show(data);
      } catch (failure) {
        const error = failure as RequestError;
        const isGone = error.status === 404;
        if (isGone && isHeld()) return;
        if (!signal.aborted) setState(old => ({ ...(old.key === key && !isGone && old), key, error }));
      }
      const pauseMs = typeof refreshMs === 'number' ? refreshMs : refreshMs(performance.now() - beganMs);
      if (!signal.aborted && pauseMs < FIXED)
        timer = window.setTimeout(() => whenVisible(load, signal), pauseMs);
    };
    void load();
    if (refreshMs !== FIXED) reloads.add(reload);
    return () => {
      reloads.delete(reload);
      ended.abort();
      clearTimeout(timer);
    };
  }, [key, round]);
  return {
    ...(state.key === key && state),
    isCurrent: typeof refreshMs === 'number' && (refreshMs <= REFRESH_MS || refreshMs === FIXED),
    reload,
  };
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

/** Loads one page of a list at a time. The address names the page. */
export function usePages<Name extends ListName>(
  name: Name,
  input: InputOf<Name>,
  limit: number,
  refreshMs: Refresh = REFRESH_MS,
): Paged<ItemOf<Name>> {
  return usePagesWith(JSON.stringify([name, input]), limit, refreshMs, (cursor, signal) =>
    readList(name, { ...input, limit, cursor }, signal),
  );
}

/**
 * Like `usePages`, for a list whose pages have further fields. It begins anew when `list` changes. The address of a later page
 * also has the parameters `fixed`.
 */
export function usePagesWith<Page extends Pages<unknown>>(
  list: string,
  limit: number,
  refreshMs: Refresh,
  readPage: (cursor: string | undefined, signal: AbortSignal) => Promise<Page>,
  fixed: Params = {},
): Paged<Page['items'][number], Page> {
  // The session changes with the address.
  useSession();
  const cursors = cursorsOf(list);
  const turnTo = (others: readonly string[]) => setCursors(list, others, fixed);
  useEffect(() => () => void (cursorsOf(list).length > 0 && turnTo([])), [list]);
  const loaded = useLoadWith(list + (cursors.at(-1) ?? ''), refreshMs, signal =>
    readPage(cursors.at(-1), signal),
  );
  const cursor = loaded.data?.cursor;
  // A page whose last item has been deleted gives way to the previous one. A search may also end with an empty page.
  const filledCursor = useRef<string | undefined>(undefined);
  useEffect(() => {
    if (loaded.data?.items.length) filledCursor.current = cursors.at(-1);
    else if (loaded.data && !cursor && cursors.length > 0 && filledCursor.current === cursors.at(-1))
      turnTo(cursors.slice(0, -1));
  }, [loaded.data]);
  return {
    ...loaded,
    skipped: cursors.length * limit,
    next: cursor === undefined ? undefined : () => turnTo([...cursors, cursor]),
    previous: cursors.length === 0 ? undefined : () => turnTo(cursors.slice(0, -1)),
  };
}
