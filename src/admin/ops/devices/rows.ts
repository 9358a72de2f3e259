/** Reads the rows (clients/device-record.ts) of one source in slices, and joins the slices of several sources. */
import { ByteWriter } from '../../../common/base/bytes.js';
import {
  connectionEnd,
  joinSummaries,
  keyEnd,
  keyOf,
  readRow,
  SUMMARY_BYTES,
  type Summary,
} from '../../../common/clients/device-record.js';

/** A slice ends at either bound, which takes a thread a few milliseconds. */
export const SLICE_ROWS_MAX = 2_048; // @tiny 2 4
const SLICE_BYTES = 128 * 1024;

/** Asks for the rows whose keys begin with `prefix` and are not below `from`. */
export interface RowScan {
  readonly prefix: string;
  readonly from: string;
}

export interface RowSlice {
  /** The rows in the order of their keys, as Base64. */
  readonly rows: string;
  /** The key of the next row, if there is one. */
  readonly next?: string | undefined;
}

/** Resolves with the slice at a position, or with undefined if the source does not answer. */
export type RowSource = (from: string) => Promise<RowSlice | undefined>;

const writer = new ByteWriter();

/** Returns one slice of `items`, which must be in order. It ends before the first key without the scan's prefix. */
export function sliceOfRows<Item>(
  items: Iterable<Item>,
  { prefix }: RowScan,
  keyOfItem: (item: Item) => string,
  write: (writer: ByteWriter, key: string, item: Item) => unknown,
): RowSlice {
  let count = 0;
  writer.reset();
  for (const item of items) {
    const key = keyOfItem(item);
    if (!key.startsWith(prefix)) break;
    if (count++ === SLICE_ROWS_MAX || writer.length >= SLICE_BYTES)
      return { rows: writer.view().toString('base64'), next: key };
    write(writer, key, item);
  }
  return { rows: writer.view().toString('base64') };
}

/** A position in the rows of one source. It asks for the next slice while the current one is read. */
class Cursor {
  /** The key of the current row. It is undefined at the end of a slice. */
  key: string | undefined;
  private readonly source: RowSource;
  private coming: ReturnType<RowSource> | undefined;
  private rows = '';
  private at = 0;

  constructor(source: RowSource, from: string) {
    this.source = source;
    this.coming = source(from);
  }

  /** Loads slices until there is a current row or the source has ended. */
  async fill(): Promise<void> {
    while (this.key === undefined && this.coming !== undefined) {
      const { rows = '', next } = (await this.coming) ?? {};
      this.coming = next === undefined ? undefined : this.source(next);
      this.rows = Buffer.from(rows, 'base64').toString('latin1');
      this.moveTo(0);
    }
  }

  take(): Summary {
    const start = this.at + this.key!.length;
    const { rows } = this;
    this.moveTo(connectionEnd(rows, start + SUMMARY_BYTES));
    return readRow(rows, start);
  }

  private moveTo(at: number): void {
    this.at = at;
    this.key = at < this.rows.length ? keyOf(this.rows, at) : undefined;
  }
}

/** Calls `visit` once for each device of any source, in order. It holds two slices of each source, and pauses often. */
export async function joinRows(
  sources: readonly RowSource[],
  from: string,
  visit: (key: string, summary: Summary) => void,
  pause: () => Promise<void>,
): Promise<void> {
  let cursors = sources.map(source => new Cursor(source, from));
  while (cursors.length > 0) {
    await Promise.all([pause(), ...cursors.map(cursor => cursor.fill())]);
    cursors = cursors.filter(({ key }) => key !== undefined);
    if (cursors.length > 0) joinLoaded(cursors, visit);
  }
}

/** Goes on until a cursor has reached the end of its slice. */
function joinLoaded(cursors: readonly Cursor[], visit: (key: string, summary: Summary) => void): void {
  for (let count = 0, isLoaded = true; isLoaded && count < SLICE_ROWS_MAX; count++) {
    let lowest = cursors[0]!.key!;
    for (const { key } of cursors) if (key! < lowest) lowest = key!;
    let summary: Summary | undefined;
    for (const cursor of cursors) {
      if (cursor.key !== lowest) continue;
      summary = summary === undefined ? cursor.take() : joinSummaries(summary, cursor.take());
      isLoaded &&= cursor.key !== undefined;
    }
    visit(lowest, summary!);
  }
}

/** Yields the rows of a slice. */
export function* rowsOf(slice: Buffer): Iterable<string> {
  const rows = slice.toString('latin1');
  for (let at = 0; at < rows.length;) {
    const end = connectionEnd(rows, keyEnd(rows, at) + SUMMARY_BYTES);
    yield rows.slice(at, end);
    at = end;
  }
}
