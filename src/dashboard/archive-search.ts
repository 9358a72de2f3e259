/** The conditions of a search in the archive, as the address has them, and the requests of that search. */
import type { InputOf, ResultOf } from '../api/calls.js';
import { DATE_EXAMPLES, localText, parseDate } from '../archive/io/dates.js';
import type { PageReader } from '../archive/pages.js';
import type { Order } from '../archive/slices.js';
import { type Loaded, NEVER, useLoadWith } from './loading.js';
import { read } from './requests.js';
import { useOneTenant } from './session.js';

/** A node that does not answer delays a page by this time. */
const PAGE_WAIT_MS = 5_000;
const NIGHT_HOURS = { from: 18, to: 8 };

export interface Conditions {
  readonly filter?: string | undefined;
  readonly clientId?: string | undefined;
  /** A date or an age. */
  readonly from?: string | undefined;
  readonly to?: string | undefined;
  readonly order?: Order | undefined;
}

export interface ArchiveSearch extends Conditions {
  readonly tenant: string;
}

export type ArchiveState = ResultOf<'GET /api/v1/archive'>['items'][number] & {
  /** The nodes that did not report their sizes. A search names the nodes that it lacks by itself. */
  readonly unreported: readonly string[];
};

export async function readArchive(
  tenant: string,
  signal = new AbortController().signal,
): Promise<ArchiveState> {
  const { items, missing } = await read('GET /api/v1/archive', { tenant }, signal);
  return { ...items[0]!, unreported: missing };
}

export function useArchive(tenant: string, refreshMs = NEVER): Loaded<ArchiveState> {
  return useLoadWith(JSON.stringify(['archive', tenant]), refreshMs, signal => readArchive(tenant, signal));
}

/** Returns false if the tenant has neither settings nor files, so that a search would be useless. */
export function isInUse({ source, nodes }: ArchiveState): boolean {
  return source !== undefined || nodes.some(({ files }) => files > 0);
}

/** @throws Error unless the text is a date or an age. */
export function dateIn(text: string): number {
  const dateMs = parseDate(text, Date.now());
  if (dateMs === undefined) throw new Error(`a time must be ${DATE_EXAMPLES}`);
  return dateMs;
}

/** Turns ages into dates. @throws Error if a time is invalid, or if the range is empty. */
export function rangeOf({ from, to }: Conditions): {
  readonly fromMs: number;
  readonly toMs: number | undefined;
} {
  const [fromMs, toMs] = [from ? dateIn(from) : 0, to ? dateIn(to) : undefined];
  if (fromMs >= (toMs ?? Date.now())) throw new Error(`"From" must be earlier than ${to ? '"To"' : 'now'}`);
  return { fromMs, toMs };
}

/** Returns the conditions for the time from 18:00 yesterday to 08:00 today. */
export function lastNight(): Conditions {
  const [from, to] = [NIGHT_HOURS.from - 24, NIGHT_HOURS.to].map(hour =>
    localText(new Date().setHours(hour, 0, 0, 0)).replace(/:00$/, ''),
  );
  return { from, to };
}

export function readerOf(query: InputOf<'GET /api/v1/archive/messages'>, signal: AbortSignal): PageReader {
  return page => read('GET /api/v1/archive/messages', { ...query, ...page }, signal, PAGE_WAIT_MS);
}

/** Returns the place of a search. That in another tenant than the chosen one is an item's page, and leaves the choice alone. */
export function useSearchPlace(tenant: string) {
  const isChosen = useOneTenant() === tenant;
  return (conditions: Conditions) => ({
    to: isChosen ? 'archive' : 'tenant-archive',
    params: { ...conditions, of: isChosen ? undefined : tenant },
  });
}
