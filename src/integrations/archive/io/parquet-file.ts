/**
 * Writes and reads the archive's Parquet files. The rows are sorted by topic and then by id. A search for a topic skips row
 * groups by their statistics, and a search for a client id by their Bloom filters, and whole files by client-filter.ts. Both
 * directions handle one row group at a time, which bounds their memory.
 *
 * The reader uses the parts of hyparquet that return bytes. Its queries decode texts, which would drop a leading U+FEFF.
 */

import { closeSync, fsyncSync, openSync } from 'node:fs';
import { constants, gunzipSync } from 'node:zlib';
import { type FileMetaData, parquetMetadata, parquetSchema, type RowGroup } from 'hyparquet';
import { hashParquetValue, readBloomFilter, sbbfContains } from 'hyparquet/src/bloom.js';
import { readColumn } from 'hyparquet/src/column.js';
import { DEFAULT_PARSERS } from 'hyparquet/src/convert.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { PRIVATE_FILE } from '../../../common/base/io/private-file.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import { MESSAGE_KINDS, type MessageKind } from '../archive.js';
import { blockOf, NO_PROPERTIES, type RecordView } from '../record.js';
import { CheckedReader, CheckedWriter, PART_BYTES_MAX } from './checked-file.js';
import { clientFilterOf, mayHaveClient } from './client-filter.js';
import { ParquetEncoder } from './parquet-encoder.js';
import { textColumn } from './parquet-rows.js';
import { pause } from './pause.js';

const GROUP_ROWS_MAX = 2048;
const GROUP_BYTES = 1024 * 1024;

/** Writes the records at the offsets `starts` as a new file, and flushes it. Other work can run between its row groups. */
export async function writeParquet(
  path: string,
  tenant: string,
  view: RecordView,
  starts: readonly number[],
): Promise<number> {
  const encoder = new ParquetEncoder(tenant, { isSortedByTopic: true });
  const fd = openSync(path, 'wx', PRIVATE_FILE);
  const file = new CheckedWriter(fd);
  try {
    for (const group of rowGroupsOf(view, starts)) {
      await pause();
      file.write(await encoder.rowGroup(view, group));
    }
    const bytes = file.end(await encoder.end(), clientFilterOf(view, starts));
    fsyncSync(fd);
    return bytes;
  } finally {
    closeSync(fd);
  }
}

/** Sorts by topic with a counting sort, which compares each distinct topic instead of each row. */
function sortByTopic(view: RecordView, starts: readonly number[]): number[] {
  const byId = starts.toSorted(view.compare);
  const counts = new Map<string, { next: number }>();
  const countOfRow = byId.map(start => {
    // Texts in Latin-1 sort like their bytes, which is the order of Parquet's statistics.
    const topic = view.bytes.toString('latin1', view.read(start).topicStart, view.clientStart);
    let count = counts.get(topic);
    if (count === undefined) counts.set(topic, (count = { next: 0 }));
    count.next++;
    return count;
  });
  let position = 0;
  for (const topic of [...counts.keys()].sort()) {
    const count = counts.get(topic)!;
    position += count.next;
    count.next = position - count.next;
  }
  const sorted = byId.slice();
  for (let row = 0; row < byId.length; row++) sorted[countOfRow[row]!.next++] = byId[row]!;
  return sorted;
}

function* rowGroupsOf(view: RecordView, starts: readonly number[]): Generator<number[]> {
  const sorted = sortByTopic(view, starts);
  for (let from = 0, to = 0; from < sorted.length; from = to) {
    const last = Math.min(sorted.length, from + GROUP_ROWS_MAX);
    for (let bytes = 0; to < last && bytes < GROUP_BYTES; to++)
      bytes += view.read(sorted[to]!).end - view.start;
    yield sorted.slice(from, to);
  }
}

/** The conditions by which a reader selects rows. */
export interface RowFilter {
  readonly filter: string | undefined;
  readonly clientId: Buffer | undefined;
}

/** Writes the selected rows as records into the view's buffer, and calls `visit` with the view on each. */
export function readParquet(path: string, wanted: RowFilter, view: RecordView, visit: () => void): void {
  const fd = openSync(path, 'r');
  try {
    const file = new CheckedReader(fd);
    if (wanted.clientId !== undefined && !mayHaveClient(file, wanted.clientId, wanted.filter)) return;
    const reader = new ParquetReader(file);
    view.end = 0;
    for (const group of reader.metadata.row_groups)
      if (reader.mayMatch(group, wanted)) copyRows(name => reader.column(group, name), wanted, view, visit);
  } finally {
    closeSync(fd);
  }
}

/** Reads only the footer. */
export function rowCountOf(path: string): number {
  const fd = openSync(path, 'r');
  try {
    return Number(new ParquetReader(new CheckedReader(fd)).metadata.num_rows);
  } finally {
    closeSync(fd);
  }
}

