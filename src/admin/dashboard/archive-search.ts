/** The conditions of a search in the archive, as the address has them, and the requests of that search. */

import { localText, utcText } from '../../common/base/io/date-text.js';
import type { TimeRange } from '../../integrations/archive/archive.js';
import { parseTime } from '../../integrations/archive/io/typed-times.js';
import type { PageReader } from '../../integrations/archive/pages.js';
import { fixRange } from '../../integrations/archive/ranges.js';
import type { Order } from '../../integrations/archive/slices.js';
import type { InputOf, ResultOf } from '../api/calls.js';
import { type Loaded, NEVER, reloadPage, useLoadWith } from './loading.js';
import { currentPlace, cursorsOf, type Params, turnPage } from './location.js';
import { read } from './requests.js';
import { useOneTenant, useSession } from './session.js';
import { timeForAddress } from './values/times.js';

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

/** Names the list of a search. */
export function listOf(search: FixedSearch): string {
  return JSON.stringify(['archive', search]);
}

/** Returns the parameter with which the address of a later page keeps the range of its search. */
export function rangeParamOf({ range, nowMs }: FixedSearch): Params {
  return { range: [range.fromMs, range.toMs, nowMs].join('-') };
}

/** Returns the search of the later page that the address names, if it names one. */
function searchInAddress(search: ArchiveSearch): FixedSearch | undefined {
  const [fromMs = 0, toMs = 0, nowMs = 0] = currentPlace().params.range?.split('-').map(Number) ?? [];
  const fixed = { ...search, range: { fromMs, toMs }, nowMs };
  return cursorsOf(listOf(fixed)).length > 0 ? fixed : undefined;
}

/** Fixes the range of a search by the node's clock, and again with the page's data. */
export function useFixedSearch(search: ArchiveSearch): Loaded<FixedSearch> {
  // The session changes with the address.
  useSession();
  const loaded = useLoadWith<FixedSearch>(JSON.stringify(search), NEVER, async (signal, { isRepeated }) => {
    const [from, to] = [search.from, search.to].map(text => (text ? parseTime(text) : undefined));
    const archive = await readArchive(search.tenant, signal);
    const { nowMs } = archive;
    const range = fixRange(from, to, archive);
    if (range.fromMs >= range.toMs)
      throw new Error(
        `"From" must be earlier than ${range.toMs < nowMs ? '"To"' : `now, which is ${localText(nowMs)} on the node`}`,
      );
    if (isRepeated && !signal.aborted) turnPage({ range: undefined });
    return { ...search, range, nowMs };
  });
  // The results of the previous search must not pass for those of one that has failed.
  const data = loaded.error ? undefined : (searchInAddress(search) ?? loaded.data);
  return { data, error: loaded.error, atMs: data?.nowMs, reload: reloadPage };
}

/** Returns the conditions for a range, widened to whole seconds. */
export function timesOf({ fromMs, toMs }: TimeRange): Conditions {
  return { from: utcText(Math.floor(fromMs / 1000) * 1000), to: utcText(Math.ceil(toMs / 1000) * 1000) };
}

/** Returns the conditions as the address has them. */
export function forAddress(conditions: Conditions): Conditions {
  return { ...conditions, from: timeForAddress(conditions.from), to: timeForAddress(conditions.to) };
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
    params: { ...forAddress(conditions), number, of: isChosen ? undefined : tenant },
  });
}
