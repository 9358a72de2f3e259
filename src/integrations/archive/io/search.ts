/**
 * Answers queries from the files of one tenant. Each call reads files for a limited time, and says how far it has come, so
 * a query ends when its caller stops asking. A call reads one file at a time into a buffer that all queries share.
 */
import { performance } from 'node:perf_hooks';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { partitionPoint } from '../../../common/base/search.js';
import { type Gap, LOG_BYTES_MAX, type Selection } from '../archive.js';
import { RecordView } from '../record.js';
import { type Chart, Downsampler, type SeriesQuery } from '../series.js';
import { boundsOf, mergeSlices, type PageQuery, precedes, type Slice, sliceOf } from '../slices.js';
import type { ArchiveFile } from './file-names.js';
import { rowCountOf } from './parquet-file.js';
import { pause } from './pause.js';
import type { TenantFiles } from './tenant-files.js';
import { rangeOf } from './tenant-folder.js';

const CALL_MS = 500;

/** The result for some files of a query that reads all its files, the newest first. */
export interface Part {
  /** The serial of the next file, and the date up to which files are still unread. It is absent at the end. */
  readonly rest?: { readonly serial: number; readonly toMs: number } | undefined;
}

export type SeriesPart = Part & Chart;
export type CountPart = Part & { readonly messages: number };

export class Search {
  private readonly view = new RecordView(Buffer.allocUnsafeSlow(LOG_BYTES_MAX));
  /** The messages in the buffer, sorted by id. A file is sorted by topic, so each page of an export would decode it whole. */
  private loaded: { readonly key: string; readonly starts: number[]; readonly isWhole: boolean } | undefined;

  /** Adds the time range of each unreadable file to `damaged`. */
  async page(files: TenantFiles, query: PageQuery, damaged: Gap[], waitedMs = 0): Promise<Slice> {
    const { order } = query;
    const [begin, end] = boundsOf(query.fromMs, query.toMs, order);
    const after = query.cursor !== undefined && precedes(begin, query.cursor, order) ? query.cursor : begin;
    const candidates = files.all
      .filter(file => overlapsRange(file, query))
      .map(file => ({ file, bounds: boundsOf(file.firstMs, file.lastMs + 1, order) }))
      .filter(({ bounds }) => precedes(after, bounds[1], order))
      .sort((one, other) => (precedes(one.bounds[0], other.bounds[0], order) ? -1 : 1));
    // The wait for the newest messages takes up to half of a page's time, so that a first page comes within a second.
    const deadlineMs = performance.now() + CALL_MS - Math.min(waitedMs, CALL_MS / 2);
    let slice: Slice = { entries: NO_BYTES };
    for (const { file, bounds } of candidates) {
      const [next] = bounds;
      if (slice.reached !== undefined && precedes(slice.reached, next, order)) break;
      if (performance.now() > deadlineMs && precedes(after, next, order))
        return mergeSlices([slice, { entries: NO_BYTES, reached: next }], query);
      await pause();
      const starts = this.load(files, file, query, damaged);
      if (starts.length > 0)
        slice = mergeSlices([slice, this.sliceBetween(starts, after, end, query)], query);
    }
    return slice;
  }

  private sliceBetween(starts: readonly number[], after: string, end: string, query: PageQuery): Slice {
    const { view } = this;
    const { order } = query;
    const ordered = order === 'oldest' ? starts : starts.toReversed();
    const from = partitionPoint(ordered, start => !precedes(after, view.idAt(start), order));
    const to = partitionPoint(ordered, start => precedes(view.idAt(start), end, order));
    // One more message shows that the slice is not the last.
    return sliceOf(view, ordered.slice(from, Math.min(to, from + query.limit + 1)), query);
  }

  /** Reads the files up to the serial `serialMax`. */
  async series(
    files: TenantFiles,
    query: SeriesQuery,
    serialMax: number,
    damaged: Gap[],
  ): Promise<SeriesPart> {
    const { view } = this;
    const { topic: filter, clientId, fromMs, toMs } = query;
    const sampler = new Downsampler(query);
    const candidates = files.all.filter(file => overlapsRange(file, query));
    const rest = await readPart(candidates, serialMax, file => {
      for (const start of this.load(files, file, { filter, clientId }, damaged)) {
        const { timestamp } = view.read(start);
        if (timestamp >= fromMs && timestamp < toMs)
          sampler.addPayload(timestamp, view.payload, view.kind === 'will');
      }
    });
    return { ...sampler.chart, rest };
  }

  /** Counts the messages before `toMs` in the `chosen` files up to the serial `serialMax`. */
  async count(
    files: TenantFiles,
    chosen: readonly ArchiveFile[],
    { toMs, serialMax }: { readonly toMs: number; readonly serialMax: number },
    damaged: Gap[],
  ): Promise<CountPart> {
    const { view } = this;
    let messages = 0;
    const candidates = chosen.filter(({ firstMs }) => firstMs < toMs);
    const rest = await readPart(candidates, serialMax, file => {
      const isWhole = !file.isLog && file.lastMs < toMs && file.firstMs >= files.deletedBeforeMs(file);
      messages +=
        (isWhole ? rowsIn(files.pathOf(file)) : undefined) ??
        this.load(files, file, {}, damaged).filter(start => view.read(start).timestamp < toMs).length;
    });
    return { messages, rest };
  }

  /** Returns the offsets of a file's selected messages. They are valid until the next `await`. */
  private load(
    files: TenantFiles,
    listed: ArchiveFile,
    { filter, clientId }: Pick<Selection, 'filter' | 'clientId'>,
    damaged: Gap[],
  ): readonly number[] {
    // The file may have been converted or deleted since the query has listed it.
    const file = files.all.findLast(({ serial, tag }) => serial === listed.serial && tag === listed.tag);
    if (file === undefined) return [];
    const key = JSON.stringify([
      files.pathOf(file),
      file.bytes,
      files.deletedBeforeMs(file),
      filter,
      clientId,
    ]);
    try {
      if (this.loaded?.key !== key) {
        this.loaded = undefined;
        const wanted = { filter, clientId: clientId === undefined ? undefined : Buffer.from(clientId) };
        const { starts, isWhole } = files.load(file, wanted, this.view);
        this.loaded = { key, starts: this.view.sorted(starts), isWhole };
      }
    } catch {
      // The libraries throw all kinds of errors for a damaged file.
    }
    if (!this.loaded?.isWhole) damaged.push({ ...rangeOf(file), reason: 'damaged' });
    return this.loaded?.starts ?? [];
  }
}

async function readPart(
  files: readonly ArchiveFile[],
  serialMax: number,
  read: (file: ArchiveFile) => void,
): Promise<Part['rest']> {
  const unread = files.filter(({ serial }) => serial <= serialMax);
  const deadlineMs = performance.now() + CALL_MS;
  while (unread.length > 0 && performance.now() <= deadlineMs) {
    await pause();
    read(unread.pop()!);
  }
  const toMs = unread.reduce((latest, { lastMs }) => Math.max(latest, lastMs + 1), 0);
  return unread.length === 0 ? undefined : { serial: unread.at(-1)!.serial, toMs };
}

/** Returns undefined if the file is damaged, or has been replaced. Loading it tells which. */
function rowsIn(path: string): number | undefined {
  try {
    return rowCountOf(path);
  } catch {
    return undefined;
  }
}

function overlapsRange({ firstMs, lastMs }: ArchiveFile, { fromMs, toMs }: PageQuery | SeriesQuery): boolean {
  return firstMs < toMs && lastMs >= fromMs;
}