function copyRows(
  column: <Value = Uint8Array>(name: string) => Value[],
  { filter, clientId }: RowFilter,
  view: RecordView,
  visit: () => void,
): void {
  let topics = filter === undefined ? undefined : column('topic');
  let rows = topics?.flatMap((topic, row) => (matchesBytes(filter!, topic) ? row : []));
  if (rows?.length === 0) return;
  const clients = column<Uint8Array | null>('clientid');
  const isOfClient = (one: Uint8Array | null) => one?.length === clientId!.length && clientId!.equals(one);
  rows ??= [...clients.keys()];
  if (clientId !== undefined) rows = rows.filter(row => isOfClient(clients[row]!));
  if (rows.length === 0) return;
  topics ??= column('topic');
  const [ids, properties, payloads] = [column('id'), column('properties'), column('payload')];
  const users = column<Uint8Array | null>('username');
  const [qos, retain] = [column<number>('qos'), column<boolean>('retain')];
  const kinds = column<Uint8Array | null>('kind');
  const append = (part: Uint8Array, at: number) => {
    view.bytes.set(part, at);
    return at + part.length;
  };
  for (const row of rows) {
    const json = properties[row]!;
    const block =
      json.length === NO_PROPERTIES.length ? NO_BYTES : blockOf(JSON.parse(Buffer.from(json).toString()));
    append(ids[row]!, (view.start = view.end));
    view.qos = qos[row]!;
    view.retain = retain[row]!;
    view.kind = kindOf(kinds[row]);
    view.clientStart = append(topics[row]!, view.topicStart);
    view.userStart = append(clients[row] ?? NO_BYTES, view.clientStart);
    view.propertiesStart = append(users[row] ?? NO_BYTES, view.userStart);
    view.payloadStart = append(block, view.propertiesStart);
    view.end = append(payloads[row]!, view.payloadStart);
    view.writeHead();
    visit();
  }
}

const KIND_NAMES = MESSAGE_KINDS.map(kind => Buffer.from(kind));

function kindOf(name: Uint8Array | null | undefined): MessageKind | undefined {
  return name ? MESSAGE_KINDS[KIND_NAMES.findIndex(one => one.equals(name))] : undefined;
}

/** Lets texts and ids stay bytes. */
const PARSERS = {
  ...DEFAULT_PARSERS,
  stringFromBytes: (bytes: Uint8Array) => bytes,
  uuidFromBytes: (bytes: Uint8Array) => bytes,
} as unknown as typeof DEFAULT_PARSERS;
const DECOMPRESSORS = {
  // With a chunk of this size, zlib allocates the page once instead of joining pieces.
  GZIP: (input: Uint8Array, bytes: number) =>
    gunzipSync(input, { maxOutputLength: PART_BYTES_MAX, chunkSize: bytes + constants.Z_MIN_CHUNK }),
};

class ParquetReader {
  readonly metadata: FileMetaData;
  private readonly file: CheckedReader;
  private clientHash: bigint | undefined;

  constructor(file: CheckedReader) {
    this.file = file;
    this.metadata = parquetMetadata(new Uint8Array(this.file.footer).buffer, {
      parsers: PARSERS,
      geoparquet: false,
    });
  }

  mayMatch(group: RowGroup, { filter, clientId }: RowFilter): boolean {
    return (
      this.mayHaveTopics(group, filter ?? '#') &&
      (clientId === undefined || this.mayHaveClient(group, clientId))
    );
  }

  private mayHaveTopics(group: RowGroup, filter: string): boolean {
    // `a/#` also matches `a`, so the prefix ends before the separator.
    const prefix = Buffer.from(filter.replace(/\/?[+#].*$/s, ''));
    const { min_value: lowest, max_value: highest } = chunkOf(group, 'topic').statistics ?? {};
    if (lowest instanceof Uint8Array && prefix.compare(lowest.subarray(0, prefix.length)) < 0) return false;
    return !(highest instanceof Uint8Array && prefix.compare(highest) > 0);
  }

  private mayHaveClient(group: RowGroup, clientId: Buffer): boolean {
    const { bloom_filter_offset: offset, bloom_filter_length: length } = chunkOf(group, 'clientid');
    if (offset === undefined || length === undefined) return true;
    const bloom = readBloomFilter(readerOf(this.file.read(Number(offset), length)));
    this.clientHash ??= hashParquetValue(clientId, textColumn('clientid', 'OPTIONAL'));
    return bloom === undefined || sbbfContains(bloom.blocks, this.clientHash!);
  }

  /** Returns no values for the column `kind` of a file that an earlier release has written. */
  column<Value>(group: RowGroup, name: string): Value[] {
    const root = parquetSchema(this.metadata);
    const leaf = root.children.find(({ element }) => element.name === name)!;
    if (leaf === undefined && name === 'kind') return [];
    const chunk = chunkOf(group, name);
    const rows = Number(group.num_rows);
    const start = Number(chunk.dictionary_page_offset ?? chunk.data_page_offset);
    const { data } = readColumn(
      readerOf(this.file.read(start, Number(chunk.total_compressed_size))),
      { groupStart: 0, groupRows: rows, selectStart: 0, selectEnd: rows },
      {
        ...chunk,
        pathInSchema: [name],
        element: leaf.element,
        schemaPath: [root, leaf],
        parsers: PARSERS,
        compressors: DECOMPRESSORS,
        utf8: false,
      },
    );
    const values = data.length === 1 ? (data[0] as Value[]) : data.flatMap(page => page as Value[]);
    if (values.length !== rows) throw new Error(`the column ${name} has ${values.length} of ${rows} values`);
    return values;
  }
}

function chunkOf({ columns }: RowGroup, name: string) {
  return columns.find(({ meta_data }) => meta_data?.path_in_schema[0] === name)!.meta_data!;
}

function readerOf(bytes: Buffer): { view: DataView; offset: number } {
  return { view: new DataView(bytes.buffer, bytes.byteOffset, bytes.length), offset: 0 };
}
