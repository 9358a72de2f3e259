/** The conditions of a search in the archive, as the address has them, and the requests of that search. */

import { localText, utcText } from '../../common/base/io/date-text.js';
import type { TimeRange } from '../../integrations/archive/archive.js';
import { parseTime } from '../../integrations/archive/io/typed-times.js';
import type { PageReader } from '../../integrations/archive/pages.js';
import { fixRange } from '../../integrations/archive/ranges.js';
import type { Order } from '../../integrations/archive/slices.js';
import type { InputOf, ResultOf } from '../api/calls.js';
import { type Loaded, NEVER, reloadPage, useLoadWith } from './loading.js';
import { read } from './requests.js';
import { useOneTenant, useSession } from './session.js';

/** A node that does not answer delays a page by this time. */
const PAGE_WAIT_MS = 5_000;
const NIGHT_HOURS = { from: 18, to: 8 };
/** The ages that a search offers as its beginning. */
export const PERIODS = { '1h': 'Last hour', '1d': 'Last day', '7d': 'Last week' };

export type Conditions = {
  readonly filter?: string | undefined;
  readonly clientId?: string | undefined;
  /** A date or an age. */
  readonly from?: string | undefined;
  readonly to?: string | undefined;
  readonly order?: Order | undefined;
};

export interface ArchiveSearch extends Conditions {
  readonly tenant: string;
}

/** A search whose times are dates. Its pages, its chart and its export have the same messages. */
export interface FixedSearch extends ArchiveSearch {
  readonly range: TimeRange;
  /** The node's date at the search. A repeated search has another one, and so begins with its first page. */
  readonly nowMs: number;
}

export type ArchiveState = ResultOf<'GET /api/v1/archive'>['items'][number] & {
  /** The nodes that did not report their sizes. A search names the nodes that it lacks by itself. */
  readonly unreported: readonly string[];
  readonly left: readonly string[];
  readonly nowMs: number;
};

export async function readArchive(
  tenant: string,
  signal = new AbortController().signal,
): Promise<ArchiveState> {
  const { items, missing, left, nowMs } = await read('GET /api/v1/archive', { tenant }, signal);
  return { ...items[0]!, unreported: missing, left, nowMs };
}

export function useArchive(tenant: string, refreshMs = NEVER): Loaded<ArchiveState> {
  return useLoadWith(JSON.stringify(['archive', tenant]), refreshMs, signal => readArchive(tenant, signal));
}

/** Returns false if the tenant has neither settings nor files, so that a search would be useless. */
export function isInUse({ source, nodes }: ArchiveState): boolean {
  return source !== undefined || nodes.some(({ files }) => files > 0);
}

export function conditionsOf({ filter, clientId, from, to, order }: Conditions): Conditions {
  return { filter, clientId, from, to, order };
}

/** Names the list of a search in the browser's history. */
export function listOf(search: FixedSearch): string {
  return JSON.stringify(['archive', search]);
}

/**
 * Fixes the range of a search by the node's clock, and again with the page's data. Back and the browser's reload return to a later page
 * of the list together with the range of that page.
 */
export function useFixedSearch(search: ArchiveSearch): Loaded<FixedSearch> {
  const key = JSON.stringify(['search', search]);
  const loaded = useLoadWith<FixedSearch>(key, NEVER, async (signal, { isRepeated }) => {
    const kept: FixedSearch | undefined = history.state?.[key];
    if (!isRepeated && kept !== undefined && history.state[listOf(kept)]?.length > 0) return kept;
    const [from, to] = [search.from, search.to].map(text => (text ? parseTime(text) : undefined));
    const archive = await readArchive(search.tenant, signal);
    const { nowMs } = archive;
    const range = fixRange(from, to, archive);
    if (range.fromMs >= range.toMs)
      throw new Error(
        `"From" must be earlier than ${range.toMs < nowMs ? '"To"' : `now, which is ${localText(nowMs)} on the node`}`,
      );
    const fixed = { ...search, range, nowMs };
    if (!signal.aborted) history.replaceState({ ...history.state, [key]: fixed }, '');
    return fixed;
  });
  // The results of the previous search must not pass for those of one that has failed.
  const data = loaded.error ? undefined : loaded.data;
  return { data, error: loaded.error, atMs: data?.nowMs, reload: reloadPage };
}

/** Returns the conditions for a range, widened to whole seconds. */
export function timesOf({ fromMs, toMs }: TimeRange): Conditions {
  const [from, to] = [Math.floor(fromMs / 1000), Math.ceil(toMs / 1000)].map(seconds => {
    const text = localText(seconds * 1000);
    try {
      parseTime(text);
      return text;
    } catch {
      // The local time occurs twice, because the clocks were set back.
      return utcText(seconds * 1000);
    }
  });
  return { from, to };
}

/** Returns the conditions for the time from 18:00 yesterday to 08:00 today. */
export function lastNight(nowMs: number): Conditions {
  const [from, to] = [NIGHT_HOURS.from - 24, NIGHT_HOURS.to].map(hour =>
    localText(new Date(nowMs).setHours(hour, 0, 0, 0)).replace(/:00$/, ''),
  );
  return { from, to };
}

export function readerOf(query: InputOf<'GET /api/v1/archive/messages'>, signal: AbortSignal): PageReader {
  return page => read('GET /api/v1/archive/messages', { ...query, ...page }, signal, PAGE_WAIT_MS);
}

/**
 * Returns the place of a search, with the number that the page's chart shows. A search in another tenant than the chosen
 * one is an item's page, and leaves the choice alone.
 */
export function useSearchPlace(tenant: string) {
  const isChosen = useOneTenant() === tenant;
  const { number } = useSession().params;
  return (conditions: Conditions) => ({
    to: isChosen ? 'archive' : 'tenant-archive',
    params: { ...conditions, number, of: isChosen ? undefined : tenant },
  });
}
